"""A function of 0.4.0's network layer that Solvent no longer uses."""

from solvent.p2p.addresses import Address
from solvent.p2p.engine import reserve


async def probe(address: Address) -> Address:
    """Check an address as `reserve` does, but release its port at once."""
    async with reserve(address) as reserved:
        return reserved

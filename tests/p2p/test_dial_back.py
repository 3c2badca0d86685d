"""Whether a node can be reached: a peer dials back, nobody but the one that asks, and not often."""

from __future__ import annotations

import pytest

from solvent.p2p.dial_back import PROTOCOL, ask_whether_reached
from solvent.p2p.interface import RequestRefused
from solvent.runtime.codec import encode

from .conftest import connect, hosts


@pytest.mark.trio
async def test_a_peer_reports_whether_a_libp2p_node_answers_at_a_port() -> None:
    async with hosts("sockets") as make:
        asking, friend, other = await make(1), await make(2), await make(3)
        await connect(asking, friend)
        await connect(asking, other)
        (address,) = asking.addresses()
        port = int(address.split("/")[4])
        assert await ask_whether_reached(asking, friend.id, port)
        assert not await ask_whether_reached(asking, other.id, 1), "nobody listens there"
        with pytest.raises(RequestRefused, match="rate limit"):
            await ask_whether_reached(asking, friend.id, port)
        with pytest.raises(RequestRefused, match="not a port"):
            await asking.request(other.id, PROTOCOL, encode(70_000), limit=8, timeout=5.0)

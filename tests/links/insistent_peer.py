"""A peer that asks a node for blobs that nobody has, without end. Arguments: the node's address and genesis hash."""

from __future__ import annotations

import os
import sys
from contextlib import suppress

import trio

from solvent.node.blobs.fetch import ask_size
from solvent.node.blobs.search import SEARCHES_PER_PEER
from solvent.p2p.host import Contacts, SocketHost
from solvent.p2p.interface import NetworkError, RequestRefused


async def ask(host: SocketHost, address: str) -> None:
    while True:
        try:
            with suppress(RequestRefused):
                await ask_size(host, await host.dial(address), os.urandom(32))
        except NetworkError:  # the node disconnects a peer that does not follow the chain
            await trio.sleep(0.5)


async def main(address: str, genesis: str) -> None:
    host = SocketHost(bytes(range(32)), genesis, (), contacts=Contacts(target_peers=0))
    async with trio.open_nursery() as nursery:
        await nursery.start(host.run)
        await host.dial(address)
        for _ in range(SEARCHES_PER_PEER):
            nursery.start_soon(ask, host, address)


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])

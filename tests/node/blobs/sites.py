"""Blob stores that exchange blobs: connecting them, serving false chunks, and waiting for a transfer."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Protocol

import trio

from solvent.chain.network.messages import (
    BLOB_SIZE,
    BLOB_UNITS,
    BlobSize,
    BlobUnit,
    BlobUnitsRequest,
    decode_message,
    encode_message,
)
from solvent.node.blobs.exchange import BlobExchange
from solvent.node.blobs.store import BlobStore
from solvent.node.blobs.units import UNIT_BYTES, UnitHasher, unit_tree
from solvent.node.config import RELAY_BANDWIDTH
from solvent.p2p.interface import Host, PeerId
from tests.p2p.conftest import hosts

MIB = 1024 * 1024


def content(units: int, salt: int = 0) -> bytes:
    """A blob of so many units, the last one short, no two units alike."""
    return b"".join(bytes([index % 256, salt]) * (UNIT_BYTES // 2) for index in range(units))[:-1000]


class Site:
    """A node's host, store and exchange."""

    def __init__(self, host: Host, folder: Path, capacity: int, idle_seconds: float, relay_bandwidth: int) -> None:
        self.host = host
        self.store = BlobStore(folder, capacity, capacity)
        self.exchange = BlobExchange(host, self.store, idle_seconds, relay_bandwidth)

    async def get(self, root: bytes, start: int = 0, end: int | None = None) -> bytes:
        blob = await self.exchange.find(root)
        async with aclosing(blob.read(start, blob.size if end is None else end)) as pieces:
            return b"".join([piece async for piece in pieces])


class StartSite(Protocol):
    async def __call__(
        self, number: int, capacity: int = 256 * MIB, idle_seconds: float = 30.0, relay_bandwidth: int = RELAY_BANDWIDTH
    ) -> Site: ...


@asynccontextmanager
async def sites(kind: str, folder: Path) -> AsyncIterator[StartSite]:
    """Yield a function that starts the site of a number; a number used again finds the same disk."""
    async with hosts(kind) as make, trio.open_nursery() as nursery:

        async def start(
            number: int, capacity: int = 256 * MIB, idle_seconds: float = 30.0, relay_bandwidth: int = RELAY_BANDWIDTH
        ) -> Site:
            site = Site(await make(number), folder / str(number % 10), capacity, idle_seconds, relay_bandwidth)
            await nursery.start(site.exchange.run)
            return site

        yield start
        nursery.cancel_scope.cancel()


class Liar:
    """Serves a blob with some units, or the size, falsified, or falls silent. Counts what it was asked for."""

    def __init__(self, host: Host, data: bytes, spoil: Callable[[int, BlobUnit], BlobUnit | None], size: int = -1):
        self.data, self.spoil, self.asked = data, spoil, list[int]()
        hasher = UnitHasher()
        hasher.update(data)
        hasher.finish()
        self.tree = unit_tree(hasher.unit_roots)
        self.size = len(data) if size < 0 else size
        host.serve(f"/{BLOB_SIZE}", self._tell_size)
        host.serve_stream(f"/{BLOB_UNITS}", self._send)

    async def _tell_size(self, peer: PeerId, question: bytes) -> bytes:
        return encode_message(BlobSize(self.size))

    async def _send(self, peer: PeerId, question: bytes) -> AsyncGenerator[bytes, None]:
        request = decode_message(BlobUnitsRequest, question)
        for index in range(request.first, request.first + request.count):
            self.asked.append(index)
            true = BlobUnit(self.tree.path(index), self.data[index * UNIT_BYTES : (index + 1) * UNIT_BYTES])
            unit = self.spoil(index, true)
            if unit is None:
                await trio.sleep_forever()
            else:
                yield encode_message(unit)


@asynccontextmanager
async def reading(site: Site, root: bytes) -> AsyncIterator[list[bytes]]:
    """Read a blob in a task of its own; the list holds it after the context."""
    got: list[bytes] = []

    async def read() -> None:
        got.append(await site.get(root))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        yield got


async def until(is_so: Callable[[], bool]) -> None:
    with trio.fail_after(30):
        while not is_so():
            await trio.sleep(0.01)

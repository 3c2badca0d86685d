"""One blob fetched from peers, by its root: verified unit by unit, from several peers at once, and readable meanwhile.

Every connected peer is asked whether it has the blob; if none does, more nodes are dialled and asked. The first that
has it proves the size with the last unit (`solvent.node.blobs.units`). Each source is then asked for ranges of units,
as many as fill its link (`solvent.node.blobs.window`). An invalid unit lowers its sender's score and excludes it from
this fetch; units from others are kept. A fetch lasts while it has readers and makes progress. It ends after
`IDLE_SECONDS` without either, and its data stays on disk for the next attempt. Peers that connect meanwhile are asked
too.
"""

from __future__ import annotations

import logging
import math
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, contextmanager
from dataclasses import dataclass, field
from typing import NamedTuple
from weakref import WeakValueDictionary

import trio

from solvent.chain.network.messages import (
    BLOB_SIZE,
    BLOB_UNITS,
    MAX_REQUEST_BYTES,
    MAX_UNIT_MESSAGE_BYTES,
    MAX_UNITS,
    BlobSize,
    BlobSizeRequest,
    BlobUnit,
    BlobUnitsRequest,
    MalformedMessage,
    decode_message,
    encode_message,
)
from solvent.node.blobs.errors import BlobDiskFull, BlobError, BlobMissing, BlobUnavailable
from solvent.node.blobs.incomplete import PartialBlob
from solvent.node.blobs.server import STREAMS_PER_PEER
from solvent.node.blobs.store import BlobStore
from solvent.node.blobs.units import UNIT_BYTES, unit_count, verify_unit
from solvent.node.blobs.window import LARGEST, RANGES, Window
from solvent.p2p.interface import Host, NetworkError, PeerId, RequestRefused
from solvent.runtime.errors import SolventError

IDLE_SECONDS = 30.0
ASK_SECONDS = 5.0
"""How long a peer may take to say whether it holds a blob."""
UNIT_SECONDS = 15.0
AGAIN_SECONDS = 5.0
"""After which a peer that did not help is asked again, should the fetch still run."""
SENDERS = 6
"""Peers that send at once."""
PATIENCE_SECONDS, HEDGE_SECONDS = 2.0, 0.5
"""How long a peer is idle before it is asked for units that others have yet to send, before and after `Fetch.hurry`."""
MAX_DIALLED = 8
"""Nodes that are dialled when no peer holds the blob."""
BAD_UNIT_POINTS = -50

logger = logging.getLogger("solvent.blobs")


class Streams:
    """The streams that all fetches together may have open to each peer; it would refuse more. Mutable."""

    def __init__(self) -> None:
        self._free: WeakValueDictionary[PeerId, trio.Semaphore] = WeakValueDictionary()

    def of(self, peer: PeerId) -> trio.Semaphore:
        """Return the semaphore of a peer's free streams."""
        return self._free.setdefault(peer, trio.Semaphore(STREAMS_PER_PEER))


class VerifiedUnit(NamedTuple):
    """A verified unit, with its unit root and its Merkle path."""

    number: int
    data: bytes
    root: bytes
    path: tuple[bytes, ...]


async def ask_size(host: Host, peer: PeerId, root: bytes) -> int:
    """Return the size that a peer claims for a blob. Raises `NetworkError` or `MalformedMessage`."""
    question = encode_message(BlobSizeRequest(root))
    answer = await host.request(peer, f"/{BLOB_SIZE}", question, limit=MAX_REQUEST_BYTES, timeout=ASK_SECONDS)
    return decode_message(BlobSize, answer).size


async def request_units(
    host: Host, peer: PeerId, root: bytes, size: int, units: range, timeout: float = UNIT_SECONDS
) -> AsyncGenerator[VerifiedUnit, None]:
    """Ask for consecutive units and yield them. Raises `NetworkError`, or `MalformedMessage` for a false unit."""
    question = encode_message(BlobUnitsRequest(root, units.start, len(units)))
    limit = len(units) * MAX_UNIT_MESSAGE_BYTES
    async with host.stream(peer, f"/{BLOB_UNITS}", question, limit=limit, timeout=timeout, ahead=len(units)) as chunks:
        index = units.start
        async for chunk in chunks:
            unit = decode_message(BlobUnit, chunk)
            if index == units.stop:
                raise MalformedMessage("it sent more units than were asked for")
            unit_root = verify_unit(root, size, index, unit.data, unit.path)
            if unit_root is None:
                raise MalformedMessage(f"unit {index} does not belong to the blob")
            yield VerifiedUnit(index, unit.data, unit_root, unit.path)
            index += 1


@dataclass
class _Source:
    """A peer that says it holds a blob of ``size`` bytes, and the ``ranges`` that it is sending. Mutable."""

    peer: PeerId
    size: int
    window: Window
    streams: trio.Semaphore
    ranges: list[range] = field(default_factory=list)
    is_proven: trio.Event = field(default_factory=trio.Event)
    in_flight: int = 0
    delivered: int = 0
    """Units that have arrived so far."""
    may_add: bool = True
    """Whether it accepts several ranges at once."""
    is_short: bool = False
    """Whether it has ended a range early."""
    error: Exception | None = None

    @contextmanager
    def ending_on_error(self, nursery: trio.Nursery) -> Iterator[None]:
        """Cancel all ranges if the body fails, and keep the first error, outside any exception group."""
        try:
            yield
        except (SolventError, OSError) as error:
            self.error = self.error or error
            nursery.cancel_scope.cancel()


class Fetch:
    """The download of one blob from peers. Mutable. `run` fetches; any number of readers wait for `size` and `read`."""

    def __init__(self, root: bytes, host: Host, store: BlobStore, streams: Streams, idle_seconds: float) -> None:
        self.root, self._host, self._store, self._idle_seconds = root, host, store, idle_seconds
        self._streams = streams
        self._has_begun = store.fetching_path(root).exists()
        """Whether the first units were requested, in this fetch or an earlier one."""
        self._tried: set[PeerId] = set()
        self._partial_blob: PartialBlob | None = None
        self._failure: BlobError | None = None
        self._is_stored = False
        self._is_held = False
        """Whether any peer said that it holds the blob."""
        self._wanted = 0
        self._changed = trio.Event()
        self._opening = trio.Lock()
        self._senders = trio.CapacityLimiter(SENDERS)
        self._patience = PATIENCE_SECONDS
        self._active: set[PeerId] = set()
        self._next_ask: dict[PeerId, float] = {}
        self._scope = trio.CancelScope()
        self._progress_time = trio.current_time()

    # --- for readers

    async def size(self) -> int:
        """Wait until the size is proven. Raises the `BlobError` that ended the fetch."""
        while self._partial_blob is None:
            await self._wait()
        return self._partial_blob.size

    async def read(self, start: int, end: int) -> AsyncGenerator[bytes, None]:
        """Yield bytes ``start`` to ``end`` (exclusive) as they arrive. Raises the `BlobError` that ended the fetch."""
        while start < end:
            index = start // UNIT_BYTES
            stop = min(end, (index + 1) * UNIT_BYTES)
            while self._partial_blob is None or not self._partial_blob.has(index):
                self._wanted = index
                await self._wait()
            self.touch()
            if self._is_stored or self._failure is not None:  # the partial file is closed
                break
            yield self._partial_blob.read(start, stop)
            start = stop
        if start < end:
            if self._failure is not None and self._store.size(self.root) is None:
                raise self._failure
            async with aclosing(self._store.pieces(self.root, start, end)) as pieces:
                async for piece in pieces:
                    yield piece

    async def _wait(self) -> None:
        """Wait for a change. Progress since the last call keeps the fetch alive; waiting alone does not."""
        if self._failure is not None:
            raise self._failure
        self._scope.deadline = max(self._scope.deadline, self._progress_time + self._idle_seconds)
        await self._changed.wait()

    def touch(self) -> None:
        """Keep the fetch alive, because the blob was requested again."""
        self._scope.deadline = trio.current_time() + self._idle_seconds

    def hurry(self) -> None:
        """Keep stalling peers from blocking those that send, at the cost of some duplicate units."""
        self._senders.total_tokens, self._patience = math.inf, HEDGE_SECONDS
        self._tell()

    def _tell(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    @property
    def failure(self) -> BlobError | None:
        """The error that ended it, if any."""
        return self._failure

    @property
    def is_missing(self) -> bool:
        """Whether it ended because no peer holds the blob."""
        return isinstance(self._failure, BlobMissing)

    # --- fetching

    async def run(self) -> None:
        """Fetch until the blob is stored, is unobtainable, or has no reader. Peers' faults raise nothing."""
        self.touch()
        try:
            with self._scope:
                await self._gather()
        finally:
            if not self._is_stored:
                self._failure = self._failure or self._explain()
                if self._partial_blob is not None:
                    self._store.end_fetch(self._partial_blob, is_synced=False)
            self._tell()

    def _explain(self) -> BlobError:
        if self._is_held:
            return BlobUnavailable(f"the peers that hold blob {self.root.hex()} stopped sending it; try again")
        return BlobMissing(f"neither this node nor a peer of it holds blob {self.root.hex()}")

    async def _gather(self) -> None:
        has_reached_out = False
        async with trio.open_nursery() as nursery:
            while self._partial_blob is None or not self._partial_blob.is_whole:
                now = trio.current_time()
                for peer in self._host.peers():
                    if peer.id not in self._active and self._next_ask.get(peer.id, 0.0) <= now:
                        self._active.add(peer.id)
                        nursery.start_soon(self._get_from, peer.id)
                if not self._active and self._partial_blob is None:
                    if has_reached_out or not await self._host.reach_out(MAX_DIALLED):
                        return
                    has_reached_out = True
                    continue
                with trio.move_on_after(1.0):
                    await self._changed.wait()
            nursery.cancel_scope.cancel()
        assert self._partial_blob is not None
        await trio.to_thread.run_sync(self._partial_blob.sync)
        self._store.end_fetch(self._partial_blob, is_synced=True)
        self._is_stored = True

    async def _get_from(self, peer: PeerId) -> None:
        """Fetch units from one peer for as long as it is useful."""
        self._next_ask[peer], is_bold = trio.current_time() + AGAIN_SECONDS, False
        try:
            began = trio.current_time()
            size = await ask_size(self._host, peer, self.root)
            # A large first window times out on a very slow link.
            is_bold = peer not in self._tried
            window = Window(LARGEST if is_bold else 1, trio.current_time() - began)
            self._tried.add(peer)
            self._is_held = True
            async with self._senders:
                await self._get_units(_Source(peer, size, window, self._streams.of(peer)))
        except MalformedMessage as error:
            logger.info("%s sent invalid data for blob %s: %s", peer, self.root.hex(), error)
            self._next_ask[peer] = math.inf
            self._host.report(peer, BAD_UNIT_POINTS, f"blob {self.root.hex()}: {error}")
        except NetworkError as error:
            logger.debug("blob %s from %s: %s", self.root.hex(), peer, error)
            if is_bold:
                self._next_ask[peer] = 0.0
        except BlobError as error:
            self._give_up(error)
        except OSError as error:
            self._give_up(BlobDiskFull(f"blob {self.root.hex()} cannot be stored: {error.strerror}"))
        finally:
            self._active.discard(peer)
            self._tell()

    def _give_up(self, error: BlobError) -> None:
        self._failure = error
        self._scope.cancel()

    async def _get_units(self, source: _Source) -> None:
        """Keep a source's window full until the blob is whole. Raises the first error of one of its ranges."""
        async with trio.open_nursery() as nursery:
            with source.ending_on_error(nursery):
                if self._partial_blob is None:
                    await self._prove_size(nursery, source)
                if self._partial_blob is None:
                    raise MalformedMessage(f"it sent no unit of the {source.size} bytes it said there are")
                if self._partial_blob.size != source.size:
                    raise MalformedMessage(f"it said {source.size} bytes, and there are {self._partial_blob.size}")
                for units in source.ranges:
                    self._partial_blob.claim(units)
                source.is_proven.set()
                await self._fill(nursery, source, self._partial_blob)
        if source.error is not None:
            raise source.error

    async def _prove_size(self, nursery: trio.Nursery, source: _Source) -> None:
        """Fetch the last unit. The first source is asked for the first units too, which saves a round trip."""
        last, start = unit_count(source.size) - 1, 0
        async with source.streams:
            if source.window.size == LARGEST and not self._has_begun:
                self._has_begun = True
                while start < last and source.streams.value >= STREAMS_PER_PEER - RANGES:
                    source.streams.acquire_nowait()
                    self._start_range(nursery, source, range(start, min(start + MAX_UNITS, last)))
                    start += MAX_UNITS
            async with aclosing(self._units(source, range(last, last + 1))) as arriving:
                async for unit in arriving:
                    await self._open_partial_blob(source.size, unit)

    async def _open_partial_blob(self, size: int, unit: VerifiedUnit) -> None:
        """Open the partial file once the size is proven, and recover an earlier fetch's data."""
        async with self._opening:
            if self._partial_blob is not None:
                return
            partial_blob = self._store.begin_fetch(self.root, size)
            try:
                for _ in partial_blob.recover():
                    await trio.lowlevel.checkpoint()
                partial_blob.write(unit.number, unit.data, unit.root)
            finally:
                self._partial_blob = partial_blob
            self._on_progress()

    def _on_progress(self) -> None:
        self._progress_time = trio.current_time()
        self._tell()

    async def _fill(self, nursery: trio.Nursery, source: _Source, partial_blob: PartialBlob) -> None:
        """Request ranges whenever the window has room. An idle source is asked for what others have yet to send."""
        idle_since = math.inf
        while not partial_blob.is_whole and not source.is_short:
            if source.ranges and not (source.may_add and source.streams.value):
                await self._changed.wait()
                continue
            if source.ranges:
                source.streams.acquire_nowait()
            else:
                await source.streams.acquire()  # it queues only for its first, so that every fetch gets one
            most, now = source.window.next_range(source.in_flight), trio.current_time()
            units = partial_blob.take(self._wanted, most)
            if units:
                idle_since = math.inf
            elif not source.ranges:
                idle_since = min(idle_since, now)
                units = partial_blob.pick_outstanding(most) if now >= idle_since + self._patience else units
            if units:
                self._start_range(nursery, source, units)
                continue
            source.streams.release()
            with trio.move_on_at(math.inf if source.ranges else idle_since + self._patience):
                await self._changed.wait()

    def _start_range(self, nursery: trio.Nursery, source: _Source, units: range) -> None:
        """Request a range in the background, on a stream that the caller has acquired."""
        is_one_of_several = source.may_add

        async def get() -> None:
            with source.ending_on_error(nursery):
                try:
                    await self._get_range(source, units)
                except RequestRefused:
                    if not is_one_of_several:
                        raise
                    source.may_add = False  # a busy peer still serves one range at a time
                finally:
                    self._end_range(source, units)

        source.ranges.append(units)
        source.in_flight += len(units)
        nursery.start_soon(get)

    def _end_range(self, source: _Source, units: range) -> None:
        source.ranges.remove(units)
        source.streams.release()
        if self._partial_blob is not None and source.is_proven.is_set():
            self._partial_blob.give_back(units)
        self._tell()

    async def _get_range(self, source: _Source, units: range) -> None:
        began, before, count = trio.current_time(), source.delivered, 0
        try:
            async with aclosing(self._units(source, units)) as arriving:
                async for unit in arriving:
                    await source.is_proven.wait()
                    assert self._partial_blob is not None
                    self._partial_blob.write(unit.number, unit.data, unit.root)
                    source.delivered, source.in_flight, count = source.delivered + 1, source.in_flight - 1, count + 1
                    self._on_progress()
        finally:
            source.in_flight -= len(units) - count
        source.is_short = source.is_short or count < len(units)
        source.window.on_range(source.delivered - before, trio.current_time() - began)

    def _units(self, source: _Source, units: range) -> AsyncGenerator[VerifiedUnit, None]:
        return request_units(self._host, source.peer, self.root, source.size, units)

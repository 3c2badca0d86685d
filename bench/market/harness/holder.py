"""The harness's holder: the node's `BlobHolder` as a worker, with only its sockets and its store replaced."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import trio

from solvent.bench.market.harness.connection import Connection
from solvent.client import BlobFailed
from solvent.ml.adversaries.silence import KeptSilent
from solvent.ml.adversaries.strategies import HONEST
from solvent.ml.workers.service.session import CallFailed, Session
from solvent.node.blobs.holder import BlobHolder
from solvent.node.blobs.units import UnitHasher
from solvent.node.blobs.validator import ValidatorHolder
from solvent.node.keystore import SeedSigner
from solvent.runtime.codec import Record
from solvent.runtime.pallets import blobs, groups, tasks

LYING, UNRESPONSIVE = "lie", "deaf"
"""A holder that signs without fetching, and one that holds what it signs for. Neither posts a chunk."""

_JUDGED: dict[tuple[object, ...], bool | None] = {}
"""Cached results of `BlobHolder`'s checks of task data. Every holder finds the same, and each check starts a thread."""


class _Store:
    """What a holder uses of a node's blob store, in memory. Mutable."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.kept = folder, dict[bytes, bytes]()
        self.capacity = 2**63
        """The bytes that it has for placements that are not yet signed, and for the room that it has promised."""

    def size(self, root: bytes) -> int | None:
        return len(self.kept[root]) if root in self.kept else None

    def reservable(self) -> int:
        return self.capacity

    def is_limited_by_disk(self, purpose: object) -> bool:
        return False

    def list_staying(self) -> set[bytes]:
        return set()

    def count_promised(self, but: bytes) -> int:
        return 0

    def reserve(self, key: bytes, blobs: object, promised: int) -> None:
        """Reserve nothing, since this store evicts nothing."""

    @asynccontextmanager
    async def on_disk(self, root: bytes) -> AsyncIterator[Path]:
        if root in self.kept:
            self.folder.mkdir(parents=True, exist_ok=True)
            (self.folder / root.hex()).write_bytes(self.kept[root])
        yield self.folder / root.hex()

    async def pieces(self, root: bytes, start: int, end: int) -> AsyncIterator[bytes]:
        yield self.kept[root][start:end]

    def unit_roots(self, root: bytes) -> list[bytes]:
        hasher = UnitHasher()
        hasher.update(self.kept[root])
        hasher.finish()
        return hasher.unit_roots


class Holder(BlobHolder):
    """A holder that takes turns like a worker. Mutable: ``kept`` has the blobs that it fetched."""

    def __init__(self, session: Session, bond: int, strategy: str = HONEST) -> None:
        self.session, self.strategy = session, strategy
        self._connection, store = cast(Connection, session.chain), _Store(session.folder)
        self.kept = store.kept
        self._due: list[Record] = []
        node = SimpleNamespace(ledger=SimpleNamespace(state=lambda: self._connection.state), blobs=store)
        super().__init__(cast(Any, node), SeedSigner(session.secret_key), bond)

    def turn(self) -> bool:
        """Send what is due; return whether anything was sent or fetched."""
        self._due, kept = [], len(self.kept)
        self._look(cast(trio.Nursery, self))
        is_busy = len(self.kept) > kept
        for args in self._due:
            with suppress(CallFailed, KeptSilent):  # the node, too, looks again after the next block
                self.session.call("blobs", args)
                is_busy = True
        return is_busy

    def leave(self) -> None:
        """Do nothing: a node that stops sends no call."""

    def start_soon(self, job: Callable[..., Coroutine[None, None, None]], *args: object) -> None:
        """Stand in for the nursery: the jobs below never wait, so they run at once."""
        with suppress(StopIteration):
            job(*args).send(None)

    def _has(self, item: blobs.Item) -> bool:
        return self.strategy == LYING or super()._has(item)

    async def _fetch(self, item: blobs.Item) -> bool:
        with suppress(BlobFailed):
            self.kept[item.root] = self._connection.get_blob(item.root, max_bytes=item.size)
            self._connection.put_blob(self.kept[item.root], self.session.secret_key)
        return item.root in self.kept

    async def _judge(self, name: bytes, spec: tasks.TaskSpec) -> None:
        if self.strategy == LYING:
            self._judged[name] = True
            return
        is_closed, is_stored = groups.is_private(self._connection.state, name), spec.data_blob in self.kept
        key = (is_closed, is_stored, spec.data, spec.data_blob, spec.scalar_names, spec.scalars_blob, spec.scalars_root)
        if key not in _JUDGED:
            trio.run(super()._judge, name, spec)
            _JUDGED[key] = self._judged[name]
        self._judged[name] = _JUDGED[key]

    async def _answer(self, key: blobs.ChallengeKey, item: blobs.Item) -> None:
        self._answering.discard(key)
        if self.strategy == HONEST:
            await super()._answer(key, item)

    def _send(self, call: str, args: Record) -> None:
        self._due.append(args)


class Validator(Holder, ValidatorHolder):
    """A validator's node, as far as it holds what is placed. It signs with the validator's account."""

    def _is_connected(self) -> bool:
        return True

"""`Snapshots`: storage values by block, fetched many at a time.

A program that follows the chain reads nearly the same keys at every block. So the first read at a new block fetches all
recently read keys in one call. A new key of a map brings along that key's entries in the other maps that are in use,
since whoever reads one record of a task soon reads the others.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from cachetools import FIFOCache

from solvent.connection.pacing import NOW, due_at
from solvent.outcomes import bytes_of_hex
from solvent.runtime.state import PREFIX_BYTES

MAX_KEYS_PER_CALL, MAX_SNAPSHOTS = 1000, 4
"""Keys in one call, and blocks whose values are kept."""
USED_SECONDS = 90.0
"""A key is fetched at every block for this long after it was read."""
SMALL_BYTES = 2048
"""A larger value, such as a program, is fetched at every block only once it has been read at two."""


@dataclass
class StorageSnapshot:
    """Some of the values after one block. Mutable: more are added."""

    block: bytes
    values: dict[bytes, bytes | None]


@dataclass
class _Use:
    """When a key was last read and at which block, and whether new blocks fetch it. Mutable."""

    at: float
    block: bytes = b""
    is_renewed: bool = True
    is_repeated: bool = False


class Snapshots:
    """The storage values that a program uses, at a few recent blocks. Mutable; any thread may use it."""

    def __init__(self, call: Callable[..., Any]) -> None:
        self._call = call
        self._snapshots: FIFOCache[bytes, StorageSnapshot] = FIFOCache(MAX_SNAPSHOTS)
        self._uses: dict[bytes, _Use] = {}
        self._maps: dict[int, set[bytes]] = {}
        """Length of a storage key -> the prefixes of the maps in use whose keys have that length."""
        self._large: set[bytes] = set()
        """Prefixes of the maps that have large values."""
        self.fetching = threading.RLock()

    def take(self, block: bytes | None, keys: Collection[bytes]) -> StorageSnapshot:
        """Return the snapshot of a block, or a new one of the node's best block, with at least these keys."""
        snapshot = None
        with suppress(KeyError):  # unlike `get`, this is safe while another thread evicts the block
            snapshot = self._snapshots[block or b""]
        if snapshot is None or not all(key in snapshot.values for key in keys):
            with self.fetching, due_at(NOW):
                snapshot = self._fetch(block, keys)
        self.note_use(snapshot, keys)
        return snapshot

    def note_use(self, snapshot: StorageSnapshot, keys: Collection[bytes]) -> None:
        """Note that keys were read from a snapshot that has them."""
        now = time.monotonic()
        for key in keys:
            use = self._uses.setdefault(key, _Use(now))
            use.is_repeated |= use.block not in (b"", snapshot.block)
            use.at = now
            use.block = snapshot.block
            use.is_renewed = use.is_repeated or len(snapshot.values[key] or b"") <= SMALL_BYTES

    def _fetch(self, block: bytes | None, keys: Collection[bytes]) -> StorageSnapshot:
        snapshot = self._snapshots.get(block or b"")
        now = time.monotonic()
        wanted = {*keys, *self._find_siblings(keys, now)}
        if snapshot is None:
            for key, use in list(self._uses.items()):
                if now > use.at + USED_SECONDS:
                    del self._uses[key]
                elif use.is_renewed:
                    wanted.add(key)
        elif all(key in snapshot.values for key in keys):  # another thread has just fetched them
            return snapshot
        missing = sorted(wanted.difference(snapshot.values if snapshot else ()))
        values: dict[bytes, bytes | None] = {}
        for start in range(0, max(len(missing), 1), MAX_KEYS_PER_CALL):
            page = ["0x" + key.hex() for key in missing[start : start + MAX_KEYS_PER_CALL]]
            [answer] = self._call("state_queryStorageAt", page, block and "0x" + block.hex())
            block = bytes_of_hex(answer["block"])
            values |= {bytes_of_hex(key): value and bytes_of_hex(value) for key, value in answer["changes"]}
        assert block is not None
        return self._keep(block, values)

    def _find_siblings(self, keys: Collection[bytes], now: float) -> list[bytes]:
        """Return the same entries of the other maps in use, for those of ``keys`` that are new."""
        siblings = []
        for key in keys:
            if len(key) > PREFIX_BYTES and key not in self._uses:
                maps = self._maps.setdefault(len(key), set())
                if (prefix := key[:PREFIX_BYTES]) not in maps:  # a new map: its entries for all keys in use
                    maps.add(prefix)
                    siblings += [prefix + used[PREFIX_BYTES:] for used in list(self._uses) if len(used) == len(key)]
                siblings += [prefix + key[PREFIX_BYTES:] for prefix in maps]
        siblings = [key for key in siblings if key[:PREFIX_BYTES] not in self._large]
        for key in siblings:
            self._uses.setdefault(key, _Use(now))
        return siblings

    def _keep(self, block: bytes, values: dict[bytes, bytes | None]) -> StorageSnapshot:
        for key, value in values.items():
            if len(value or b"") > SMALL_BYTES:
                self._large.add(key[:PREFIX_BYTES])
                if (use := self._uses.get(key)) is not None:
                    use.is_renewed = use.is_repeated
        snapshot = self._snapshots.setdefault(block, StorageSnapshot(block, {}))
        snapshot.values.update(values)
        return snapshot

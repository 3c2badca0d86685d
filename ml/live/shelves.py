"""Files that only grow, and the distinct rows of a live training's batches in such files."""

from __future__ import annotations

import mmap
import os
import tempfile
import zlib
from pathlib import Path

import numpy as np

from solvent.ml.capture.graph.builder import Shape
from solvent.ml.training.large_arrays import page_out, read_in_pieces
from solvent.runtime.hashing import HASH_BYTES, hash_rows

TAG = b"solvent:row"
FIRST_SLOTS = 1 << 14
MOVED_SLOTS = 1 << 16
"""The slots that move into a larger table at a time."""
SLOT = np.dtype([("high", "<u8"), ("low", "<u8"), ("number", "<u4")])
"""Half of a row's hash, and the row's number from 1. An empty slot has 0."""


class LogFile:
    """A file of items that are added at its end. Mutable. Anything after the first ``count`` items is left over."""

    def __init__(self, path: Path, item: np.dtype[np.generic], count: int = 0) -> None:
        self.path = path
        self.item = item
        self.count = count
        self._checksum = (0, 0)
        """The bytes that have been summed, and their CRC-32."""
        self._is_synced = False
        path.touch(0o600)

    def write(self, items: np.ndarray, first: int) -> None:
        """Make these the items from ``first`` on. So a write that was interrupted can be repeated."""
        self._is_synced = False
        with self.path.open("r+b") as file:
            file.seek(first * self.item.itemsize)
            file.write(items.reshape(-1).view(np.uint8).data)
        self.keep(first)
        self.count = first + len(items)

    def sync(self) -> None:
        """Let the items outlast a loss of power."""
        if not self._is_synced:
            with self.path.open("r+b") as file:
                os.fsync(file.fileno())
            self._is_synced = True

    def keep(self, count: int) -> None:
        """Forget the items after the first ``count``."""
        self.count = count
        if self._checksum[0] > count * self.item.itemsize:
            self._checksum = (0, 0)

    def map(self) -> np.ndarray:
        """Memory-map the items. Raises `ValueError` if the file is shorter."""
        if not self.count:
            return np.empty(0, self.item)
        with self.path.open("rb") as file:
            return np.frombuffer(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ), self.item, self.count)

    def compute_checksum(self) -> int:
        """Return the CRC-32 of the items. It reads only those that are new since the last call."""
        done, checksum = self._checksum
        size = self.count * self.item.itemsize
        if done < size:
            for piece in read_in_pieces(self.map().reshape(-1).view(np.uint8)[done:].data, 1):
                checksum = zlib.crc32(piece, checksum)
        self._checksum = (size, checksum)
        return checksum


class Shelf:
    """Rows of one type and shape, each stored once. Mutable.

    A hash table finds the rows that are known. It lies in a temporary file, so that no memory grows with the rows.
    """

    def __init__(self, path: Path, dtype: np.dtype[np.generic], row_shape: Shape, count: int = 0) -> None:
        self.file = LogFile(path, np.dtype((dtype, row_shape)), count)
        self._slots = np.zeros(0, SLOT)
        self._known = 0
        """How many of the file's first rows the table has."""

    def add(self, rows: np.ndarray) -> np.ndarray:
        """Store the rows that are new, and return the number of each row."""
        self._catch_up(len(rows))
        entries = self._hash(rows)
        numbers: np.ndarray = self._slots["number"][self._probe(entries)]
        unknown = np.flatnonzero(numbers == 0)
        if len(unknown):
            new = _find_first_equal(entries[unknown])
            is_first = new == np.arange(len(new))
            numbers[unknown] = self.file.count + np.cumsum(is_first)[new]
            added = unknown[is_first]
            self.file.write(rows if len(added) == len(rows) else rows[added], self.file.count)
            entries["number"] = numbers
            self._insert(entries[added])
            self._known = self.file.count
        return numbers - 1

    def _hash(self, rows: np.ndarray) -> np.ndarray:
        digests = hash_rows(TAG, rows.reshape(-1).view(np.uint8).data, self.file.item.itemsize)
        words = np.frombuffer(digests, "<u8").reshape(-1, HASH_BYTES // 8)
        entries = np.zeros(len(rows), SLOT)
        entries["high"] = words[:, 0]
        entries["low"] = words[:, 1]
        return entries

    def _catch_up(self, coming: int) -> None:
        """Make room for the ``coming`` rows, and enter the stored ones that the table lacks, as after resuming."""
        needed = 2 * (self.file.count + coming)
        if needed > len(self._slots):
            self._grow(max(FIRST_SLOTS, 1 << needed.bit_length()))
        while self._known < self.file.count:
            rows = self.file.map()[self._known :][:MOVED_SLOTS]
            entries = self._hash(rows)
            entries["number"] = self._known + np.arange(1, len(rows) + 1)
            self._insert(entries)
            self._known += len(rows)

    def _grow(self, size: int) -> None:
        old = self._slots
        known = self._known
        with tempfile.TemporaryFile(dir=self.file.path.parent) as file:
            file.truncate(size * SLOT.itemsize)
            self._known, self._slots = 0, np.frombuffer(mmap.mmap(file.fileno(), 0), SLOT)
        for first in range(0, len(old), MOVED_SLOTS):
            entries = old[first : first + MOVED_SLOTS]
            self._insert(entries[entries["number"] != 0])
        self._known = known

    def _probe(self, entries: np.ndarray) -> np.ndarray:
        """Return for each entry the slot that has its hash, or else the empty one that would."""
        mask = len(self._slots) - 1
        places = entries["high"].astype(np.int64) & mask
        pending = np.arange(len(entries))
        while len(pending):
            found = self._slots.take(places[pending])
            wanted = entries.take(pending)
            is_other = (found["high"] != wanted["high"]) | (found["low"] != wanted["low"])
            pending = pending[is_other & (found["number"] != 0)]
            places[pending] = (places[pending] + 1) & mask
        return places

    def _insert(self, entries: np.ndarray) -> None:
        """Of the entries that want the same slot, one gets it, and the others try again."""
        while len(entries):
            places = self._probe(entries)
            self._slots[places] = entries
            entries = entries[self._slots["number"][places] != entries["number"]]

    def read(self, numbers: np.ndarray) -> np.ndarray:
        """Copy some rows."""
        rows = self.file.map()
        taken = rows.take(numbers, axis=0)
        page_out(rows)
        return taken


def _find_first_equal(entries: np.ndarray) -> np.ndarray:
    """Return for each entry the place of the first one with the same hash."""
    order = np.lexsort((entries["low"], entries["high"]))
    high = entries["high"][order]
    low = entries["low"][order]
    begins = np.concatenate([[True], (high[1:] != high[:-1]) | (low[1:] != low[:-1])])
    firsts = np.empty(len(entries), np.int64)
    firsts[order] = order[begins][np.cumsum(begins) - 1]
    return firsts

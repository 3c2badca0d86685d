"""State storage on disk: the current values of keys and Merkle nodes, and the values that recent blocks replaced.

A *column* maps keys to their present values, plus, for each block in the pruning *window*, the values that the block
replaced; so the state (and the tree that proves it) can be read as it was after any block of the window, and pruning a
block deletes a list that was written with it. The tree orders entries by *place*, so the key at each place is noted
too, for peers that download the state.

The database has space for two states, the *generations*: the one in use, and one that is being downloaded or thrown
away.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from heapq import merge
from itertools import islice
from typing import TypeVar

from solvent.chain.storage.db import Batch, Database, DatabaseCorrupt
from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.errors import CodecError
from solvent.runtime.merkle import hash_place

T = TypeVar("T")

MAX_STORED_BYTES = 256 * 1024 * 1024
PRUNED_AT_ONCE = 4
"""Blocks whose past is forgotten with each finalized block, at most: a window that was made smaller shrinks in time."""

GENERATIONS = (b"sSnNpr", b"tTqQPR")
"""Each generation's key prefixes: state, its past, tree nodes, their past, places, replaced."""


class Replaced(Record):
    """The keys that a block changed, so that pruning knows what to delete; ``removed`` are those it deleted."""

    state: tuple[bytes, ...]
    nodes: tuple[bytes, ...]
    removed: tuple[bytes, ...]


def height_key(number: int) -> bytes:
    """Encode a height so that keys sort by height."""
    return number.to_bytes(8, "big")


class Column:
    """A key-value column with current values and, within the pruning window, past ones.

    Past values lie under key and height. That works because no storage key, and no path of a tree node, is a prefix of
    another: a hash stands before what varies in length, and a path starts with its depth.
    """

    def __init__(self, database: Database, live: bytes, past: bytes) -> None:
        self._database, self._live, self._past = database, live, past

    def get(self, key: bytes) -> bytes | None:
        """Return a key's current value."""
        return self._database.get(self._live + key)

    def get_at(self, key: bytes, number: int) -> bytes | None:
        """Return a key's value after block ``number``: what the next change replaced, or else the current value."""
        prefix = self._past + key
        for _, stored in self._database.range(prefix, prefix + height_key(number + 1)):
            return stored[1:] if stored[:1] == b"\1" else None
        return self.get(key)

    def keys(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        """Yield the current keys that start with ``prefix`` and come after ``after``."""
        start = self._live + after + b"\0" if after else b""
        for key, _ in self._database.range(self._live + prefix, start):
            yield key[1:]

    def keys_at(self, number: int, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        """Yield the keys as they were after block ``number``."""
        last = None
        for key in merge(self.keys(prefix, after), self._past_keys(prefix, after)):
            if key != last and self.get_at(key, number) is not None:
                yield key
            last = key

    def _past_keys(self, prefix: bytes, after: bytes) -> Iterator[bytes]:
        for stored, _ in self._database.range(self._past + prefix, self._past + after):
            key = stored[1:-8]
            if key > after:
                yield key

    def stage(
        self, batch: Batch, changes: Mapping[bytes, bytes | None], number: int, window: int | None
    ) -> list[bytes]:
        """Add a block's changes to ``batch``, with the replaced values if history is kept. Return the new keys."""
        live, past, height = self._live, self._past, height_key(number)
        if window == 0:
            batch.update((live + key, value) for key, value in changes.items())
            return [key for key, value in changes.items() if value is not None]
        new = []
        for key, value in changes.items():
            before = self._pending(batch, key)
            batch[past + key + height] = b"\0" if before is None else b"\1" + before
            if before is None and value is not None:
                new.append(key)
            batch[live + key] = value
        return new

    def _pending(self, batch: Batch, key: bytes) -> bytes | None:
        live = self._live + key
        return batch[live] if live in batch else self._database.get(live)

    def is_gone(self, batch: Batch, key: bytes) -> bool:
        """Return whether the key has no present value once the batch is written."""
        return self._pending(batch, key) is None

    def stage_pruning(self, batch: Batch, keys: tuple[bytes, ...], number: int) -> None:
        """Prune the values that block ``number`` replaced."""
        past, height = self._past, height_key(number)
        batch.update((past + key + height, None) for key in keys)


class StateColumns:
    """One generation: a whole state with its tree and history. It only reads; writes are batches."""

    def __init__(self, database: Database, generation: int) -> None:
        letters = GENERATIONS[generation]
        self._prefixes = [letters[index : index + 1] for index in range(len(letters))]
        state, past, nodes, past_nodes, self._places, self._replaced = self._prefixes
        self._database = database
        self._unpruned = 1
        """What blocks below replaced is forgotten for sure: where to look for more."""
        self.state = Column(database, state, past)
        self.nodes = Column(database, nodes, past_nodes)

    def key_at(self, place: bytes) -> bytes | None:
        """Return the storage key whose entry is at a place of the tree, or was there and is not yet pruned."""
        return self._database.get(self._places + place)

    def changed_by(self, number: int) -> tuple[bytes, ...] | None:
        """Return the storage keys that a block changed, as long as its past is kept."""
        data = self._database.get(self._replaced + height_key(number))
        return None if data is None else decode_stored(data, Replaced, f"the undo record of block {number}").state

    def oldest(self, finalized_number: int) -> int:
        """Return the lowest block whose state can still be read: the parent of the oldest block with history."""
        # From the start of the column, the scan would step over every record that was deleted.
        for key, _ in self._database.range(self._replaced, self._replaced + height_key(self._unpruned)):
            return max(int.from_bytes(key[1:], "big") - 1, 0)
        return finalized_number

    def stage_block(
        self,
        batch: Batch,
        state: Mapping[bytes, bytes | None],
        nodes: Mapping[bytes, bytes | None],
        number: int,
        window: int | None,
    ) -> None:
        """Add a finalized block's changes, and prune the history of blocks that leave the ``window``."""
        new = self.state.stage(batch, state, number, window)
        self.nodes.stage(batch, nodes, number, window)
        self._note_places(batch, new)
        if number:
            removed = tuple(sorted(key for key, value in state.items() if value is None))
            record = Replaced(tuple(sorted(state)), tuple(sorted(nodes)), removed)
            batch[self._replaced + height_key(number)] = encode(record)
        if window:
            self._stage_pruning(batch, number - window)

    def stage_entries(self, batch: Batch, state: Mapping[bytes, bytes], nodes: Mapping[bytes, bytes | None]) -> None:
        """Add a piece of a state that is being downloaded."""
        self.state.stage(batch, state, 0, 0)
        self.nodes.stage(batch, nodes, 0, 0)
        self._note_places(batch, state)

    def stage_wipe(self, batch: Batch, limit: int) -> bool:
        """Delete up to ``limit`` keys, and return whether there were any."""
        for prefix in self._prefixes:
            batch.update((key, None) for key, _ in islice(self._database.range(prefix), limit - len(batch)))
            if len(batch) >= limit:
                break
        return bool(batch)

    def _note_places(self, batch: Batch, keys: Iterator[bytes] | Mapping[bytes, bytes] | list[bytes]) -> None:
        for key in keys:
            batch[self._places + hash_place(key)] = key

    def _stage_pruning(self, batch: Batch, last: int) -> None:
        """Prune the history of the lowest few blocks up to ``last``."""
        pruned = 0
        for stored, data in self._database.range(self._replaced, self._replaced + height_key(self._unpruned)):
            number = int.from_bytes(stored[1:], "big")
            if number > last or pruned == PRUNED_AT_ONCE:
                return
            if batch.get(stored, data) is None:
                continue  # an earlier block of the same batch has done it
            pruned += 1
            record = decode_stored(data, Replaced, f"the undo record of block {number}")
            self.state.stage_pruning(batch, record.state, number)
            self.nodes.stage_pruning(batch, record.nodes, number)
            for key in record.removed:
                if self.state.is_gone(batch, key):
                    batch[self._places + hash_place(key)] = None
            batch[stored] = None
            self._unpruned = number + 1


def decode_stored(data: bytes, kind: type[T], what: str) -> T:
    """Decode a database record. Raises `DatabaseCorrupt`."""
    try:
        return decode(data, kind, MAX_STORED_BYTES)
    except CodecError as error:
        raise DatabaseCorrupt(
            f"{what} is damaged on disk ({error}); restore a copy, or run solvent purge-chain and sync again"
        ) from None

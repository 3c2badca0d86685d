"""The index follower: it tracks the best chain, and serves queries that the chain's state is not laid out for.

It lives in a LevelDB of its own and can be deleted at any time. Each block is one atomic batch that moves the stored
cursor, so a crash resumes where it stopped. A block that is not final comes with an *undo record*, the values that its
rows replaced; when the best chain leaves the block, the record puts them back. Nothing here is consensus, and nothing
here may hold up the node: `advance` does one block, and the caller says how many.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Iterator
from pathlib import Path

import trio

from solvent.chain.ledger import Ledger
from solvent.chain.storage.db import Batch, Database, DatabaseCorrupt, DatabaseError
from solvent.chain.storage.store import Changed, pack_changes, unpack_changes
from solvent.rpc.index import hash_lookups
from solvent.rpc.index.daily_earnings import DAY, FIRST, NOTHING, Takings, takings_key
from solvent.rpc.index.income import EMPTY, Purse
from solvent.rpc.index.rows import (
    Mention,
    PlacementRow,
    Rows,
    Sums,
    TaskRow,
    build_rows,
    counter_key,
    place_of,
    purse_key,
)
from solvent.rpc.index.seeding import Seeder, load_progress
from solvent.rpc.index.task_fees import fees_key
from solvent.runtime.codec import U32, U63, Hash, Record, decode, encode
from solvent.runtime.errors import CodecError

SCHEMA = 3
"""The version of the rows' layout. New kinds of rows start where a release that has them resumes, and need no new
index."""
CURSOR, UNDO = b"m", b"u"
FRESH_BLOCKS = 32
"""Blocks that a reader waits for: more are left to the follower in the background."""
RESET_BATCH = 10_000
FOLLOW_SECONDS = 1.0
"""How long the follower rests when it is up with the chain; readers take in the latest blocks by themselves."""

logger = logging.getLogger("solvent.index")


class Cursor(Record):
    """The index's position: its first and last block, and their chain."""

    schema: U32
    genesis: Hash
    number: U63
    hash: Hash
    first: U63


class Undo(Record):
    """What to restore when a block leaves the best chain, and the cursor before it."""

    before: Cursor
    rows: tuple[Changed, ...]


class Indexes:
    """A node's block index. Mutable; `close` it before its directory is opened again."""

    def __init__(self, path: Path, ledger: Ledger) -> None:
        """Open the index of ``ledger`` in ``path``; one that is damaged, or of another chain or layout, is rebuilt."""
        self._path = path
        self._ledger = ledger
        self._undo_heights: deque[int] = deque()
        """The blocks that have an undo record, ascending. A scan for them would step over every deleted record."""
        try:
            self._open()
        except DatabaseCorrupt:
            self._replace_damaged()

    def _open(self) -> None:
        self._database = Database(self._path, remedy="it is only an index, which the node rebuilds by itself")
        self._lookups = hash_lookups.HashLookups(self._database, self._ledger)
        try:
            cursor = self._load_cursor()
            if cursor is None or cursor.schema != SCHEMA or cursor.genesis != self._ledger.genesis_hash:
                self._reset()
            else:
                self.cursor = cursor
                self._undo_heights = deque(int.from_bytes(key[1:], "big") for key, _ in self._database.range(UNDO))
        except DatabaseError:
            self.close()
            raise

    def _replace_damaged(self) -> None:
        """Replace the closed database with an empty one. Its folder stays, since it may be a link or a mount point."""
        logger.warning("the index %s is damaged; rebuilding it from the blocks that this node has", self._path)
        for file in self._path.iterdir():
            if file.is_file():
                file.unlink()
        self._open()

    def _load_cursor(self) -> Cursor | None:
        data = self._database.get(CURSOR)
        try:
            return None if data is None else decode(data, Cursor)
        except CodecError:
            return None

    def _reset(self) -> None:
        """Delete the whole index, the cursor first, so that a crash in between starts over."""
        self._database.write({CURSOR: None})
        self._undo_heights.clear()
        batch: Batch = {}
        for key, _ in self._database.range(b""):
            batch[key] = None
            if len(batch) == RESET_BATCH:
                self._database.write(batch, sync=False)
                batch = {}
        genesis = self._ledger.genesis_hash
        self.cursor = Cursor(SCHEMA, genesis, 0, genesis, 0)
        batch[hash_lookups.PROGRESS] = encode(hash_lookups.NEW_INDEX)
        self._database.write({**batch, CURSOR: encode(self.cursor)})

    def close(self) -> None:
        self._database.close()

    # --- following

    def advance(self) -> bool:
        """Index one block, or undo one that has left the best chain. Return whether more remains."""
        if self._database.is_corrupt:
            self.close()
            self._replace_damaged()
        try:
            return self._step()
        except DatabaseCorrupt:
            if not self._database.is_corrupt:
                raise  # the damage is in the chain's database
            return True

    def _step(self) -> bool:
        if not self._is_on_chain():
            self._retract()
            return True
        if self.cursor.number >= self._ledger.finalized_number and not self.is_seeded:
            self._seed()
            return True
        if self.cursor.number >= self._ledger.head_number:
            return self._update_lookups()
        self._take(self.cursor.number + 1)
        return self.is_behind or not self.is_seeded or self._update_lookups()

    def _update_lookups(self) -> bool:
        """Write a slice of the lookups of downloaded and pruned blocks, and return whether there was one."""
        rows = self._lookups.build_slice(self.cursor.first)
        if rows:
            self._database.write(rows, sync=False)
        return bool(rows)

    def _seed(self) -> None:
        """Seed a slice of the state. Undo records would not know its rows, so return to the finalized block first."""
        if self.cursor.number > self._ledger.finalized_number:
            self._retract()
        else:
            self._database.write(Seeder(self._database, self._ledger, self.cursor.first).build(), sync=False)

    def refresh(self) -> None:
        """Prepare for a read: undo abandoned forks, and index the latest blocks if there are few."""
        for _ in range(FRESH_BLOCKS):
            if not self.advance():
                return
        while not self._is_on_chain():
            self.advance()

    def _is_on_chain(self) -> bool:
        """Return whether the last block in the index is still one of the best chain; one that was pruned still is."""
        number = self.cursor.number
        hash_ = self._ledger.hash_at(number)
        return hash_ == self.cursor.hash or (hash_ is None and number <= self._ledger.finalized_number)

    def _take(self, number: int) -> None:
        hash_ = self._ledger.hash_at(number)
        block = self._ledger.block(hash_) if hash_ else None
        outcome = self._ledger.outcome(hash_) if hash_ else None
        before, first = self.cursor, self.cursor.first
        if hash_ is None or block is None or outcome is None:
            number, hash_, first = self._next_known(number)
            rows: Rows = {}
        else:
            rows = build_rows(self._database.get, hash_, block, outcome)
        self.cursor = Cursor(SCHEMA, before.genesis, number, hash_, first)
        batch: Batch = {**rows, CURSOR: encode(self.cursor)}
        if number > self._ledger.finalized_number:
            replaced = {key: self._database.get(key) for key in rows}
            batch[_undo_key(number)] = encode(Undo(before, pack_changes(replaced)))
            self._undo_heights.append(number)
        while self._undo_heights and self._undo_heights[0] <= self._ledger.finalized_number:
            batch[_undo_key(self._undo_heights.popleft())] = None
        self._database.write(batch, sync=False)

    def _next_known(self, number: int) -> tuple[int, bytes, int]:
        """Skip blocks that this node has not executed or has pruned; return the position before the first it has."""
        low, high = number, self._ledger.head_number
        while low < high:
            middle = (low + high) // 2
            low, high = (low, middle) if self._has(middle) else (middle + 1, high)
        if not self._has(low):
            return low, self._ledger.head, low + 1
        return low - 1, self._ledger.hash_at(low - 1) or bytes(32), low

    def _has(self, number: int) -> bool:
        hash_ = self._ledger.hash_at(number)
        return hash_ is not None and self._ledger.outcome(hash_) is not None

    def _retract(self) -> None:
        number = self.cursor.number
        key = _undo_key(number)
        data = self._database.get(key)
        if data is None:
            logger.warning("the index is at block %d of another fork; rebuilding it", number)
            self._reset()
            return
        undo: Undo = decode(data, Undo, 256 * 1024 * 1024)
        restored = unpack_changes(undo.rows)
        self.cursor = undo.before
        self._undo_heights.pop()
        self._database.write({**restored, key: None, CURSOR: encode(self.cursor)}, sync=False)

    # --- coverage

    @property
    def is_behind(self) -> bool:
        """Whether the best chain has blocks that are not indexed yet."""
        return self.cursor.number < self._ledger.head_number

    @property
    def is_seeded(self) -> bool:
        """Whether the index has the state's records that are older than its first block."""
        return load_progress(self._database, self.cursor.first).is_done

    @property
    def events_from(self) -> int:
        """The block from which all events can be read; 0 unless the node has skipped or pruned blocks."""
        oldest = self._ledger.store.oldest_block()
        return max(self.cursor.first, oldest if oldest > 1 else 0)

    def events_since(self, height: int) -> int:
        """Return `events_from` for something that began at ``height``: 0 if none of its events is missing."""
        first = self.events_from
        return first if height < first else 0

    def task_events_from(self, task: bytes) -> int:
        """Return the block before which a task's events are missing, or 0."""
        row = self.task(task)
        return self.events_since(0 if row is None else row.height)

    # --- reading

    def get(self, key: bytes) -> bytes | None:
        """Return one row."""
        return self._database.get(key)

    def rows(self, prefix: bytes, after: bytes = b"", newest_first: bool = True) -> Iterator[tuple[bytes, bytes]]:
        """Yield rows in chain order or in reverse, starting past the key ``after``."""
        if not newest_first:
            start = after + b"\0" if after else b""
            yield from self._database.range(prefix, start)
            return
        yield from self._database.descend(prefix, after)

    def counter(self, name: str) -> int:
        """Return a counter, 0 by default."""
        data = self._database.get(counter_key(name))
        return 0 if data is None else decode(data, int)

    def extrinsic(self, hash_: bytes) -> tuple[int, int] | None:
        """Return (height, index) of a signed extrinsic on the best chain."""
        data = self._database.get(b"x" + hash_)
        return None if data is None else place_of(data)

    def may_be_pruned(self, hash_: bytes) -> bool:
        """Return whether a signed extrinsic may have been in a block that was indexed, and then pruned."""
        return hash_lookups.may_be_pruned(self._database.get, hash_)

    def task(self, task: bytes) -> TaskRow | None:
        data = self._database.get(b"T" + task)
        return None if data is None else decode(data, TaskRow)

    def task_fees(self, task: bytes) -> int | None:
        """Return the fees that a task's submitter has paid for it, or None if they were not all counted."""
        row = self.task(task)
        data = self._database.get(fees_key(task))
        if row is None or data is None or row.height < self.cursor.first:
            return None
        return decode(data, int)

    def placement(self, name: bytes) -> PlacementRow | None:
        data = self._database.get(b"H" + name)
        return None if data is None else decode(data, PlacementRow)

    def sums(self, account: bytes) -> Sums:
        data = self._database.get(b"W" + account)
        return Sums(0, 0) if data is None else decode(data, Sums)

    def earned_in_role(self, account: bytes, role: str) -> int | None:
        """Return what an account earned in one role; None if some of its earnings were indexed without their role."""
        prefix = b"R" + account
        earned: dict[bytes, int] = {
            key.removeprefix(prefix): decode(data, Sums).earned for key, data in self._database.range(prefix)
        }
        return earned.get(role.encode(), 0) if sum(earned.values()) == self.sums(account).earned else None

    def takings(self, account: bytes, now: int, days: int) -> Takings:
        """Return an account's earnings, slashes and fees on the day of ``now`` (milliseconds) and the ``days`` before
        it."""
        records = (
            self._database.get(takings_key(account, now - day * DAY)) for day in range(min(days, now // DAY) + 1)
        )
        return sum((decode(data, Takings) for data in records if data is not None), NOTHING)

    def takings_since(self) -> int | None:
        """Return the time from which `takings` are known, or None before any payment."""
        data = self._database.get(FIRST)
        return None if data is None else decode(data, int)

    def purse(self, height: int) -> Purse:
        """Return the treasury's total income and payments up to a block."""
        for _, data in self._database.descend(b"i", purse_key(height + 1)):
            return decode(data, Purse)
        return EMPTY


def _undo_key(number: int) -> bytes:
    return UNDO + number.to_bytes(8, "big")


async def follow(indexes: Indexes, stop: trio.Event) -> None:
    """Follow the best chain until ``stop``, a block at a time, so that other tasks can run."""
    while not stop.is_set():
        if indexes.advance():
            await trio.lowlevel.checkpoint()
        else:
            with trio.move_on_after(FOLLOW_SECONDS):
                await stop.wait()


def mention_of(value: bytes) -> Mention:
    """Return the content of a row of an account's history."""
    return decode(value, Mention)

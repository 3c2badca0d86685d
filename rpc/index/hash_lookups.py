"""Keeping the rows that find extrinsics by hash in step with the blocks that the node stores.

The follower writes them for the blocks that it executes. This module adds those of blocks that were downloaded after a
warp sync, and deletes those of pruned blocks. A pruned block cannot be read, so each row has a twin that is sorted by
height (`solvent.rpc.index.rows.lookup_rows`).

A node must not say that a pruned extrinsic never existed, or its sender may pay again. So it keeps the first eight
bytes of each pruned hash. With a billion of them, one unknown hash in 18 billion is taken for a pruned one.
"""

from __future__ import annotations

from itertools import islice, takewhile

from solvent.chain.ledger import Ledger
from solvent.chain.storage.db import Database
from solvent.rpc.index.rows import Get, Rows, lookup_rows, place_key, place_of
from solvent.runtime.block import Block, Extrinsic, decode_extrinsic, extrinsic_hash
from solvent.runtime.codec import U63, Record, decode, encode

PROGRESS = b"Z"
SLICE_ROWS = 256
SLICE_BLOCKS = 32


class LookupProgress(Record):
    """How far the rows follow the stored blocks.

    The blocks from ``lowest`` up to ``first``, where the index's events begin, have their rows. Earlier releases wrote
    no twins: the rows up to the key ``twinned`` have one, or all if ``has_all_twins``.
    """

    first: U63
    lowest: U63
    twinned: bytes
    has_all_twins: bool


NEW_INDEX = LookupProgress(0, 0, b"", has_all_twins=True)
EARLIER_INDEX = LookupProgress(0, 0, b"", has_all_twins=False)


def may_be_pruned(get: Get, hash_: bytes) -> bool:
    """Return whether an extrinsic may have been in a pruned block of the index that ``get`` reads."""
    return get(_tombstone_key(hash_)) is not None


def _tombstone_key(hash_: bytes) -> bytes:
    return b"p" + hash_[:8]


class HashLookups:
    """Builds the batches that bring the rows up to date, a slice at a time. Mutable; write each batch at once."""

    def __init__(self, database: Database, ledger: Ledger) -> None:
        self._database = database
        self._ledger = ledger
        self._swept_below = 0
        """No row is left below this height. A scan from the start would step over every deleted row."""

    def build_slice(self, first: int) -> Rows:
        """Return the next changes for an index whose events begin at block ``first``; none if it is up to date."""
        data = self._database.get(PROGRESS)
        progress: LookupProgress = EARLIER_INDEX if data is None else decode(data, LookupProgress)
        if not progress.has_all_twins:
            return self._add_twins(progress.twinned)
        # Each warp sync leaves a new gap, just below `first`.
        lowest = progress.lowest if progress.first == first else first
        return self._drop_pruned() or self._add_downloaded(first, lowest)

    def _add_twins(self, after: bytes) -> Rows:
        rows: Rows = {}
        for key, place in islice(self._database.range(b"x", after + b"\0"), SLICE_ROWS):
            rows |= lookup_rows(key[1:], place)
            after = key
        return {**rows, PROGRESS: encode(LookupProgress(0, 0, after, has_all_twins=not rows))}

    def _drop_pruned(self) -> Rows:
        kept_from = self._ledger.store.pruned_below()
        if kept_from <= self._swept_below:
            return {}
        twins = self._database.range(b"X", b"X" + place_key(self._swept_below, -1))
        pruned = takewhile(lambda twin: place_of(twin[0])[0] < kept_from, twins)
        rows: Rows = {}
        for key, hash_ in islice(pruned, SLICE_ROWS):
            place = key[1:]
            self._swept_below = place_of(place)[0]
            rows[key] = rows[b"e" + place] = None
            if self._database.get(b"x" + hash_) == place:  # a later block may have the same extrinsic
                rows[b"x" + hash_] = None
            rows[_tombstone_key(hash_)] = b""
        if not rows:
            self._swept_below = kept_from
        return rows

    def _add_downloaded(self, first: int, lowest: int) -> Rows:
        """Add blocks below ``lowest``, from the newest to the oldest, which is the order in which they arrive."""
        rows: Rows = {}
        for number in islice(range(lowest - 1, 0, -1), SLICE_BLOCKS):
            hash_ = self._ledger.hash_at(number)
            block = None if hash_ is None else self._ledger.block(hash_)
            if block is None or len(rows) >= SLICE_ROWS:
                break
            rows |= self._build_rows(block)
            rows[PROGRESS] = encode(LookupProgress(first, number, b"", has_all_twins=True))
        return rows

    def _build_rows(self, block: Block) -> Rows:
        rows: Rows = {}
        for index, raw in enumerate(block.body):
            hash_ = extrinsic_hash(raw)
            if isinstance(decode_extrinsic(raw), Extrinsic) and self._database.get(b"x" + hash_) is None:
                rows |= lookup_rows(hash_, place_key(block.header.number, index))
        return rows

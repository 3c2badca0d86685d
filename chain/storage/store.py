"""The node's database layout: finalized blocks and state, recent history, and the journal.

The database holds *finalized* state only (`solvent.chain.storage.columns`). Finalizing a block is one batch: its state,
its tree nodes, what they replaced, the block, its outcome, the new finalized head. The *journal* holds blocks that are
not final yet, whole, so that a restart finds them again. Blocks that leave the window of blocks are pruned, except for
the headers that change the authorities, and their justifications, which new nodes need (`solvent.chain.sync.warp`).
After a warp the older blocks are a *gap*, which `solvent.chain.sync.history` fills from above.

Keys: ``m`` meta, ``h`` height -> hash, ``b`` hash -> block, ``k`` hash -> header of a block that is not kept, ``o``
hash -> outcome, ``j`` hash -> journal, ``f`` height -> justification; those of states are in
`solvent.chain.storage.columns`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from solvent.chain.storage.columns import Column, StateColumns, decode_stored, height_key
from solvent.chain.storage.db import Batch, Database
from solvent.runtime.block import Block, Header, NextAuthorities, header_hash
from solvent.runtime.codec import U32, U63, Hash, Record, decode, encode
from solvent.runtime.executive import Receipt
from solvent.runtime.pallet import Context, Defect, EventRecord
from solvent.runtime.pallets import system

SCHEMA_VERSION = 2
UPGRADED_SCHEMA = 3
"""The same layout, for a chain that has left runtime version 1. Release 0.1.0 does not know this number, and so refuses
a database that it could not execute."""
DEFAULT_WINDOW = 256

META, HEIGHT, BLOCK, HEADER, OUTCOME, JOURNAL, JUSTIFICATION = b"m", b"h", b"b", b"k", b"o", b"j", b"f"
RULES = META + b"rules"
DRAFT = META + b"draft"
JUSTIFICATION_PERIOD = 32
"""One justification in this many heights is kept as long as its block, so that every sync request has one."""
PROOFS_FROM = META + b"proofs from"
FORGOTTEN_AT_ONCE = 8
"""Blocks that are forgotten with each finalized block, at most."""


class Outcome(Record):
    """A block's execution result: one receipt for each item of its body, and its events in order."""

    receipts: tuple[Receipt, ...]
    events: tuple[EventRecord, ...]


def read_outcome(
    receipts: tuple[Receipt, ...], context: Context, before: Sequence[Defect]
) -> tuple[Outcome, tuple[Defect, ...]]:
    """Convert an execution's result to the current classes, whichever runtime version produced it. Version 1 reports no
    defects. ``before`` has the defects of an upgrade ahead of the block."""
    outcome = Outcome(receipts, tuple(context.events))
    if not all(type(item) in (Receipt, EventRecord) for item in (*receipts[:1], *context.events[:1])):
        outcome = decode(encode(outcome), Outcome)
    return outcome, (*before, *getattr(context, "defects", ()))


class Finalized(Record):
    """The finalized head of a database."""

    schema: U63
    genesis: Hash
    number: U63
    hash: Hash


def schema_for(rules: bytes | None) -> int:
    """Return the database schema version for a state with that runtime version."""
    return SCHEMA_VERSION if rules in (None, encode(system.FIRST_RULES)) else UPGRADED_SCHEMA


class Gap(Record):
    """The blocks ``low`` to ``high`` are missing below those that are kept; ``hash`` is that of ``high``."""

    low: U63
    high: U63
    hash: Hash


class Changed(Record):
    """A new value, or a deletion."""

    key: bytes
    value: bytes
    deleted: bool


class JournalEntry(Record):
    """A block that is not final yet, with everything that executing it gave."""

    block: Block
    outcome: Outcome
    state: tuple[Changed, ...]
    nodes: tuple[Changed, ...]


def pack_changes(changes: Mapping[bytes, bytes | None]) -> tuple[Changed, ...]:
    return tuple(Changed(key, value or b"", value is None) for key, value in sorted(changes.items()))


def unpack_changes(changes: tuple[Changed, ...]) -> dict[bytes, bytes | None]:
    return {change.key: None if change.deleted else change.value for change in changes}


def changes_authorities(header: Header) -> bool:
    """Return whether finality of this block ends an authority set."""
    return any(isinstance(item, NextAuthorities) for item in header.digest)


@dataclass(frozen=True, slots=True)
class Layer:
    """An executed block that is not final: its writes over its parent's state and tree. Never changed once made.

    ``defects`` are the runtime's internal errors during its execution, which the ledger reports.
    """

    hash: bytes
    block: Block
    outcome: Outcome
    state: dict[bytes, bytes | None]
    nodes: dict[bytes, bytes | None]
    defects: tuple[Defect, ...] = ()

    @property
    def header(self) -> Header:
        return self.block.header


class Store:
    """Typed access to a node's database. It only reads, but for `allow_draft`: writes are batches that the caller
    commits. Mutable in one thing: `use_generation`, after the batch with it is written.
    """

    def __init__(
        self, database: Database, window: int | None = DEFAULT_WINDOW, block_window: int | None = None
    ) -> None:
        """Open a store that keeps a window of past states, and ``block_window`` blocks. None keeps all."""
        self.database = database
        self.window, self.block_window = window, block_window
        self.generation = int(database.get(META + b"generation") == b"\1")
        self.columns = StateColumns(database, self.generation)

    @property
    def state(self) -> Column:
        """Storage entries."""
        return self.columns.state

    @property
    def nodes(self) -> Column:
        """Nodes of the state tree."""
        return self.columns.nodes

    @property
    def spare_columns(self) -> StateColumns:
        """The generation that is not in use."""
        return StateColumns(self.database, 1 - self.generation)

    def stage_generation(self, batch: Batch) -> None:
        """Exchange the generations with ``batch``; call `use_generation` at once."""
        batch[META + b"generation"] = bytes([1 - self.generation])

    def use_generation(self) -> None:
        """Switch to the spare generation."""
        self.generation = 1 - self.generation
        self.columns = StateColumns(self.database, self.generation)

    def finalized(self) -> Finalized | None:
        """Return the finalized head; None in a fresh database."""
        data = self.database.get(META + b"finalized")
        return None if data is None else decode_stored(data, Finalized, "the finalized head")

    def upgrades(self) -> dict[int, int]:
        """Map each runtime version that was activated on this node to its first finalized block."""
        return {
            decode(key[len(RULES) :], U32): int.from_bytes(height, "big") for key, height in self.database.range(RULES)
        }

    def draft(self) -> int | None:
        """Return the draft that this copy of a chain was kept to run. Release 0.2.0 wrote 2 or 3 here, which are no
        drafts."""
        data = self.database.get(DRAFT)
        return None if data is None else decode(data, U32)

    def allow_draft(self, version: int) -> None:
        """Let this copy of a chain upgrade to that draft."""
        self.database.write({DRAFT: encode(version)}, sync=True)

    def hash_at(self, number: int) -> bytes | None:
        """Return the hash of the finalized block at a height."""
        return self.database.get(HEIGHT + height_key(number))

    def block(self, hash_: bytes) -> Block | None:
        data = self.database.get(BLOCK + hash_)
        return None if data is None else decode_stored(data, Block, f"block {hash_.hex()}")

    def header(self, hash_: bytes) -> Header | None:
        """Return the header of a finalized block, or of one whose finality was proved."""
        data = self.database.get(HEADER + hash_)
        if data is not None:
            return decode_stored(data, Header, f"header {hash_.hex()}")
        block = self.block(hash_)
        return None if block is None else block.header

    def outcome(self, hash_: bytes) -> Outcome | None:
        data = self.database.get(OUTCOME + hash_)
        return None if data is None else decode_stored(data, Outcome, f"the outcome of block {hash_.hex()}")

    def journal(self) -> list[tuple[bytes, JournalEntry]]:
        """Return the blocks that were not final when the node stopped, parents first."""
        entries = [
            (key[1:], decode_stored(data, JournalEntry, f"journal {key[1:].hex()}"))
            for key, data in self.database.range(JOURNAL)
        ]
        return sorted(entries, key=lambda pair: pair[1].block.header.number)

    # --- justifications

    def justification(self, number: int) -> bytes | None:
        """Return the kept proof that the finalized block of that height is final."""
        return self.database.get(JUSTIFICATION + height_key(number))

    def next_justification(self, number: int) -> tuple[int, bytes] | None:
        """Return the first kept justification at or above a height, which proves that block final too."""
        for key, data in self.database.range(JUSTIFICATION, JUSTIFICATION + height_key(number)):
            return int.from_bytes(key[1:], "big"), data
        return None

    def proofs_from(self) -> int:
        """Return the height after which the justification of every set change is kept."""
        return int.from_bytes(self.database.get(PROOFS_FROM) or b"", "big")

    def stage_justification(self, batch: Batch, header: Header, justification: bytes) -> None:
        """Add a justification to ``batch``; the one before it goes unless it starts a period or changes the voters."""
        batch[JUSTIFICATION + height_key(header.number)] = justification
        before = self.finalized()
        if before is None or before.number // JUSTIFICATION_PERIOD != header.number // JUSTIFICATION_PERIOD:
            return
        known = self.header(before.hash)
        if known is not None and not changes_authorities(known):
            batch[JUSTIFICATION + height_key(before.number)] = None

    def stage_proved(self, batch: Batch, header: Header, justification: bytes) -> None:
        """Add a header and the proof that it is final, of a block that is not executed here."""
        hash_ = header_hash(header)
        batch[HEADER + hash_] = encode(header)
        batch[HEIGHT + height_key(header.number)] = hash_
        batch[JUSTIFICATION + height_key(header.number)] = justification

    # --- finalized blocks

    def stage_finalized(self, batch: Batch, layer: Layer, genesis: bytes) -> None:
        """Add to ``batch`` everything that makes a block the finalized head."""
        number = layer.header.number
        window = 0 if number == 0 else self.window
        self.columns.stage_block(batch, layer.state, layer.nodes, number, window)
        batch[OUTCOME + layer.hash] = encode(layer.outcome)
        self.stage_block(batch, layer.hash, layer.block)
        rules = layer.state.get(system.RUNTIME_VERSION.key)
        if rules is not None:
            batch[RULES + rules] = height_key(number)
        schema = schema_for(rules or self.state.get(system.RUNTIME_VERSION.key))
        batch[META + b"finalized"] = encode(Finalized(schema, genesis, number, layer.hash))
        if self.block_window is not None:
            self._stage_forgetting(batch, number - self.block_window - 1)

    def stage_block(self, batch: Batch, hash_: bytes, block: Block) -> None:
        """Add a finalized block to ``batch``."""
        batch[BLOCK + hash_] = encode(block)
        batch[HEIGHT + height_key(block.header.number)] = hash_
        batch[HEADER + hash_] = None

    def gap(self) -> Gap | None:
        """Return the blocks that a warp has left out and that are not downloaded yet."""
        data = self.database.get(META + b"gap")
        return None if data is None else decode_stored(data, Gap, "the record of missing blocks")

    def stage_gap(self, batch: Batch, gap: Gap | None) -> None:
        batch[META + b"gap"] = None if gap is None else encode(gap)

    def oldest_block(self) -> int:
        """Return the height from which all finalized blocks are kept, besides genesis, whose body is empty."""
        gap = self.gap()
        return self.pruned_below() if gap is None else gap.high + 1

    def pruned_below(self) -> int:
        """Return the height below which all blocks are pruned. Above it, a warp sync may have left a gap."""
        return self._kept_from({})

    def _kept_from(self, batch: Batch) -> int:
        """Return `pruned_below` as it will be once ``batch`` is written."""
        data = batch.get(META + b"oldest") or self.database.get(META + b"oldest")
        return 1 if data is None else int.from_bytes(data, "big")

    def _stage_forgetting(self, batch: Batch, last: int) -> None:
        """Prune the lowest few blocks up to ``last``, keeping the headers of those that change the authorities."""
        kept = first = self._kept_from(batch)
        gap = self.gap()
        if gap is not None and gap.low <= first <= gap.high:
            first = max(first, min(gap.high, last) + 1)
        end = max(first, min(last + 1, first + FORGOTTEN_AT_ONCE))
        for number in range(first, end):
            hash_ = self.hash_at(number)
            header = None if hash_ is None else self.header(hash_)
            if hash_ is None or header is None:
                continue
            batch[BLOCK + hash_] = batch[OUTCOME + hash_] = None
            if changes_authorities(header):
                batch[HEADER + hash_] = encode(header)
            else:
                batch[HEIGHT + height_key(number)] = batch[JUSTIFICATION + height_key(number)] = None
        if end > kept:
            batch[META + b"oldest"] = height_key(end)

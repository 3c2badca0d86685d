"""Views of blocks: summaries, extrinsics with their results, and events with their positions."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from solvent.chain.ledger import Ledger
from solvent.chain.storage.store import Outcome
from solvent.rpc.answers.chain import (
    BlockDetailJson,
    BlockFactsJson,
    BlockSummaryJson,
    EventJson,
    ExtrinsicJson,
    ListedExtrinsicJson,
    MomentJson,
    StoredBlockJson,
    StoredExtrinsicJson,
    WrittenJson,
)
from solvent.rpc.errors import UnknownBlock
from solvent.rpc.index.rows import block_time
from solvent.rpc.views.render import hex_of, render_call, render_error, render_event, render_header
from solvent.runtime.block import Block, Extrinsic, Slot, decode_extrinsic
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import session, timestamp

MEAN_BLOCKS = 64
"""Over how many of the latest blocks the block time is averaged."""
SHOWN_BYTES = 128
"""How much of each byte string is shown in the arguments of listed extrinsics."""


class NoSuchBlock(UnknownBlock):
    """The block is not known here, or not kept any more."""


@dataclass(frozen=True, slots=True)
class ExecutedBlock:
    """A block, what executing it gave, and its time in milliseconds (None for genesis)."""

    hash: bytes
    block: Block
    outcome: Outcome
    time: int | None

    @property
    def number(self) -> int:
        return self.block.header.number


@lru_cache(maxsize=64)
def load(ledger: Ledger, hash_: bytes) -> ExecutedBlock:
    """Load a block by its hash. Raises `NoSuchBlock`, which is not cached."""
    block, outcome = ledger.block(hash_), ledger.outcome(hash_)
    if block is None or outcome is None:
        raise NoSuchBlock(explain_absence(ledger, hash_))
    return ExecutedBlock(hash_, block, outcome, block_time(block.body))


def explain_absence(ledger: Ledger, hash_: bytes) -> str:
    """Describe why the node lacks a block, or its events."""
    header = ledger.header(hash_)
    if header is None:
        return f"block {hex_of(hash_)} is unknown to this node"
    if ledger.block(hash_) is not None:
        return (
            f"block {header.number} was downloaded after a warp sync and not executed, so this node does not have its "
            "events"
        )
    return f"the body of block {header.number} is not stored on this node"


def at_height(ledger: Ledger, number: int) -> ExecutedBlock:
    """Return the block of that height on the best chain. Raises `NoSuchBlock`."""
    hash_ = ledger.hash_at(number)
    if hash_ is None:
        raise NoSuchBlock(f"block {number} does not exist yet, or is not stored on this node")
    return load(ledger, hash_)


def time_at(ledger: Ledger, number: int) -> int | None:
    """Return the time of a block of the best chain; None where it is not kept."""
    try:
        return at_height(ledger, number).time
    except NoSuchBlock:
        if number == ledger.head_number:  # a warp sync gets the state before the body
            return timestamp.NOW.get(ledger.state()) or None
        hash_ = ledger.hash_at(number)
        block = ledger.block(hash_) if hash_ else None
        return None if block is None else block_time(block.body)


def mean_block_milliseconds(ledger: Ledger) -> int | None:
    """Return the mean time between the latest blocks; None if the node lacks them."""
    last = ledger.head_number
    first = max(last - MEAN_BLOCKS, 1)
    begin = time_at(ledger, first)
    end = time_at(ledger, last)
    return None if begin is None or end is None or last <= first else (end - begin) // (last - first)


def moment(ledger: Ledger, number: int) -> MomentJson:
    """Return a block's number and time."""
    return {"block": hex(number), "time": time_at(ledger, number)}


def is_final(ledger: Ledger, executed: ExecutedBlock) -> bool:
    """Return whether the block is finalized."""
    return _is_final(ledger, executed.number, executed.hash)


def _is_final(ledger: Ledger, number: int, hash_: bytes) -> bool:
    return number <= ledger.finalized_number and ledger.store.hash_at(number) == hash_


def summarize(ledger: Ledger, executed: ExecutedBlock) -> BlockSummaryJson:
    """Render a block's summary."""
    return {
        **_render_facts(ledger, executed.hash, executed.block),
        "failed": sum(not receipt.ok for receipt in executed.outcome.receipts),
        "events": len(executed.outcome.events),
    }


def summarize_stored(ledger: Ledger, hash_: bytes, block: Block) -> StoredBlockJson:
    """Render the summary of a block that the node may not have executed."""
    outcome = ledger.outcome(hash_)
    return {
        **_render_facts(ledger, hash_, block),
        "failed": None if outcome is None else sum(not receipt.ok for receipt in outcome.receipts),
        "events": None if outcome is None else len(outcome.events),
    }


def detail_downloaded(ledger: Ledger, hash_: bytes, block: Block, indexed_from: str | None) -> BlockDetailJson:
    """Render all that is known of a block that the node has not executed."""
    calls: list[WrittenJson] = [
        {**call, "arguments": shorten(call["arguments"])} for call in map(write_out, block.body)
    ]
    return {
        **_render_facts(ledger, hash_, block),
        "header": render_header(block.header),
        "length": sum(map(len, block.body)),
        "unexecuted": {"body": calls, "indexedFrom": indexed_from},
        # The released types of these fields admit no null.
        "failed": 0,
        "events": 0,
        "weight": "0",
        "body": [],
        "hooks": [],
    }


def _render_facts(ledger: Ledger, hash_: bytes, block: Block) -> BlockFactsJson:
    header = block.header
    slot = next((item for item in header.digest if isinstance(item, Slot)), None)
    return {
        "number": hex(header.number),
        "hash": hex_of(hash_),
        "parentHash": hex_of(header.parent),
        "time": block_time(block.body),
        "author": None if slot is None else to_ss58(_author_of(ledger, slot.author)),
        "slot": None if slot is None else str(slot.slot),
        "extrinsics": sum(isinstance(decode_extrinsic(raw), Extrinsic) for raw in block.body),
        "finalized": _is_final(ledger, header.number, hash_),
    }


def _author_of(ledger: Ledger, key: bytes) -> bytes:
    """Return the account behind a session key; the key itself where one author makes every block."""
    return session.KEY_OWNERS.get(ledger.state(), key) or key


def detail(ledger: Ledger, executed: ExecutedBlock) -> BlockDetailJson:
    """Render a block in full."""
    return {
        **summarize(ledger, executed),
        "header": render_header(executed.block.header),
        "weight": str(sum(receipt.weight for receipt in executed.outcome.receipts)),
        "length": sum(map(len, executed.block.body)),
        "body": [_in_list(extrinsic_of(ledger, executed, index)) for index in range(len(executed.block.body))],
        "hooks": [
            event_of(executed, index) for index, event in enumerate(executed.outcome.events) if event.extrinsic < 0
        ],
        "unexecuted": None,
    }


def event_of(executed: ExecutedBlock, index: int) -> EventJson:
    """Render one event with its position."""
    shown = render_event(index, executed.outcome.events[index])
    return {
        "block": hex(executed.number),
        "blockHash": hex_of(executed.hash),
        "time": executed.time,
        "index": index,
        "extrinsic": shown["extrinsic"],
        "pallet": shown["pallet"],
        "name": shown["name"],
        "fields": shown["fields"],
    }


def extrinsic_of(ledger: Ledger, executed: ExecutedBlock, index: int) -> ExtrinsicJson:
    """Render one item of a block's body with its events."""
    receipt = executed.outcome.receipts[index]
    events = range(receipt.first_event, receipt.first_event + receipt.event_count)
    return {**list_extrinsic(ledger, executed, index), "events": [event_of(executed, event) for event in events]}


def _in_list(shown: ExtrinsicJson) -> ExtrinsicJson:
    return {**shown, "arguments": shorten(shown["arguments"])}


def list_extrinsic(ledger: Ledger, executed: ExecutedBlock, index: int) -> ListedExtrinsicJson:
    """Render one item of a block's body and its result, without its events."""
    raw, receipt = executed.block.body[index], executed.outcome.receipts[index]
    return {
        "block": hex(executed.number),
        "blockHash": hex_of(executed.hash),
        "index": index,
        "time": executed.time,
        **write_out(raw),
        "ok": receipt.ok,
        "error": render_error(receipt),
        "fee": str(receipt.fee),
        "weight": str(receipt.weight),
        "finalized": is_final(ledger, executed),
    }


def stored_extrinsic_at(ledger: Ledger, number: int, index: int) -> StoredExtrinsicJson:
    """Render one item of a block that the node may not have executed. Raises `NoSuchBlock`."""
    hash_ = ledger.hash_at(number)
    block = None if hash_ is None else ledger.block(hash_)
    if hash_ is None or block is None:
        raise NoSuchBlock(f"block {number} is not stored on this node")
    return {
        "block": hex(number),
        "blockHash": hex_of(hash_),
        "index": index,
        "time": block_time(block.body),
        **write_out(block.body[index]),
        "finalized": _is_final(ledger, number, hash_),
    }


def shorten(value: Any) -> Any:
    """Truncate long byte strings in rendered arguments: a list of extrinsics must not carry whole programs."""
    if isinstance(value, dict):
        return {name: shorten(item) for name, item in value.items()}
    if isinstance(value, list):
        return [shorten(item) for item in value]
    return value[: 2 + 2 * SHOWN_BYTES] if isinstance(value, str) and value.startswith("0x") else value


def write_out(raw: bytes) -> WrittenJson:
    """Render an encoded extrinsic, whether or not it is in a block."""
    return {**render_call(raw), "length": len(raw)}

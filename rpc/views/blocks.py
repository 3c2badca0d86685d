"""Views of blocks: summaries, extrinsics with their results, and events with their positions."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from solvent.chain.ledger import Ledger
from solvent.chain.storage.store import Outcome
from solvent.rpc.answers.chain import (
    BlockDetailJson,
    BlockSummaryJson,
    EventJson,
    ExtrinsicJson,
    ListedExtrinsicJson,
    MomentJson,
    WrittenJson,
)
from solvent.rpc.errors import UnknownBlock
from solvent.rpc.index.rows import block_time
from solvent.rpc.views.render import hex_of, render_call, render_error, render_event, render_header
from solvent.runtime.block import Block, Extrinsic, Slot, decode_extrinsic
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import session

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
        raise NoSuchBlock(f"block {hex_of(hash_)} is unknown to this node")
    return ExecutedBlock(hash_, block, outcome, block_time(block.body))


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
        return None


def moment(ledger: Ledger, number: int) -> MomentJson:
    """Return a block's number and time."""
    return {"block": hex(number), "time": time_at(ledger, number)}


def is_final(ledger: Ledger, executed: ExecutedBlock) -> bool:
    """Return whether the block is finalized."""
    return executed.number <= ledger.finalized_number and ledger.store.hash_at(executed.number) == executed.hash


def summarize(ledger: Ledger, executed: ExecutedBlock) -> BlockSummaryJson:
    """Render a block's summary."""
    header = executed.block.header
    slot = next((item for item in header.digest if isinstance(item, Slot)), None)
    signed = [isinstance(decode_extrinsic(raw), Extrinsic) for raw in executed.block.body]
    failed = sum(not receipt.ok for receipt in executed.outcome.receipts)
    return {
        "number": hex(header.number),
        "hash": hex_of(executed.hash),
        "parentHash": hex_of(header.parent),
        "time": executed.time,
        "author": None if slot is None else to_ss58(_author_of(ledger, slot.author)),
        "slot": None if slot is None else str(slot.slot),
        "extrinsics": sum(signed),
        "failed": failed,
        "events": len(executed.outcome.events),
        "finalized": is_final(ledger, executed),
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

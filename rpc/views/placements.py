"""Views of blob placements, holders and checkpoint demands, including those that the chain has released."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Any

from solvent.rpc.answers.storage import DemandJson, HolderJson, PlacementDetailJson, PlacementJson, SeatJson
from solvent.rpc.index.follower import Indexes
from solvent.rpc.index.rows import SEEDED_POSITION, DemandRow, PlacementRow, demand_key, place_key, place_of
from solvent.rpc.node_view import NodeView
from solvent.rpc.views import blocks
from solvent.rpc.views.blocks import ExecutedBlock
from solvent.rpc.views.pages import indexed_from
from solvent.rpc.views.render import hex_of
from solvent.rpc.views.workers import render_role_earnings
from solvent.runtime import registry
from solvent.runtime.codec import decode
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import blobs, disputes, tasks
from solvent.runtime.pallets.blobs import Holder, Placement
from solvent.runtime.pallets.blobs.storage import CHALLENGED, OPEN, PLACING, ChunkRefused, ReceiptSigned
from solvent.runtime.pallets.disputes.demands import debtor_of
from solvent.runtime.state import State

MAX_EVENTS = 500
"""The most events of one placement that are read: challenges of its chunks may continue as long as its task."""


def render_holder(node: NodeView, holder: Holder) -> HolderJson:
    """Render a holder's record, with its earnings."""
    return {
        "account": to_ss58(holder.account),
        "bond": str(holder.bond),
        "locked": str(holder.locked),
        "seats": holder.seats,
        "since": blocks.moment(node.ledger, holder.since),
        "leaving": holder.leaving,
        "faults": holder.faults,
        "slashed": str(holder.slashed),
        "earned": None if node.indexes is None else str(node.indexes.sums(holder.account).earned),
        "earnedInRole": render_role_earnings(node, holder.account, "holder"),
        "indexedFrom": None if node.indexes is None else indexed_from(node.indexes),
    }


def summarize(node: NodeView, indexes: Indexes, name: bytes) -> PlacementJson | None:
    """Render a placement's summary; None if this node's index does not have it."""
    row = indexes.placement(name)
    if row is None:
        return None
    state = node.ledger.state()
    placement = blobs.PLACEMENTS.get(state, name)
    event = _find_event(node, row.height, row.position)
    if event is not None:
        terms = event
        blob_count = event.items
        size = event.size
    elif placement is not None and placement.status in OPEN:
        terms = placement
        items = blobs.ITEMS.get(state, name) or ()
        blob_count = len(items)
        size = sum(item.size for item in items)
    else:
        return None
    live = placement if placement is not None and placement.status in OPEN else None
    task = tasks.TASKS.get(state, row.task)
    return {
        "placement": hex_of(name),
        "task": hex_of(row.task),
        "segment": row.segment or None,
        "isModel": task is not None and row.segment == tasks.segment_count(task.spec),
        "status": placement.status if placement is not None else "released",
        "opened": blocks.moment(node.ledger, row.height),
        "indexedFrom": hex(indexes.events_since(row.height)),
        "payer": to_ss58(terms.payer),
        "blobs": blob_count,
        "size": str(size),
        "room": str(keeping.room if (keeping := blobs.KEEPING.get(state, name)) else 0),
        "pot": str(terms.pot),
        "pay": str(live.pay) if live else None,
        "lock": str(live.lock) if live else None,
        "deadline": str(live.deadline) if live and live.status == PLACING else None,
        "needed": blobs.receipts_needed(state, name),
        "seats": _seats(node, indexes, name, row, live),
    }


def _find_event(node: NodeView, height: int, position: int) -> Any:
    """Return the event that a row points to, or None for a row that was seeded from the state."""
    if position >= SEEDED_POSITION:
        return None
    return registry.decode_event(blocks.at_height(node.ledger, height).outcome.events[position])


def _seats(node: NodeView, indexes: Indexes, name: bytes, row: PlacementRow, live: Placement | None) -> list[SeatJson]:
    """Return the current committee or, for an ended placement, the holders that signed and were not slashed."""
    if live is not None:
        return [{"holder": to_ss58(seat.holder), "signed": seat.signed} for seat in live.seats]
    kept: dict[bytes, None] = {}
    for executed, position in _events(node, indexes, name, row):
        match registry.decode_event(executed.outcome.events[position]):
            case ReceiptSigned(holder=holder):
                kept[holder] = None
            case ChunkRefused(holder=holder):
                kept.pop(holder, None)
    return [{"holder": to_ss58(holder), "signed": True} for holder in kept]


def _events(node: NodeView, indexes: Indexes, name: bytes, row: PlacementRow) -> Iterator[tuple[ExecutedBlock, int]]:
    """Return (block, position) of the events since the placement was opened, the oldest first."""
    prefix = b"h" + name
    before = prefix + place_key(row.height, row.position - 1)
    for key, _ in islice(indexes.rows(prefix, before, newest_first=False), MAX_EVENTS):
        height, position = place_of(key)
        yield blocks.at_height(node.ledger, height), position


def detail(node: NodeView, indexes: Indexes, name: bytes) -> PlacementDetailJson | None:
    """Render a placement in full. Raises `UnknownBlock` if its blocks are pruned."""
    row, shown = indexes.placement(name), summarize(node, indexes, name)
    if row is None or shown is None:
        return None
    state = node.ledger.state()
    open_now = blobs.CHALLENGES.items(state) if CHALLENGED.contains(state, name) else ()
    return {
        **shown,
        "contents": [
            {"root": hex_of(item.root), "size": str(item.size)} for item in blobs.ITEMS.get(state, name) or ()
        ],
        "challenges": [
            {
                "holder": to_ss58(key.holder),
                "challenger": to_ss58(challenge.challenger),
                "blob": key.item,
                "chunk": str(key.chunk),
                "bond": str(challenge.bond),
                "deadline": str(challenge.deadline),
            }
            for key, challenge in open_now
            if key.placement == name
        ],
        "events": [blocks.event_of(executed, position) for executed, position in _events(node, indexes, name, row)],
    }


def render_demand(node: NodeView, indexes: Indexes, state: State, place: bytes) -> DemandJson | None:
    """Render the demand at a position of the chain."""
    data = indexes.get(b"n" + place)
    if data is None:
        return None
    row: DemandRow = decode(data, DemandRow)
    height, position = place_of(place)
    current = disputes.DEMANDS.get(state, disputes.DemandKey(row.task, row.segment))
    if indexes.get(demand_key(row.task, row.segment)) != place:
        current = None
    terms = _find_event(node, height, position) or current
    is_open = current is not None and current.open
    may_have_ended_unseen = height < indexes.cursor.first and not row.outcome and not is_open
    if terms is None or may_have_ended_unseen:
        return None
    debtor = None
    if row.outcome:
        status = row.outcome
    elif current is None or not current.open:
        status = "void"
    else:
        status = "placing" if current.answered else "asked"
        debtor = debtor_of(state, tasks.require_task(state, row.task), current)
    return {
        "task": hex_of(row.task),
        "segment": row.segment,
        "status": status,
        "demander": to_ss58(terms.demander),
        "debtor": None if debtor is None else to_ss58(debtor),
        "byVerifier": terms.by_verifier,
        "opened": blocks.moment(node.ledger, height),
        "indexedFrom": hex(indexes.events_since(height)),
        "ended": blocks.moment(node.ledger, row.ended) if row.ended else None,
        "deadline": str(current.deadline if current is not None and current.open else terms.deadline),
        "placement": summarize(node, indexes, current.placement) if current and current.answered else None,
    }

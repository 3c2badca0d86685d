"""``disputes_*``: interactive fraud proofs, with their bisection down to scalar operations."""

from __future__ import annotations

from collections.abc import Iterator

from solvent.rpc.answers.basic_types import PageJson
from solvent.rpc.answers.disputes import DisputeDetailJson, DisputeSummaryJson
from solvent.rpc.answers.storage import DemandJson
from solvent.rpc.errors import RecordPruned
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import HASH, NUMBER, one_of, optional
from solvent.rpc.table import MethodTable
from solvent.rpc.views.disputes import descent
from solvent.rpc.views.disputes.recall import find_dispute
from solvent.rpc.views.pages import CURSOR, LIMIT, mark_complete, page_of, require_index, rows_page
from solvent.rpc.views.placements import render_demand
from solvent.runtime.pallets import disputes
from solvent.runtime.state import State

TABLE = MethodTable()


@TABLE.method(
    "disputes_list",
    status=optional(one_of(*disputes.DisputeStatus)),
    task=optional(HASH),
    limit=LIMIT,
    cursor=CURSOR,
)
def list_disputes(
    node: NodeView, status: str | None, task: bytes | None, limit: int | None, cursor: bytes | None
) -> PageJson[DisputeSummaryJson]:
    """List disputes, newest first, optionally filtered by status or task."""
    state = node.ledger.state()

    def show(number: int) -> DisputeSummaryJson | None:
        dispute = find_dispute(node, state, number)
        is_wanted = dispute is not None and status in (None, dispute.status)
        return descent.summarize(node, state, number, dispute) if dispute and is_wanted else None

    has_pruned = disputes.OLDEST.get(state) > 0  # only the index has those
    if task is None:
        lacks_some = has_pruned and node.indexes is not None and node.indexes.events_from > 0
        return page_of(_all_numbers(state, cursor), limit, show, node.indexes if lacks_some else None)
    indexes = require_index(node)
    page = rows_page(indexes, b"D" + task, limit, cursor, lambda key, _: show(int.from_bytes(key[-8:], "big")))
    return page if has_pruned and indexes.task_events_from(task) else mark_complete(page, indexes)


def _all_numbers(state: State, cursor: bytes | None) -> Iterator[tuple[bytes, int]]:
    """Yield every dispute's number with its cursor, the newest first."""
    following = disputes.NEXT.get(state)
    before = min(int.from_bytes(cursor[:8], "big"), following) if cursor else following
    for number in range(before - 1, -1, -1):
        yield number.to_bytes(8, "big"), number


@TABLE.method("disputes_demands", task=optional(HASH), limit=LIMIT, cursor=CURSOR)
def list_demands(node: NodeView, task: bytes | None, limit: int | None, cursor: bytes | None) -> PageJson[DemandJson]:
    """List demands for withheld checkpoints, newest first. For a given task, list the last demand of each segment."""
    indexes, state = require_index(node), node.ledger.state()
    if task is None:
        return rows_page(indexes, b"n", limit, cursor, lambda key, _: render_demand(node, indexes, state, key[1:]))
    prefix = b"N" + task
    return rows_page(
        indexes, prefix, limit, cursor, lambda _, place: render_demand(node, indexes, state, place), newest_first=False
    )


@TABLE.method("disputes_get", dispute=NUMBER)
def get_dispute(node: NodeView, dispute: int) -> DisputeDetailJson | None:
    """Return a dispute with every move and bisection level, down to the scalar operation that decided it, or null if it
    is unknown. Fails with -32001 if the node lacks the events of its proof or its moves. The error's ``data`` then has
    its ``summary`` and ``verdict``, unless the chain has pruned them."""
    indexes = require_index(node)
    state = node.ledger.state()
    record = find_dispute(node, state, dispute)
    if record is None and dispute < disputes.OLDEST.get(state):
        raise RecordPruned(f"dispute {dispute}", "query a node whose index covers the block in which it began")
    return None if record is None else descent.detail(node, indexes, state, dispute, record)

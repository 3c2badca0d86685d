"""``workers_*``: solvers and verifiers, with their prices, bonds, eligibility and earnings."""

from __future__ import annotations

from solvent.rpc.answers.basic_types import PageJson
from solvent.rpc.answers.explorer import (
    EarningJson,
    TakingsJson,
    UnbondingJson,
    WorkerJson,
    WorkerRolesJson,
    WorkerStandingJson,
)
from solvent.rpc.index.daily_earnings import DAY, Takings
from solvent.rpc.index.earnings import FEE_ROLES, LOOKBACK, STORAGE, find_earnings
from solvent.rpc.index.follower import Indexes
from solvent.rpc.index.rows import place_of
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import ACCOUNT, one_of, optional
from solvent.rpc.table import MethodTable
from solvent.rpc.views import blocks
from solvent.rpc.views.call_subjects import find_task_of_dispute
from solvent.rpc.views.pages import CURSOR, LIMIT, page_of, require_index, rows_page
from solvent.rpc.views.render import hex_of
from solvent.rpc.views.workers import latest_reasons, list_eligibilities, render_worker, workers_of
from solvent.runtime import registry
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, disputes, workers

TABLE = MethodTable()


@TABLE.method("workers_list", role=optional(one_of(*workers.ROLES)), limit=LIMIT, cursor=CURSOR)
def list_workers(node: NodeView, role: str | None, limit: int | None, cursor: bytes | None) -> PageJson[WorkerJson]:
    """List bonded workers, highest bond first."""
    state = node.ledger.state()
    if node.indexes is not None:
        node.indexes.refresh()
    ranked = []
    for listed_role in (role,) if role else workers.ROLES:
        for account in workers.ROSTER.get(state, listed_role) or ():
            worker = workers.WORKERS.get(state, (account, listed_role))
            if worker is not None:
                rank = (2**63 - 1 - worker.bond).to_bytes(8, "big") + account + listed_role.encode()
                ranked.append((rank, worker))
    ranked.sort(key=lambda pair: pair[0])
    rest = [(rank, worker) for rank, worker in ranked if cursor is None or rank > cursor]
    return page_of(rest, limit, lambda worker: render_worker(node, state, worker))


@TABLE.method("workers_get", account=ACCOUNT)
def get_worker(node: NodeView, account: bytes) -> WorkerRolesJson:
    """Return an account's record in each worker role, and its unbonding funds."""
    state = node.ledger.state()
    if node.indexes is not None:
        node.indexes.refresh()
    unbonding: list[UnbondingJson] = [
        {"role": role, "amount": str(chunk.amount), "release": str(chunk.release)}
        for role in workers.ROLES
        for chunk in workers.UNBONDING.get(state, (account, role)) or ()
    ]
    return {"account": to_ss58(account), "roles": workers_of(node, account), "unbonding": unbonding}


@TABLE.method("workers_standing", account=ACCOUNT)
def get_standing(node: NodeView, account: bytes) -> WorkerStandingJson:
    """Return whether a worker is eligible for tasks, why it did not get the latest ones, its earnings and fees today
    and this week, and when its unbonding funds can be withdrawn."""
    state, now = node.ledger.state(), int(node.wall_time() * 1000)
    standings = list_eligibilities(state, account)
    indexes = node.indexes
    if indexes is not None:
        indexes.refresh()
    today, week = (None if indexes is None else indexes.takings(account, now, days) for days in (0, 6))
    return {
        "account": to_ss58(account),
        "free": str(balances.free(state, account)),
        "roles": [
            {
                "role": standing.worker.role,
                "obstacle": standing.obstacle() or None,
                "paused": standing.is_paused,
                "maxStake": None if standing.maximum_stake is None else str(standing.maximum_stake),
                "privateTasks": standing.takes_private,
                "passedBy": [
                    {"reason": reason, "tasks": count}
                    for reason, count in latest_reasons(node, state, standing).items()
                ],
            }
            for standing in standings
        ],
        "leaving": [
            {
                "role": standing.worker.role,
                "amount": str(chunk.amount),
                "free": now + round(1000 * standing.free_after(chunk)),
            }
            for standing in standings
            for chunk in standing.leaving
        ],
        "today": _render_takings(today),
        "week": _render_takings(week),
        "since": None if indexes is None else indexes.takings_since(),
        "indexedFrom": None if indexes is None else hex(_find_start_within_week(node, indexes, now)),
    }


def _find_start_within_week(node: NodeView, indexes: Indexes, now: int) -> int:
    """Return the index's first block, or 0 if the index is older than the seven days that end today."""
    week_began = (now // DAY - 6) * DAY
    index_began = blocks.time_at(node.ledger, indexes.cursor.first)
    return 0 if index_began is not None and index_began <= week_began else indexes.cursor.first


def _render_takings(totals: Takings | None) -> TakingsJson | None:
    if totals is None:
        return None
    return {"earned": str(totals.earned), "slashed": str(totals.slashed), "fees": str(totals.fees)}


@TABLE.method("workers_earnings", account=ACCOUNT, limit=LIMIT, cursor=CURSOR)
def list_earnings(node: NodeView, account: bytes, limit: int | None, cursor: bytes | None) -> PageJson[EarningJson]:
    """List an account's payments and slashes as a solver, verifier, challenger, whistleblower or holder, newest first.
    The list also has fees that the account paid. A fee has the ``kind`` ``slashed``, but totals count it as a fee, not
    as a slash. For compatibility with older clients, every fee has the ``role`` ``storage``. The real purpose is in
    ``feeFor``: ``storage`` (holders' pay), ``bets`` (on witnesses) or ``duties`` (transaction fees of calls that the
    chain requires of a worker). A transaction fee is listed only if it was prepaid, deferred to the job's end, or taken
    from a bond. Those that were paid in the usual way, at once and from the free balance, are omitted."""
    indexes = require_index(node)

    def show(key: bytes, _: bytes) -> EarningJson:
        height, position = place_of(key)
        executed = blocks.at_height(node.ledger, height)
        events = executed.outcome.events[max(position - LOOKBACK, 0) : position + 1]
        *earlier, record = map(registry.decode_event, events)
        earning = next(candidate for candidate in find_earnings(record, earlier) if candidate.account == account)
        about = earning.about
        if isinstance(record, disputes.MovePlayed):
            # Its task is unknown if the index began during the dispute, and has not reached its end yet.
            about = find_task_of_dispute(node, indexes, record.dispute) or bytes(32)
        placed = indexes.placement(about)
        return {
            "block": hex(height),
            "time": executed.time,
            "task": hex_of(placed.task if placed else about),
            "role": STORAGE if earning.role in FEE_ROLES else earning.role,
            "feeFor": earning.role if earning.role in FEE_ROLES else None,
            "amount": str(earning.amount),
            "kind": "slashed" if earning.is_slash else "paid",
        }

    return rows_page(indexes, b"w" + account, limit, cursor, show)

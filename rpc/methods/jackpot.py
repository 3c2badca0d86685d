"""``jackpot_*``: verifiers' witnesses, and the rewards for whistleblowers who challenge them."""

from __future__ import annotations

from collections.abc import Iterator
from heapq import merge

from solvent.rpc.answers.basic_types import PageJson
from solvent.rpc.answers.jackpot import JackpotTermsJson, OpenWitnessJson
from solvent.rpc.index.follower import Indexes
from solvent.rpc.index.rows import status_prefix
from solvent.rpc.node_view import NodeView
from solvent.rpc.table import MethodTable
from solvent.rpc.views.pages import CURSOR, LIMIT, mark_complete, page_of, require_index
from solvent.rpc.views.render import hex_of
from solvent.runtime.crypto import to_ss58
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import balances, disputes, jackpot, proofs, system, tasks, treasury
from solvent.runtime.pallets.jackpot import RoundKey
from solvent.runtime.pallets.proofs import Board
from solvent.runtime.pallets.proofs.storage import PASSED, REVEALING, WINDOW
from solvent.runtime.pallets.tasks import TaskStatus
from solvent.runtime.state import State

TABLE = MethodTable()
AUDITED = (TaskStatus.AUDITING, TaskStatus.DISPUTED)
"""Statuses of tasks that may have a witness under challenge."""

Seen = tuple[bytes, Board, int]
"""A task, the board of its proof, and the place of an audit on it."""


@TABLE.method("jackpot_terms")
def terms(node: NodeView) -> JackpotTermsJson:
    """Return the jackpot pot's balance and the terms of witness challenges."""
    state = node.ledger.state()
    market = system.parameters(state).market
    is_first = system.RUNTIME_VERSION.get(state) == system.FIRST_RULES
    bond = market.witness_bond if is_first else disputes.parameters(state).bond
    return {
        "pot": str(balances.free(state, treasury.POT)),
        "rarity": market.forced_rarity,
        "multiple": market.jackpot // PARTS,
        "fee": str(market.witness_fee),
        "bond": str(bond),
    }


@TABLE.method("jackpot_open", limit=LIMIT, cursor=CURSOR)
def list_open(node: NodeView, limit: int | None, cursor: bytes | None) -> PageJson[OpenWitnessJson]:
    """List the witnesses that can still be challenged, newest task first."""
    state, indexes = node.ledger.state(), require_index(node)
    page = page_of(_witnesses(indexes, state, cursor or b""), limit, lambda seen: _show(state, *seen), indexes)
    return mark_complete(page, indexes)


def _witnesses(indexes: Indexes, state: State, cursor: bytes) -> Iterator[tuple[bytes, Seen]]:
    """Yield the audits whose witness can be challenged, each with its cursor: the task's position and the audit's."""
    place, after = cursor[:12], int.from_bytes(cursor[12:], "big") if cursor else -1
    for here, name in merge(*(_tasks(indexes, status, place) for status in AUDITED), reverse=True):
        board = proofs.AUDITS.get(state, name)
        if board is None or board.phase not in (WINDOW, REVEALING):
            continue
        for number, audit in enumerate(board.audits):
            if audit.status == PASSED and not audit.proven and (here != place or number > after):
                yield here + bytes([number]), (name, board, number)


def _tasks(indexes: Indexes, status: str, place: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield (position, task) of the tasks with a status, the newest first, from a position on."""
    prefix = status_prefix(status)
    for key, name in indexes.rows(prefix, prefix + place + b"\0" if place else b""):
        yield key[-12:], name


def _show(state: State, task_id: bytes, board: Board, number: int) -> OpenWitnessJson:
    audit = board.audits[number]
    round_ = jackpot.ROUNDS.get(state, RoundKey(task_id, board.attempt, number))
    checked = proofs.checked_segments(tasks.require_task(state, task_id).spec, tasks.options_of(state, task_id), audit)
    return {
        "task": hex_of(task_id),
        "verifier": to_ss58(audit.verifier),
        "phase": "window" if board.phase == WINDOW else "revealing",
        "until": str(board.window),
        "segments": list(checked),
        "witness": hex_of(audit.witness),
        "jackpot": str(audit.jackpot),
        "commitments": len(round_.sealed) if round_ else 0,
        "forced": round_.forced if round_ and round_.exposed else None,
    }

"""Proofs that find no verifier for a week: their stakes are unlocked, and the search goes on.

Nothing settles unaudited, and a refund would give the model away. So a task can wait for ever. Its stakes wait
only while verifiers are drawn or at work (`release_stakes`). Verifiers that stall in turn can prolong that without
limit, and so can new ones that decline in turn, for no fine:

- The solver's is unlocked a week after the search began, without the time for which demanded states were held back.
  A private task also pays its solver then, since its submitter chose the verifiers and the keys. The week begins
  again if a verifier is slashed.
- That of a verifier that has passed is unlocked a week after its verdict. Its pass still counts, and is paid at
  settlement. Its witness takes no bets, which could win nothing, and earlier ones are refunded.
- After `UNAUDITED_DAYS`, the task's data and demanded states are released, with the bonds and the room of those who
  keep them. A later verifier needs the data from the submitter or the solver.

If such a proof is voided later, the escrow pays its audits. The rest is too little for another attempt, so the task
fails (`verdicts`).
"""

from __future__ import annotations

from collections.abc import Collection

from solvent.runtime.codec import AccountId, Hash, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs, groups, system, tasks, workers
from solvent.runtime.pallets.proofs.debts import count_delay
from solvent.runtime.pallets.proofs.search import SEARCH_RECORDS, search_of
from solvent.runtime.pallets.proofs.storage import (
    PALLET,
    PASSED,
    PLACED_STATES,
    REVELATIONS,
    UNDECIDED,
    Appointment,
    Board,
)
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.parameters import Parameters, day_blocks, week_blocks
from solvent.runtime.state import Map, State
from solvent.runtime.weights import CALLS

UNAUDITED_DAYS = 30
"""For how long others keep the data and the model of a proof that lacks a verifier."""
MOST_UNSTAKED = 64
"""The most tasks in one entry of `UNSTAKED`. The oldest give way."""

UNSTAKED: Map[tuple[bytes, str], tuple[bytes, ...]] = PALLET.map("unstaked", tuple[AccountId, str], tuple[Hash, ...])
"""(worker, role) -> the tasks that no longer lock its stake, and whose proofs are live. No rule reads it: it tells a
worker which claims it should still defend, to be paid for them."""


def staked_blocks(network: Parameters) -> int:
    """Return the blocks for which a stake waits for verifiers: a week, or longer if the network searches longer."""
    return max(week_blocks(network), network.market.verifier_search_blocks)


def compute_week_start(ctx: Context, task_id: bytes, board: Board) -> int:
    """Return the clock height from which a solver's week counts.

    Demands postpone it. Otherwise a cheat could withhold a state for most of the week, and deliver it when its verifier
    has switched off.
    """
    return search_of(ctx.state, task_id, board).begun + count_delay(ctx, task_id)


def release_stakes(ctx: Context, task_id: bytes, task: Task, board: Board, absent: Collection[bytes]) -> Board:
    """Unlock the stakes that have waited for a week, and return the board, which the caller stores.

    Call it after a draw, for a board without open disputes. It waits for verifiers that are at work, so a cheat cannot
    outlast a running audit. After two weeks, one that has only just been drawn again does not count: declining is free.
    A new one always counts, or a cheat's accomplice could use up those weeks before it came.

    :param absent: The verifiers that were absent before this draw.
    """
    week = staked_blocks(system.parameters(ctx.state))
    search = search_of(ctx.state, task_id, board)
    age = ctx.clock - compute_week_start(ctx, task_id, board)
    undecided = [audit.verifier for audit in board.audits if audit.status in UNDECIDED]
    if age < week or any(verifier not in absent or age < 2 * week for verifier in undecided):
        return board
    if not search.unstaked:
        SEARCH_RECORDS.put(ctx.state, task_id, replace(search, unstaked=ctx.clock))
        if groups.is_private(ctx.state, task_id):
            tasks.pay(ctx, task, task.solver, workers.SOLVER, task.estimate.gas * task.price)
        _unstake(ctx, task_id, task.solver, workers.SOLVER)
    if not undecided and age >= UNAUDITED_DAYS * day_blocks(system.parameters(ctx.state)):
        blobs.release_all(ctx, (task_id, *(PLACED_STATES.get(ctx.state, task_id) or ())))
    audits = list(board.audits)
    for place, audit in enumerate(audits):
        is_due = audit.status == PASSED and ctx.clock >= audit.sealed + week
        if is_due and workers.locked(ctx.state, audit.verifier, task_id):
            _unstake(ctx, task_id, audit.verifier, workers.VERIFIER)
            audits[place] = replace(audit, proven=True)
            refund = Appointment(task=task_id, attempt=board.attempt, place=len(audits), status=board.phase)
            REVELATIONS.schedule(ctx.state, ctx.clock, refund)
    return replace(board, audits=tuple(audits))


def _unstake(ctx: Context, task_id: bytes, worker: bytes, role: str) -> None:
    ctx.consume(CALLS["proofs.decline"])  # which also ends a job
    workers.unlock(ctx, worker, task_id)
    unstaked = (*(UNSTAKED.get(ctx.state, (worker, role)) or ()), task_id)
    UNSTAKED.put(ctx.state, (worker, role), unstaked[-MOST_UNSTAKED:])


def drop_unstaked(state: State, task_id: bytes, worker: bytes, role: str) -> None:
    """Take a task off a worker's entry in `UNSTAKED`, if it is there."""
    unstaked = UNSTAKED.get(state, (worker, role)) or ()
    if unstaked == (task_id,):
        UNSTAKED.delete(state, (worker, role))
    elif task_id in unstaked:
        UNSTAKED.put(state, (worker, role), tuple(other for other in unstaked if other != task_id))

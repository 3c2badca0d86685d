"""A proof's *pool*, the verifiers that could be drawn (`tasks.pool`): its record, and the wait for a large enough one.

While the pool is below the task's ``pool_stake``, nobody is drawn. The wait ends after ``pool_blocks``: the solver has
done its work, and a submitter whose own verifiers leave must not get it for free. Whoever is there is then drawn, since
any audit is better than none, and the record says so. Nor does a proof wait for more stake than is present
(`tasks.pool.count_present`). The record shows the absent stake, and keeps the full requirement.

A wait discards a draw that its block's author knows already. So an author that can cause one can have the draw
repeated, and only stake may decide about it: under a least *number* of verifiers, the smallest bond could.

The record is pruned with the task's proof, and can still be proved then: the chain keeps the hash of a block whose
state has it (`MILESTONES`), and archive nodes serve that state. One such block does for all tasks of a week.
"""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, Hash, Record, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.proofs.search import search_of
from solvent.runtime.pallets.proofs.settlements import SETTLEMENT_HASHES
from solvent.runtime.pallets.proofs.storage import PALLET, REPLACED, Board
from solvent.runtime.pallets.tasks import Pool, Task
from solvent.runtime.pallets.tasks.pool import count_present, count_towards_floor
from solvent.runtime.state import Map, State, Value


class DrawnPool(Record):
    """The worst pool from which a proof's verifiers were drawn."""

    attempt: U32
    """The task's attempt (`Task.attempt`), which tells its successive proofs apart."""
    pool: Pool
    """Of all draws for the proof, the pool with the lowest share of all verifier stake."""
    required: U63
    """The task's ``pool_stake``, in units."""
    waited_out: bool
    """Whether a draw went ahead with less than that, because the wait had run out or verifiers were absent."""
    replaced: U32 = 0
    """How many drawn verifiers declined, missed a deadline or were refuted; set when the task settles. Each gives a
    cheat's accomplices another draw, which the pool's share hardly shows."""


class Shortage(Record):
    """A proof's wait for a pool with enough stake."""

    attempt: U32
    """The task's attempt (`Task.attempt`), which tells its successive proofs apart."""
    until: U63
    """The clock height at which draws go ahead in any case."""
    stake: U63
    """The pool's stake when the chain last checked it, in units. It includes verifiers that were replaced, or that have
    had another role in the task."""
    wanted: U63
    """The wait ends when ``stake`` reaches this amount."""
    is_waiting: bool
    """Whether the wait went on after the last check."""


POOLS: Map[bytes, DrawnPool] = PALLET.map("pools", Hash, DrawnPool)
"""Task -> the worst pool of its latest proof. There is none if nobody was drawn, or somebody was drawn before runtime
version 5."""
MILESTONES: Value[tuple[tuple[int, bytes], ...]] = PALLET.value("milestones", tuple[tuple[U63, Hash], ...], ())
"""Numbers and hashes of blocks, the oldest first, whose states together have the pools of all pruned settled tasks."""
SHORTAGES: Map[bytes, Shortage] = PALLET.map("shortages", Hash, Shortage)
"""Task -> the wait of its latest proof, if that has had to wait."""


def is_wait_over(ctx: Context, task_id: bytes) -> bool:
    """Return whether a proof has waited for its pool as long as it may."""
    shortage = SHORTAGES.get(ctx.state, task_id)
    return shortage is not None and ctx.clock >= shortage.until


def apply_wait(ctx: Context, task_id: bytes, task: Task, pool: Pool, required: int) -> Shortage | None:
    """Begin, continue or end a proof's wait for the ``required`` stake. Return None if it may draw from this pool now.

    A wait ends at one and a half times the required stake, and only the next beacon draws. Otherwise a small stake
    could step out of a pool that barely suffices, whenever it dislikes a beacon. If less is present, the wait ends at
    that, and a third of it must step out to cause another.
    """
    if is_wait_over(ctx, task_id):
        return None
    earlier = SHORTAGES.get(ctx.state, task_id)
    was_waiting = earlier is not None and earlier.is_waiting
    stake = count_towards_floor(pool)
    wanted = min(required + required // 2, count_present(pool))
    least = min(required, wanted) if earlier is None else wanted - wanted // 3
    is_waiting = stake < (wanted if was_waiting else least)
    if not is_waiting and not was_waiting:
        return None
    until = earlier.until if earlier else ctx.clock + workers.parameters(ctx.state).pool_blocks
    shortage = Shortage(attempt=task.attempt, until=until, stake=stake, wanted=wanted, is_waiting=is_waiting)
    SHORTAGES.put(ctx.state, task_id, shortage)
    return shortage


def note_pool(state: State, task_id: bytes, board: Board, pool: Pool) -> None:
    """Record the pool of a draw, unless an earlier one was worse. ``board`` is as it was before this draw."""
    earlier = POOLS.get(state, task_id)
    if earlier is None and board.audits:
        return  # an earlier runtime drew these, so the worst pool is unknown
    required = tasks.requirements_of(state, task_id).pool_stake
    record = earlier or DrawnPool(attempt=board.attempt, pool=pool, required=required, waited_out=False)
    worst = pool if pool.share < record.pool.share else record.pool
    waited_out = record.waited_out or count_towards_floor(pool) < required
    POOLS.put(state, task_id, replace(record, pool=worst, waited_out=waited_out))


def count_replaced(board: Board) -> int:
    """Return how many of a proof's verifiers declined, missed a deadline or were refuted."""
    return sum(audit.status == REPLACED for audit in board.audits)


def note_replaced(state: State, task_id: bytes, board: Board) -> None:
    """Add the number of replaced verifiers to the pool's record, when the task settles."""
    record = POOLS.get(state, task_id)
    replaced = count_replaced(board) + search_of(state, task_id, board).overwritten
    if record is not None and replaced:
        POOLS.put(state, task_id, replace(record, replaced=replaced))


def delete_draws(state: State, task_id: bytes) -> None:
    """Delete the pool and the shortage of a task's proof."""
    POOLS.delete(state, task_id)
    SHORTAGES.delete(state, task_id)


def find_milestone(state: State, task_id: bytes) -> bytes | None:
    """Return the hash of the first milestone since a task settled, whose state has its pool; None if there is none."""
    settlement = SETTLEMENT_HASHES.get(state, task_id)
    if settlement is None:
        return None
    return next((block_hash for number, block_hash in MILESTONES.get(state) if number >= settlement.block), None)


def _prune(state: State, task_id: bytes, task: Task) -> None:
    """Prune a task's pool. If no milestone has a settled task's pool yet, make the parent block one."""
    if (
        task.status == tasks.TaskStatus.SETTLED
        and POOLS.contains(state, task_id)
        and not find_milestone(state, task_id)
    ):
        parent = system.NUMBER.get(state) - 1
        parent_hash = system.block_hash(state, parent)
        assert parent_hash is not None
        MILESTONES.put(state, (*MILESTONES.get(state), (parent, parent_hash)))
    delete_draws(state, task_id)


tasks.PRUNERS.append(_prune)

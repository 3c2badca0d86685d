"""How a task's money moves: out of its escrow, and out of the stakes of those who did not keep their word.

A worker's part in a task ends in one of four ways. Its work stood, and it is paid (`pay`). It was *silent*, and loses a
part of its fee (`end_silent`, `duties`). Its word was *refuted*, or not defended, and it loses its stake
(`end_refuted`). Or it is *spared*, since it is not at fault. Whatever is left of its lock is free again
(`workers.unlock`). What people lose first repays what others have spent in vain, and the treasury has the rest.

No duty takes more free money than the fees of its calls: a worker that `is_short` pays from the job's reserve.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, workers
from solvent.runtime.pallets.tasks.spec import task_id
from solvent.runtime.pallets.tasks.storage import PROFILING, TASKS, Paid, Payment, PaymentRole, Task
from solvent.runtime.state import State


def escrow_reason(task: bytes) -> bytes:
    """The reason under which a task's escrow is held."""
    return b"task:" + task


def list_open(state: State) -> Iterator[bytes]:
    """The tasks that are not over, for readers of the chain: those whose escrow is held. Unlike all that ever settled,
    they are no more than the work in progress."""
    start = escrow_reason(b"")
    for _, reason in balances.HOLDS.keys(state):
        if reason.startswith(start):
            yield reason.removeprefix(start)


def note_payment(ctx: Context, task: Task, account: bytes, role: str, amount: int) -> Task:
    """Record a payment that was made; sums of 0 leave no trace."""
    if amount == 0:
        return task
    paid = replace(task, payments=(*task.payments, Payment(account, role, amount)))
    TASKS.put(ctx.state, task_id(task.spec), paid)
    ctx.deposit(Paid(task_id(task.spec), account, role, amount))
    return paid


def note_slash(ctx: Context, task: Task, account: bytes, role: str, amount: int) -> Task:
    """Record a slash that was made; the workers pallet has told of it by an event."""
    if amount == 0:
        return task
    slashed = replace(task, slashes=(*task.slashes, Payment(account, role, amount)))
    TASKS.put(ctx.state, task_id(task.spec), slashed)
    return slashed


def pay(ctx: Context, task: Task, account: bytes, role: str, amount: int) -> Task:
    """Pay out of the escrow."""
    reason = escrow_reason(task_id(task.spec))
    if account == task.submitter:
        balances.release(ctx, account, reason, amount)
    else:
        balances.move_held(ctx, task.submitter, reason, account, amount)
    return note_payment(ctx, replace(task, escrow=task.escrow - amount), account, role, amount)


def fee_of(task: Task, who: bytes) -> int:
    """The most that a worker's part in a task pays it."""
    if who == task.solver:
        return task.estimate.gas * task.price
    return task.estimate.profile_fee if task.status == PROFILING else task.estimate.verifier_fee


def is_short(state: State, who: bytes, amount: int) -> bool:
    """Whether a worker cannot put up so much, and keep as much again for the fees of what it has to say next."""
    return balances.spendable(state, who) < 2 * amount


def hold_of_bond(ctx: Context, task: Task, who: bytes, reason: bytes, amount: int) -> int:
    """Hold what a duty costs a worker out of its bond; returns what is held. The job has reserved that (`reserves`);
    for one that has not, what backs no job stands in as far as it goes."""
    workers.unlock_reserve(ctx, who, task_id(task.spec), amount)
    found = workers.free_spare(ctx, who, workers.SOLVER if who == task.solver else workers.VERIFIER, amount)
    balances.hold(ctx, who, reason, found)
    return found


def end_silent(ctx: Context, task: Task, who: bytes, parts: int, repays: bool = False) -> tuple[Task, int]:
    """End the part of a worker that let its time pass while nobody doubted it: it loses ``parts`` of its fee. One that
    ``repays`` has broken a promise, and loses as much more as the submitter has spent in vain; never more than its fee.
    Returns the task and what was taken."""
    fee = fee_of(task, who)
    amount = max(parts_of(fee, parts), spent_in_vain(task) if repays else 0)
    task, taken, _ = _take(ctx, task, who, min(amount, fee), ())
    return task, taken


def end_refuted(
    ctx: Context, task: Task, who: bytes, winners: Sequence[bytes], owed: Sequence[tuple[bytes, int]] = ()
) -> tuple[Task, Spoils]:
    """End the part of a worker whose word was refuted, or not defended: it loses all that the job locks.

    Half of that is for the ``winners``, by the rule of halves, so that a sham game against oneself costs at least half
    of a stake. Of the rest, those are served in order to whom something is ``owed``.
    """
    stake = workers.locked(ctx.state, who, task_id(task.spec))
    share = spoils_share(stake, len(winners)) if winners else 0
    role = PaymentRole.CHALLENGER if who == task.solver else PaymentRole.WHISTLEBLOWER
    left, paid = stake - share * len(winners), [(winner, role, share) for winner in winners]
    for account, wanted in owed:
        paid.append((account, PaymentRole.AUDIT_REPAID, min(wanted, left)))
        left -= min(wanted, left)
    task, taken, kept = _take(ctx, task, who, stake, paid)
    return task, Spoils(taken, share, stake - share * len(winners) - left, kept)


class Spoils(NamedTuple):
    """What a refuted worker lost, and what of it each winner received, all to whom something was owed, and the
    treasury."""

    taken: int
    share: int
    repaid: int
    to_treasury: int


def spoils_share(stake: int, count: int) -> int:
    """What each of ``count`` winners earns: half of the loser's stake over 2^(count - 1), so that one who poses as two
    earns no more."""
    return stake // 2 >> (count - 1)


def spent_in_vain(task: Task) -> int:
    """What a submitter has paid out of the escrow of a task that is not settled, and nobody has repaid: its profile."""
    spent = sum(one.amount for one in task.payments if one.role in (PaymentRole.VERIFIER, PaymentRole.TREASURY))
    return spent - sum(one.amount for one in task.payments if one.role == PaymentRole.REFUND)


def _take(
    ctx: Context, task: Task, who: bytes, amount: int, paid: Sequence[tuple[bytes, str, int]]
) -> tuple[Task, int, int]:
    """Take money out of a worker's lock, pay people with it in their order, then the submitter what it has spent in
    vain, and the treasury the rest; and free what is left of the lock. Returns the task, what was taken, and the
    rest."""
    name, role = task_id(task.spec), workers.SOLVER if who == task.solver else workers.VERIFIER
    amount = min(amount, workers.locked(ctx.state, who, name))
    left = amount - sum(one[2] for one in paid)
    refund = min(spent_in_vain(task), left)
    everybody = [*paid, (task.submitter, PaymentRole.REFUND, refund)]
    taken = workers.slash(ctx, who, name, amount, [(account, units) for account, _, units in everybody])
    workers.unlock(ctx, who, name)
    task = note_slash(ctx, task, who, role, taken)
    for account, kind, units in everybody:
        task = note_payment(ctx, task, account, kind, units)
    return task, taken, left - refund

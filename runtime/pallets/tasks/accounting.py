"""Payments of a task, from its escrow and from its workers' stakes. Every fine and slash is taken here.

The rule of fault: **a worker that did what it was asked never loses stake through what third parties do or omit.**
Only two things take stake, and both are the worker's own:

- It missed its own deadline (`fine_worker`). The fine is a part of its fee and goes to the treasury, so nobody earns
  from an outage. It is waived in a private task that the worker has not accepted, or whose keys were changed.
- Its own claim was refuted, or it did not defend that claim (`slash_worker`). It loses the job's stake. Another party's
  lost dispute says nothing about this worker, since anybody can lose one on purpose.

No duty needs a free balance. A worker without one pays from the job's reserve, and its fees go on the job's tab.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from solvent.runtime.codec import U63, replace
from solvent.runtime.market_parameters import PARTS, parts_of
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, caps, groups, staking, system, treasury, workers
from solvent.runtime.pallets.tasks.spec import compute_task_id
from solvent.runtime.pallets.tasks.stakes import UNRECOVERABLE
from solvent.runtime.pallets.tasks.storage import (
    ASSIGNED,
    PALLET,
    PROFILING,
    TASKS,
    Paid,
    Payment,
    PaymentRole,
    Task,
    options_of,
)
from solvent.runtime.pallets.tasks.terms import terms_of
from solvent.runtime.pallets.workers import consent
from solvent.runtime.pallets.workers.bonds import spendable_at_work
from solvent.runtime.state import State

UPGRADED = PALLET.value("upgraded", U63, 0)
"""The last block before runtime version 4."""
MOST_FINES = 128
"""With this many ``slashes``, a task records no more fines, since absent workers can cause any number."""


@PALLET.on_upgrade(4)
def note_upgrade(state: State) -> None:
    """Record which attempts began under the previous runtime."""
    UPGRADED.put(state, system.NUMBER.get(state))


def predates_upgrade(state: State, task: Task) -> bool:
    """Return whether this attempt began before runtime version 4, and so keeps the earlier refunds and jackpots."""
    return task.pooled <= UPGRADED.get(state)


def escrow_reason(task: bytes) -> bytes:
    """Return the reason under which a task's escrow is held."""
    return b"task:" + task


def list_open(state: State) -> Iterator[bytes]:
    """Yield the ids of the tasks that are not over, for clients.

    It scans the holds for escrows rather than `TASKS`, which also has every task that ever settled.
    """
    prefix = escrow_reason(b"")
    for _, reason in balances.HOLDS.keys(state):
        if reason.startswith(prefix):
            yield reason.removeprefix(prefix)


def record_payment(ctx: Context, task: Task, account: bytes, role: str, amount: int) -> Task:
    """Record a payment that the caller has made, and emit `Paid`. An amount of 0 is not recorded."""
    if amount == 0:
        return task
    if account != task.submitter:
        caps.on_earned(ctx.state, account, amount)
    paid = replace(task, payments=(*task.payments, Payment(account=account, role=role, amount=amount)))
    TASKS.put(ctx.state, compute_task_id(task.spec), paid)
    ctx.deposit(Paid(task=compute_task_id(task.spec), account=account, role=role, amount=amount))
    return paid


def record_slash(ctx: Context, task: Task, account: bytes, role: str, amount: int) -> Task:
    """Record a slash that was made; the workers pallet has emitted its event."""
    if amount == 0:
        return task
    slashed = replace(task, slashes=(*task.slashes, Payment(account=account, role=role, amount=amount)))
    TASKS.put(ctx.state, compute_task_id(task.spec), slashed)
    return slashed


def pay(ctx: Context, task: Task, account: bytes, role: str, amount: int) -> Task:
    """Pay ``amount`` out of the task's escrow, and return the updated task."""
    reason = escrow_reason(compute_task_id(task.spec))
    if account == task.submitter:
        balances.release(ctx, account, reason, amount)
    else:
        balances.move_held(ctx, task.submitter, reason, account, amount)
    if role == PaymentRole.TREASURY:
        staking.reserve_reward(ctx, amount)
    return record_payment(ctx, replace(task, escrow=task.escrow - amount), account, role, amount)


def fee_of(task: Task, who: bytes) -> int:
    """Return the fee of a worker's job: the solver's at its price, or the most that a profile or an audit pays."""
    if who == task.solver:
        return task.estimate.gas * task.price
    return task.estimate.profile_fee if task.status == PROFILING else task.estimate.verifier_fee


def lacks_free_balance(state: State, who: bytes, amount: int) -> bool:
    """Return whether a worker's free balance is below twice ``amount``: once to pay it, and once for later fees."""
    return spendable_at_work(state, who) < 2 * amount


def hold_from_bond(ctx: Context, task: Task, who: bytes, reason: bytes, amount: int) -> int:
    """Hold the cost of a duty out of a worker's bond, and return what is held. The job's reserve pays first, then the
    spare bond."""
    workers.unlock_reserve(ctx, who, compute_task_id(task.spec), amount)
    role = _role_of(task, who)
    freed = workers.free_spare(ctx, who, role, min(amount, workers.spare_bond(ctx.state, who, role)))
    balances.hold(ctx, who, reason, freed)
    return freed


def fine_worker(
    ctx: Context, task: Task, who: bytes, parts: int, repays: bool = False, *, accepted: bool = True
) -> tuple[Task, int]:
    """Fine a worker for a missed deadline, and end its job. Return the task and the fine.

    The fine comes out of the job's stake, whose rest is unlocked, and goes to the treasury. In an attempt that
    `predates_upgrade`, it first refunds the task's profile. The caller replaces the worker.

    :param parts: the fine, in parts per billion of the job's fee (`duties.Duty.parts`).
    :param repays: whether to raise the fine to the cost of the task's profile, in an attempt that `predates_upgrade`.
        Only `assignment` sets it, for a solver that misses its training deadline.
    :param accepted: whether a verifier had accepted the job; for a solver, the task's status tells. The ask of a worker
        that had not is paused, if its release can resume.
    """
    never_accepted = not accepted or (who == task.solver and task.status == ASSIGNED)
    is_absent = parts > 0 and never_accepted
    fee = _fee_at_risk(ctx.state, task, who, is_absent)
    # Since runtime version 4 a fine refunds nothing, or a submitter could earn from a solver's outage through a
    # verifier of its own.
    refund = unrefunded_profile_cost(task) if predates_upgrade(ctx.state, task) else 0
    least_fine = refund if repays else 0
    fine = min(max(parts_of(fee, parts), least_fine), fee)
    task, taken, _ = _take(ctx, task, who, fine, (), refund)
    if is_absent:
        consent.pause(ctx, who, _role_of(task, who))
    return task, taken


def _role_of(task: Task, who: bytes) -> str:
    return workers.SOLVER if who == task.solver else workers.VERIFIER


def _fee_at_risk(state: State, task: Task, who: bytes, is_absent: bool) -> int:
    """Return the fee that a fine is a part of, or 0 if the worker is not at fault."""
    task_id = compute_task_id(task.spec)
    role = _role_of(task, who)
    fee = fee_of(task, who)
    readers = groups.READERS.get(state, task_id)
    if readers is not None and (is_absent or len(readers.publics) > 1):
        return 0  # the submitter picked an absent worker, or changed the keys, perhaps to unusable ones
    if is_absent and role == workers.VERIFIER:
        # A late search draws verifiers that cannot lock the full stake, for a fee of the submitter's choice.
        return min(fee, workers.locked(state, who, task_id) * PARTS // terms_of(state, task_id).verifier_lock)
    return fee


def slash_worker(
    ctx: Context,
    task: Task,
    who: bytes,
    winners: Sequence[bytes],
    owed: Sequence[tuple[bytes, int]] = (),
    *,
    pot: int = 0,
    by_silence: bool = False,
) -> tuple[Task, SlashSplit]:
    """Slash the whole stake of a worker whose own claim was refuted, or not defended, and end its job.

    The stake pays, in this order and as far as it reaches:

    1. the ``winners``, who share at most half (`compute_winner_share`);
    2. the audits that are ``owed``, as (verifier, fee);
    3. the jackpot pool, which is due ``pot``;
    4. the submitter, for the task's profile and, if the worker is the solver, for `Options.value`;
    5. the treasury.

    Winners, verifiers and submitter may all be the worker's accomplices, and a sham dispute must still lose. So the
    refund never touches the `UNRECOVERABLE` part, and `stakes.solver_stake` is large enough that the audits do not.

    A stake that is lost ``by_silence`` pays neither winners nor the submitter, so that nobody earns from an outage.
    """
    task_id = compute_task_id(task.spec)
    is_solver = who == task.solver
    stake = workers.locked(ctx.state, who, task_id)

    share = compute_winner_share(stake, len(winners)) if winners and not by_silence else 0
    winner_role = PaymentRole.CHALLENGER if is_solver else PaymentRole.WHISTLEBLOWER
    payouts = [(winner, winner_role, share) for winner in winners]
    remaining = stake - share * len(winners)

    repaid = 0
    for verifier, audit_fee in owed:
        amount = min(audit_fee, remaining)
        payouts.append((verifier, PaymentRole.AUDIT_REPAID, amount))
        repaid += amount
        remaining -= amount

    # The jackpot pool's payment counts towards the unrecoverable part, so it is not deducted from `remaining`.
    # If it exceeds that part, `_take` caps the refund at what the payouts leave, so the stake is never overspent.
    payouts.append((treasury.POT, PaymentRole.JACKPOT, min(pot, remaining)))
    refundable = 0 if by_silence else max(remaining - stake // UNRECOVERABLE, 0)
    value = options_of(ctx.state, task_id).value if is_solver else 0
    refund = min(unrefunded_profile_cost(task) + value, refundable)

    task, taken, to_treasury = _take(ctx, task, who, stake, payouts, refund)
    return task, SlashSplit(taken=taken, share=share, repaid=repaid, to_treasury=to_treasury)


class SlashSplit(NamedTuple):
    """How a slashed stake was divided."""

    taken: int
    """The whole slash."""
    share: int
    """What each winner received."""
    repaid: int
    """What verifiers received for their audits, together."""
    to_treasury: int
    """What was left for the treasury."""


def compute_winner_share(stake: int, count: int) -> int:
    """Return what each of ``count`` winners earns of a slashed stake: (stake / 2) / 2^(count - 1).

    Each further winner halves the share, so a challenger gains nothing by posing as several accounts.
    """
    return (stake // 2) >> (count - 1)


def unrefunded_profile_cost(task: Task) -> int:
    """Return what the submitter of an unsettled task has paid for its profile, less refunds."""
    refunded = sum(payment.amount for payment in task.payments if payment.role == PaymentRole.REFUND)
    return max(_profile_cost(task) - refunded, 0)


def pot_budget(task: Task) -> int:
    """Return what the escrow of an unsettled task still holds for the jackpot pool."""
    already_paid = task.estimate.escrow - _profile_cost(task) - task.escrow
    return max(task.estimate.jackpot_fee - already_paid, 0)


def _profile_cost(task: Task) -> int:
    """Return what an unsettled task has paid to verifiers and the treasury, which can only be for its profile."""
    roles = (PaymentRole.VERIFIER, PaymentRole.TREASURY)
    return sum(payment.amount for payment in task.payments if payment.role in roles)


def _take(
    ctx: Context, task: Task, who: bytes, amount: int, payouts: Sequence[tuple[bytes, str, int]], refund: int
) -> tuple[Task, int, int]:
    """Take ``amount`` of a stake and unlock the rest. Return the task, what was taken, and the treasury's part.

    It pays ``payouts`` (account, role, amount), then up to ``refund`` to the submitter, and the rest to the treasury.
    """
    task_id = compute_task_id(task.spec)
    role = _role_of(task, who)
    amount = min(amount, workers.locked(ctx.state, who, task_id))
    remaining = amount - sum(units for _, _, units in payouts)
    refund = min(refund, remaining)
    all_payouts = [*payouts, (task.submitter, PaymentRole.REFUND, refund)]
    taken = workers.slash(ctx, who, task_id, amount, [(account, units) for account, _, units in all_payouts])
    workers.unlock(ctx, who, task_id)
    if payouts or len(task.slashes) < MOST_FINES:
        task = record_slash(ctx, task, who, role, taken)
    for account, purpose, units in all_payouts:
        task = record_payment(ctx, task, account, purpose, units)
    return task, taken, remaining - refund

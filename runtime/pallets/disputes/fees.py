"""Who pays for the block space of answers and moves: whoever caused them. They are free for the party that sends them.

A solver pays for its verifiers' demands and its answers, on its job's tab. Any other demander pays for the answer in
advance. A challenger pays for the moves of both sides, out of its dispute's bond or,
as a worker of the task, on its job's tab (`workers.owe`). These fees go to the treasury, so that a block's author gains
nothing by causing duties.
"""

from __future__ import annotations

from solvent.runtime.dispute.moves import MAX_MOVE_BYTES
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, blobs, tasks, treasury, workers
from solvent.runtime.pallets.blobs.validators import list_validators
from solvent.runtime.pallets.disputes.storage import FROM_RESERVE, Dispute, bond_reason
from solvent.runtime.pallets.transaction_payment import compute_duty_fee, prepay
from solvent.runtime.pallets.workers.bonds import can_owe, owe, spendable_at_work
from solvent.runtime.pallets.workers.storage import TABS, Tab
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

ROOT_BYTES = 34
"""The encoded size of a tensor's root."""
MOVES_PER_ROUND = 3
"""A challenger's move, and the most moves with which the defender follows it."""
DEMANDS_CREDIT = PARTS // 2
"""The part of a verifier's credit that its demands may use. The rest is kept for its verdict and its defence."""
FEE_PER_DEMAND_COST = 10
"""The transaction fees of demands cost a solver at most one part in so many of its fee, or else a listing fee."""


def compute_receipt_fees(state: State) -> int:
    """Return the fees of the receipts with which all validators sign for a state, in units."""
    weight = CALLS["blobs.sign_receipt"] + blobs.weigh_validators(state)
    return len(list_validators(state)) * compute_duty_fee(state, 0, weight)


def bill_solver(ctx: Context, task_id: bytes, verifier: bytes, fee: int) -> None:
    """Put the ``fee`` of a verifier's demand on the solver's tab, so that its outage costs the verifier nothing.

    The chain cannot tell whether the demand was necessary. So the verifier pays what exceeds the solver's limit, or the
    stake that secures the tab.
    """
    task = tasks.require_task(ctx.state, task_id)
    limit = max(task.estimate.solver_fee // FEE_PER_DEMAND_COST, task.estimate.listing_fee)
    tab = TABS.get(ctx.state, (task.solver, task_id)) or Tab()
    room = min(limit, workers.locked(ctx.state, task.solver, task_id)) - tab.moves
    billed = max(min(fee, room), 0)
    owe(ctx.state, task.solver, task_id, moves=billed)
    if billed < fee:
        bill_demander(ctx, task_id, verifier, fee - billed)


def bill_demander(ctx: Context, task_id: bytes, demander: bytes, fee: int) -> None:
    """Make a demander pay a ``fee`` in advance. A verifier can put that on its tab."""
    if spendable_at_work(ctx.state, demander) < fee and can_owe(ctx.state, demander, task_id, fee, DEMANDS_CREDIT):
        owe(ctx.state, demander, task_id, fee)
    else:
        prepay(ctx, demander, task_id, fee)


def bill_challenger(ctx: Context, number: int, dispute: Dispute) -> None:
    """Charge the challenger of dispute ``number`` the fee that the running call was spared.

    It comes from the bond, and the rest goes on the tab of the challenger's job. A bond from the job's reserve pays
    nothing, so that a winner has the reserve for its next duty.
    """
    reason = bond_reason(number)
    held = balances.held(ctx.state, dispute.challenger, reason)
    # One unit stays, since an empty hold means that no bond was posted.
    available = 0 if FROM_RESERVE.contains(ctx.state, number) else max(held - 1, 0)
    paid = min(ctx.waived, available)
    balances.move_held(ctx, dispute.challenger, reason, treasury.ACCOUNT, paid)
    owe(ctx.state, dispute.challenger, dispute.task, moves=ctx.waived - paid)


def replenish_bond(ctx: Context, number: int, dispute: Dispute, program_weight: int) -> None:
    """Make a challenger without a job add to its bond, if fees have left less than the next round of moves can cost.

    Raises `balances.InsufficientBalance`.
    """
    if workers.LOCKS.contains(ctx.state, (dispute.challenger, dispute.task)):
        return
    weight = CALLS["disputes.play"] + CALLS["disputes.play.group"] + program_weight
    needed = MOVES_PER_ROUND * compute_duty_fee(ctx.state, MAX_MOVE_BYTES, weight)
    reason = bond_reason(number)
    missing = needed - balances.held(ctx.state, dispute.challenger, reason)
    if missing > 0:
        balances.hold(ctx, dispute.challenger, reason, missing)

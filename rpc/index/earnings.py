"""The earnings and losses that an event means for a worker."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TypeGuard

from solvent.runtime.codec import Record
from solvent.runtime.pallets import balances, blobs, disputes, treasury, workers
from solvent.runtime.pallets.blobs.storage import ChunkPosted, ChunkRefused
from solvent.runtime.pallets.jackpot import WitnessCommitted, WitnessForfeited, WitnessStood
from solvent.runtime.pallets.tasks.storage import Paid, PaymentRole
from solvent.runtime.pallets.transaction_payment import FeePaid, prepaid_reason
from solvent.runtime.pallets.workers.bonds import tab_reason

WORKER_ROLES = (
    PaymentRole.SOLVER,
    PaymentRole.VERIFIER,
    PaymentRole.CHALLENGER,
    PaymentRole.WHISTLEBLOWER,
    PaymentRole.AUDIT_REPAID,
)
"""Roles in which a task pays somebody who worked."""
DEFENDER = "defender"
"""The role of whoever wins the bond of a challenger that was wrong."""
STORAGE = "storage"
"""The role of whoever pays holders, for a task's data or a state that was demanded. That is a fee, and no penalty."""
DUTIES = "duties"
"""The role of whoever pays a transaction fee apart from its call: in advance, on a job's tab or out of a bond."""
BETS = "bets"
"""The role of whoever pays for a bet on a witness, whatever its outcome."""
EARNED_AS = {
    DEFENDER: workers.SOLVER,
    PaymentRole.CHALLENGER: workers.VERIFIER,
    PaymentRole.AUDIT_REPAID: workers.VERIFIER,
}
"""The worker's role that an earning counts for, where that is not the earning's own."""
FEE_ROLES = (STORAGE, DUTIES, BETS)
DEMAND = disputes.demand_reason(b"")
POT = blobs.pot_reason(b"")
"""What the reason of every hold begins with that pays the holders of a placement."""
PREPAID = prepaid_reason(b"")
TAB = tab_reason(b"")
DISPUTE_BOND = b"dispute:"
CHUNK_BOND = b"chunk:"
BET = b"witness:"
HASH_BYTES = 32
LOOKBACK = 2
"""How many earlier events it can take to interpret one."""


@dataclass(frozen=True, slots=True)
class Earning:
    """``amount`` units that ``account`` earned in a role or, ``is_slash``, lost. ``about`` names the task, or the
    placement that the account holds blobs for. It is empty for a dispute's move, whose event names no task."""

    account: bytes
    role: str
    about: bytes
    amount: int
    is_slash: bool = False


def find_earnings(record: Record, earlier: Sequence[Record] = ()) -> Iterator[Earning]:
    """Return the earnings and losses of workers, whistleblowers and holders in an event's record; usually none.
    ``earlier`` are the records of the `LOOKBACK` events before it, the latest last."""
    before = earlier[-1] if earlier else None
    match record:
        case Paid() if record.role in WORKER_ROLES:
            yield Earning(record.account, record.role, record.task, record.amount)
        case Paid(role=PaymentRole.STORAGE):
            yield Earning(record.account, "holder", record.task, record.amount)
        case workers.Slashed():
            yield Earning(record.account, record.role, record.job, record.amount, is_slash=True)
        case balances.HeldMoved() if record.reason.startswith(POT):
            yield from _moved(record, STORAGE, "holder", record.reason.removeprefix(POT))
        case balances.HeldMoved() if record.reason.startswith(DEMAND):
            yield from _moved(record, PaymentRole.CHALLENGER, DEFENDER, record.reason.removeprefix(DEMAND))
        case ChunkPosted():
            yield from _answered(record, [moved for moved in earlier if _is_from(moved, CHUNK_BOND)])
        case ChunkRefused():
            yield Earning(record.holder, "holder", record.placement, record.slashed, is_slash=True)
            yield Earning(record.challenger, PaymentRole.CHALLENGER, record.placement, record.reward)
        case disputes.DisputeDecided() if record.bond:
            yield Earning(record.challenger, PaymentRole.CHALLENGER, record.task, record.bond, is_slash=True)
            yield Earning(record.defender, DEFENDER, record.task, record.bond - record.to_treasury)
        case disputes.CommitmentEnded(how="forfeited"):
            yield Earning(record.challenger, PaymentRole.CHALLENGER, record.task, record.bond, is_slash=True)
        case WitnessCommitted() if record.fee:
            yield Earning(record.account, BETS, record.task, record.fee, is_slash=True)
        case WitnessForfeited():
            yield Earning(record.account, PaymentRole.WHISTLEBLOWER, record.task, record.bond, is_slash=True)
        case WitnessStood():
            for winner in record.winners:
                yield Earning(winner, PaymentRole.WHISTLEBLOWER, record.task, record.share)
        case _:
            yield from _duty_fees(record, before)


def _duty_fees(record: Record, before: Record | None) -> Iterator[Earning]:
    """Return the fee that an event shows an account to have paid apart from its call, if it shows one."""
    match record:
        case balances.HeldMoved() if record.reason.startswith((PREPAID, TAB)):
            yield _duty_fee(record, record.reason[-HASH_BYTES:])
        case balances.HeldMoved() if record.reason.startswith(BET) and _is_waived(before):
            # A free reveal takes its fee first. What the bet loses after that is in `WitnessForfeited`.
            yield _duty_fee(record, record.reason.removeprefix(BET)[:HASH_BYTES])
        case disputes.DisputeOpened() if _is_from(before, DISPUTE_BOND):
            yield _duty_fee(before, record.task)
        case disputes.MovePlayed() if _is_from(before, DISPUTE_BOND):
            yield _duty_fee(before, b"")


def _duty_fee(moved: balances.HeldMoved, about: bytes) -> Earning:
    return Earning(moved.account, DUTIES, about, moved.amount, is_slash=True)


def _is_from(record: Record | None, bond: bytes) -> TypeGuard[balances.HeldMoved]:
    """Return whether an event is a payment out of a hold whose reason begins with ``bond``."""
    return isinstance(record, balances.HeldMoved) and record.reason.startswith(bond)


def _is_waived(record: Record | None) -> bool:
    """Return whether an event begins an extrinsic that paid nothing but its tip."""
    return isinstance(record, FeePaid) and record.fee == record.tip


def _answered(posted: ChunkPosted, payments: Sequence[balances.HeldMoved]) -> Iterator[Earning]:
    """Return what a chunk's challenger lost to holder and treasury together, and what the holder won of that."""
    to_others = [moved for moved in payments if moved.to != moved.account]
    if to_others:
        lost = sum(moved.amount for moved in to_others)
        yield Earning(to_others[0].account, PaymentRole.CHALLENGER, posted.placement, lost, is_slash=True)
    for moved in to_others:
        if moved.to != treasury.ACCOUNT:
            yield Earning(moved.to, "holder", posted.placement, moved.amount)


def _moved(moved: balances.HeldMoved, payer: str, paid: str, placement: bytes) -> Iterator[Earning]:
    """Return a loss in the role of the ``payer`` and the matching earning; nothing if both are the same account."""
    if moved.account != moved.to:
        yield Earning(moved.account, payer, placement, moved.amount, is_slash=True)
        if moved.to != treasury.ACCOUNT:
            yield Earning(moved.to, paid, placement, moved.amount)

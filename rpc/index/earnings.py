"""The earnings and losses that an event means for a worker."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from solvent.runtime.codec import Record
from solvent.runtime.pallets import balances, blobs, disputes, treasury, workers
from solvent.runtime.pallets.blobs.storage import ChunkPosted, ChunkRefused
from solvent.runtime.pallets.jackpot import WitnessForfeited, WitnessStood
from solvent.runtime.pallets.tasks.storage import Paid, PaymentRole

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
DEMAND = disputes.demand_reason(b"")
POT = blobs.pot_reason(b"")
"""What the reason of every hold begins with that pays the holders of a placement."""


@dataclass(frozen=True, slots=True)
class Earning:
    """``amount`` units that ``account`` earned in a role or, ``is_slash``, lost. ``about`` names the task, or the
    placement that the account holds blobs for."""

    account: bytes
    role: str
    about: bytes
    amount: int
    is_slash: bool = False


def earnings_of(record: Record, before: Record | None = None) -> Iterator[Earning]:
    """Return the earnings and losses of workers, whistleblowers and holders in an event's record; usually none.
    ``before`` is the previous event's record."""
    match record:
        case Paid() if record.role in WORKER_ROLES:
            yield Earning(record.account, record.role, record.task, record.amount)
        case workers.Slashed():
            yield Earning(record.account, record.role, record.job, record.amount, is_slash=True)
        case balances.HeldMoved() if record.reason.startswith(POT):
            yield from _moved(record, STORAGE, "holder", record.reason.removeprefix(POT))
        case balances.HeldMoved() if record.reason.startswith(DEMAND):
            yield from _moved(record, PaymentRole.CHALLENGER, DEFENDER, record.reason.removeprefix(DEMAND))
        case ChunkPosted() if isinstance(before, balances.HeldMoved) and record.bond:
            yield from _moved(before, PaymentRole.CHALLENGER, "holder", record.placement)
        case ChunkRefused():
            yield Earning(record.holder, "holder", record.placement, record.slashed, is_slash=True)
            yield Earning(record.challenger, PaymentRole.CHALLENGER, record.placement, record.reward)
        case disputes.DisputeDecided() if record.bond:
            yield Earning(record.challenger, PaymentRole.CHALLENGER, record.task, record.bond, is_slash=True)
            yield Earning(record.defender, DEFENDER, record.task, record.bond - record.to_treasury)
        case disputes.CommitmentEnded(how="forfeited"):
            yield Earning(record.challenger, PaymentRole.CHALLENGER, record.task, record.bond, is_slash=True)
        case WitnessForfeited():
            yield Earning(record.account, PaymentRole.WHISTLEBLOWER, record.task, record.bond, is_slash=True)
        case WitnessStood():
            for winner in record.winners:
                yield Earning(winner, PaymentRole.WHISTLEBLOWER, record.task, record.share)


def _moved(moved: balances.HeldMoved, payer: str, paid: str, placement: bytes) -> Iterator[Earning]:
    """Return a loss in the role of the ``payer`` and the matching earning; nothing if both are the same account."""
    if moved.account != moved.to:
        yield Earning(moved.account, payer, placement, moved.amount, is_slash=True)
        if moved.to != treasury.ACCOUNT:
            yield Earning(moved.to, paid, placement, moved.amount)

"""The income, by source, and the payments that an event means for the treasury."""

from __future__ import annotations

from solvent.runtime.codec import U63, Record, replace
from solvent.runtime.pallets import balances, staking, treasury

ESCROW = b"task:"
"""What the reason of every hold begins with that a task is paid from."""


class Purse(Record):
    """All that the treasury received and paid so far, in units: its share of ``fees`` and of ``tasks`` (without the
    validators' part), what came from ``others`` (gifts, and lost stakes), and what it ``paid``."""

    fees: U63
    tasks: U63
    others: U63
    paid: U63


EMPTY = Purse(0, 0, 0, 0)


def count_as_fee(before: Purse, amount: int) -> Purse:
    """Return the treasury's totals once a payment that `count` took for one of the ``others`` turns out to be a fee."""
    return replace(before, fees=before.fees + amount, others=before.others - amount)


def count(before: Purse, record: Record) -> Purse:
    """Return the treasury's totals after an event. Most events do not change them."""
    match record:
        case treasury.FeesDistributed():
            return replace(before, fees=before.fees + record.treasury_amount)
        case balances.HeldMoved(to=treasury.ACCOUNT) if record.reason.startswith(ESCROW):
            return replace(before, tasks=before.tasks + record.amount)
        case balances.HeldMoved(to=treasury.ACCOUNT) | balances.Transferred(to=treasury.ACCOUNT):
            return replace(before, others=before.others + record.amount)
        case balances.Held(account=treasury.ACCOUNT, reason=staking.REWARD_REASON):
            return replace(before, tasks=before.tasks - record.amount)
        case balances.Transferred(source=treasury.ACCOUNT):
            return replace(before, paid=before.paid + record.amount)
    return before

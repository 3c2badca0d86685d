"""What an outage or a bug can cost a worker, for ``solvent setup worker`` and ``solvent worker check``.

A hostile submitter picks the moment of a dispute, so a worker that fails then loses the stakes of all its jobs. Stakes
are not all that it can lose. Fees, bets and the bonds of disputes and demands come from the free balance, and a worker
whose bond is gone bonds again. So only a proxy's cap or the account's balance bounds the total.
"""

from __future__ import annotations

from dataclasses import dataclass

from solvent.amounts import show_amount
from solvent.extrinsics.balance_checks import Reader
from solvent.runtime.pallets import balances, caps, system, workers


@dataclass(frozen=True)
class Loss:
    """An upper bound of a loss in units, and what lowers that bound."""

    amount: int
    remedy: str


@dataclass(frozen=True)
class Risk:
    """What a worker can lose."""

    total: Loss
    """All that the account can lose through the worker's key, in any role and over any number of faults."""
    is_capped: bool
    """Whether ``total`` is a proxy's cap. Otherwise it is the account's present balance, free and held."""
    stakes: Loss | None
    """What this role's jobs can stake at once. None without such jobs, or if ``total`` is no larger."""

    def describe(self) -> str:
        """Return the risk in one line."""
        amount = show_amount(self.total.amount, "up")
        total = f"the proxy's cap of {amount}" if self.is_capped else f"the account's whole balance, now {amount}"
        if self.stakes is None:
            return f"a bug or a week's outage can cost at most {total} ({self.total.remedy})"
        stakes = f"{show_amount(self.stakes.amount, 'up')} of stakes at once ({self.stakes.remedy})"
        return f"a bug or a week's outage can cost up to {stakes}, and in all at most {total} ({self.total.remedy})"

    def document(self) -> dict[str, str | bool | None]:
        """Return the risk as JSON, with amounts in units."""
        return {
            "total": str(self.total.amount),
            "capped": self.is_capped,
            "stakes": None if self.stakes is None else str(self.stakes.amount),
            "text": self.describe(),
        }


def assess_risk(
    chain: Reader, account: bytes, is_proxy: bool, role: str, bond: int, max_stake: int | None = None
) -> Risk:
    """Return the risk of a worker with these options, that signs with the account's own key or its worker proxy."""
    proxies = chain.read(caps.PROXIES, account) or ()
    cap = next((one.cap for one in proxies if one.kind == caps.WORKER), None)
    stakes = _bound_stakes(chain, account, role, bond, max_stake) if role in workers.ROLES else None
    if cap is not None:
        capped = Loss(cap, "to lower it, give `solvent proxy add` a smaller --cap, and keep --bond within it")
        if stakes is not None and cap <= stakes.amount:
            stakes = None if is_proxy else capped  # the chain draws the account within the cap, whichever key signs
        if is_proxy:
            return Risk(capped, True, stakes)

    remedy = "to lower it, sign with a proxy from `solvent proxy add --cap`"
    balance = chain.read(balances.ACCOUNTS, account) or balances.EMPTY
    owned = balance.free + balance.held
    if stakes is not None and owned <= stakes.amount:
        stakes = None
    return Risk(Loss(owned, remedy), False, stakes)


def _bound_stakes(chain: Reader, account: bytes, role: str, bond: int, max_stake: int | None) -> Loss:
    """Return the most that a role's jobs can stake at one time.

    ``--capacity`` does not bound it: a job that is larger than all others may exceed the capacity, up to the network's
    maximum, and a single job may lock the whole bond.
    """
    market = chain.read(system.PARAMETERS).market
    record: workers.Worker | None = chain.read(workers.WORKERS, (account, role))
    bonded = record.bond if record else 0
    locked = record.locked if record else 0
    most = max(bond, bonded)  # a worker raises its bond to the option, and never lowers it

    jobs = market.maximum_capacity
    if max_stake is not None:
        within_terms = locked + jobs * max_stake  # open jobs may be older than the option
        if within_terms < most:
            return Loss(within_terms, f"to lower it, reduce --max-stake, which holds for each of {jobs} jobs")
    if most > max(bonded, market.minimum_bond):
        return Loss(most, "to lower it, reduce --bond")
    if effective_below := (most - locked) // jobs:
        return Loss(most, f"to lower it, set --max-stake below {show_amount(effective_below, 'down')}")
    return Loss(most, "no option lowers it")

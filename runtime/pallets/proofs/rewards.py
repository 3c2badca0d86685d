"""Rewards for finding an error, and what funds them.

A *jackpot* is the reward for finding a forced error (`witness`). The *pot*, or jackpot pool, is the account that pays
it. ``solvent.bench.market.economics`` uses the same functions.

A reward from a stake is at most half of it, so that a dispute against oneself loses.

A jackpot is a lottery that a verifier can leave once it knows the outcome, and its solver can void the proof. So the
pot's share is due from the moment a pass is sealed (`pot_due`), however the audit ends. A slash pays it if there is
one, and otherwise the escrow. No jackpot is larger than what that share is sure to fund (`funded_jackpot`).
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import MarketParameters, parts_of
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import system, treasury
from solvent.runtime.pallets.proofs.storage import PALLET, Audit
from solvent.runtime.pallets.tasks import PaymentRole, Task, compute_task_id, options_of
from solvent.runtime.pallets.tasks.accounting import compute_winner_share, pay, pot_budget, predates_upgrade
from solvent.runtime.pallets.tasks.pricing import MAXIMUM_AMOUNT
from solvent.runtime.pallets.tasks.terms import terms_of
from solvent.runtime.state import State

__all__ = ["compute_winner_share", "funded_jackpot", "jackpot_share", "offered_jackpot", "pot_due", "refuted_share"]


@PALLET.on_upgrade(4)
def leave_margin(state: State) -> None:
    """Lower the network's jackpot, so that the pot expects to take in more than it pays out (`with_margin`)."""
    network = system.PARAMETERS.get(state)
    system.PARAMETERS.put(state, replace(network, market=with_margin(network.market)))


def with_margin(market: MarketParameters) -> MarketParameters:
    """Lower the jackpot by a tenth if the pot expects to pay out exactly what it takes in, as on every preset.

    A validator that withholds blocks gets more forced errors than others, and would drain a pot without a margin.
    """
    is_even = market.jackpot == market.jackpot_share * market.forced_rarity
    return replace(market, jackpot=market.jackpot * 9 // 10) if is_even else market


def offered_jackpot(fee: int, spare: int, market: MarketParameters) -> int:
    """Return an audit's jackpot: a multiple of its ``fee``, and at most a tenth of the pot's ``spare`` balance."""
    return min(parts_of(fee, market.jackpot), spare // 10)


def pot_due(state: State, task: Task, audits: Sequence[Audit]) -> int:
    """Return what the pot is owed for the jackpots of these audits: their expected value and its margin."""
    market = terms_of(state, compute_task_id(task.spec))
    offered = sum(audit.jackpot for audit in audits if audit.seals)
    if not offered or predates_upgrade(state, task):
        return 0
    return -(-offered * market.jackpot_share // market.jackpot)


def pay_pot_for(ctx: Context, task: Task, audit: Audit) -> None:
    """Pay the pot from the escrow for a pass that is overwritten, so that a second chance of a jackpot is not free."""
    pay(ctx, task, treasury.POT, PaymentRole.JACKPOT, min(pot_due(ctx.state, task, (audit,)), pot_budget(task)))


def funded_jackpot(state: State, task: Task, audits: Sequence[Audit]) -> int:
    """Return the largest jackpot that one more audit, besides these, can have.

    Both the escrow and the solver's stake must cover what the pot is due for it. The challengers' half of the stake,
    the audits' fees and the task's value are set aside when sizing the jackpot. That is not the order in which a slash
    pays them (`tasks.accounting.slash_worker`).
    """
    if predates_upgrade(state, task):
        return MAXIMUM_AMOUNT
    market = terms_of(state, compute_task_id(task.spec))
    verifiers = task.spec.verifiers
    prior_claims = verifiers * task.estimate.verifier_fee + options_of(state, compute_task_id(task.spec)).value
    funds = min(pot_budget(task), task.estimate.solver_lock // 2 - prior_claims)
    share = min(funds // verifiers, funds - pot_due(state, task, audits))
    return share * market.jackpot // market.jackpot_share if share > 0 else 0


def jackpot_share(jackpot: int, count: int) -> int:
    """Return what each of ``count`` whistleblowers earns: J / 2^(count - 1), so that Sybil accounts gain nothing."""
    return jackpot >> (count - 1)


def refuted_share(jackpot: int, stake: int, count: int) -> int:
    """Return what each of ``count`` whistleblowers earns for refuting a witness under runtime version 1.

    In that version, a verifier locks the jackpot besides its stake.
    """
    return jackpot_share(min(jackpot + max(stake - jackpot, 0) // 2, stake), count)

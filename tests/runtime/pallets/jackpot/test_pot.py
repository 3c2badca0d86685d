"""However a sealed pass ends, the pot receives the expected value of its jackpot: leaving the lottery gains nothing."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from solvent.bench.market.harness.chain import MemoryChain
from solvent.bench.market.harness.rules import Rules
from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import DEV_MARKET, PARTS
from solvent.runtime.pallets import disputes, jackpot, proofs, system, tasks, workers
from tests.runtime.market.market import FALSE, SALT, SPEC, SUBMITTER, TOKEN, WHISTLEBLOWERS
from tests.runtime.market.upgrades import upgrade_from_version_1
from tests.runtime.pallets.jackpot.pot_markets import LIGHT, UnforcedPassMarket
from tests.support.chain import account

PUPPET = WHISTLEBLOWERS[0]
HEAVY = replace(SPEC, checkpoint_interval=1000, audits=1, verifiers=3, price_limit=10**8)
"""Its audits cost three times its training, so that half of the solver's stake is less than their share of the pot."""


def void_the_proof(market: UnforcedPassMarket) -> None:
    market.open_witnesses()
    market.submit(PUPPET, disputes.Commit(market.task, disputes.commitment_of(market.task, 1, SALT, account(PUPPET))))
    while market.board.phase == "window":
        market.skip(1)
    market.submit(PUPPET, disputes.Reveal(0, 1, SALT))
    market.until("pooled")


def void_without_a_slash(market: UnforcedPassMarket) -> None:
    """As when a demanded state does not arrive, and nobody can be blamed."""
    market.open_witnesses()
    state, attempt = market.state, market.board.attempt
    proofs.LOSSES.put(
        state, proofs.LossKey(market.task, attempt, market.record.solver), proofs.lost_disputes.EMPTY_LOSS
    )
    proofs.APPOINTMENTS.schedule(state, market.number, proofs.Appointment(market.task, attempt, 0, "quiet"))
    market._commit(state.changes())
    market.until("pooled")


def refute_the_witnesses(market: UnforcedPassMarket) -> None:
    market.open_witnesses()
    market.author(*[(PUPPET, jackpot.Commit(market.task, account(who), FALSE)) for who in market.auditors()])
    while market.auditors("passed"):
        market.skip(1)


@pytest.mark.extended
@pytest.mark.parametrize("spec", [LIGHT, HEAVY], ids=["light", "heavy"])
@pytest.mark.parametrize("leave", [void_the_proof, void_without_a_slash, refute_the_witnesses])
def test_the_pot_is_paid_for_every_jackpot_on_offer(
    spec: tasks.TaskSpec, leave: Callable[[UnforcedPassMarket], None]
) -> None:
    market = UnforcedPassMarket(spec)
    leave(market)
    bets = spec.verifiers * DEV_MARKET.witness_fee if leave is refute_the_witnesses else 0
    assert market.pot - market.before[0] - bets == market.due > 0
    if leave is void_the_proof:
        assert market.owned(SUBMITTER) == market.before[1], "the slash pays"


@pytest.mark.extended
def test_a_proof_that_is_void_without_a_slash_does_not_raise_the_price_of_the_model() -> None:
    market = UnforcedPassMarket(LIGHT, spare=1, solvers=2)
    void_without_a_slash(market)
    market.to_opened()
    market.author(*[(who, market.verdict(who)) for who in market.auditors("opened")])
    while market.auditors("sealed"):
        market.skip(1)
    market.open_witnesses()
    market.until("settled", 200)
    assert market.due <= market.pot - market.before[0] <= market.record.estimate.jackpot_fee
    assert market.before[1] - market.owned(SUBMITTER) <= market.record.estimate.escrow


@pytest.mark.parametrize("preset", ["dev", "testnet", "mainnet"])
def test_the_pot_breaks_even_if_one_audit_in_18_has_a_forced_error(preset: str) -> None:
    rules = Rules.of(system.RULES_VERSION)
    market = workers.parameters(MemoryChain(rules, rules.genesis(preset, {"//Alice": 10**6 * TOKEN}), 1).state)
    assert (market.jackpot, market.jackpot_share, market.forced_rarity) == (45 * PARTS, 25 * PARTS // 10, 20)
    chance = 1 / market.forced_rarity
    assert market.jackpot == 18 * market.jackpot_share
    assert proofs.rewards.jackpot_share(market.jackpot, 2) * chance > PARTS, "two finders earn more than a replay costs"


def test_a_lightly_audited_task_offers_the_full_jackpot() -> None:
    market = UnforcedPassMarket(LIGHT)
    (audit,) = market.board.audits
    assert audit.jackpot == 50 * proofs.witnessed_gas(LIGHT, market.record.estimate, audit.segments) * LIGHT.price_limit


def leave_then_finish(market: UnforcedPassMarket, departures: int) -> list[int]:
    """Let so many verifiers leave after their verdict, and the next one finish. Return each pass's jackpot."""
    offered = {}
    for _ in range(2_000):
        if market.record.status == "settled":
            return list(offered.values())
        offered |= {audit.sealed: audit.jackpot for audit in market.board.audits if audit.seals}
        for who in market.auditors("drawn"):
            market.accept_audit(who)
        if len(offered) > departures and market.auditors("called"):
            market.open_witnesses()
        market.author(*[(who, market.verdict(who)) for who in market.auditors("opened")])
    raise AssertionError(f"the task is still {market.record.status}")


def test_verifiers_that_leave_cannot_offer_more_jackpots_than_the_submitter_pays_for() -> None:
    market = UnforcedPassMarket(LIGHT, spare=2)
    offered = leave_then_finish(market, departures=4)
    assert len(offered) == 5
    assert sum(offered) // 20 == market.pot - market.before[0] <= market.record.estimate.jackpot_fee


def test_a_proof_from_before_the_upgrade_costs_its_submitter_nothing_for_verifiers_that_leave() -> None:
    income = []
    for departures in (0, 1):
        market = UnforcedPassMarket(LIGHT)
        upgrade_from_version_1(market)
        assert len(leave_then_finish(market, departures)) == departures + 1
        income.append(market.pot - market.before[0])
    assert income[0] == income[1]

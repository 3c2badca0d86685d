"""A chain of a sealed runtime upgrades to the draft at every stage of a task, which then ends as it must.

Each story is played once under that version by the shipped workers. Whenever it reaches a new stage, a copy of the
market is upgraded and played to its end.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.adversaries.verifiers import verifier_strategy
from solvent.runtime.pallets import balances, disputes, proofs, system, tasks, workers
from solvent.runtime.parameters import TOKEN
from tests.runtime.pallets.blobs.preset_markets import (
    FEES,
    PEOPLE,
    SOLVER,
    STRANGER,
    SUBMITTER,
    VERIFIER,
    gain,
    phase,
    playing,
    upgraded,
)

pytestmark = pytest.mark.extended
PLAN = TaskTerms(segments=2, audits=2)
"""Every segment is audited, so that no story depends on the draw."""


def train_honestly(market: PalletMarket) -> bytes:
    return market.submit(SUBMITTER, PLAN)


def audit_in_shares(market: PalletMarket) -> bytes:
    market.verifier(STRANGER)
    return market.submit(SUBMITTER, PLAN._replace(audits=1, verifiers=2, full_audit=True))


def train_tolerantly(market: PalletMarket) -> bytes:
    market.solver(SOLVER, price=1)
    market.verifier(VERIFIER, price=1)
    return market.submit(SUBMITTER, PLAN._replace(mode=tasks.TOLERANT, fee=100 * TOKEN))


def serve_on_demand(market: PalletMarket) -> bytes:
    market.set_conduct(SOLVER, shares=False)
    return market.submit(SUBMITTER, PLAN)


def serve_readers_on_demand(market: PalletMarket) -> bytes:
    market.set_conduct(SOLVER, shares=False)
    return market.submit(SUBMITTER, PLAN._replace(readers=(SOLVER, VERIFIER)))


def withhold(market: PalletMarket) -> bytes:
    market.set_conduct(SOLVER, shares=False, delivers=False)
    return market.submit(SUBMITTER, PLAN)


def skip_a_segment(market: PalletMarket) -> bytes:
    market.set_conduct(SOLVER, false_segments=[2])
    return market.submit(SUBMITTER, PLAN)


def skip_a_segment_with_an_accomplice(market: PalletMarket) -> bytes:
    market.set_conduct(VERIFIER, verifier=verifier_strategy("acquit"))
    market.whistleblower(STRANGER, extra_segments=2, price=0)
    return skip_a_segment(market)


def challenge_a_true_proof(market: PalletMarket) -> bytes:
    market.join(STRANGER, "whistleblower", "accuse")
    return market.submit(SUBMITTER, PLAN)


class UpgradeScenario(NamedTuple):
    """How a task begins, what must be under way at some upgrade, and who wins if the solver is to be slashed."""

    begin: Callable[[PalletMarket], bytes]
    preset: str
    reaches: str
    winner: str = ""


STORIES = [
    UpgradeScenario(train_honestly, "mainnet", "window"),
    UpgradeScenario(audit_in_shares, "testnet", "audit passed"),
    UpgradeScenario(train_tolerantly, "testnet", "profiling"),
    UpgradeScenario(serve_on_demand, "mainnet", "demand answered"),
    UpgradeScenario(serve_readers_on_demand, "testnet", "demand unanswered"),
    UpgradeScenario(withhold, "testnet", "demand unanswered", winner=VERIFIER),
    UpgradeScenario(skip_a_segment, "testnet", "dispute waits for defender", winner=VERIFIER),
    UpgradeScenario(skip_a_segment_with_an_accomplice, "testnet", "hearing", winner=STRANGER),
    UpgradeScenario(challenge_a_true_proof, "testnet", "dispute waits for challenger"),
]


def read_stage(market: PalletMarket, task: bytes) -> frozenset[str]:
    """Return what is under way in a task."""
    board = proofs.AUDITS.get(market.state, task)
    audits = [f"audit {audit.status}" for audit in board.audits] if board else []
    demands = [
        "demand answered" if demand.answered else "demand unanswered"
        for _, demand in disputes.DEMANDS.items(market.state)
        if demand.open
    ]
    games = [
        f"dispute waits for {dispute.waits_for}"
        for _, dispute in disputes.DISPUTES.items(market.state)
        if dispute.status == "open"
    ]
    return frozenset((market.task(task).status, phase(market, task), *audits, *demands, *games))


def has_ended(market: PalletMarket, task: bytes) -> bool:
    return phase(market, task) in ("done", "void")


def count_tokens(market: PalletMarket) -> int:
    return sum(units.free + units.held for _, units in balances.ACCOUNTS.items(market.state))


def require_right_end(market: PalletMarket, task: bytes, scenario: UpgradeScenario) -> None:
    market.run(lambda: has_ended(market, task))
    record = market.task(task)
    stake = record.estimate.solver_lock
    if scenario.winner:
        assert (record.status, market.slashes(task)[account(SOLVER)]) == ("pooled", stake)
        is_upgraded = market.rules.version == system.RULES_VERSION
        reward = 0 if is_upgraded and scenario.begin is withhold else stake // 2  # nobody earns from silence
        assert gain(market, scenario.winner) > reward - FEES
        assert market.step([(SUBMITTER, tasks.Cancel(task))])[0].ok != is_upgraded  # it has had a proof
        assert record.escrow == record.estimate.escrow
        assert gain(market, SUBMITTER) > -record.estimate.listing_fee - FEES
    else:
        assert (record.status, record.attempt, record.slashes) == ("settled", 1, ())
        assert gain(market, SOLVER) > record.estimate.gas * record.price - FEES
        assert market.payments(task)[account(VERIFIER), "verifier"] > 0
        assert gain(market, SUBMITTER) > -record.estimate.escrow - FEES
    assert not any(workers.locked(market.state, account(name), task) for name in PEOPLE)
    assert count_tokens(market) == balances.ISSUANCE.get(market.state)
    market.check()


def upgrade_at_each_stage(scenario: UpgradeScenario, version: int, is_wanted: Callable[[frozenset[str]], bool]) -> None:
    stages: set[frozenset[str]] = set()
    with playing(scenario.preset, version=version, market={"forced_rarity": 2**31}) as market:
        task = scenario.begin(market)
        market.step()
        while not has_ended(market, task):
            stage = read_stage(market, task)
            if stage not in stages and is_wanted(stage):
                stages.add(stage)
                with market.fork() as copy:
                    tokens = count_tokens(copy)
                    upgraded(copy)
                    assert count_tokens(copy) == tokens
                    copy.check()
                    require_right_end(copy, task, scenario)
            market.advance()
        require_right_end(market, task, scenario)
    assert any(scenario.reaches in stage for stage in stages), stages


def name_scenario(scenario: UpgradeScenario) -> str:
    return scenario.begin.__name__


@pytest.mark.parametrize("version", [4, system.RULES_VERSION - 1])
@pytest.mark.parametrize("scenario", STORIES, ids=name_scenario)
def test_a_task_ends_correctly_after_an_upgrade_in_its_decisive_stage(scenario: UpgradeScenario, version: int) -> None:
    upgrade_at_each_stage(scenario, version, lambda stage: scenario.reaches in stage)


@pytest.mark.slow
@pytest.mark.parametrize("version", range(4, system.RULES_VERSION))
@pytest.mark.parametrize("scenario", STORIES, ids=name_scenario)
def test_a_task_ends_correctly_after_an_upgrade_in_any_stage(scenario: UpgradeScenario, version: int) -> None:
    upgrade_at_each_stage(scenario, version, lambda stage: True)

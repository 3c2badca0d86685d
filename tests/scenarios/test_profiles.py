"""Profiles with the real workers: nobody trains what is unfit, and whoever says so falsely loses its stake."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.runtime.pallets import disputes, profiles, workers
from solvent.runtime.pallets.disputes import CHALLENGER_WON
from solvent.runtime.pallets.profiles import Finding, ProfileKey
from solvent.runtime.pallets.tasks import Task
from tests.scenarios.market import SHORT_CLOCKS, DirectChain, Market
from tests.scenarios.tiny import tolerant_task
from tests.support.chain import account

VERIFIER1, VERIFIER2, WHISTLE = account("//Verifier1"), account("//Verifier2"), account("//Whistle")
TENTH, TENTHOUSANDTH = 100_000_000, 100_000


@pytest.fixture
def market(tmp_path: Path) -> Market:
    return Market(tmp_path, DirectChain(SHORT_CLOCKS))


def finding(market: Market, name: bytes, verifier: bytes) -> Finding:
    found = market.chain.read(profiles.FINDINGS, ProfileKey(name, verifier))
    assert isinstance(found, Finding)
    return found


def test_a_task_whose_noise_no_solver_could_avoid_ends_before_anybody_trains_it(market: Market) -> None:
    market.verifier("//Verifier1")
    solver = market.solver("//Solver1")
    name = market.submit(tolerant_task("bf16", TENTHOUSANDTH))

    task = market.run_until(name, "failed", "assigned")

    assert (task.status, task.attempt, task.slashes) == ("failed", 0, ())
    found = finding(market, name, VERIFIER1)
    assert not found.fit
    assert found.worst.distance > found.worst.threshold
    assert [role for _, role in market.payments(name)] == ["verifier", "treasury", "refund"]
    assert "accepted" not in solver.session.log.names()


@pytest.mark.extended
def test_the_same_task_with_a_tolerance_that_fits_its_precision_is_trained_and_paid(market: Market) -> None:
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    market.whistleblower("//Whistle")
    name = market.submit(tolerant_task("bf16", TENTH))

    task = market.run_until(name, "settled")

    assert finding(market, name, VERIFIER1).fit
    assert market.payments(name)[VERIFIER1, "verifier"] > task.estimate.profile_fee
    assert not market.chain.items(disputes.DISPUTES), "a whistleblower measures the same"


def refuted(market: Market, strategy: str) -> tuple[bytes, Task]:
    """A fit task that a liar is the first to profile, beside a whistleblower; then the honest come."""
    market.verifier("//Verifier1", strategy)
    market.whistleblower("//Whistle")
    name = market.submit(tolerant_task("bf16", TENTH))
    market.run(lambda: bool(market.slashes(name)))
    market.verifier("//Verifier2")
    market.solver("//Solver1")
    return name, market.run_until(name, "settled")


@pytest.mark.extended
def test_a_verifier_that_calls_a_fit_task_unfit_is_refuted_down_to_one_multiplication(market: Market) -> None:
    name, task = refuted(market, "false-unfit")
    dispute, verdict = market.dispute(), market.chain.read(disputes.VERDICTS, 0)
    assert (dispute.kind, dispute.part, dispute.status) == (disputes.PROFILE, 1, CHALLENGER_WON)
    assert (dispute.challenger, dispute.defender) == (WHISTLE, VERIFIER1)
    assert (verdict.reason, verdict.evidence.opcode) == ("wrong_result", "FMA_F32")
    assert not finding(market, name, VERIFIER1).fit
    assert finding(market, name, VERIFIER2).fit
    lock = 10 * task.estimate.profile_fee
    assert market.slashes(name) == {VERIFIER1: lock}
    assert market.payments(name)[WHISTLE, "whistleblower"] == lock // 2


@pytest.mark.extended
@pytest.mark.thorough
def test_a_verifier_that_declares_a_task_fit_without_profiling_cannot_defend_it(market: Market) -> None:
    name, _ = refuted(market, "false-fit")
    assert finding(market, name, VERIFIER1).fit
    assert market.chain.read(disputes.VERDICTS, 0).reason == "silence"
    assert set(market.slashes(name)) == {VERIFIER1}
    assert (VERIFIER2, "verifier") in market.payments(name)


@pytest.mark.extended
@pytest.mark.parametrize("part", [0, *(pytest.param(part, marks=pytest.mark.slow) for part in range(1, 5)), 5])
def test_every_claim_of_a_profile_can_be_defended(market: Market, part: int) -> None:
    """A challenger without a case, which disputes one claim after the other and loses its bond each time."""
    market.verifier("//Verifier1")
    name = market.submit(tolerant_task("bf16", TENTH))
    market.run(lambda: bool(market.chain.items(profiles.FINDINGS)))
    salt, who = bytes(32), account("//Mallory")
    hidden = profiles.challenge_of(name, VERIFIER1, part, salt, who)
    market.chain.chain.submit("//Mallory", profiles.Commit(name, hidden))
    market.chain.chain.skip(market.chain.read(profiles.PROFILES, ProfileKey(name, VERIFIER1)).deadline)
    market.chain.chain.submit("//Mallory", profiles.Reveal(0, VERIFIER1, part, salt))
    market.run(lambda: market.dispute().status != "open")
    assert market.dispute().status == disputes.DEFENDER_WON
    assert market.dispute().moves > 0
    market.run_until(name, "pooled")
    assert workers.LOCKS.get(market.chain.chain.state, (VERIFIER1, name)) is None

"""Tolerant mode with the real workers: ordinary kernels are paid, and whoever cheats or lies loses its stake."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from solvent.ml.exact.devices import DeviceMissing
from solvent.ml.training.replay import Runner
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.runtime.pallets import disputes, proofs, reports
from solvent.runtime.pallets.disputes import CHALLENGER_WON
from tests.scenarios.market import SHORT_CLOCKS, DirectChain, Market
from tests.scenarios.tiny import long_task, tolerant_task
from tests.scenarios.understated_task import VERIFIER1, VERIFIER2, WHISTLE, OverstatingStrategy, understate_unseen
from tests.support.chain import account

SOLVER1, MALLORY = account("//Solver1"), account("//Mallory")
TENTH, TENTHOUSANDTH = 100_000_000, 100_000


@pytest.fixture
def market(tmp_path: Path) -> Market:
    return Market(tmp_path, DirectChain(SHORT_CLOCKS))


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["bf16-100000000"])
@pytest.mark.parametrize(("precision", "tau_max"), [("bf16", TENTH), ("tf32", TENTH), ("fp32", TENTHOUSANDTH)])
def test_a_model_trained_with_ordinary_kernels_is_paid_though_no_replay_ends_in_its_bits(
    market: Market, precision: str, tau_max: int
) -> None:
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    whistleblower = market.whistleblower("//Whistle")
    name = market.submit(tolerant_task(precision, tau_max))

    task = market.run_until(name, "settled")

    proof, board = market.chain.read(proofs.PROOFS, name), market.chain.read(proofs.AUDITS, name)
    assert board.audits[0].reported == (1, 2, 3)
    for segment in (1, 2, 3):
        report = market.chain.read(reports.REPORTS, reports.ReportKey(name, 1, VERIFIER1, segment))
        assert report.passed
        assert report.replayed != proof.checkpoints[segment]
    assert not task.slashes
    assert not market.chain.items(disputes.DISPUTES)
    assert (SOLVER1, "solver") in market.payments(name)
    assert ("finding", True) in [(event, one.get("confirmed")) for event, one in whistleblower.session.log.recent]


@pytest.mark.extended
def test_a_solver_whose_kernels_would_be_mistaken_for_a_cheats_trains_exactly(tmp_path: Path) -> None:
    """Here on a network that lets every task be trained, however much noise it has."""
    market = Market(tmp_path, DirectChain({"market": {"profile_limit": 2**62}}))
    market.verifier("//Verifier1")
    solver = market.solver("//Solver1")
    name = market.submit(tolerant_task("bf16", tau_max=1))
    assert not market.run_until(name, "settled").slashes
    assert solver.session.log.names().count("training_exactly") == 1


@pytest.mark.extended
def test_a_solver_without_kernels_of_the_precision_says_so_trains_exactly_and_is_paid(
    market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    def missing(materials: TaskInputs) -> Runner:
        raise DeviceMissing("Tesla T4 does not support tf32")

    monkeypatch.setattr(TaskInputs, "tolerant_runner", property(missing))
    market.verifier("//Verifier1")
    solver = market.solver("//Solver1")
    name = market.submit(tolerant_task("tf32", TENTH))
    assert not market.run_until(name, "settled").slashes
    logged = [fields for event, fields in solver.session.log.recent if event == "training_exactly"]
    assert [one["reason"] for one in logged] == ["Tesla T4 does not support tf32"]
    report = market.chain.read(reports.REPORTS, reports.ReportKey(name, 1, VERIFIER1, 1))
    assert report.replayed == market.chain.read(proofs.PROOFS, name).checkpoints[1]


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["bf16"])
@pytest.mark.parametrize("precision", ["bf16", "tf32"])
def test_a_segment_that_was_not_trained_costs_the_solver_its_stake_and_another_one_trains_the_task(
    market: Market, precision: str
) -> None:
    market.verifier("//Verifier1")
    market.solver("//Mallory", "skip")
    name = market.submit(tolerant_task(precision, TENTH))
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")

    task = market.run_until(name, "settled")

    assert market.slashes(name) == {MALLORY: task.estimate.solver_lock}
    from_stake = [role for _, role in market.payments(name) if role in ("challenger", "audit_repaid")]
    assert from_stake == ["audit_repaid"], "silence rewards nobody"
    assert not market.chain.items(disputes.DISPUTES), "the cheat finds nothing false in the report"
    assert task.solver == SOLVER1


@pytest.mark.extended
def test_a_verifier_that_lies_about_an_honest_solver_is_refuted_down_to_one_multiplication(market: Market) -> None:
    market.verifier("//Verifier1", "accuse")
    market.solver("//Solver1")
    name = market.submit(tolerant_task("fp32", TENTHOUSANDTH))
    market.run(lambda: bool(market.slashes(name)))
    market.verifier("//Verifier2")

    task = market.run_until(name, "settled")

    dispute, verdict = market.dispute(), market.chain.read(disputes.VERDICTS, 0)
    assert (dispute.kind, dispute.part, dispute.status) == (disputes.REPORT, 0, CHALLENGER_WON)
    assert (dispute.challenger, dispute.defender) == (SOLVER1, VERIFIER1)
    assert (verdict.reason, verdict.evidence.opcode, verdict.evidence.step) == ("wrong_result", "FMA_F32", 0)
    assert verdict.evidence.claimed != verdict.evidence.computed
    assert set(market.slashes(name)) == {VERIFIER1}
    assert task.solver == SOLVER1
    assert (VERIFIER2, "verifier") in market.payments(name)


@pytest.mark.extended
def test_a_cheat_whose_accomplice_passes_it_without_a_replay_is_found_through_a_whistleblower(market: Market) -> None:
    market.verifier("//Verifier1", "rubber-stamp")
    market.solver("//Mallory", "skip")
    market.whistleblower("//Whistle")
    name = market.submit(tolerant_task("bf16", TENTH))
    market.run(lambda: bool(market.slashes(name)))
    assert (market.dispute().challenger, market.dispute().defender) == (WHISTLE, VERIFIER1)
    market.verifier("//Verifier2")
    market.run(lambda: len(market.slashes(name)) == 2)
    market.solver("//Solver1")

    market.run_until(name, "settled")

    assert set(market.slashes(name)) == {VERIFIER1, MALLORY}
    assert not {"whistleblower", "challenger"} & {role for _, role in market.payments(name)}, "both fell silent"
    assert market.payments(name)[VERIFIER2, "audit_repaid"] > 0


@pytest.mark.extended
def test_a_leap_in_one_segment_is_audited_though_nobody_drew_it(market: Market) -> None:
    market.verifier("//Verifier1")
    market.solver("//Mallory", "leap")
    name = market.submit(long_task())
    market.run(lambda: bool(market.slashes(name)))

    proof, board = market.chain.read(proofs.PROOFS, name), market.chain.read(proofs.AUDITS, name)
    assert max(proof.magnitudes) == proof.magnitudes[0]
    assert (board.required, board.audits[0].failed) == ((1,), (1,))
    assert market.slashes(name) == {MALLORY: market.task(name).estimate.solver_lock}


@pytest.mark.extended
def test_a_leap_that_its_solver_understates_is_refuted_without_a_replay(market: Market) -> None:
    name, number = understate_unseen(market)
    dispute, verdict = market.dispute(number), market.chain.read(disputes.VERDICTS, number)
    assert (dispute.kind, dispute.segment, dispute.challenger) == (disputes.MAGNITUDE, 1, WHISTLE)
    assert (verdict.reason, verdict.evidence.opcode) == ("wrong_result", "MUL_F32")
    assert market.slashes(name) == {MALLORY: market.task(name).estimate.solver_lock}
    assert market.payments(name)[WHISTLE, "challenger"] == market.task(name).estimate.solver_lock // 2


@pytest.mark.extended
def test_a_challenge_of_a_magnitude_is_revealed_from_an_empty_folder(market: Market) -> None:
    verifier = market.verifier("//Verifier1")
    market.solver("//Mallory").strategy = OverstatingStrategy()
    name = market.submit(long_task())
    market.run(lambda: "challenge_committed" in verifier.session.log.names())
    shutil.rmtree(verifier.session.folder)
    market.verifier("//Verifier1")
    market.run(lambda: bool(market.slashes(name)))
    assert (market.dispute().kind, set(market.slashes(name))) == (disputes.MAGNITUDE, {MALLORY})


def test_a_verifier_challenges_the_magnitude_of_a_segment_that_it_found_to_be_trained(market: Market) -> None:
    market.verifier("//Verifier1")
    market.solver("//Mallory").strategy = OverstatingStrategy()
    name = market.submit(long_task())
    market.run(lambda: bool(market.slashes(name)))
    assert market.chain.read(proofs.AUDITS, name).required == (1,)
    assert (market.dispute().kind, market.dispute().challenger) == (disputes.MAGNITUDE, VERIFIER1)
    assert market.slashes(name) == {MALLORY: market.task(name).estimate.solver_lock}
    roles = {role for who, role in market.payments(name) if who == VERIFIER1}
    assert roles == {"verifier", "challenger", "audit_repaid"}, "as a verifier it was paid for the profile"

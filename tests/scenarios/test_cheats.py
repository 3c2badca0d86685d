"""Everyone who cheats loses, everyone who was right is paid, and the task is still trained."""

from __future__ import annotations

from pathlib import Path
from typing import cast

import pytest

from solvent.cli.dispute_report import dispute_document, read_disputes
from solvent.client import Client
from solvent.ml.training.hashing import list_roots, tensor_content
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import disputes, proofs
from solvent.runtime.pallets.disputes import CHALLENGER_WON, DEFENDER_WON
from solvent.runtime.parameters import TOKEN
from tests.scenarios.market import BOND, SHORT_CLOCKS, DirectChain, Market
from tests.scenarios.restarting_market import RestartingMarket
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account, secret_key_of

SOLVER1, MALLORY = account("//Solver1"), account("//Mallory")
VERIFIER1, VERIFIER2, WHISTLE = account("//Verifier1"), account("//Verifier2"), account("//Whistle")


@pytest.fixture
def market(tmp_path: Path) -> Market:
    return Market(tmp_path, DirectChain(SHORT_CLOCKS))


def test_one_wrong_multiplication_costs_the_solver_its_stake_and_the_task_is_trained_by_another(market: Market) -> None:
    market.verifier("//Verifier1")
    mallory = market.solver("//Mallory", "corrupt")
    name = market.submit(tiny_task())
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")

    task = market.run_until(name, "settled")

    dispute, verdict = market.dispute(), market.chain.read(disputes.VERDICTS, 0)
    fault = mallory.strategy.training_runner(mallory.inputs_of(name, task)).faulty_step
    assert dispute.status == CHALLENGER_WON
    assert dispute.defender == MALLORY
    assert verdict.reason == "wrong_result"
    assert verdict.evidence.opcode == "FMA_F32"
    assert verdict.evidence.step == fault
    assert verdict.evidence.claimed != verdict.evidence.computed
    assert [descent.level for descent in verdict.trail] == ["segment", "step", "tensor", "trace"]
    assert market.slashes(name)[MALLORY] == task.estimate.solver_lock
    assert market.payments(name)[dispute.challenger, "challenger"] == task.estimate.solver_lock // 2
    assert task.solver == SOLVER1
    assert market.bond("//Mallory", "solver") == BOND - task.estimate.solver_lock

    (record,) = read_disputes(cast(Client, market.chain), name)
    document = dispute_document(record, task.slashes, {})
    assert (document["status"], document["loser"]) == ("challenger_won", to_ss58(MALLORY))
    assert int(document["reward"]) == task.estimate.solver_lock // 2
    assert document["moves"][0] == {**document["moves"][0], "mover": "defender", "move": "SegmentRoot", "width": 5}
    assert document["leaf"]["op"] == "FMA_F32"


@pytest.mark.extended
def test_a_silent_solver_loses_by_timeout(market: Market) -> None:
    market.verifier("//Verifier1")
    market.solver("//Mallory", "silent")
    name = market.submit(tiny_task())
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")

    task = market.run_until(name, "settled")

    verdict = market.chain.read(disputes.VERDICTS, 0)
    assert (verdict.winner, verdict.reason) == ("challenger", "silence")
    assert MALLORY in market.slashes(name)
    assert task.solver == SOLVER1


@pytest.mark.extended
def test_a_rubber_stamping_verifier_is_slashed_with_the_solver_it_passed(market: Market) -> None:
    market.verifier("//Verifier1", "rubber-stamp")
    market.solver("//Mallory", "corrupt")
    market.whistleblower("//Whistle", extra_segments=0)
    name = market.submit(tiny_task())
    market.run(lambda: bool(market.task(name).slashes))
    market.solver("//Solver1")
    market.verifier("//Verifier2")

    task = market.run_until(name, "settled")

    assert market.dispute().challenger == WHISTLE
    assert market.dispute().status == CHALLENGER_WON
    assert market.slashes(name) == {MALLORY: task.estimate.solver_lock, VERIFIER1: task.estimate.verifier_lock}
    assert market.payments(name)[WHISTLE, "challenger"] > 0
    assert not [role for who, role in market.payments(name) if who == VERIFIER1]
    assert task.solver == SOLVER1
    assert (VERIFIER2, "verifier") in market.payments(name)


@pytest.mark.extended
@pytest.mark.thorough
def test_a_whistleblower_that_is_killed_after_every_turn_still_commits_reveals_and_wins(tmp_path: Path) -> None:
    market = RestartingMarket(tmp_path, DirectChain(SHORT_CLOCKS))
    market.verifier("//Verifier1", "rubber-stamp")
    market.solver("//Mallory", "corrupt")
    market.whistleblower("//Whistle", extra_segments=0)
    name = market.submit(tiny_task())
    market.run(lambda: bool(market.task(name).slashes))
    dispute = market.dispute()
    assert (dispute.status, dispute.challenger) == (CHALLENGER_WON, WHISTLE)
    assert market.payments(name)[WHISTLE, "challenger"] == market.slashes(name)[MALLORY] // 2


@pytest.mark.extended
def test_a_whistleblower_finds_what_no_audit_drew(tmp_path: Path) -> None:
    market = Market(tmp_path, DirectChain({"market": {"challenge_blocks": 60}} | SHORT_CLOCKS))
    market.verifier("//Verifier1")
    market.solver("//Mallory", "corrupt", step=6)
    market.whistleblower("//Whistle", extra_segments=3)
    names = [market.submit(tiny_task(salt, audits=1)) for salt in range(8)]
    market.run(lambda: all(market.task(name).attempt == 1 and market.task(name).slashes for name in names))
    challengers = {dispute.challenger for _, dispute in market.chain.items(disputes.DISPUTES)}
    assert WHISTLE in challengers


@pytest.mark.extended
def test_a_verifier_that_accuses_an_honest_solver_loses_its_bond(market: Market) -> None:
    market.verifier("//Verifier1", "accuse")
    market.solver("//Solver1")
    name = market.submit(tiny_task())
    market.run(lambda: bool(market.chain.items(disputes.DISPUTES)))
    fixed = disputes.parameters(market.chain.chain.state).bond
    bond, before = market.dispute().bond - fixed // 2, market.wealth("//Solver1")
    assert bond >= fixed // 2
    market.run(lambda: market.dispute().status == DEFENDER_WON)
    won = market.wealth("//Solver1") - before
    assert bond - TOKEN // 10 < won <= bond, (
        "the accuser's bond, less the treasury's part and the fees of its own moves"
    )
    market.verifier("//Verifier2")

    task = market.run_until(name, "settled")

    assert market.slashes(name)[VERIFIER1] == task.estimate.verifier_lock
    assert task.solver == SOLVER1
    assert (SOLVER1, "solver") in market.payments(name)
    assert (VERIFIER2, "verifier") in market.payments(name)
    assert SOLVER1 not in market.slashes(name)


@pytest.mark.extended
def test_a_stale_proof_of_one_task_registered_for_another_is_caught_and_punished(market: Market) -> None:
    """The chain sees as many roots as the task needs; that they are another training's only a replay can tell."""
    first, second = tiny_task(1), tiny_task(2, seed=99)
    market.verifier("//Verifier1")
    market.solver("//Mallory")
    earlier = market.submit(first)
    market.run_until(earlier, "settled")
    stale = market.chain.read(proofs.PROOFS, earlier)
    name = market.submit(second)
    market.run_until(name, "training")
    copied = proofs.RegisterProof(name, stale.checkpoints, (), stale.manifest)
    assert market.chain.submit(secret_key_of("//Mallory"), "proofs", copied).ok
    model = market.final_state(earlier)
    for tensor in model.values():
        market.chain.put_blob(tensor_content(tensor), secret_key_of("//Mallory"))
    market.chain.chain.submit("//Mallory", disputes.PlaceState(name, len(stale.checkpoints), list_roots(model)))
    market.workers.pop("//Mallory")  # no training of this task ends in those roots: it has no legal move to make
    market.solver("//Solver1")
    market.verifier("//Verifier2")

    task = market.run_until(name, "settled")

    assert (market.dispute().status, market.dispute().segment) == (CHALLENGER_WON, 0)
    assert market.slashes(name)[MALLORY] == task.estimate.solver_lock
    assert task.solver == SOLVER1
    assert (MALLORY, "solver") not in market.payments(name)


@pytest.mark.extended
def test_an_honest_verifier_defends_its_pass_and_wins_the_accusers_bond(market: Market) -> None:
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    market.whistleblower("//Whistle", extra_segments=0, strategy="accuse")
    name = market.submit(tiny_task())

    task = market.run_until(name, "settled")

    fought = {(one.defender, one.kind, one.status) for _, one in market.chain.items(disputes.DISPUTES)}
    assert fought >= {(SOLVER1, "proof", DEFENDER_WON), (VERIFIER1, "witness", DEFENDER_WON)}
    assert market.dispute(1).part == 1
    assert not task.slashes


@pytest.mark.extended
def test_an_honest_market_never_disputes(market: Market) -> None:
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    market.solver("//Solver2", price=20)
    market.whistleblower("//Whistle", extra_segments=3)
    names = [market.submit(tiny_task(salt, audits=2)) for salt in range(3)]
    for name in names:
        assert not market.run_until(name, "settled").slashes
    assert not list(market.chain.items(disputes.DISPUTES))
    assert market.bond("//Solver1", "solver") == 10_000 * TOKEN

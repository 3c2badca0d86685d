"""Trainings in shards on a market where a solver vanishes, cheats in a shard, or cheats in a merge: the rounds end, the
model rests on true proofs alone, and who cheated pays."""

from __future__ import annotations

import math
from pathlib import Path
from typing import Any, cast

import pytest

from solvent import Run, Shards
from solvent.bench.market.shard_faults import (
    FAULTS,
    HONEST,
    MALLORY,
    REQUEST,
    ROUNDS,
    SOURCE,
    Play,
    TurnTakingClient,
    make_workload,
)
from solvent.client import BlobFailed, Client
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.submitter.pricing.costs import maximum_cost, paid_for
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.ml.workloads import shards
from solvent.ml.workloads.estimate import forecast_training
from solvent.rpc.views.origins import origins_of
from solvent.runtime.codec import replace
from solvent.runtime.pallets import proofs, tasks, workers
from tests.scenarios.direct_stages import DirectStage, ReadyStage
from tests.scenarios.holder_markets import BLOBS
from tests.scenarios.market import BOND, SUBMITTER, DirectChain, Market
from tests.support.chain import account, secret_key_of


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    folder = tmp_path_factory.mktemp("whole")
    (folder / "model.py").write_text(SOURCE)
    return capture(folder / "model.py", folder / "out", shards=4)


def play_fault(title: str, whole: Bundle, folder: Path) -> Play:
    """Play a tale to its end. The rounds are done, and the model rests on proofs that have settled."""
    stage = ReadyStage(folder / "people")
    workload = make_workload(stage.market.chain, secret_key_of(SUBMITTER), whole, FAULTS[title])
    play = Play(stage, workload, FAULTS[title])
    assert play.is_proven(play.run())
    assert play.rounds[-1].number == ROUNDS - 1
    return play


@pytest.mark.extended
def test_the_forecast_follows_from_the_solvers_that_ask_for_work(tmp_path: Path, whole: Bundle) -> None:
    stage = DirectStage(tmp_path / "people")
    client = cast(Client, stage.market.chain)
    workload = make_workload(client, secret_key_of(SUBMITTER), whole, FAULTS["a solver vanishes"])
    offers = [one[0].offer for one in workload.quote.rounds]
    prices = [one.estimate for one in offers]
    assert forecast_training(client, workload.builder.course, offers) == (0, None, None, None)
    stage.enter("Solver1", SolverStrategy(), 4)
    assert forecast_training(client, workload.builder.course, offers).solvers == 0, (
        "it has not said yet that it knows of merges"
    )
    stage.turn()
    alone = forecast_training(client, workload.builder.course, offers)
    stage.enter("Solver2", SolverStrategy(), 4)
    stage.turn()
    both = forecast_training(client, workload.builder.course, offers)
    assert (alone.solvers, both.solvers) == (1, 2)
    assert alone.fee is not None
    assert 0 < alone.fee <= sum(4 * maximum_cost(price) for price in prices[:-1]) + maximum_cost(prices[-1])
    assert alone.seconds is not None
    assert alone.alone is not None
    assert alone.seconds > alone.alone > 0, "rounds of two steps are not worth their waits"


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("lack", ["memory", "reserve"])
def test_a_solver_that_cannot_be_drawn_is_not_counted_on(lack: str, tmp_path: Path, whole: Bundle) -> None:
    market = Market(tmp_path, DirectChain({"blobs": BLOBS}))
    client = cast(Client, market.chain)
    workload = make_workload(client, secret_key_of(SUBMITTER), whole, FAULTS["a solver vanishes"])
    offers = [one[0].offer for one in workload.quote.rounds]
    market.solver("//Solver1", price=1).turn()
    market.solver("//Solver2", price=1).turn()
    assert forecast_training(client, workload.builder.course, offers).solvers == 2
    if lack == "memory":
        market.chain.chain.submit("//Solver2", workers.SetLimits(workers.SOLVER, 2**20, 2**40))
    else:  # its bond has just the stake
        offers = [one._replace(estimate=replace(one.estimate, solver_lock=BOND)) for one in offers]
    assert forecast_training(client, workload.builder.course, offers).solvers == (1 if lack == "memory" else 0)


@pytest.mark.extended
@pytest.mark.thorough
def test_one_trainer_begins_and_merges_have_momentum_also_after_an_interruption(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, stage = tmp_path / "model.py", DirectStage(tmp_path / "people")
    file.write_text(SOURCE)
    for name in HONEST:
        stage.enter(name, SolverStrategy(), 4)
    client = cast(Any, TurnTakingClient(stage.market.chain, stage.turn))
    run = Run.create(secret_key_of(SUBMITTER), client, file, Shards(4, 2, "momentum", quorum=4), REQUEST)
    assert list(map(len, run.quote.rounds)) == [1, 4, 4, 1], "the start, two rounds, and the last merge"
    run.start(run.quote.total)
    rounds = run.rounds()
    assert [len(next(rounds).round.tasks) for _ in range(2)] == [1, 4]
    rounds.close()
    kept = [entry.task for entry in run.journal.entries]
    while any(tasks.require_task(stage.state, task).status != "settled" for task in kept):
        stage.turn()
    list(run.follow(timeout=0))
    fetch, read = shards.fetch_end, client.read

    def fetch_new(client: Client, task: bytes, *where: Any) -> Any:
        assert task not in kept, "what was merged lies on the submitter's machine"
        return fetch(client, task, *where)

    monkeypatch.setattr(shards, "fetch_end", fetch_new)
    client.read = lambda what, *key, **at: None if (what, *key) == (tasks.TASKS, kept[0]) else read(what, *key, **at)
    again = Run.open(run.folder, SUBMITTER, client)  # after the chain has pruned the first task
    assert [one.number for one in again.rounds()] == [2, 3]
    merged = again.result().name
    assert again.journal.paid == sum(paid_for(task) for _, task in tasks.TASKS.items(stage.state)) <= run.quote.tasks
    starts = run.folder.glob("shard-*/round-*/start.safetensors")
    assert {path.parent.name for path in starts} == {"round-0"}, "merged models fill no disk"
    columns = [one["distance"] for one in origins_of(stage.state, merged)]
    assert sorted(columns) == [0, *[1] * 4, *[2] * 4, 3]
    last = proofs.ORIGINS.get(stage.state, again.journal.get_round(2)["1"].task)
    assert last is not None
    assert [one.base for one in last] == [*kept[1:], kept[0]]


@pytest.mark.extended
@pytest.mark.thorough
def test_a_cheated_merge_is_decided_at_one_operation(tmp_path: Path, whole: Bundle) -> None:
    play = play_fault("a cheat in a merge", whole, tmp_path)
    verdict, task = play.verdict(), tasks.require_task(play.market.state, play.faulty_task)
    assert verdict is not None
    assert (verdict.reason, verdict.evidence.opcode) == ("wrong_result", "ADD_F32"), "of a sum of weighted models"
    assert play.lost() == task.estimate.solver_lock
    assert len(play.rounds) > ROUNDS, "a round is merged again"


@pytest.mark.thorough
@pytest.mark.extended
def test_a_cheat_in_a_shard_is_merged_out_again(tmp_path: Path, whole: Bundle, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.ml.workers.registration.worker_version", lambda version: version)
    play = play_fault("a cheat in a shard", whole, tmp_path)
    verdict = play.verdict()
    assert verdict is not None
    assert (verdict.reason, verdict.evidence.opcode) == ("wrong_result", "FMA_F32")
    assert play.lost() == tasks.require_task(play.market.state, play.faulty_task).estimate.solver_lock
    assert len(play.rounds) > ROUNDS
    state, journal = play.market.state, play.workload.journal
    wasted = sum(paid_for(tasks.require_task(state, one.task)) for one in journal.entries if one.is_dropped)
    repaid = next(one.amount for one in tasks.require_task(state, play.faulty_task).payments if one.role == "refund")
    assert 0 < wasted <= repaid == tasks.options_of(state, play.faulty_task).value, (
        "the cheat pays for the rounds on its proof"
    )


@pytest.mark.extended
@pytest.mark.thorough
def test_a_round_ends_without_the_shard_of_a_solver_that_vanished(tmp_path: Path, whole: Bundle) -> None:
    play = play_fault("a solver vanishes", whole, tmp_path)
    first, second = play.rounds
    journal = play.workload.journal
    late = next(key for key, entry in journal.get_round(first.number).items() if entry.task == play.faulty_task)
    assert late not in first.round.tasks
    assert len(first.round.tasks) == 3
    assert late in journal.get_round(second.number), "its samples are somebody else's in the next round"
    assert tasks.require_task(play.market.state, play.faulty_task).solver == account(f"//{MALLORY}")


@pytest.mark.extended
@pytest.mark.thorough
def test_a_shard_whose_final_state_cannot_be_fetched_has_not_arrived(
    tmp_path: Path, whole: Bundle, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = DirectStage(tmp_path / "people")
    for name in HONEST:
        stage.enter(name, SolverStrategy(), 4)
    workload, fetch = (
        make_workload(stage.market.chain, secret_key_of(SUBMITTER), whole, FAULTS["a solver vanishes"]),
        shards.fetch_end,
    )
    workload.client.turn, workload.patience = stage.turn, math.inf
    stage.market.validator("//Alice")  # it holds the state that the run demands
    withheld = workload.submit_round()[2]

    def withhold(client: Client, task: bytes, *others: Any) -> Any:
        if task == withheld:
            raise BlobFailed(404, "the solver serves nothing")
        return fetch(client, task, *others)

    monkeypatch.setattr(shards, "fetch_end", withhold)
    assert list(next(workload.rounds()).round.tasks) == ["1", "2", "4"]

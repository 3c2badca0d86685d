"""What a node could not store is refused by the submitter and declined by the solver, before either is bound."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn

import solvent
from solvent import Parts, Run, Shards, Single
from solvent.bench.market.shard_faults import REQUEST, SOURCE, TurnTakingClient
from solvent.client import Client
from solvent.connection.blob_quota import BlobQuota, read_quota
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.submitter.engine import node_space
from solvent.ml.submitter.errors import TaskTooLarge
from solvent.ml.submitter.events import TaskSubmitted
from solvent.ml.submitter.plan import Plan
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.ml.workers.admission import upload_room
from solvent.runtime.pallets import system, tasks
from tests.scenarios.direct_stages import DirectStage
from tests.scenarios.market import SUBMITTER, Market
from tests.support.chain import account, secret_key_of
from tests.support.node import dev_process

pytestmark = pytest.mark.extended
AMPLE = BlobQuota(quota=10**9, used=0, capacity=10**9, room=10**9, covered=0, follows_disk=False)


@pytest.fixture(autouse=True)
def _own_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))


@pytest.fixture(scope="module")
def compiled(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("compiled")
    (folder / "model.py").write_text(SOURCE)
    capture(folder / "model.py", folder / "bundle")
    return folder / "bundle"


@pytest.fixture
def client(tmp_path: Path) -> Any:
    market = Market(tmp_path)
    stage = DirectStage(tmp_path, market)
    stage.enter("Solver1", SolverStrategy(), 4)
    return TurnTakingClient(market.chain, stage.turn)


def create(client: Any, compiled: Path, plan: Plan) -> Run:
    def copy(folder: Path, *_: object) -> Bundle:
        return Bundle.open(shutil.copytree(compiled, folder))

    return Run.create(secret_key_of(SUBMITTER), client, copy, plan, REQUEST, "digits")


@pytest.mark.parametrize(
    ("quota", "message"),
    [
        (AMPLE._replace(quota=2500), "uploads.* room for 2.5 kB.*--blob-capacity"),
        (AMPLE._replace(used=10**9), "recent uploads take .* wait for those"),
        (AMPLE._replace(capacity=5000, room=5000, follows_disk=True), "and result.* free space on the node's disk"),
    ],
)
def test_a_run_that_does_not_fit_is_refused_before_it_pays(
    client: Any, compiled: Path, monkeypatch: pytest.MonkeyPatch, quota: BlobQuota, message: str
) -> None:
    monkeypatch.setattr(node_space, "read_quota", lambda *_: quota)
    run = create(client, compiled, Parts(8))
    with pytest.raises(TaskTooLarge, match=message):
        run.start(run.quote.total)
    assert not client.read(system.NONCES, account(SUBMITTER))


@pytest.mark.parametrize("results", [0, 1, 2])
def test_a_solver_accepts_only_the_tasks_whose_results_fit_together(
    client: Any, compiled: Path, monkeypatch: pytest.MonkeyPatch, results: int
) -> None:
    runs = [create(client, compiled, Single()) for _ in range(2)]
    proof_bytes = node_space.measure_run(runs[0].quote).proofs
    monkeypatch.setattr(upload_room, "read_own_quota", lambda *_: AMPLE._replace(quota=results * proof_bytes))
    monkeypatch.setattr("solvent.ml.workers.solver.Solver._train", lambda *_: False)
    for run in runs:
        run.start(run.quote.total)
        run.submit_round()

    def list_tasks() -> list[tasks.Task]:
        return [task for _, task in client.items(tasks.TASKS)]

    def has_answer(task: tasks.Task) -> bool:
        has_passed = client.read(tasks.PASSED, tasks.compute_task_id(task.spec)) is not None
        return task.status == "training" or bool(task.excluded) or has_passed

    while not all(map(has_answer, list_tasks())):
        try:
            client.turn()
        except upload_room.CannotUpload as error:  # a worker retries while the other task may end
            if error.is_lasting:
                raise
            break
    assert sum(task.status == "training" for task in list_tasks()) == results
    assert not any(task.slashes for task in list_tasks())


@pytest.mark.thorough
def test_a_round_waits_while_unsettled_ones_take_its_room(
    client: Any, compiled: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = Run.create(secret_key_of(SUBMITTER), client, compiled.with_name("model.py"), Shards(2, 2), REQUEST)
    monkeypatch.setattr(node_space, "read_quota", lambda *_: AMPLE)
    run.start(run.quote.total)
    monkeypatch.setattr(node_space, "read_quota", lambda *_: AMPLE._replace(room=0))
    for event in run:
        if isinstance(event, TaskSubmitted):
            earlier = [entry for entry in run.journal.entries if entry.round < run.journal.current_round]
            assert all(entry.is_settled for entry in earlier)
    assert len(run.journal.rounds) >= 2


@pytest.mark.thorough
@pytest.mark.parametrize("options", [(), ("--blob-capacity", "20GiB")])
def test_a_development_chain_follows_its_disk_unless_it_is_given_a_capacity(options: tuple[str, ...]) -> None:
    with dev_process("--tmp", "--quiet", *options) as (_, url), Client(url) as client:
        quota = read_quota(client.call, account(SUBMITTER))
    assert quota.follows_disk == (not options or quota.room < quota.quota)
    assert (quota.quota == 10 * 1024**3) == bool(options)


@pytest.fixture
def small_node() -> Iterator[str]:
    with dev_process("--tmp", "--workers", "--blob-capacity", "3MB") as (process, url):
        yield url
        process.terminate()  # it stops its workers
        process.communicate()


@pytest.mark.thorough
def test_a_run_whose_parts_together_exceed_its_node_finishes(small_node: str) -> None:
    model = nn.Sequential(nn.Linear(8, 4000), nn.ReLU(), nn.Linear(4000, 1))  # 0.5 MB with Adam's state
    data = torch.rand(64, 8), torch.rand(64, 1)
    config = from_objects(model, nn.MSELoss(), torch.optim.Adam(model.parameters()), data, steps=16)
    run = solvent.submit(config, budget=10, plan=Parts(4), node=small_node)
    assert run.result(timeout=600).state
    assert [task.status for _, task in run.client.items(tasks.TASKS)] == ["settled"] * 4

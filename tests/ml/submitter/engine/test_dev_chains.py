"""On a development chain with its own workers, a script trains, is refused before paying, or is told what failed."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NoReturn
from unittest import mock

import pytest
import torch
from torch import nn

import solvent
from solvent.cli.node.workers import find_folder
from solvent.cli.processes import ChildProcesses
from solvent.client import Client
from solvent.development import LOG_FILE, OwnWorker
from solvent.errors import DevChainFailed
from solvent.ml.submitter import Request
from solvent.ml.submitter.engine import dev_admission
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.events import TaskProgress
from solvent.ml.submitter.retry import wait_until
from solvent.ml.submitter.tasks import dev_failures
from solvent.ml.submitter.tasks.dev_failures import WorkerWatch
from solvent.ml.submitter.tasks.private_tasks import Allowlist
from solvent.ml.submitter.train_call.training_bar import TrainingBar
from solvent.ml.workers.admission import declining
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.resources.limits import Limits
from solvent.ml.workers.solver import Solver
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.pallets.tasks.footprints import FOOTPRINTS
from solvent.runtime.parameters import TOKEN
from tests.scenarios.market import BOND, Market
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account
from tests.support.node import dev_process
from tests.support.node import solvent as run_command

SOLVER = OwnWorker("solver", account("//Solver1"), is_starting=False, failure=None, failed_tasks={})
VERIFIER = SOLVER._replace(role="verifier", account=account("//Verifier1"))


@pytest.fixture
def market(tmp_path: Path) -> Market:
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    return market


def check(market: Market, task_id: bytes, worker: OwnWorker, cancel: Callable[[bytes], bool] = lambda _: False) -> None:
    """Watch a task on a node that reports this worker."""
    client: Any = market.chain
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(dev_failures, "CHECK_SECONDS", 0.0)
        patches.setattr(dev_failures, "list_own_workers", lambda _: [worker])
        patches.setattr(client, "url", "http://127.0.0.1:1", raising=False)
        watch = WorkerWatch(client, cancel)
        for _ in range(2):
            watch.check([task_id])


def refuse_jobs(*_: object) -> NoReturn:
    raise declining.NotAgreed("not today")


@pytest.mark.extended
def test_watching_a_healthy_training_reads_only_its_task(market: Market) -> None:
    task_id = market.submit(tiny_task())
    market.run_until(task_id, "training")
    with mock.patch.object(market.chain, "read", wraps=market.chain.read) as read:
        check(market, task_id, VERIFIER)
    assert read.call_args_list == [mock.call(tasks.TASKS, task_id)] * 2


@pytest.mark.extended
def test_a_failed_worker_stops_the_script_unless_another_replaces_it(market: Market) -> None:
    task_id = market.submit(tiny_task())
    market.run_until(task_id, "training")
    check(market, task_id, SOLVER._replace(failed_tasks={bytes(32): "another task"}))
    with pytest.raises(DevChainFailed, match=r"solver keeps failing at task 0x\w+: disk full"):
        check(market, task_id, SOLVER._replace(failed_tasks={task_id: "disk full"}))

    killed = VERIFIER._replace(failure="was killed")
    with pytest.raises(DevChainFailed, match=r"verifier was killed\. See the output of `solvent dev`"):
        check(market, task_id, killed)
    market.verifier("//Verifier2")
    market.workers["//Verifier2"].turn()
    check(market, task_id, killed)


@pytest.mark.extended
def test_a_task_that_the_solver_declines_is_cancelled_with_its_reason(
    market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(declining, "require_readable", refuse_jobs)
    task_id = market.submit(tiny_task())
    market.run(lambda: SOLVER.account in market.task(task_id).excluded)
    solver = SOLVER._replace(failed_tasks={task_id: "not today"})
    with pytest.raises(DevChainFailed, match=r"not today\. Recover its escrow"):
        check(market, task_id, solver)
    with pytest.raises(DevChainFailed, match=r"not today\. It is cancelled"):
        check(market, task_id, solver, cancel=lambda cancelled: cancelled == task_id)


@pytest.mark.extended
def test_a_proof_that_the_verifier_declines_is_not_waited_for(market: Market, monkeypatch: pytest.MonkeyPatch) -> None:
    task_id = market.submit(tiny_task())
    market.run_until(task_id, "training")
    monkeypatch.setattr(declining, "require_readable", refuse_jobs)
    market.run(lambda: "declined" in market.workers["//Verifier1"].session.log.names())
    with pytest.raises(DevChainFailed, match=r"verifier has given up .* `solvent worker verifier"):
        check(market, task_id, VERIFIER)


@pytest.mark.extended
def test_a_task_waits_unpaid_while_it_does_not_fit_beside_another(
    market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    limits = Limits(memory=2**30, disk=2**30)
    session = replace(market.session("//Solver1", "solver"), limits=limits)
    market.workers["//Solver1"] = Solver(session, Offer(10, BOND))
    task_id = market.submit(tiny_task())
    market.run_until(task_id, "training")
    monkeypatch.setattr(dev_admission, "wait_until", lambda _, condition: market.run(condition))
    client: Any = market.chain
    spare = limits.memory - client.read(FOOTPRINTS, task_id).memory
    dev_admission._wait_for_room(client, SOLVER, tasks.Footprint(spare, 0, 0))
    assert market.task(task_id).status == "training"
    dev_admission._wait_for_room(client, SOLVER, tasks.Footprint(spare + 1, 0, 0))
    assert market.task(task_id).status == "settled"


@pytest.mark.extended
def test_a_private_task_is_refused_only_if_none_of_its_readers_is_yet_to_register(
    market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    spec = market.task(market.submit(tiny_task())).spec
    for worker in market.workers.values():
        worker.turn()
    warnings: list[str] = []
    monkeypatch.setattr(dev_admission, "log", warnings.append)
    monkeypatch.setattr(dev_admission, "wait_for_own_workers", lambda _: [VERIFIER])
    monkeypatch.setattr(dev_admission, "_find_obstacle", lambda *_, **__: "")
    monkeypatch.setattr(dev_admission, "measure_footprint", mock.Mock())

    def admit(*readers: bytes) -> None:
        allowlist = mock.Mock(Allowlist, accounts=readers)
        dev_admission.wait_for_admission(market.chain, mock.Mock(), spec, tasks.NO_OPTIONS, allowlist)

    with pytest.raises(InvalidRequest, match=r"it is not paid\. .* 0 verifiers"):
        admit(SOLVER.account)
    admit(SOLVER.account, account("//Bob"))
    (warning,) = warnings
    assert "Start each further verifier" in warning


def train_for_days(**terms: Any) -> None:
    torch.manual_seed(0)
    model = nn.Sequential(nn.Conv2d(1, 128, 1), nn.Conv2d(128, 128, 7, padding=3), nn.Conv2d(128, 1, 1))
    images = torch.rand(4, 1, 32, 32)
    training = (model, nn.MSELoss(), torch.optim.SGD(model.parameters(), 0.001), (images, images))
    solvent.train(*training, batch_size=4, steps=60_000, compare=False, budget=10**7, request=Request(**terms))


def interrupt_training(bar: TrainingBar, event: object) -> None:
    if isinstance(event, TaskProgress) and event.snapshot.step:
        raise KeyboardInterrupt


@pytest.mark.story
@pytest.mark.thorough
def test_a_large_job_trains_and_resumes_after_its_solver_is_killed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    with solvent.dev() as chain, Client(chain.url) as client:
        with pytest.raises(InvalidRequest, match=r"it is not paid\. .* it locks .* at most 900,000 SOLV"):
            train_for_days(price_limit=1_000)
        assert not list(client.items(tasks.TASKS))

        with monkeypatch.context() as patches:
            patches.setattr(TrainingBar, "__call__", interrupt_training)
            with pytest.raises(KeyboardInterrupt, match="pauses when its development chain stops"):
                train_for_days()
        ((task_id, task),) = client.items(tasks.TASKS)
        assert client.read(workers.LOCKS, (task.solver, task_id)).amount > 1_000 * TOKEN

        os.kill(int((find_folder(chain.base_path, "solver") / "lock").read_text()), signal.SIGKILL)
        with pytest.raises(DevChainFailed, match=r"solver was killed.*dev\.log"):
            train_for_days()

        with solvent.dev() as restarted, Client(restarted.url) as resumed:
            wait_until(resumed, lambda: "progress" in (restarted.base_path / LOG_FILE).read_text())
            assert [(other_id, other.attempt) for other_id, other in resumed.items(tasks.TASKS)] == [(task_id, 1)]
            restarted._process.kill()
            with Client(restarted.url, patience=0.0) as late, pytest.raises(DevChainFailed, match="node has ended"):
                wait_until(late, lambda: late.head().number < 0)


SMALL_TASK = """
import torch
from torch import nn, optim

x = torch.linspace(0, 1, 64).reshape(16, 4)
DATA, STEPS, BATCH_SIZE = {"x": x, "y": (x[:, 0] > 0.5).long()}, 4, 8


def build():
    model = nn.Linear(4, 2)
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.1)
"""
WARNING = "It would wait for a verifier: it needs 2, and 1 is registered. Start each further verifier"


@pytest.mark.story
@pytest.mark.thorough
def test_tasks_that_need_a_further_verifier_are_taken_with_a_warning_and_settle_once_it_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    warnings: list[str] = []
    monkeypatch.setattr(dev_admission, "log", warnings.append)
    (file := tmp_path / "task.py").write_text(SMALL_TASK)
    model = nn.Linear(2, 2)
    rows = torch.rand(8, 2)
    training = (model, nn.MSELoss(), torch.optim.SGD(model.parameters(), 0.1), (rows, rows))
    train = partial(solvent.train, *training, batch_size=4, steps=4, compare=False, budget=10)

    with solvent.dev() as chain, Client(chain.url) as client, ChildProcesses(tmp_path) as processes:
        with pytest.raises(InvalidRequest, match=r"it is not paid\. It would wait for a solver"):
            train_for_days(verifiers=2, price_limit=1_000)
        done = run_command("task", "submit", str(file), "--verifiers", "2", "--from", "//Submitter", "--yes")
        assert (done.returncode, WARNING in done.stderr) == (0, True), done.stderr
        run = solvent.submit(file, budget=10, request=Request(verifiers=2))

        def start_verifier_once_paid(bar: TrainingBar, event: object) -> None:
            if isinstance(event, TaskProgress) and not processes.children:
                processes.start("verifier", "worker", "verifier", "--from", "//Bob", "--url", chain.url)

        monkeypatch.setattr(TrainingBar, "__call__", start_verifier_once_paid)
        train(request=Request(verifiers=2))
        run.result()
        wait_until(client, lambda: all(task.status in tasks.OVER for _, task in client.items(tasks.TASKS)))
        for _, task in client.items(tasks.TASKS):
            assert task.status == "settled"
            assert len({payment.account for payment in task.payments if payment.role == "verifier"}) == 2
    assert [WARNING in warning for warning in warnings] == [True, True]


@pytest.mark.story
@pytest.mark.thorough
def test_a_declined_task_is_refunded_and_the_same_call_trains_once_the_cause_is_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    model = nn.Linear(2, 2)
    rows = torch.rand(8, 2)
    training = (model, nn.MSELoss(), torch.optim.SGD(model.parameters(), 0.1), (rows, rows))
    folder = tmp_path / "chain"
    options = ("--base-path", str(folder), "--workers", "--block-time", "0.05")
    with dev_process(*options) as (_, url), Client(url) as client:
        train = partial(solvent.train, *training, batch_size=4, steps=4, compare=False, budget=1)
        monkeypatch.setenv("SOLVENT_URL", url)
        dev_admission.wait_for_own_workers(client)
        in_the_way = find_folder(folder, "solver") / "blobs"
        in_the_way.touch()
        with pytest.raises(DevChainFailed, match=r"solver has given up task .*blobs.* It is cancelled"):
            train()
        in_the_way.unlink()
        train()
        assert sorted(task.status for _, task in client.items(tasks.TASKS)) == ["cancelled", "settled"]

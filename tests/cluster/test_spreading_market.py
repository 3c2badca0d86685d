"""Solvers that spread their steps, with verifiers that replay them on one machine."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.cli.worker.main import command as worker_command
from solvent.client import Client
from solvent.ml.adversaries.cheats import solver_strategy
from solvent.ml.submitter.tasks.private_tasks import kept_keys
from solvent.ml.workers.cluster import gradient_host, split_costs
from solvent.ml.workers.cluster.spreading import SpreadingCluster
from solvent.ml.workers.cluster.storage import Storage
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.solver import Solver
from solvent.runtime.pallets import disputes, tasks, workers
from tests.cluster.accumulating import STEPS, compile_case
from tests.cluster.conftest import Dask
from tests.cluster.submission import submit
from tests.scenarios.holder_markets import submit_for
from tests.scenarios.market import BOND, Market
from tests.scenarios.tiny import tiny_task, tolerant_task
from tests.support.chain import account, secret_key_of
from tests.support.node import running_node
from tests.support.waiting import until

pytestmark = pytest.mark.story
WITH_SHORT_STEPS = """
import runpy
from solvent.ml.workers.cluster import gradient_queue, split_costs
gradient_queue.MIN_OVERDUE_SECONDS = float("inf")
split_costs.require_gain = lambda *_: 0.1
runpy.run_module("solvent.cli.main", run_name="__main__")
"""
"""The command line, with a solver that also spreads steps which are too short to gain, and waits for slow machines."""


@pytest.fixture
def market(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Market:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    return Market(tmp_path)


@pytest.fixture
def join(
    market: Market, machines: Dask, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Callable[..., Solver]]:
    """Enrols a solver that spreads even short steps, and a verifier on one machine."""
    monkeypatch.setattr(split_costs, "require_gain", lambda *_: 0.1)

    def join(strategy: str = "honest") -> Solver:
        session = market.session("//Solver1", "solver")
        cluster = SpreadingCluster(machines.address, Storage(str(tmp_path / "shared")), session.log, max_memory=2**30)
        stack.enter_context(cluster.running())
        market.verifier("//Verifier1")
        offer = Offer(10, BOND, 2, tolerant=True)
        solver = Solver(replace(session, cluster=cluster), offer, solver_strategy(strategy))
        return market._join("//Solver1", solver)

    with ExitStack() as stack:
        yield join


def list_reasons(solver: Solver) -> list[Any]:
    return [fields["reason"] for event, fields in solver.session.log.recent if event == "not_spread"]


def test_a_private_task_is_spread_without_its_keys(
    market: Market, machines: Dask, join: Callable[..., Solver], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent = []
    pack = gradient_host.pack
    monkeypatch.setattr(gradient_host, "pack", lambda *given: sent.append(pack(*given)) or sent[-1])
    join()
    task_id = submit_for(market, compile_case())
    market.run_until(task_id, "auditing")
    keys = kept_keys(task_id)
    assert keys
    assert sent
    everything = b"".join(message.data for message in sent)
    assert [key for key in (secret_key_of("//Solver1"), *keys) if key in everything] == []
    assert not market.run_until(task_id, "settled").slashes
    assert {event for _, event in machines.take_events()} == {f"gradients {number}" for number in range(STEPS)}


def test_a_task_with_one_step_per_update_is_trained_in_segments(market: Market, join: Callable[..., Solver]) -> None:
    solver = join()
    assert not market.run_until(market.submit(tiny_task()), "settled").slashes
    (reason,) = list_reasons(solver)
    assert reason.startswith("each update is one step")


@pytest.mark.thorough
def test_a_tolerant_task_is_trained_in_segments(market: Market, join: Callable[..., Solver]) -> None:
    solver = join()
    assert not market.run_until(market.submit(tolerant_task("bf16", 100_000_000)), "settled").slashes
    assert list_reasons(solver) == ["a tolerant task is trained with PyTorch's kernels"]


@pytest.mark.parametrize(("strategy", "is_spread"), [("wrong-rate", True), ("corrupt", False)])
def test_a_cheat_on_the_cluster_loses_its_dispute(
    market: Market, join: Callable[..., Solver], strategy: str, is_spread: bool
) -> None:
    solver = join(strategy)
    task_id = market.submit(compile_case())
    market.run(lambda: bool(market.task(task_id).slashes))
    assert market.dispute().status == disputes.CHALLENGER_WON
    assert set(market.slashes(task_id)) == {account("//Solver1")}
    assert ("spreading" in solver.session.log.names()) == is_spread


def test_the_option_needs_a_cluster() -> None:
    result = CliRunner().invoke(worker_command, ["solver", "--from", "//Solver", "--spread"])
    assert result.exit_code == 2
    assert "--spread needs a Dask cluster" in result.output


class Network:
    """A node, a verifier on one machine, and a solver that spreads its steps. The workers are processes. Mutable."""

    def __init__(self, stack: ExitStack, machines: Dask, folder: Path, *solver_options: str) -> None:
        self.client: Client = stack.enter_context(running_node(folder / "node"))[1]
        self.folder = folder
        cluster = ("--cluster", machines.address, "--cluster-storage", str(folder / "shared"), "--spread")
        self._start(stack, workers.SOLVER, ("-c", WITH_SHORT_STEPS), (*cluster, *solver_options))
        self._start(stack, workers.VERIFIER, ("-m", "solvent.cli.main"), ())
        for role in (workers.SOLVER, workers.VERIFIER):
            until(lambda role=role: self.client.read(workers.WORKERS, (account(f"//{role.title()}"), role)))

    def _start(self, stack: ExitStack, role: str, program: tuple[str, ...], options: tuple[str, ...]) -> None:
        command = [sys.executable, *program, "worker", role, "--from", f"//{role.title()}", "--url", self.client.url]
        command += ["--work-dir", str(self.folder / "work"), "--log-format", "json", *options]
        log = self.folder / f"{role}.log"
        stack.callback(lambda: print(log.read_text()))
        output = stack.enter_context(log.open("w"))
        process = stack.enter_context(subprocess.Popen(command, stdout=output, stderr=subprocess.DEVNULL))
        stack.callback(process.kill)

    def list_events(self, role: str) -> list[str]:
        lines = (self.folder / f"{role}.log").read_text().splitlines(keepends=True)
        return [json.loads(line)["event"] for line in lines if line.endswith("\n")]


@pytest.mark.parametrize("scheduler_size", [4])
def test_a_task_that_four_machines_trained_settles_although_one_is_killed(machines: Dask, tmp_path: Path) -> None:
    with ExitStack() as stack:
        network = Network(stack, machines, tmp_path)
        machines.kill_at("gradients 5")
        task_id = submit(network.client, compile_case("batch norm"))
        until(lambda: network.client.read(tasks.TASKS, task_id).status == "settled")
        task = network.client.read(tasks.TASKS, task_id)
    assert (task.solver, task.slashes) == (account("//Solver"), ())
    events = machines.take_events()
    assert {event for _, event in events} == {f"gradients {number}" for number in range(STEPS)}
    assert len({pid for pid, _ in events}) == 4
    assert len(machines.alive) == 3
    assert not {"not_spread", "computing_locally"} & set(network.list_events(workers.SOLVER))


@pytest.mark.thorough
@pytest.mark.parametrize("scheduler_size", [4])
def test_a_solver_that_cheats_on_four_machines_is_slashed_on_a_node(machines: Dask, tmp_path: Path) -> None:
    with ExitStack() as stack:
        network = Network(stack, machines, tmp_path, "--strategy", "wrong-rate")
        task_id = submit(network.client, compile_case())
        until(lambda: network.client.read(tasks.TASKS, task_id).slashes)
        slashes = network.client.read(tasks.TASKS, task_id).slashes
        statuses = {dispute.status for _, dispute in network.client.items(disputes.DISPUTES)}
    assert {slash.account for slash in slashes} == {account("//Solver")}
    assert statuses == {disputes.CHALLENGER_WON}
    assert len({pid for pid, event in machines.take_events() if event.startswith("gradients")}) == 4

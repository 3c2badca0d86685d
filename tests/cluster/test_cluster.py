"""Solvers and verifiers that compute on a Dask cluster, whose machines come and go."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from solvent.ml.submitter.tasks.private_tasks import kept_keys
from solvent.ml.workers.cluster import coordinator
from solvent.ml.workers.cluster.coordinator import Cluster
from solvent.ml.workers.cluster.storage import Storage
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.solver import Solver
from solvent.ml.workers.verifier import Verifier
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import disputes, proofs, tasks, workers
from tests.cluster.conftest import MEMORY_LIMIT, Dask
from tests.cluster.submission import submit
from tests.scenarios.holder_markets import submit_for
from tests.scenarios.market import BOND, Market
from tests.scenarios.tiny import tiny_task, tolerant_task
from tests.support.chain import account, secret_key_of
from tests.support.node import running_node
from tests.support.waiting import until

pytestmark = pytest.mark.story
Join = Callable[..., Any]
SOLVER = account("//Solver1")


@pytest.fixture
def market(tmp_path: Path) -> Market:
    return Market(tmp_path)


@pytest.fixture
def join(market: Market, machines: Dask, tmp_path: Path) -> Iterator[Join]:
    """Enrols a worker that computes on the cluster, with a capacity of 2 for each machine."""

    def join(name: str, kind: type[Solver | Verifier], url: str = str(tmp_path / "shared")) -> Solver | Verifier:
        session = market.session(name, kind.__name__.lower())
        cluster = Cluster(machines.address, Storage(url) / name.strip("/"), session.log)
        stack.enter_context(cluster.running())
        return market._join(name, kind(replace(session, cluster=cluster), Offer(10, BOND, 2, tolerant=True)))

    with ExitStack() as stack:
        yield join


def stated(market: Market) -> tuple[int, int]:
    """Return the solver's capacity and memory limit on chain."""
    key = SOLVER, workers.SOLVER
    return market.chain.read(workers.WORKERS, key).capacity, market.chain.read(workers.LIMITS, key).memory


def follow(solver: Solver, count: int) -> None:
    """Wait until the solver has seen that its cluster has so many machines, and has told the chain."""
    until(lambda: len(solver.session.cluster.machines) == count)
    solver.turn()


def test_the_proof_is_that_of_a_solver_without_a_cluster_and_goes_through_s3(
    market: Market, join: Join, s3: str, tmp_path: Path
) -> None:
    solver, alone = join("//Solver1", Solver, s3), Market(tmp_path / "alone")
    alone.solver("//Solver1")
    found = []
    for one in (market, alone):
        one.verifier("//Verifier1")
        name = one.submit(tiny_task())
        one.run_until(name, "auditing")
        losses = one.chain.read(tasks.CURVES, name)
        found.append((one.chain.read(proofs.PROOFS, name).checkpoints, losses))
    assert found[0] == found[1]
    assert solver.session.cluster.storage.list_tasks() == {name}
    assert "computing_locally" not in solver.session.log.names()


def test_a_verifier_on_the_cluster_catches_a_cheat(market: Market, machines: Dask, join: Join) -> None:
    join("//Verifier1", Verifier)
    market.solver("//Mallory", "corrupt")
    name = market.submit(tiny_task())
    market.run(lambda: bool(market.task(name).slashes))
    assert market.dispute().status == disputes.CHALLENGER_WON
    assert {"step 4", "challenge SELECT"} <= {event for _, event in machines.take_events()}


def test_a_private_task_shows_the_cluster_its_samples_but_no_key(
    market: Market, join: Join, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent, pack = [], coordinator.pack
    monkeypatch.setattr(coordinator, "pack", lambda *given: sent.append(pack(*given)) or sent[-1])
    join("//Solver1", Solver)
    market.verifier("//Verifier1")
    name = submit_for(market, tiny_task())
    market.run_until(name, "auditing")
    stored = [path.read_bytes() for path in (tmp_path / "shared").rglob("*") if path.is_file()]
    assert tiny_task().inputs.fields["pixels"].tobytes() in stored
    keys = kept_keys(name)
    assert keys
    assert sent
    everything = b"".join([*stored, *(message.data for message in sent)])
    assert [key for key in (secret_key_of("//Solver1"), *keys) if key in everything] == []


def test_a_machine_of_another_release_gets_no_work(market: Market, machines: Dask, tmp_path: Path) -> None:
    log = market.session("//Solver1", "solver").log
    cluster = Cluster(machines.address, Storage(str(tmp_path)), log)
    cluster.setup = cluster.setup._replace(release="0.0.1")
    with cluster.running():
        assert "has no usable machine" in cluster.supply.pause
    reasons = [fields["reason"] for event, fields in log.recent if event == "machine_unusable"]
    assert len(reasons) == 3
    assert "and the worker 0.0.1: install the same" in reasons[0]


def test_the_command_trains_tasks_side_by_side_and_pauses_when_it_is_stopped(machines: Dask, tmp_path: Path) -> None:
    key, log = (public_key(derive_seed("//Solver")), workers.SOLVER), tmp_path / "solver.log"
    with running_node(tmp_path / "node") as (_, client), log.open("w") as output:
        options = ["solver", "--from", "//Solver", "--url", client.url, "--work-dir", str(tmp_path / "work")]
        options += ["--cluster", machines.address, "--cluster-storage", str(tmp_path / "shared")]
        command = [sys.executable, "-m", "solvent.cli.main", "worker"]
        checked = subprocess.run([*command, "check", *options], capture_output=True, text=True, check=False)
        assert "usable machines: 3" in checked.stdout, checked
        assert client.submit_and_wait(derive_seed("//Verifier"), "workers", workers.Register("verifier", BOND, 1, 8)).ok
        with subprocess.Popen([*command, *options, "--log-format", "json"], stdout=output, stderr=output) as process:
            try:
                until(lambda: client.read(workers.WORKERS, key))
                assert client.read(workers.WORKERS, key).capacity == 12
                names = [submit(client, tiny_task(salt)) for salt in range(3)]
                until(lambda: all(client.read(proofs.PROOFS, name) for name in names))
                process.send_signal(signal.SIGTERM)
                assert process.wait(60) == 0
            finally:
                process.kill()
                print(log.read_text())
        assert client.read(workers.WORKERS, key).capacity == 0
    assert len(machines.take_events()) == 3 * 12
    warnings = [line for line in map(json.loads, log.read_text().splitlines()) if line["level"] != "info"]
    assert {line["message"] for line in warnings} == {"switching off"}  # with three proofs at stake


def test_one_solver_settles_six_tasks_and_wins_a_dispute_while_machines_are_killed(
    market: Market, machines: Dask, join: Join, tmp_path: Path
) -> None:
    solver = join("//Solver1", Solver)
    assert stated(market) == (6, MEMORY_LIMIT * 2 // 3)
    market.verifier("//Verifier1", capacity=6)
    machines.kill_at("step 6")
    names = [market.submit(tiny_task(salt)) for salt in range(6)]
    market.run(lambda: all(market.task(name).status == "settled" for name in names))

    assert [(market.task(name).solver, market.task(name).slashes) for name in names] == [(SOLVER, ())] * 6
    events = machines.take_events()
    dead = events[6][0]
    assert dead not in [one.pid for one in machines.alive]
    assert [event for _, event in events[:11]] == [f"step {n}" for n in (*range(7), *range(4, 8))], "from step 4 again"
    assert len(events) == 6 * 12 + 3
    follow(solver, 2)
    assert stated(market)[0] == 4

    market.leave("//Verifier1")
    market.verifier("//Mallory", "accuse")
    machines.kill_at("defend CHUNK")
    name = market.submit(tiny_task(6))
    market.run(lambda: bool(market.task(name).slashes))
    market.verifier("//Verifier2")
    assert market.run_until(name, "settled").solver == SOLVER
    assert market.dispute().status == disputes.DEFENDER_WON
    assert set(market.slashes(name)) == {account("//Mallory")}
    assert market.bond("//Solver1", "solver") == BOND
    events = machines.take_events()
    assert len(machines.alive) == 1
    assert len({pid for pid, event in events if event == "defend CHUNK"}) == 2
    assert len([event for _, event in events if event.startswith("step")]) < 12 + 2 * 8, "one replay for each machine"
    assert "computing_locally" not in solver.session.log.names()
    solver.turn()
    until(lambda: not solver.session.cluster.storage.list_tasks())


@pytest.mark.thorough
@pytest.mark.parametrize("scheduler_size", [1])
def test_an_empty_cluster_pauses_the_ask_and_the_open_task_is_finished_locally(
    market: Market, machines: Dask, join: Join, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(coordinator, "GRACE_SECONDS", 0.0)
    solver = join("//Solver1", Solver)
    market.verifier("//Verifier1")
    name = market.submit(tiny_task())
    market.run_until(name, "training")
    machines.scale(0)
    follow(solver, 0)
    assert stated(market)[0] == 0
    assert not market.run_until(name, "settled").slashes
    assert {"ask_paused", "computing_locally"} <= set(solver.session.log.names())
    machines.scale(1)
    follow(solver, 1)
    assert stated(market)[0] == 2


@pytest.mark.parametrize("scheduler_size", [1])
def test_a_tolerant_task_is_profiled_trained_and_measured_on_the_cluster(market: Market, join: Join) -> None:
    joined = join("//Solver1", Solver), join("//Verifier1", Verifier)
    name = market.submit(tolerant_task("bf16", 100_000_000))
    assert not market.run_until(name, "settled").slashes
    logged = {event for worker in joined for event in worker.session.log.names()}
    assert {"task_measured", "compared_with_exact", "segment_measured"} <= logged
    assert not {"computing_locally", "training_exactly"} & logged

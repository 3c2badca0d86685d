"""What the workers of ``solvent dev`` offer, and what their node reports about them."""

from __future__ import annotations

import json
import signal
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from solvent.cli.node import dev_workers
from solvent.cli.node.dev_workers import FAILING_SECONDS, PROMISED_GFLOPS, SILENT_SECONDS, DevWorker
from solvent.cli.node.workers import find_folder
from solvent.ml.submitter.matching.min_speed import MAXIMUM_GFLOPS
from solvent.ml.workers.telemetry.status_file import STATUS_FILE
from solvent.node.config import development_genesis
from solvent.runtime.genesis import build_genesis
from solvent.runtime.pallets import system, workers
from solvent.runtime.pallets.tasks.speed import speed_in_gas
from solvent.runtime.pallets.workers.consent import Terms
from solvent.runtime.pallets.workers.storage import Knowledge
from solvent.runtime.parameters import TOKEN

TASK = "ab" * 32


class Machine:
    """A solver that the test plays, with its clock. An earlier process has left a status file. Mutable."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = 0.0
        self.exit_code: int | None = None
        self.state = build_genesis(development_genesis())
        self.folder = find_folder(folder, "solver")
        self.folder.mkdir(parents=True)
        monkeypatch.setattr(dev_workers, "time", SimpleNamespace(time=lambda: self.now, monotonic=lambda: self.now))
        self.write_status(busy=True)
        child = SimpleNamespace(process=SimpleNamespace(poll=lambda: self.exit_code))
        children: Any = SimpleNamespace(children={"solver": child})
        self.worker = DevWorker("solver", folder, children)

    def write_status(self, **fields: Any) -> None:
        self.now += 1
        status = {"time": self.now, "running": True, "node": "", "block": 0, "slashed": 0, "unusable": {}}
        (self.folder / STATUS_FILE).write_text(json.dumps(status | {"obstacles": [], "fines": []} | fields))

    def register(self, bond: int, slashed: int = 0) -> None:
        account = self.worker.account
        record = workers.Worker(account, "solver", 1, 4, bond * TOKEN, 0, 0, (), 0, 0, slashed * TOKEN)
        workers.WORKERS.put(self.state, (account, "solver"), record)
        workers.KNOWLEDGE.put(self.state, (account, "solver"), Knowledge(system.RULES_VERSION, 0))
        speed = speed_in_gas(PROMISED_GFLOPS * 10**9, system.parameters(self.state).block)
        workers.TERMS.put(self.state, (account, "solver"), Terms(0, False, 0, speed=speed))

    def report(self) -> dict[str, Any]:
        return dict(self.worker.describe(self.state))


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    return Machine(tmp_path, monkeypatch)


def test_a_worker_offers_most_of_its_funds_even_after_a_fine(machine: Machine) -> None:
    assert PROMISED_GFLOPS == MAXIMUM_GFLOPS
    assert machine.worker.choose_offer(machine.state)[-2:] == ["--bond", "900000"]
    machine.register(bond=1_000, slashed=7)
    assert machine.worker.choose_offer(machine.state)[-2:] == ["--bond", "900907"]


def test_what_a_killed_worker_has_left_does_not_count_for_the_next(machine: Machine) -> None:
    machine.register(bond=1_000)
    machine.worker.choose_offer(machine.state)
    assert not machine.worker.is_busy()
    machine.write_status()
    assert machine.report()["isStarting"]
    machine.register(bond=900_900)
    assert not machine.report()["isStarting"]
    workers.PAUSED.put(machine.state, (machine.worker.account, "solver"), 1)
    assert machine.report()["isStarting"], "a submitter waits for it, and is not refused"


def test_a_frozen_or_killed_worker_has_failed_and_gets_no_more_time(machine: Machine) -> None:
    machine.write_status(busy=True)
    assert (machine.worker.is_busy(), machine.report()["failure"]) == (True, None)
    machine.now += SILENT_SECONDS + 1
    assert "it is frozen" in machine.report()["failure"]
    assert not machine.worker.is_busy()
    machine.write_status(busy=True)
    assert machine.report()["failure"] is None
    machine.exit_code = -signal.SIGKILL
    assert "was killed" in machine.report()["failure"]
    assert not machine.worker.is_busy()


def test_a_job_has_failed_once_its_retries_add_up_and_until_one_succeeds(machine: Machine) -> None:
    first = {"cause": "job_failed", "detail": "disk full", "task": TASK, "since": machine.now, "until": None}
    machine.now += FAILING_SECONDS / 2
    machine.write_status(obstacles=[first])
    assert machine.report()["failedTasks"] == {}
    ended = first | {"until": machine.now}
    second = first | {"since": machine.now}
    machine.now += FAILING_SECONDS / 2
    machine.write_status(obstacles=[ended, second])
    assert machine.report()["failedTasks"] == {f"0x{TASK}": "disk full"}
    machine.write_status(obstacles=[ended, second | {"until": machine.now}])
    assert machine.report()["failedTasks"] == {}

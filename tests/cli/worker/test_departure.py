"""A worker that has left, under a supervisor that restarts it."""

import pytest

from solvent.cli.processes import ChildProcesses
from solvent.cli.worker.leave import leave
from solvent.client import Client
from solvent.runtime.pallets import workers
from tests.support.chain import account, secret_key_of
from tests.support.node import dev_process, solvent
from tests.support.waiting import until


@pytest.mark.extended
@pytest.mark.thorough
def test_with_no_rejoin_a_worker_returns_after_a_stop_but_not_after_leaving(tmp_path):
    with dev_process("--tmp", "--quiet") as (_, url), Client(url) as client, ChildProcesses(tmp_path) as children:
        command = ["worker", "solver", "--from", "//Solver", "--url", url, "--work-dir", str(tmp_path), "--no-rejoin"]

        def takes_tasks():
            record = client.read(workers.WORKERS, (account("//Solver"), "solver"))
            return record is not None and record.bond > 0 and record.capacity > 0

        first = children.start("first", *command)
        until(takes_tasks)
        first.stop()
        assert not takes_tasks()
        rebooted = children.start("rebooted", *command)
        until(lambda: "ask_set" in rebooted.tail().replace(" ", "_"))

        list(leave(client, secret_key_of("//Solver"), account("//Solver")))
        until(lambda: "to take tasks again" in rebooted.tail())
        rebooted.stop()
        restarted = children.start("restarted", *command)
        until(lambda: "to take tasks again" in restarted.tail())
        assert restarted.running
        assert not takes_tasks()

        (departure,) = tmp_path.glob("solver/*/left")
        departure.unlink()
        until(lambda: not restarted.running)
        children.start("rejoined", *command)
        until(takes_tasks)


@pytest.mark.extended
@pytest.mark.thorough
def test_with_no_rejoin_a_worker_that_has_finished_idles_and_returns_after_a_restart(tmp_path):
    with dev_process("--tmp", "--quiet") as (_, url), ChildProcesses(tmp_path) as children:
        command = ["worker", "solver", "--from", "//Solver", "--url", url, "--work-dir", str(tmp_path), "--no-rejoin"]
        finish = ["worker", "finish", "--work-dir", str(tmp_path)]
        first = children.start("first", *command)
        until(lambda: " registered " in first.tail())
        assert "Told the solver " in solvent(*finish).stdout
        until(lambda: "Idle until it is stopped" in first.tail())
        assert "It is safe to switch off this solver" in first.tail()
        assert first.running
        first.stop()
        too_late = children.start("too_late", *finish)
        assert too_late.process.wait() == 1
        assert "no worker is running" in too_late.tail()
        restarted = children.start("restarted", *command)
        until(lambda: "Jobs accepted at a time: 4" in restarted.tail())

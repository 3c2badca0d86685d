"""The lists of workers and validators, from this release's nodes and from earlier ones."""

from __future__ import annotations

import fcntl
import json
import os
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.cli.client import presence, query, validator
from solvent.cli.worker import status as worker_status
from solvent.cli.worker.obstacles import read_processes
from solvent.ml.workers.outage.finishing import ask_to_finish
from solvent.ml.workers.outage.switching_off import build_outlook
from solvent.ml.workers.service.session import claim_folder
from solvent.ml.workers.telemetry.status_file import STATUS_FILE
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import workers
from solvent.runtime.pallets.workers.leases import LEASE_BLOCKS
from tests.rpc.absences import ABSENTEE, lose_validator, silence_worker
from tests.rpc.state_node import StateNode
from tests.runtime.market.market import BOND, SOLVERS
from tests.runtime.market.presence_market import PRICE, PresenceMarket
from tests.runtime.pallets.staking.lottery_network import name
from tests.support.chain import account


def run(node: StateNode, family: Any, *arguments: str) -> str:
    with pytest.MonkeyPatch.context() as patch:
        for module in (presence, validator):
            patch.setattr(module, "Client", lambda *_, **__: node)
        result = CliRunner().invoke(family.command, arguments, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return " ".join(result.output.split())


def test_all_pages_of_workers_are_listed_with_their_presence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(presence, "PAGE_SIZE", 2)
    market = PresenceMarket(solvers=2)
    market.switch_off(market.online[0])
    market.run(LEASE_BLOCKS + 10)
    assert "absent block 2" in run(StateNode(market), query, "workers")
    listed = json.loads(run(StateNode(market), query, "workers", "--json"))
    assert sorted(worker["presence"] for worker in listed) == ["absent", "active", "active"]
    table = run(StateNode(market), query, "workers")
    assert all(f"{worker['account']} {int(worker['price']):,} " in table for worker in listed)


def test_a_worker_that_has_just_registered_is_said_to_be_recorded_soon() -> None:
    market = PresenceMarket(solvers=0)
    market.submit(SOLVERS[0], workers.Register(workers.SOLVER, BOND, PRICE, 1))
    table = run(StateNode(market), query, "workers")
    assert table.count("active not recorded") == 1
    assert "a few blocks after it registers" in table
    market.submit(SOLVERS[0], workers.Declare(workers.SOLVER, 7))
    assert "record" not in run(StateNode(market), query, "workers")


def test_a_chain_without_leases_is_said_not_to_record_its_workers() -> None:
    table = run(StateNode(PresenceMarket(version=6, runtime=6)), query, "workers")
    assert table.count("active not recorded") == 2
    assert table.endswith("This chain does not record when workers were last seen.")


def test_a_workers_status_tells_a_dead_process_from_one_that_is_finishing(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    market = PresenceMarket(solvers=1)
    monkeypatch.setattr(worker_status, "fetch_outlook", lambda _, who: build_outlook(market.state, who, 0.0))
    solver = market.start_training()
    folder = tmp_path / workers.SOLVER / to_ss58(account(solver))
    folder.mkdir(parents=True)

    def read_status(written: float) -> str:
        empty = {"node": "", "block": 0, "slashed": None, "unusable": {}, "obstacles": [], "fines": []}
        (folder / STATUS_FILE).write_text(json.dumps({"time": written, "running": True, **empty}))
        processes = read_processes(tmp_path, account(solver))
        worker_status.print_status(worker_status.status_document(StateNode(market), account(solver), processes))
        return " ".join(capsys.readouterr().out.split())

    dead = read_status(written=0.0)
    assert "Assigned to task" in dead
    assert "Start it, and stop it while it reaches a node" in dead
    ask_to_finish(folder)
    market.submit(solver, workers.SetAsk(workers.SOLVER, PRICE, 0))
    with claim_folder(folder):
        finishing = read_status(written=time.time())
    assert "It gets no work: it was told to finish" in finishing
    assert "Working on task" in finishing
    assert "run `solvent worker finish`" not in finishing
    assert "The solver is not running" in read_status(written=time.time()), "it has just been killed"


def test_a_worker_that_restarts_during_a_status_query_waits_for_its_end(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    solver = account(SOLVERS[0])
    folder = tmp_path / workers.SOLVER / to_ss58(solver)
    empty = {"node": "", "block": 0, "slashed": None, "unusable": {}, "obstacles": [], "fines": []}
    with claim_folder(folder):
        (folder / STATUS_FILE).write_text(json.dumps({"time": time.time(), "running": True, **empty}))

    flock, held = fcntl.flock, list[int]()

    def lock_and_linger(file: Any, operation: int) -> None:
        flock(file, operation)
        held.append(os.dup(file.fileno()))  # the lock lasts until this is closed

    with monkeypatch.context() as querying:
        querying.setattr(fcntl, "flock", lock_and_linger)
        assert [process["running"] for process in read_processes(tmp_path, solver)] == [False]
    monkeypatch.setattr("solvent.machine.file_locks.time", SimpleNamespace(sleep=lambda _: os.close(held.pop())))
    with claim_folder(folder):
        assert not held
        assert [process["running"] for process in read_processes(tmp_path, solver)] == [True]


def test_a_workers_status_says_that_it_is_absent_until_it_returns(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    market = PresenceMarket(solvers=1)
    monkeypatch.setattr(worker_status, "fetch_outlook", lambda _, who: build_outlook(market.state, who, 0.0))
    solver = silence_worker(market, "solver")

    def read_status() -> str:
        worker_status.print_status(worker_status.status_document(StateNode(market), account(solver)))
        return capsys.readouterr().out

    silent = read_status()
    assert "It is absent (last seen: block " in silent
    assert "Working on" not in silent
    assert "It gets no work" in silent
    assert "can be drawn" not in " ".join(silent.split())
    market.online.append(solver)
    market.run(2)
    returned = read_status()
    assert "absent" not in returned
    assert "Working on" in returned
    assert "ask is open" in returned
    market.switch_off(solver)
    assert market.run(LEASE_BLOCKS + 10, lambda: market.has_lapsed(solver))
    assert "It is absent" in read_status()


def test_an_absent_validator_is_shown_in_the_list_and_in_its_status(monkeypatch: pytest.MonkeyPatch) -> None:
    network = lose_validator(monkeypatch)
    listed = run(StateNode(network), query, "validators")
    assert listed.count("100% of") == 2
    assert listed.count("absent") == 1
    status = run(StateNode(network), validator, "status", name(ABSENTEE))
    assert "Absent elections skip it" in status
    assert f"% of {network.presence(ABSENTEE).due} (due blocks)" in status

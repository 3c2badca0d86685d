"""A worker whose node is still syncing."""

from __future__ import annotations

import io
from pathlib import Path
from unittest.mock import Mock

import pytest

from solvent.ml.workers.resources.task_folders import ENDED
from solvent.ml.workers.service.node_wait import NodeWait
from solvent.ml.workers.service.session import Session, run
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.node.networks import local_genesis
from solvent.runtime.genesis import build_genesis
from solvent.runtime.pallets import system
from tests.scenarios.market import DirectChain, InlineJobs
from tests.support.chain import secret_key_of


@pytest.mark.parametrize(("task", "waits"), [("none", True), ("ended", True), ("open", False)])
def test_only_a_worker_without_open_tasks_waits_until_its_node_has_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, task: str, waits: bool
) -> None:
    folder = tmp_path / ("a" * 64)
    if task != "none":
        folder.mkdir()
    if task == "ended":
        (folder / ENDED).touch()
    monkeypatch.setattr("solvent.ml.workers.service.session.RETRY_SECONDS", 0.0)
    client = Mock(url="node")
    parameters = system.parameters(build_genesis(local_genesis()))
    client.read.side_effect = lambda item: parameters if item is system.PARAMETERS else system.RULES_VERSION
    client.call.side_effect = [{"isSyncing": True}, {"isSyncing": True}, {"isSyncing": False}]
    log = EventLog("solver", as_json=True, stream=io.StringIO())
    worker = Mock()
    worker.session = Session(
        DirectChain(), secret_key_of("//Solver1"), tmp_path, log, InlineJobs(), stopped=lambda: worker.turn.called
    )

    run(worker, must_wait=NodeWait(worker.session, client, "solver").must_wait)

    assert client.call.call_count == (3 if waits else 0)
    assert log.names().count("waiting_for_node") == waits

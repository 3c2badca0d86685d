"""What a submitter reads of a task while nothing seems to happen."""

from __future__ import annotations

from io import StringIO
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from solvent.client import Client
from solvent.formats.evaluation_format import KEEP
from solvent.ml.submitter import events
from solvent.ml.submitter.tasks import snapshots
from solvent.ml.submitter.tasks.snapshots import Snapshot, Watcher
from solvent.reads import caching
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import system
from tests.support.front import in_front_of
from tests.support.node import running_node


def stage(status: str, step: int, phase: str = "", scalar_names: tuple[str, ...] = ()) -> str:
    task: Any = SimpleNamespace(status=status, spec=SimpleNamespace(steps=20, scalar_names=scalar_names))
    audits = [SimpleNamespace(status="replaced"), SimpleNamespace(status="passed")]
    board: Any = SimpleNamespace(phase=phase, begun=654, window=927, audits=audits) if phase else None
    return Snapshot(task, step, 0.25, board).stage


def test_waiting_has_a_reason() -> None:
    assert stage("training", 19) == "training"
    assert stage("training", 19, scalar_names=(KEEP,)) == "evaluating"
    assert stage("training", 20) == "storing its checkpoints"
    assert stage("auditing", 20, "window") == "challenge window of 273 blocks (audit passed)"
    assert stage("auditing", 20, "hearing") == "challenge hearing (audit passed)"


@pytest.mark.parametrize(
    ("scalar_names", "line"), [((), "task: 19/20  loss 0.2500  training"), ((KEEP,), "task: 19/20  evaluating")]
)
def test_only_a_training_shows_the_loss_of_its_last_batch(monkeypatch, scalar_names, line) -> None:
    monkeypatch.setattr(events, "_describe_cost", lambda snapshot: "")
    task: Any = SimpleNamespace(status="training", spec=SimpleNamespace(steps=20, scalar_names=scalar_names))
    stream = StringIO()
    snapshot = Snapshot(task, 19, 0.25, None)
    events.Display(stream).show("task", snapshot)
    assert ("loss" in str(snapshot)) == ("loss" in line)
    assert stream.getvalue() == f"{line}\n"


@pytest.mark.parametrize(
    ("seconds_per_stage", "shown"),
    [(3, []), (14, ["3", "6", "9", "12"]), (20, ["0", "3", "5", "7", "9", "12"])],
    ids=["fast", "long in all", "slow"],
)
def test_a_calls_log_gets_few_lines_at_any_speed(
    monkeypatch: pytest.MonkeyPatch, seconds_per_stage: int, shown: list[str]
) -> None:
    clock = SimpleNamespace(now=0)
    monkeypatch.setattr("time.monotonic", lambda: clock.now)
    monkeypatch.setattr("solvent.ml.progress.LOG_PATIENCE", 15.0)
    monkeypatch.setattr("solvent.ml.progress.REPEAT_SECONDS", 45.0)
    monkeypatch.setattr(events, "_describe_cost", lambda snapshot: "")
    task: Any = SimpleNamespace(status="training", spec=SimpleNamespace(steps=20, scalar_names=()))
    display = events.BriefDisplay(stream := StringIO())
    for second in range(13 * seconds_per_stage):
        clock.now = second
        display.show("task", Snapshot(task, 0, None, None), f"stage {second // seconds_per_stage}")
    assert [line.split()[-1] for line in stream.getvalue().splitlines()] == shown


@pytest.mark.parametrize(("status", "steps"), [("cancelled", 0), ("expired", 0), ("failed", 0), ("settled", 20)])
def test_a_task_that_ended_without_training_has_no_steps_done(status: str, steps: int) -> None:
    task: Any = SimpleNamespace(status=status, spec=SimpleNamespace(steps=20))
    assert Snapshot(task, 0, None, None).steps_done == steps


def test_a_poll_reads_the_best_block_with_one_call(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(caching, "FRESH_SECONDS", 3600.0)
    numbers = []
    monkeypatch.setattr(snapshots, "poll_task", lambda reader, _: numbers.append(reader.read(system.NUMBER)))
    with (
        running_node(tmp_path, seal_seconds=3600.0) as (_, direct),
        in_front_of(direct.url) as front,
        Client(front.url) as client,
    ):
        watcher = Watcher(client)
        watcher.poll([bytes(32)])
        front.methods.clear()
        outcome = direct.submit_and_wait(derive_seed("//Alice"), "system", system.Remark(b""))
        watcher.poll([bytes(32)])
    assert numbers[0] < outcome.block_number <= numbers[1]
    assert front.methods == ["state_queryStorageAt"]


def test_a_callers_caching_client_is_as_new_as_the_poll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(caching, "FRESH_SECONDS", 3600.0)
    monkeypatch.setattr(snapshots, "poll_task", lambda *_: None)
    with (
        running_node(tmp_path, seal_seconds=3600.0) as (_, direct),
        caching.CachingClient(Client(direct.url)) as client,
    ):
        client.read(system.NUMBER)
        outcome = direct.submit_and_wait(derive_seed("//Alice"), "system", system.Remark(b""))
        Watcher(client).poll([bytes(32)])
        assert client.read(system.NUMBER) >= outcome.block_number

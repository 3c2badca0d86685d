"""What a submitter reads of a task while nothing seems to happen."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from solvent.formats.evaluation_format import KEEP
from solvent.ml.submitter.engine.snapshots import Snapshot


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

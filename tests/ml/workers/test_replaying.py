"""What a verifier keeps on disk while it replays."""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Any

import pytest

from solvent.ml.training.checkpoints.store import CheckpointStore
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from tests.scenarios.market import Market
from tests.scenarios.tiny import tiny_task


def audit(folder: Path) -> TaskInputs:
    """Run a task until its verdict, and return the verifier's inputs."""
    market = Market(folder)
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    task_id = market.submit(tiny_task())
    market.run_until(task_id, "auditing")
    verifier = market.workers["//Verifier1"]
    for _ in range(10):
        verifier.turn()
        if "verdict" in verifier.session.log.names():
            return verifier.auditor._task_inputs[task_id]
        market.chain.skip(1)
    raise AssertionError("the verifier gave no verdict")


@pytest.mark.parametrize("fails", [False, True])
def test_a_start_state_is_written_during_its_replay_or_else_after_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fails: bool
) -> None:
    save = CheckpointStore.save
    in_background = []

    def record_save(*arguments: Any) -> bytes:
        in_background.append(threading.current_thread().name.startswith("keeping"))
        if fails and in_background[-1]:
            raise OSError("the disk is full")
        return save(*arguments)

    monkeypatch.setattr(CheckpointStore, "save", record_save)
    kept = audit(tmp_path).store.roots()
    assert kept
    assert in_background == ([True, False] if fails else [True]) * len(kept)

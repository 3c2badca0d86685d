"""Asking whether a run is being advanced keeps nobody from resuming it."""

from __future__ import annotations

import fcntl
import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from solvent.ml.submitter.accounting.journal import is_advancing, locked


def test_a_run_that_resumes_during_a_query_waits_for_its_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert not is_advancing(tmp_path)
    with locked(tmp_path, "digits"):
        assert is_advancing(tmp_path)

    flock, held = fcntl.flock, list[int]()

    def lock_and_linger(file: Any, operation: int) -> None:
        flock(file, operation)
        held.append(os.dup(file.fileno()))  # the lock lasts until this is closed

    with monkeypatch.context() as querying:
        querying.setattr(fcntl, "flock", lock_and_linger)
        assert not is_advancing(tmp_path)
    monkeypatch.setattr("solvent.machine.file_locks.time", SimpleNamespace(sleep=lambda _: os.close(held.pop())))
    with locked(tmp_path, "digits"):
        assert not held

"""Watching what local runs compute."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.ml.local import run
from solvent.ml.training.replay import StepRunner


def watch_steps(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Return a list that gets each step of training which a local run computes, from 0. Runs save after each."""
    steps: list[int] = []

    class CountingRunner(StepRunner):
        def advance(self, number: int) -> Any:
            if self.steps.first.program.metrics:  # an init program has none
                steps.append(number)
            return super().advance(number)

    monkeypatch.setattr(run, "StepRunner", CountingRunner)
    monkeypatch.setattr(run, "SAVE_SECONDS", 0)
    monkeypatch.setattr(run, "STOP_SECONDS", 0)
    monkeypatch.setattr(run, "SAVED_BYTES_PER_SECOND", float("inf"))
    return steps

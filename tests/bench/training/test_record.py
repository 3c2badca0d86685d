"""The benchmarks of `solvent.record` give results. Nothing here asserts a time."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import torch
from click.testing import CliRunner

from solvent.bench.report import silent
from solvent.bench.training import record, record_honest
from solvent.bench.training.architectures import find_architecture
from solvent.cli.bench import command
from tests.bench.reports import require_document


@pytest.fixture(autouse=True)
def _threads() -> Iterator[None]:
    before = torch.get_num_threads()
    yield
    torch.set_num_threads(before)


@pytest.mark.extended
@pytest.mark.thorough
def test_a_loop_is_timed_with_and_without_recording(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(record, "UPDATES", {"MLP 784-128-64-10": 50})
    [figures] = require_document(record.run(False, silent), "record").values()
    assert figures["recorded"]["block_seconds"] > figures["recorded"]["update_seconds"] > 0
    assert figures["update_ratio"] > 0


@pytest.mark.extended
@pytest.mark.thorough
def test_a_rare_expensive_update_counts_but_the_compilation_does_not(monkeypatch: pytest.MonkeyPatch) -> None:
    rounds = [0, 100, 100, 101, 101, 102, 102, 111, 111, 112]
    monkeypatch.setattr(record, "time", SimpleNamespace(process_time=iter([0, *rounds, 120]).__next__))
    figures = record.time_loop(find_architecture("MLP 784-128-64-10"), record.ROUNDS, is_recorded=False)
    assert figures == {"update_seconds": 3, "block_seconds": 120}


def test_the_honest_loops_have_the_updates_that_the_help_states() -> None:
    updates: Counter[str] = Counter()
    for loop in record_honest.LOOPS:
        updates[loop.model] += loop.updates
    assert updates == {"MLP": 90_000, "CNN": 5000, "GPT": 5000}
    assert len({loop.name for loop in record_honest.LOOPS}) == len(record_honest.LOOPS)


@pytest.mark.extended
@pytest.mark.thorough
def test_short_honest_loops_stay_within_the_tolerance(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(record_honest, "LOOPS", [replace(loop, updates=20) for loop in record_honest.LOOPS[-4::3]])
    figures = require_document(record_honest.run(False, silent), "record")
    assert (figures["updates"], figures["refused"]) == (40, 0)
    assert all(0 < loop["repeated"] <= 20 for loop in figures["loops"].values())


def test_a_refusal_fails_the_command_and_a_second_run_repeats_only_that_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    trained = []

    def train(loop: record_honest.Loop, updates: int) -> dict[str, Any]:
        trained.append(loop)
        gaps = {"last_loss": 1.0, "repeated": 1, "most_trials": 0, "growth_bytes": 0}
        return {"updates": updates, "refusal": "another gradient" if len(trained) == 2 else None, **gaps}

    monkeypatch.setattr(record_honest, "train", train)
    arguments = ["record", "--honest", "--results", str(tmp_path / "results.json")]
    first, second = (CliRunner().invoke(command, arguments) for _ in range(2))
    assert (first.exit_code, second.exit_code) == (1, 0)
    assert "another gradient" in first.output
    assert trained == [*record_honest.LOOPS, record_honest.LOOPS[1]]

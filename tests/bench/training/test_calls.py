"""`solvent bench local` selects its rows, runs both sides, and marks what it calculates. No time is asserted."""

import importlib
import json
import os
import sys
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from solvent.bench.report import silent
from solvent.bench.training import call_growth, call_scripts, calls
from solvent.bench.training.roles import BenchFailed
from solvent.cli.bench import command
from tests.bench.reports import require_document


def test_a_hundred_updates_are_calculated_from_the_later_updates_and_marked(monkeypatch):
    def measure(side, workload, progress):
        fixed, each = (1, 2) if side == call_scripts.PYTORCH else (30, 1)
        times = {"cpu_seconds": fixed + each * workload.batches, "first_update_seconds": fixed + each}
        return times | {"peak_bytes": 10**9, "loss": 1.0}

    monkeypatch.setattr(calls, "measure", measure)
    monkeypatch.setattr(calls, "require_libraries", lambda *_: None)
    report = calls.run(False, silent, only="smollm")
    last = require_document(report, "local")["calls"][-1]
    assert (last["pytorch"], last["solvent"]) == ({"cpu_seconds": 201}, {"cpu_seconds": 130})
    assert [row[1:3] for row in report.tables[0].rows] == [("10", "1.90"), ("20", "1.22"), ("100 (calculated)", "0.65")]


def test_an_unknown_word_is_refused_with_the_names():
    with pytest.raises(BenchFailed, match=r"no call has 'LeNet'.*small CNN"):
        calls.run(True, silent, only="LeNet")


def test_the_clock_leaves_out_imports_within_a_call(monkeypatch, tmp_path):
    spent = []
    monkeypatch.setattr(call_scripts, "time", SimpleNamespace(process_time=lambda: sum(spent), spend=spent.append))
    monkeypatch.setattr(importlib._bootstrap, "_find_and_load", importlib._bootstrap._find_and_load)
    monkeypatch.syspath_prepend(tmp_path)
    slow = "from solvent.bench.training import call_scripts\ncall_scripts.time.spend(5)\n"
    (tmp_path / "slow_outer.py").write_text(slow + "import slow_inner")
    (tmp_path / "slow_inner.py").write_text(slow)
    clock = call_scripts.Clock()
    spent.append(2)
    importlib.import_module("slow_outer")
    assert (sum(spent), clock.read()) == (12, 2)


def test_a_growing_call_counts_the_process_that_compiles_for_it(monkeypatch, tmp_path):
    monkeypatch.setattr(importlib._bootstrap, "_find_and_load", importlib._bootstrap._find_and_load)
    for name in ("sched_getaffinity", "sched_setaffinity"):
        monkeypatch.setattr(os, name, lambda *_: {0}, raising=False)
    monkeypatch.setattr(sys, "argv", [])
    child = [sys.executable, "-S", "-c", "import time\nwhile time.process_time() < 0.1: pass"]
    (tmp_path / "script.py").write_text(f"import subprocess\nsubprocess.run({child!r}, check=True)")
    assert call_growth.time_command([str(tmp_path / "script.py")]) >= 0.1


def test_the_report_says_what_only_pytorch_computes_in_fine_tuning(monkeypatch):
    monkeypatch.setattr(calls, "measure", lambda *_: {"cpu_seconds": 1.0})
    monkeypatch.setattr(calls, "require_libraries", lambda *_: None)
    assert calls.run(True, silent, only="SFT").remarks == (calls.TRL_DEFAULTS,)
    assert not calls.run(True, silent, only="CNN").remarks


@pytest.mark.extended
@pytest.mark.thorough
def test_both_sides_of_a_call_train_alike_in_their_own_processes():
    result = CliRunner().invoke(command, ["local", "--quick", "--only", "small CNN", "--json"])
    (call,) = json.loads(result.stdout)["figures"]["calls"]
    assert call["solvent"]["loss"] == pytest.approx(call["pytorch"]["loss"], rel=0.05)
    for side in calls.SIDES:
        assert 0 < call[side]["first_update_seconds"] <= call[side]["cpu_seconds"]
        assert call[side]["peak_bytes"] > 10**8


@pytest.mark.extended
@pytest.mark.thorough
def test_every_call_of_a_growing_job_runs_at_two_sizes(monkeypatch):
    monkeypatch.setattr(call_growth, "JOBS", call_growth.JOBS[:1])
    report = calls.run(True, silent, only="growth")
    (job,) = require_document(report, "local")["growth"]
    assert job["sizes"] == [1000, 10_000]
    assert {"solvent.train", "verify --replay all --task", "diff, of other rows"} < job["calls"].keys()
    assert all(usage["cpu_seconds"] > 0 and usage["peak_bytes"] for pair in job["calls"].values() for usage in pair)

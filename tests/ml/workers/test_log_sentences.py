"""A worker's text log is in sentences, and its JSON log keeps the fields."""

from __future__ import annotations

import io
import json
import re
from pathlib import Path
from typing import Any

import pytest

from solvent.ml.workers.service.jobs import ThreadedJobs
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.ml.workers.telemetry.messages import SENTENCES

ROOT = Path(__file__).parents[3]


def logged(name: str, fields: dict[str, Any], as_json: bool) -> str:
    stream = io.StringIO()
    EventLog("solver", as_json, stream).event(name, **fields)
    return stream.getvalue()


@pytest.mark.parametrize("job", [b"", b"sweep"])
def test_the_failure_of_a_job_without_a_task_names_none(job: bytes) -> None:
    def fail() -> bool:
        raise OSError("no space")

    stream = io.StringIO()
    jobs = ThreadedJobs(1, EventLog("solver", stream=stream))
    jobs.run(job, fail)
    jobs.stop()
    assert stream.getvalue().endswith(" Cannot continue for now: OSError: no space\n")


def test_every_event_with_fields_has_a_sentence() -> None:
    files = [*(ROOT / "ml" / "workers").rglob("*.py"), *(ROOT / "cli" / "worker").glob("*.py")]
    sources = "".join(file.read_text("utf-8") for file in files)
    events = set(re.findall(r'log\.(?:event|warn)\(\s*"(\w+)",', sources))
    assert "segment_replayed" in events
    assert events - SENTENCES.keys() == {"task_over"}  # its sentence depends on how the task ended


@pytest.mark.parametrize(
    ("name", "fields", "sentence"),
    [
        (
            "terms_stated",
            {"max_stake": None, "private": True, "gflops": 16777216.0},
            "Taking private tasks too, staking any amount on a job, and promising 16,777,216 GFLOP/s.",
        ),
        (
            "terms_stated",
            {"max_stake": 5 * 10**9, "private": False, "gflops": 0.0},
            "Taking no private tasks, staking at most 5 SOLV on a job, and promising 0 GFLOP/s.",
        ),
        (
            "terms_stated",
            {"max_stake": None, "private": False, "gflops": 0.003906},
            "Taking no private tasks, staking any amount on a job, and promising 0.00391 GFLOP/s.",
        ),
        (
            "segment_replayed",
            {"task": "t", "segment": 2, "steps": 5, "same": False, "root": "r"},
            "Replayed segment 2 of task t. The result differs from the solver's.",
        ),
        (
            "finding",
            {"task": "t", "segments": [1, 4], "wrong": [], "confirmed": True},
            "Found nothing wrong in task t, after replaying segments 1, 4.",
        ),
        ("finding", {"task": "t", "confirmed": False}, "Found an error in the verifiers' reports on task t."),
        (
            "verdict",
            {"task": "t", "verdict": "fail", "failed": [3]},
            "The verdict on task t is fail, with errors in segment 3.",
        ),
        ("move", {"dispute": 1, "number": 2, "bytes": 1500}, "Made move 2 in dispute 1 (1,500 bytes)."),
        (
            "task_over",
            {"task": "t", "status": "pooled", "earned": 0, "slashed": 0},
            "Task t goes on, but this worker's part has ended; no pay and no fine.",
        ),
        (
            "task_over",
            {"task": "t", "status": "settled", "earned": 10**9, "slashed": 0},
            "Task t is settled; earned 1 SOLV.",
        ),
        ("verdict", {"of": "a program"}, "of=a program"),
    ],
)
def test_text_has_words_and_json_has_the_fields(name: str, fields: dict[str, Any], sentence: str) -> None:
    assert logged(name, fields, as_json=False).endswith(f" {sentence}\n")
    assert json.loads(logged(name, fields, as_json=True)).items() >= fields.items()

"""``solvent cache`` lists the downloaded results, and does not prune them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent.cli.cache import command
from solvent.ml.submitter.outputs.results import kept_folder


def run(*arguments: str) -> str:
    return CliRunner().invoke(command, arguments, catch_exceptions=False).stdout


def test_downloaded_results_are_listed_and_not_pruned(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    assert [cache["kind"] for cache in json.loads(run("list", "--json"))["caches"]] == ["weights"]

    task_folder = kept_folder() / bytes(32).hex()
    (task_folder / "attempt-1").mkdir(parents=True)
    files = [task_folder / "state.safetensors", task_folder / "attempt-1" / "step-10"]
    for file in files:
        file.write_bytes(bytes(2**20))

    assert json.loads(run("list", "--json"))["caches"][-1] == {
        "kind": "results",
        "folder": str(kept_folder()),
        "files": 2,
        "bytes": 2**21,
        "needed": 2**21,
        "limit": None,
    }
    assert "results 2 2.0 MiB - none" in " ".join(run("list").split())
    assert "leaves the results" in run("list")
    assert json.loads(run("prune", "--workers", "--json")) == {"freed": 0}
    assert all(file.exists() for file in files)

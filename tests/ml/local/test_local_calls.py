"""`solvent.train(..., local=True)` with a plain model: no node, saved states, and resuming after a kill."""

from __future__ import annotations

import json
import runpy
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import torch
from click.testing import CliRunner
from torch import nn, optim
from torch.utils.data import DataLoader, TensorDataset

import solvent
from solvent.cli.ports import reserve_port
from solvent.cli.root import solvent as command
from solvent.client import Client
from solvent.connection.interception import NO_NODE, StandIn, standing_in
from solvent.errors import NodeUnreachable
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.exact.devices import DeviceMissing
from solvent.ml.local import run as local_run
from solvent.ml.local import saved_states
from solvent.ml.local.held_results import find_held
from solvent.ml.submitter import Request
from solvent.ml.submitter.errors import InvalidRequest
from tests.solvent.certificates.verifying import list_standings
from tests.support.local_runs import watch_steps
from tests.support.seeds import start_unseeded

pytestmark = pytest.mark.extended
X = torch.sin(torch.arange(48.0) ** 2).reshape(16, 3)
Y = (X[:, 0] > 0).long()
LOCAL: dict[str, Any] = {"local": True}
LOOP_SCRIPT = """
import torch, solvent

def train(model, optimizer, **keywords):
    x = torch.arange(48.0).reshape(16, 3) % 7
    data = (x, (x[:, 0] > 3).long())
    solvent.train(model, torch.nn.CrossEntropyLoss(), optimizer, data, steps=3, batch_size=4, local=True, **keywords)

torch.manual_seed(0)
other = torch.nn.Linear(3, 2)
train(other, torch.optim.SGD(other.parameters(), lr=0.1))
model = torch.nn.Sequential(torch.nn.Dropout(0.2), torch.nn.Linear(3, 2))
optimizer = torch.optim.Adam(model.parameters(), lr=0.1)
for _ in range(2):
    train(model, optimizer, advance=True, certify="model", include_data=True)
"""
KILLED_SCRIPT = """
import os, signal, sys
sys.modules.update(dict.fromkeys(["libp2p", "plyvel"]))
import torch, solvent
from solvent.ml.local import run

def advance(runner, step, advance=run.StepRunner.advance):
    if step == 7:
        os.kill(os.getpid(), signal.SIGKILL)
    return advance(runner, step)

def train(**keywords):
    torch.manual_seed(0)
    model = torch.nn.Sequential(torch.nn.Dropout(0.2), torch.nn.Linear(3, 2))
    x = torch.sin(torch.arange(48.0) ** 2).reshape(16, 3)
    optimizer = torch.optim.Adam(model.parameters(), lr=0.1)
    loss = torch.nn.CrossEntropyLoss()
    data = (x, (x[:, 0] > 0).long())
    solvent.train(model, loss, optimizer, data, batch_size=4, compare=False, local=True, **keywords)

train(steps=2, certify="first", include_data=True)
run.SAVE_SECONDS = 0
run.SAVED_BYTES_PER_SECOND = float("inf")
run.StepRunner.advance = advance
train(steps=12)
"""


@pytest.fixture(autouse=True)
def _home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("SOLVENT_URL", NO_NODE)


@pytest.fixture
def steps_run(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    return watch_steps(monkeypatch)


def build(seed: int | None = 0) -> tuple[nn.Module, optim.Optimizer]:
    if seed is not None:
        torch.manual_seed(seed)
    model = nn.Sequential(nn.Dropout(0.2), nn.Linear(3, 2))
    return model, optim.Adam(model.parameters(), lr=0.1)


def train(objects: tuple[nn.Module, optim.Optimizer], data: Any = (X, Y), **keywords: Any) -> str:
    """Return the digest of the trained weights."""
    model, optimizer = objects
    keywords = {"steps": 12, "batch_size": 4, "compare": False} | keywords
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, data, **keywords)
    return digest_weights(model)


def replay(folder: Path, *options: str) -> dict[str, Any]:
    arguments = ["verify", str(folder), "--replay", "all", "--json", *options]
    result = CliRunner().invoke(command, arguments, catch_exceptions=False)
    return dict(json.loads(result.stdout))


def list_states() -> list[Path]:
    return sorted(saved_states.states_folder().glob("*/*.safetensors"))


@pytest.mark.thorough
def test_a_killed_run_without_the_nodes_libraries_resumes_to_the_same_bits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], steps_run: list[int]
) -> None:
    killed = subprocess.run([sys.executable, "-c", KILLED_SCRIPT], cwd=tmp_path, capture_output=True, check=False)
    assert killed.returncode == -signal.SIGKILL, killed.stderr.decode()
    assert replay(tmp_path / "first")["verdict"] == "verified"
    resumed = train(build(), certify=tmp_path / "resumed", include_data=True, **LOCAL)
    assert steps_run == list(range(7, 12))
    assert "after 7 of 12 updates" in capsys.readouterr().out
    assert replay(tmp_path / "resumed")["verdict"] == "verified"

    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "other home"))
    assert train(build(), **LOCAL) == resumed


@pytest.mark.thorough
@pytest.mark.parametrize("stop", [5, 6, 7])  # before, after and between the short batches
def test_an_interrupted_run_of_several_programs_resumes_to_the_same_bits(
    stop: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, steps_run: list[int]
) -> None:
    def train_with_short_batches(**keywords: Any) -> str:
        torch.manual_seed(0)
        model = nn.Sequential(nn.Dropout(0.2), nn.BatchNorm1d(3), nn.Linear(3, 2))
        loader = DataLoader(TensorDataset(X[:11], Y[:11]), 4)
        return train((model, optim.Adam(model.parameters(), lr=0.1)), loader, **LOCAL | keywords)

    def advance_or_stop(runner: Any, step: int, advance: Any = local_run.StepRunner.advance) -> Any:
        if step == stop:
            raise KeyboardInterrupt
        return advance(runner, step)

    with monkeypatch.context() as patch:
        patch.setattr(local_run.StepRunner, "advance", advance_or_stop)
        with pytest.raises(KeyboardInterrupt):
            train_with_short_batches()
    steps_run.clear()
    resumed = train_with_short_batches(certify=tmp_path / "resumed", include_data=True)
    assert steps_run == list(range(stop, 12))
    assert "Step programs: 2" in (tmp_path / "resumed" / "README.md").read_text()
    assert replay(tmp_path / "resumed")["verdict"] == "verified"

    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "other home"))
    assert train_with_short_batches() == resumed


def test_only_equal_inputs_use_a_saved_state_and_a_damaged_one_is_computed_again(steps_run: list[int]) -> None:
    first = train(build(), **LOCAL)
    (state,) = list_states()
    assert train(build(), **LOCAL) == first
    assert len(steps_run) == 12
    assert train(build(), (X + 1, Y), **LOCAL) != first
    assert len(steps_run) == 24

    content = bytearray(state.read_bytes())
    content[-1] ^= 1
    state.write_bytes(content)
    assert train(build(), **LOCAL) == first
    assert len(steps_run) == 36


@pytest.mark.thorough
def test_two_equal_runs_share_their_folder(steps_run: list[int]) -> None:
    objects = build()
    train(objects, **LOCAL)
    held = find_held(objects[0])
    assert held is not None
    task, bundle = held.lineage[0]
    saved_states.prune_states(0)

    first, second = (local_run.LocalRun(bundle, task.spec.seed) for _ in range(2))
    first.metrics_of(3)
    second.metrics_of(3)
    first.metrics_of(6)  # this deletes the file that both have written
    second.state_at(1)
    assert second.finish().result.task == first.finish().result.task == task


@pytest.mark.thorough
def test_saved_states_stay_within_the_limit_and_are_pruned_by_the_cache_command(
    steps_run: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SOLVENT_CACHE_GIB", "0")
    for seed in range(2):
        train(build(seed), **LOCAL)
    (state,) = list_states()
    listed = json.loads(CliRunner().invoke(command, ["cache", "list", "--json"]).stdout)["caches"]
    assert [cache["bytes"] for cache in listed if cache["kind"] == "states"] == [state.stat().st_size]
    assert CliRunner().invoke(command, ["cache", "prune"]).exit_code == 0
    assert not any(saved_states.states_folder().iterdir())


@pytest.mark.thorough
def test_a_disk_that_takes_no_state_does_not_end_the_training(steps_run: list[int]) -> None:
    expected = train(build(), **LOCAL)
    saved_states.prune_states(0)
    saved_states.states_folder().rmdir()
    saved_states.states_folder().touch()
    with pytest.warns(UserWarning, match="cannot be saved"):
        assert train(build(), **LOCAL) == expected


def test_an_unseeded_script_starts_anew_and_says_so(steps_run: list[int], capsys: pytest.CaptureFixture[str]) -> None:
    start_unseeded(1)
    assert train(build(None), **LOCAL) != train(build(None), **LOCAL)
    assert capsys.readouterr().out.count("sets no seed") == 2
    assert not list_states()


@pytest.mark.thorough
def test_a_run_says_that_other_first_weights_keep_it_from_resuming(
    steps_run: list[int], capsys: pytest.CaptureFixture[str]
) -> None:
    for value in (1, 2):
        assert "other first weights" not in capsys.readouterr().out
        objects = build()
        for parameter in objects[0].parameters():
            nn.init.constant_(parameter, value)
        train(objects, steps=2, **LOCAL)
    assert "other first weights" in capsys.readouterr().out
    assert steps_run == [0, 1, 0, 1]


@pytest.mark.thorough
def test_a_local_script_is_confirmed_by_verify_with_task(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    script = tmp_path / "train.py"
    script.write_text(LOOP_SCRIPT)
    runpy.run_path(str(script), run_name="__main__")
    folder = (tmp_path / "model").rename(tmp_path / "published")
    document = replay(folder, "--task", str(script))
    assert document["verdict"] == "verified", document
    assert list_standings(document)["training"] == "checked"
    assert not (tmp_path / "model").exists()


@pytest.mark.thorough
def test_a_cell_that_is_run_twice_is_not_told_to_delete_its_folder(tmp_path: Path) -> None:
    model, _ = build()
    objects = (model, optim.SGD(model.parameters(), lr=0.1))  # one with moments is refused earlier
    train(objects, steps=2, certify=tmp_path / "model", **LOCAL)
    with pytest.raises(InvalidRequest, match=r"would train it further\. To start again, build the model again"):
        train(objects, steps=2, certify=tmp_path / "model", **LOCAL)


@pytest.mark.parametrize(
    ("keywords", "error", "message"),
    [
        ({"request": Request(mode="tolerant")}, InvalidRequest, "always exact"),
        ({"request": Request(start=Start(fine_tunes=bytes(32)))}, InvalidRequest, "leave `start` out"),
        ({"local": 1}, InvalidRequest, "`local` is 1"),
        ({"local": "false"}, DeviceMissing, "unknown device 'false'"),
        ({"local": False}, NodeUnreachable, "With local=True"),
    ],
)
def test_a_refused_call_leaves_the_model(
    keywords: dict[str, Any], error: type[Exception], message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SOLVENT_URL", f"http://127.0.0.1:{reserve_port()}")
    monkeypatch.setattr("solvent.ml.submitter.run.Client", partial(Client, patience=0.0))
    objects = build()
    untrained = digest_weights(objects[0])
    with pytest.raises(error, match=message):
        train(objects, **LOCAL | keywords)
    assert digest_weights(objects[0]) == untrained


def test_a_verification_takes_a_local_call_over(tmp_path: Path, steps_run: list[int]) -> None:
    calls = []

    class Verifier(StandIn):
        def train(self, arguments: Any) -> None:
            calls.append(arguments)

    with standing_in(Verifier()):
        train(build(), local="cuda:99", certify=tmp_path / "model")
    assert (len(calls), steps_run) == (1, [])
    assert not (tmp_path / "model").exists()

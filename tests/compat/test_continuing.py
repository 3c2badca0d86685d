"""A task of release 0.2.0 continues where it stopped, although its loader's batches are now recorded."""

from __future__ import annotations

import json
import os
import runpy
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from torch import nn

import solvent
from solvent.cli.task.main import command
from solvent.ml.capture.compile_file import capture_file
from solvent.ml.submitter import Request, Rule, Start
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.updates import RECORDED_ORDER
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.releases.versions import newest_version
from tests.support.notebook import Notebook
from tests.support.sealed import unpack_release

pytestmark = pytest.mark.story
SOURCE = """
import torch
from torch import nn, optim
from torch.utils.data import DataLoader, RandomSampler, TensorDataset, WeightedRandomSampler

EPOCHS = SOLVENT_EPOCHS = 2
x = torch.arange(60.0).reshape(10, 6) % 7 / 7
y = torch.arange(10) % 3
samples = TensorDataset(x, y)
rows = [(x[row, : 6 - row % 3], y[row]) for row in range(10)]

def pad(batch):
    inputs, targets = zip(*batch)
    return nn.utils.rnn.pad_sequence(list(inputs), batch_first=True), torch.stack(targets)

def DATA():
    return {data}

def build():
    model = nn.Linear(6, 3)
    return model, nn.CrossEntropyLoss(), optim.Adam(model.parameters(), lr=0.1)
"""
LOADERS = {
    "in_order": "DataLoader(samples, 4)",
    "sampler": "DataLoader(samples, 4, sampler=RandomSampler(samples, num_samples=8))",
    "padded": "DataLoader(rows, 4, shuffle=True, collate_fn=pad)",
    "padded_test": "DataLoader(rows[::3], 4, shuffle=True, collate_fn=pad), DataLoader(rows, 4, collate_fn=pad)",
}
"""With ten samples, 0.2.0 counted two steps in an epoch, and a recording has three."""
COMPILE = """
import sys
from pathlib import Path
from solvent.ml.capture.file import capture_file
for file in map(Path, sys.argv[1:]):
    capture_file(file, file.with_suffix(""))
"""


def write_file(folder: Path, name: str, data: str) -> Path:
    file = folder / f"{name}.py"
    file.write_text(SOURCE.format(data=data))
    return file


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with a task file for each loader, and next to each what the real release 0.2.0 compiles it to."""
    folder = tmp_path_factory.mktemp("loaders")
    release = unpack_release("0.2.0", folder / "release")
    sources = [str(write_file(folder, name, data)) for name, data in LOADERS.items()]
    environment = {**os.environ, "PYTHONPATH": str(release), "XDG_DATA_HOME": str(folder / "home")}
    subprocess.run([sys.executable, "-c", COMPILE, *sources], cwd=release, env=environment, check=True)
    return folder


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch, newest_version())) as opened:
        yield opened


def build_request(**start: Any) -> Request:
    return Request(start=Start(**start), price_limit=10)


def settle(notebook: Notebook, source: Any, **start: Any) -> bytes:
    task = notebook.me.submit(source, build_request(**start))
    task.result()
    return task.name


@pytest.fixture
def base(files: Path, notebook: Notebook) -> bytes:
    """A task of 0.2.0 that has trained two of four steps. This machine has none of its files."""
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr("solvent.ml.training.proof.READS_PARTIAL", bytes(8))
        task = settle(notebook, files / "in_order", until=2)
    notebook.move_to("another")
    return task


def describe(spec: TaskSpec) -> tuple[int, int, bool]:
    """Return the first step, the number of steps, and whether the batches are recorded."""
    return spec.first_step, spec.steps, spec.data.order_seed == RECORDED_ORDER


@pytest.mark.parametrize("name", LOADERS)
def test_a_loader_compiles_to_the_training_that_the_release_made_of_it(name: str, files: Path, tmp_path: Path) -> None:
    capture_file(files / f"{name}.py", tmp_path, is_released=name != "padded_test")  # that one is not recorded
    ours, theirs = Bundle.open(tmp_path), Bundle.open(files / name)
    for field in ("train", "data_root", "batch_size", "steps"):
        assert getattr(ours.record, field) == getattr(theirs.record, field), field
    assert ours.scalars == theirs.scalars


def test_a_task_file_continues_in_parts_to_the_state_that_the_release_reaches(
    files: Path, notebook: Notebook, base: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    file = files / "in_order.py"
    third = settle(notebook, file, continues=base, until=3)
    fourth = settle(notebook, notebook.me.compile(file), continues=third)
    expected = settle(notebook, files / "in_order", continues=base)

    ours, theirs = (notebook.client.read(tasks.TASKS, task) for task in (fourth, expected))
    assert describe(ours.spec) == (3, 1, False)
    assert ours.final_root == theirs.final_root
    assert "as release 0.2.0 read this loader" in caplog.text


@pytest.mark.parametrize("words", [("estimate",), ("run",), ("estimate", "--first-step", "2")], ids=" ".join)
def test_commands_train_only_the_remaining_steps(
    words: tuple[str, ...], files: Path, notebook: Notebook, base: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in ("cli.task.estimate", "cli.task.run", "ml.submitter.inputs.local_start"):
        monkeypatch.setattr(f"solvent.{module}.Client", lambda url: nullcontext(notebook.client))
    result = CliRunner().invoke(command, [*words, str(files / "in_order.py"), "--continue", base.hex(), "--json"])
    assert result.exit_code == 0, result.output + str(result.exception)
    assert json.loads(result.stdout)["steps"] == 2


def test_a_run_in_parts_takes_the_task_as_its_first_part(files: Path, notebook: Notebook, base: bytes) -> None:
    file = write_file(notebook.folder, "scored", "DataLoader(samples, 4), DataLoader(samples, 4)")
    parts = list(notebook.me.train(file, Rule(), build_request(continues=base), part=2))
    assert parts[0].task.name == base
    assert sorted(map(describe, notebook.tasks.values())) == [(0, 2, False), (2, 2, False)]


def test_step_0_and_other_batches_start_a_recorded_schedule(
    files: Path, notebook: Notebook, base: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    again = notebook.me.price(files / "in_order.py", build_request(continues=base, first_step=0))
    assert describe(again.spec) == (0, 6, True)
    assert not caplog.text

    weighted = "DataLoader(samples, 4, sampler=WeightedRandomSampler([1.0] * 10, 8))"  # which 0.2.0 refused
    other = notebook.me.price(write_file(notebook.folder, "weighted", weighted), build_request(continues=base))
    assert describe(other.spec) == (0, 4, True)
    assert "It ended at step 2 of 4" in caplog.text


def test_a_compiled_recording_asks_for_its_first_step(files: Path, notebook: Notebook, base: bytes) -> None:
    capture_file(files / "in_order.py", notebook.folder / "compiled")
    with pytest.raises(InvalidRequest, match="give the task file instead"):
        notebook.me.submit(notebook.folder / "compiled", build_request(continues=base))
    assert list(notebook.tasks) == [base]


def test_later_tasks_continue_on_recorded_batches(files: Path, notebook: Notebook) -> None:
    recorded = notebook.me.compile(files / "in_order.py")
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr("solvent.ml.training.proof.READS_PARTIAL", bytes(8))  # as 0.4.0 submits it
        first = settle(notebook, recorded, until=2)
    assert describe(notebook.me.price(recorded, build_request(continues=first)).spec) == (2, 4, True)

    shuffled = settle(notebook, files / "in_order", until=2)
    switched = notebook.me.price(recorded, build_request(continues=shuffled, first_step=2))
    assert describe(switched.spec) == (2, 4, True)


def train(notebook: Notebook, file: Path, base: bytes) -> nn.Module:
    names = runpy.run_path(str(file))
    terms = notebook.terms | {"request": replace(notebook.terms["request"], start=Start(continues=base))}
    return solvent.train(*names["build"](), names["DATA"](), steps=4, **terms)


def test_solvent_train_continues_and_pays_once(files: Path, notebook: Notebook, base: bytes) -> None:
    for _ in range(2):
        train(notebook, files / "in_order.py", base)
    assert sorted(map(describe, notebook.tasks.values())) == [(0, 2, False), (2, 2, False)]


def test_solvent_train_does_not_pay_again_where_0_4_0_restarted(files: Path, notebook: Notebook, base: bytes) -> None:
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(
            "solvent.ml.submitter.train_call.reuse.earlier_releases.shuffled_calls.find_released_base", lambda *_: None
        )
        train(notebook, files / "in_order.py", base)
    train(notebook, files / "in_order.py", base)
    assert sorted(map(describe, notebook.tasks.values())) == [(0, 2, False), (0, 4, True)]

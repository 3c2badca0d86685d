"""A task of release 0.2.0 is not repeated unasked, although its loader's batches are now recorded."""

from __future__ import annotations

import os
import runpy
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import solvent
from solvent.bench.market.harness.in_process import SUBMITTER
from solvent.ml.submitter import Request, Start
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.training.updates import RECORDED_ORDER
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.releases.versions import newest_version
from tests.support.notebook import Notebook
from tests.support.restarts import restart_process
from tests.support.sealed import unpack_release

pytestmark = pytest.mark.story
SOURCE = """
import torch
from torch import nn, optim
from torch.utils.data import DataLoader, TensorDataset

EPOCHS = SOLVENT_EPOCHS = 2
x = torch.arange(60.0).reshape(10, 6) % 7 / 7
y = torch.arange(10) % 3
samples = TensorDataset(x, y)

def DATA():
    return DataLoader(samples, 4)

def build():
    model = nn.Linear(6, 3)
    return model, nn.CrossEntropyLoss(), optim.Adam(model.parameters(), lr=0.1)
"""
"""With ten samples, 0.2.0 counted two steps in an epoch, and a recording has three."""
COMPILE = """
import sys
from pathlib import Path
from solvent.ml.capture.file import capture_file
for file in map(Path, sys.argv[1:]):
    capture_file(file, file.with_suffix(""))
"""


@pytest.fixture(scope="module")
def file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A task file, next to which is the folder that the real release 0.2.0 compiles it to."""
    folder = tmp_path_factory.mktemp("loader")
    release = unpack_release("0.2.0", folder / "release")
    file = folder / "in_order.py"
    file.write_text(SOURCE)
    environment = {**os.environ, "PYTHONPATH": str(release), "XDG_DATA_HOME": str(folder / "home")}
    subprocess.run([sys.executable, "-c", COMPILE, str(file)], cwd=release, env=environment, check=True)
    return file


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch, newest_version())) as opened:
        yield opened


def submit(notebook: Notebook, source: Path, **start: Any) -> solvent.Run:
    request = Request(start=Start(**start), price_limit=10)
    return solvent.submit(source, budget=50, request=request, account=SUBMITTER, node=notebook.client)


@pytest.fixture
def base(file: Path, notebook: Notebook) -> bytes:
    """A task of 0.2.0 that has trained two of four steps. This machine has none of its files."""
    task = submit(notebook, file.with_suffix(""), until=2).result().name
    notebook.move_to("another")
    return task


def describe(spec: TaskSpec) -> tuple[int, int, bool]:
    """Return the first step, the number of steps, and whether the batches are recorded."""
    return spec.first_step, spec.steps, spec.data.order_seed == RECORDED_ORDER


def test_its_task_file_needs_a_first_step_and_its_compiled_folder_resumes(
    file: Path, notebook: Notebook, base: bytes
) -> None:
    with pytest.raises(InvalidRequest, match=r"ended at step 2 of 4.*`first_step`"):
        submit(notebook, file, continues=base)
    assert list(notebook.tasks) == [base]

    submit(notebook, file, continues=base, first_step=3)
    submit(notebook, file.with_suffix(""), continues=base)
    assert sorted(map(describe, notebook.tasks.values())) == [(0, 2, False), (2, 2, False), (3, 3, True)]


def test_solvent_train_needs_a_first_step_and_pays_once(file: Path, notebook: Notebook, base: bytes) -> None:
    def train(first_step: int | None) -> None:
        names = runpy.run_path(str(file))
        request = replace(notebook.terms["request"], start=Start(continues=base, first_step=first_step))
        solvent.train(*names["build"](), names["DATA"](), steps=4, **notebook.terms | {"request": request})

    with pytest.raises(InvalidRequest, match=r"ended at step 2 of 4.*`first_step`"):
        train(None)
    for _ in range(2):
        train(2)
        restart_process()
    assert sorted(map(describe, notebook.tasks.values())) == [(0, 2, False), (2, 2, True)]

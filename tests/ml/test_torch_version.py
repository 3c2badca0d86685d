"""A PyTorch that is newer than the tested ones gets one line of warning, on stderr."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from importlib import metadata
from pathlib import Path

import pytest
import torch
from torch import nn

import solvent
from solvent.ml.capture.trace.standard_step import capture_task
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.torch_version import NEWEST_TESTED, warn_if_torch_is_untested
from solvent.runtime.vm.job import Field

MAJOR, MINOR = NEWEST_TESTED
NEWER = f"{MAJOR}.{MINOR + 1}.0"
EXAMPLE = Path(__file__).resolve().parents[2] / "examples" / "mnist.py"


@pytest.fixture
def pretend(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str], None]]:
    """Sets the version that the installed PyTorch reports."""
    warn_if_torch_is_untested.cache_clear()
    original = metadata.version
    yield lambda version: monkeypatch.setattr(
        metadata, "version", lambda name: version if name == "torch" else original(name)
    )
    warn_if_torch_is_untested.cache_clear()


@pytest.mark.parametrize(
    ("version", "lines"),
    [("2.13.0+cpu", 0), (f"{MAJOR}.{MINOR}.9+cu130", 0), (NEWER, 1), (f"{NEWER}a0+git1", 1), (f"{MAJOR + 1}.0.0", 1)],
)
def test_only_newer_releases_are_warned_of_and_only_once(
    version: str, lines: int, pretend: Callable[[str], None], caplog: pytest.LogCaptureFixture
) -> None:
    pretend(version)
    warn_if_torch_is_untested()
    warn_if_torch_is_untested()
    assert [version in line for line in caplog.messages] == [True] * lines


@pytest.mark.extended
def test_train_warns_before_anything_can_fail(pretend: Callable[[str], None], caplog: pytest.LogCaptureFixture) -> None:
    pretend(NEWER)
    model = nn.Linear(2, 2)
    with pytest.raises(InvalidRequest):
        solvent.train(model, None, torch.optim.SGD(model.parameters()), (), steps=1, epochs=1)
    assert NEWER in caplog.text


def test_capturing_warns(pretend: Callable[[str], None], caplog: pytest.LogCaptureFixture) -> None:
    pretend(NEWER)
    model, fields = nn.Linear(2, 2), (Field("x", "f32", (2,)), Field("y", "i32", ()))
    capture_task(model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters()), fields, batch_size=2, steps=1)
    assert caplog.text.count(NEWER) == 1


@pytest.mark.extended
@pytest.mark.thorough
def test_the_command_line_warns_in_one_line_beside_its_json(tmp_path: Path) -> None:
    (tmp_path / f"torch-{NEWER}.dist-info").mkdir()
    (tmp_path / f"torch-{NEWER}.dist-info" / "METADATA").write_text(f"Name: torch\nVersion: {NEWER}\n")
    command = [sys.executable, "-m", "solvent.cli.main", "task", "run", str(EXAMPLE), "--steps", "2", "--json"]
    environment = {**os.environ, "PYTHONPATH": str(tmp_path)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
    assert json.loads(done.stdout)["root"]
    assert done.stderr.splitlines() == [
        f"Warning: Solvent is tested with PyTorch up to {MAJOR}.{MINOR}, and this is {NEWER}; "
        f"if a model is refused, try `pip install 'torch=={MAJOR}.{MINOR}.*'`."
    ]

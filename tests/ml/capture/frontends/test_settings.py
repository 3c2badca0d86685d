"""Top-level names of a task file: Solvent's settings, and the user's own names that are spelt the same."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from torch import nn, optim

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.frontends import task_file
from solvent.ml.capture.frontends.settings import PREFIX, RESERVED, SHARED, TaskFile
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.submitter.errors import CaptureFailed
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import run_locally
from tests.compat.sources import find_settings
from tests.compat.surface import DATA, load_surface

TASK = (DATA / "task.py").read_text("utf-8")
RECORDED = json.loads((DATA / "task-files.json").read_text("utf-8"))
"""Lines added to that file, and the root to which each release trained it; null where it refused the file."""


def read(**namespace: Any) -> tuple[dict[str, Any], list[str]]:
    """The shared names that are settings in a file with a model of three layers, and the warnings."""
    model, warnings = nn.Sequential(nn.Linear(2, 4), nn.ReLU(), nn.Linear(4, 2)), list[str]()
    built = model, nn.MSELoss(), optim.SGD(model.parameters())
    names = TaskFile(namespace, warnings.append).read_built(built, ["x", "y"])
    return {name: names[name] for name in SHARED if name in names}, warnings


def training_step(model: Any, loss: Any, optimizer: Any, x: Any, y: Any) -> None:
    """Has the signature of a task file's step."""


def test_new_settings_start_with_the_prefix() -> None:
    facts = load_surface("0.7.0")["exact"]
    released = {name.split()[-1] for name in facts if name.startswith("task file setting ")}
    plain = {name for name in released if not name.startswith(PREFIX)}
    assert {*RESERVED, *SHARED} == plain, f"these lists are closed: start a new setting with {PREFIX}"
    new = find_settings(Path(task_file.__file__).parent) - released
    assert all(name.startswith(PREFIX) for name in new), f"start with {PREFIX}: {new}"


def test_the_capture_sees_no_other_names_of_a_file() -> None:
    assert TaskFile({"STEPS": 5, "WARMUP": 3, "SOLVENT_WARMUP": 4}, print).names == {"STEPS": 5, "SOLVENT_WARMUP": 4}


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("EPOCHS", 10),
        ("FEATURES", 2),
        ("FEATURES", "0"),
        ("MAPPED", True),
        ("QUICK_GELU", True),
        ("COMPARE", False),
        ("SCHEDULE_INTERVAL", "epoch"),
        ("step", training_step),
    ],
)
def test_a_name_with_two_readings_is_the_setting_until_the_file_decides(name: str, value: Any) -> None:
    prefixed = PREFIX + name.upper()
    assert read(**{name: value})[0] == {name: value}
    assert read(**{name: value, prefixed: None}) == ({}, [])
    assert read(**{name: "my own", prefixed: value}) == ({name: value}, [])


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("EPOCHS", 0.5),
        ("EPOCHS", 0),
        ("EPOCHS", [1, 2]),
        ("FEATURES", 3),
        ("FEATURES", ["age", "height"]),
        ("FEATURES", "pixels"),
        ("MAPPED", {"cat": 0}),
        ("QUICK_GELU", nn.GELU()),
        ("COMPARE", ["sgd"]),
        ("SCHEDULE_INTERVAL", 5),
        ("step", lambda number: 0.1),
        ("step", lambda low, high, count: 0.1),
    ],
)
def test_a_value_that_cannot_be_the_setting_is_the_users_own(name: str, value: Any) -> None:
    found, (warning,) = read(**{name: value})
    assert not found
    assert "as your own name" in warning


def test_an_unambiguous_name_gives_no_warning() -> None:
    assert read(step=19, TARGET=0.95, MAPPED=False, COMPARE=True, FEATURES=None) == ({}, [])
    of_a_table = {"TARGET": "price", "EPOCHS": 3, "MAPPED": True, "step": training_step}
    assert read(DATA="prices.csv", **of_a_table) == (of_a_table, [])
    assert read(**of_a_table) == (of_a_table, [])


@pytest.mark.parametrize(("name", "effect"), [("EPOCHS", "STEPS is ignored"), ("FEATURES", "is frozen")])
def test_a_number_that_may_be_the_users_own_gets_a_warning(name: str, effect: str) -> None:
    _, (warning,) = read(STEPS=20, **{name: 2})
    assert effect in warning
    assert f"add {PREFIX}{name} = None" in warning


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["", "EPOCHS = 10", "TARGET = 0.95"])
@pytest.mark.parametrize("lines", RECORDED)
def test_a_file_trains_to_the_bits_of_the_release_that_took_it(lines: str, tmp_path: Path) -> None:
    def train(more: str = "") -> tuple[str, list[str]]:
        warnings: list[str] = []
        (tmp_path / "task.py").write_text(f"{TASK}\n{lines}\n{more}\n")
        capture_file(tmp_path / "task.py", tmp_path / "out", on_warning=warnings.append)
        return run_locally(Bundle.open(tmp_path / "out"), 0, 1, lambda *_: None)[0].hex(), warnings

    first, second = RECORDED[lines]["0.1.0"], RECORDED[lines]["0.2.0"]
    if "CLIP_NORM" in lines:  # which a file with a step must not have
        with pytest.raises(TaskFileError, match="CLIP_NORM"):
            train()
        assert train("SOLVENT_STEP = None") == (first, [])
        return
    root, _ = train()
    if lines == "FEATURES = 2":  # PyTorch computes the features, and its last bits depend on the CPU
        assert set(Bundle.open(tmp_path / "out").home) == {"0.weight", "0.bias"}
    else:
        assert root == (second or first)
    if root != first:
        own_names = [f"{PREFIX}{name.upper()} = None" for name in SHARED]
        assert train("\n".join(own_names)) == (first, [])


@pytest.mark.extended
def test_warnings_leave_the_captures_process_even_if_it_fails(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    file = tmp_path / "task.py"
    file.write_text(f"{TASK}\nEPOCHS = 1\ndef step(a, b, c, d):\n    return a + b + c\n")
    with pytest.raises(CaptureFailed, match=r"^step\(a: Sequential.* raised an error"):
        capture(file, tmp_path / "out")
    (warning,) = caplog.messages
    assert warning.startswith(f"Warning: {file}: EPOCHS = 1 is read as a Solvent setting")


@pytest.mark.extended
@pytest.mark.thorough
def test_a_warning_is_on_stderr_and_leaves_json_alone(tmp_path: Path) -> None:
    (tmp_path / "task.py").write_text(f"{TASK}\nEPOCHS = 10\n")
    words = [Path(sys.executable).with_name("solvent"), "task", "compile", "task.py", "--json"]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert json.loads(done.stdout)["steps"] == 40
    assert "Warning: task.py: EPOCHS = 10 is read as a Solvent setting" in done.stderr

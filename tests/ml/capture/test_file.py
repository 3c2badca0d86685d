"""A user's task file in every way in which it can be wrong: one clear message, never a traceback through Solvent."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from solvent.ml.capture import compile_file as program
from solvent.ml.capture.host.child_process import find_reason
from solvent.ml.training.bundle import Bundle

DATA = """
import numpy as np
from torch import nn, optim
def DATA():
    x = np.arange(240, dtype="float32").reshape(40, 6) / 240
    y = (np.arange(40) % 3).astype("int32")
    return {"x": x[:30], "y": y[:30]}, {"x": x[30:], "y": y[30:]}
BATCH_SIZE, STEPS = 10, 5
"""
BUILD = """
def build():
    model = nn.Sequential(nn.Linear(6, 4), nn.ReLU(), nn.Linear(4, 3))
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.1)
"""


def capture_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, *options: str) -> str:
    """What the program says about a task file; empty when it is captured."""
    file = tmp_path / "mine.py"
    file.write_text(text)
    monkeypatch.setattr("sys.argv", ["capture_file", str(file), str(tmp_path / "bundle"), *options])
    try:
        program.main()
    except SystemExit as end:
        return find_reason(1, str(end.code))
    return ""


def test_a_task_file_may_also_be_a_script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    main = "if __name__ == '__main__':\n    solvent.train(model, budget=1)\n"
    assert capture_error(tmp_path, monkeypatch, DATA + BUILD + main) == ""


def test_a_plain_task_file_is_captured(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert capture_error(tmp_path, monkeypatch, DATA + BUILD) == ""
    assert (tmp_path / "bundle" / "bundle.task").is_file()


@pytest.mark.parametrize(
    "call",
    ["from solvent import train; train()", "from solvent import train as fit; fit()", "import solvent as s; s.train()"],
)
def test_a_script_is_recognised_by_its_imports(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, call: str) -> None:
    script = f"raise SystemExit('it ran')\n{call}\n"
    assert "is a script that calls solvent.train" in capture_error(tmp_path, monkeypatch, script)


@pytest.mark.parametrize("line", ["", "x = 1  # build the model", "'We build a model.'", "tokenizer.build()"])
def test_a_script_is_refused_before_it_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str) -> None:
    script = f"raise SystemExit('it ran')\n{line}\nsolvent.train(model, loss, optimizer, data, budget=1)\n"
    assert "is a script that calls solvent.train" in capture_error(tmp_path, monkeypatch, script)


def test_a_model_is_scored_on_no_more_samples_at_once_than_a_step_has(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert capture_error(tmp_path, monkeypatch, DATA + BUILD, "--batch-size", "4") == ""
    assert Bundle.open(tmp_path / "bundle").record.evaluation_batch == 4  # more might not fit into the memory


SCHEDULED = (
    DATA
    + """
def build():
    model = nn.Sequential(nn.Linear(6, 4), nn.Linear(4, 3))
    groups = [{"params": model[0].parameters(), "lr": 0.5}, {"params": model[1].parameters()}]
    optimizer = optim.SGD(groups, lr=0.1, momentum=0.9)
    return model, nn.CrossEntropyLoss(), optimizer, optim.lr_scheduler.SCHEDULER
"""
)


def test_a_scheduler_is_precomputed_for_every_group(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    text = SCHEDULED.replace("SCHEDULER", "StepLR(optimizer, 2, 0.5)")
    assert capture_error(tmp_path, monkeypatch, text) == ""
    bundle = Bundle.open(tmp_path / "bundle")
    assert bundle.record.scalar_names == ("lr", "lr.1")
    table = np.frombuffer(bundle.scalars, "<f4").reshape(5, 2)
    assert np.allclose(table, [[0.5, 0.1], [0.5, 0.1], [0.25, 0.05], [0.25, 0.05], [0.125, 0.025]])


def test_a_schedule_that_follows_from_the_files_steps_is_stretched_to_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    falling = "LEARNING_RATES = lambda step: 1 - step / STEPS"
    assert capture_error(tmp_path, monkeypatch, DATA + falling + BUILD, "--steps", "10") == ""
    bundle = Bundle.open(tmp_path / "bundle")
    assert bundle.record.steps == 10
    assert np.allclose(np.frombuffer(bundle.scalars, "<f4"), [1 - step / 10 for step in range(10)])


@pytest.mark.parametrize(
    ("scheduler", "words"),
    [
        ("ReduceLROnPlateau(optimizer)", "ReduceLROnPlateau is not a schedule"),
    ],
)
def test_a_schedule_that_is_no_table_of_rates_is_refused(
    scheduler: str, words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert words in capture_error(tmp_path, monkeypatch, SCHEDULED.replace("SCHEDULER", scheduler))


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (DATA, "no function build()"),
        (DATA + "STEPS = 0" + BUILD, "STEPS must be a positive integer"),
        (DATA + "STEPS = 'many'" + BUILD, "STEPS must be a positive integer, got 'many'"),
        (DATA + "BATCH_SIZE = 2.5" + BUILD, "BATCH_SIZE must be a positive integer, got 2.5"),
        (DATA + "BATCH_SIZE = 31" + BUILD, "batch size 31"),
        (DATA + "STEPS = 2**40" + BUILD, "got 1099511627776"),
        (DATA + "LEARNING_RATES = [0.1]" + BUILD, "1 rates for 5 steps"),
        (DATA + "LEARNING_RATES = [(0.1, 0.2)] * 5" + BUILD, "2 learning rates for 1 parameter groups"),
        (DATA + "LEARNING_RATES = ['fast'] * 5" + BUILD, "LEARNING_RATES must be a sequence of numbers"),
        (DATA + "def build():\n    return nn.Linear(6, 3)", "build() returned (Linear)"),
        (
            DATA + "def build():\n    pair = nn.Linear(6, 3), nn.Linear(3, 6)\n"
            "    return pair, nn.MSELoss(), [optim.SGD(model.parameters()) for model in pair]",
            "define a step() function",
        ),
        (DATA + "DATA = 'no-such-folder'" + BUILD, "there is no file or folder"),
        (DATA + "DATA = 7" + BUILD, "DATA is int"),
        (DATA + "import sys; sys.exit(0)" + BUILD, "exited (exit code 0)"),
        (DATA.replace("x[30:]", "x[31:]") + BUILD, "same number of samples"),
    ],
)
def test_a_missing_or_wrong_definition_is_reported(
    text: str, words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    message = capture_error(tmp_path, monkeypatch, text)
    assert words in message
    assert "\n" not in message


def test_a_layer_without_a_definition_is_named_with_the_users_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = (DATA + BUILD).replace("nn.ReLU()", "nn.RReLU()")
    line = next(number for number, words in enumerate(text.splitlines(), 1) if "RReLU" in words)
    assert f"mine.py:{line}, layer 1 (RReLU)" in capture_error(tmp_path, monkeypatch, text)


def test_a_shape_mismatch_is_reported_in_one_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    message = capture_error(tmp_path, monkeypatch, (DATA + BUILD).replace("nn.Linear(6, 4)", "nn.Linear(5, 4)"))
    assert "layer 0 (Linear): tracing it raised RuntimeError" in message
    assert "\n" not in message
    assert capfd.readouterr().err == ""


@pytest.mark.parametrize(("broken", "words"), [("(", "SyntaxError"), ("nn.Nonsense()", "no attribute 'Nonsense'")])
def test_a_traceback_starts_at_the_task_file(
    broken: str, words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    message = capture_error(tmp_path, monkeypatch, DATA + broken + BUILD)
    assert words in message
    assert 'mine.py", line' in message
    assert "ml/capture/compile_file.py" not in message


@pytest.mark.extended
def test_a_table_is_trained_on_and_its_target_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rows = "".join(f"{row / 7:.3f};{row % 3};{'yes' if row % 2 else 'no'}\n".replace(".", ",") for row in range(60))
    (tmp_path / "table.csv").write_text(f"size;rooms;sold\n{rows}")
    text = "from torch import nn, optim\nDATA, BATCH_SIZE, STEPS = 'table.csv', 8, 3\n" + BUILD
    assert capture_error(tmp_path, monkeypatch, text.replace("nn.Linear(6, 4)", "nn.Linear(2, 4)")) == ""
    bundle = Bundle.open(tmp_path / "bundle")
    assert bundle.data_note == "the target is 'sold' (0 no, 1 yes)"
    assert (bundle.record.samples, bundle.record.test_samples) == (48, 12)


@pytest.mark.extended(except_cases=["lambda: ({}, {})"])
@pytest.mark.parametrize("given", ["{}", "lambda: {}", "lambda: ({}, {})"])
def test_a_loader_sets_the_batch_size(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, given: str) -> None:
    text = DATA.replace("BATCH_SIZE, STEPS = 10, 5", "STEPS = 5") + BUILD
    text += """
import torch
from torch.utils.data import DataLoader, TensorDataset
loader = DataLoader(TensorDataset(torch.rand(40, 6), torch.arange(40) % 3), batch_size=7)
"""
    text += "DATA = " + given.replace("{}", "loader")
    assert capture_error(tmp_path, monkeypatch, text) == ""
    assert Bundle.open(tmp_path / "bundle").record.batch_size == 7

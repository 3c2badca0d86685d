"""A comparison with PyTorch is made once for each thing that could change its outcome."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from solvent.ml.capture import compile_file
from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.stages import compare as compare_stage
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.training.bundle import Bundle
from tests.ml.capture.by_hand import compiled

SOURCE = """
import numpy as np
from torch import nn, optim
DATA = {"x": np.arange(40, dtype="float32").reshape(20, 2) / 40, "y": np.arange(20) % 2}
BATCH_SIZE, STEPS = 5, 9
def build():
    model = nn.Linear(2, 2)
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.1)
"""


@pytest.fixture
def comparisons(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """One entry for each comparison that was really made."""
    made: list[int] = []
    compare = compare_stage.compare_training

    def count(*arguments: Any) -> int:
        made.append(compare(*arguments))
        return made[-1]

    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))
    (tmp_path / "first.py").write_text(SOURCE)
    capture_file(tmp_path / "first.py", tmp_path / "out")  # loads what a process of its own would have loaded
    monkeypatch.setattr(compare_stage, "compare_training", count)
    return made


@pytest.mark.extended
def test_the_same_file_is_compared_once(tmp_path: Path, comparisons: list[int]) -> None:
    source = tmp_path / "mine.py"
    source.write_text(SOURCE)
    for number in range(2):
        capture_file(source, tmp_path / f"out{number}")
        assert Bundle.open(tmp_path / f"out{number}").compared_steps == 5
    assert comparisons == [5]


@pytest.mark.extended
def test_any_change_that_may_affect_the_outcome_repeats_the_comparison(tmp_path: Path, comparisons: list[int]) -> None:
    source = tmp_path / "mine.py"
    source.write_text(SOURCE)
    capture_file(source, tmp_path / "out")
    os.utime(source, (0, 0))  # as after an edit that leaves the programs as they are
    capture_file(source, tmp_path / "out")
    capture_file(source, tmp_path / "out", steps=8)
    source.write_text(SOURCE.replace("/ 40,", "/ 50,"))
    capture_file(source, tmp_path / "out")
    assert len(comparisons) == 4


def test_input_that_no_file_holds_is_compared_every_time(tmp_path: Path, comparisons: list[int]) -> None:
    names: dict[str, Any] = {}
    exec(SOURCE, names)
    for _ in range(2):
        compile_file.capture_names(names, tmp_path, tmp_path / "out")
    assert (len(comparisons), np.min(comparisons)) == (2, 5)


class LateTemperature(nn.Linear):
    def __init__(self, temperature: float) -> None:
        torch.manual_seed(0)
        super().__init__(2, 2)
        self.temperature = temperature
        self.calls = 0

    def forward(self, x: Tensor) -> Tensor:
        self.calls += 1
        return super().forward(x) / (self.temperature if self.calls > 100 else 1)


@pytest.mark.extended
def test_a_scripts_baseline_does_not_vouch_for_a_variant_with_the_same_program(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.modules["__main__"], "__file__", __file__, raising=False)
    data = {"x": torch.arange(40.0).reshape(20, 2) / 40, "y": torch.arange(20) % 2}
    for _ in range(2):  # the first imports more files
        assert compiled(tmp_path, LateTemperature(1), data, nn.CrossEntropyLoss()).compared_steps
    with pytest.raises(DifferentTraining, match="calls of LateTemperature is Python state"):
        compiled(tmp_path, LateTemperature(2), data, nn.CrossEntropyLoss())

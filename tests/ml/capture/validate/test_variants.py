"""Two trainings may compile to the same program, although only one of them does what that program does."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.training.bundle import Bundle

SOURCE = """
import os

import torch
from torch import nn, optim

DATA = {"x": torch.arange(40.0).reshape(20, 2) / 40, "y": torch.arange(20) % 2}
BATCH_SIZE, STEPS = 5, 200

class LateTemperature(nn.Linear):
    def __init__(self):
        super().__init__(2, 2)
        self.temperature = int(os.environ["TEMPERATURE"])
        self.calls = 0

    def forward(self, x):
        self.calls += 1
        return super().forward(x) / (self.temperature if self.calls > 100 else 1)

def build():
    model = LateTemperature()
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.1)
"""


@pytest.mark.extended
def test_a_baseline_does_not_vouch_for_a_variant_of_its_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    source = tmp_path / "task.py"
    source.write_text(SOURCE)
    monkeypatch.setenv("TEMPERATURE", "1")
    for _ in range(2):  # the first imports more modules
        capture_file(source, tmp_path / "baseline")
    assert Bundle.open(tmp_path / "baseline").compared_steps

    monkeypatch.setenv("TEMPERATURE", "2")
    with pytest.raises(DifferentTraining, match="calls of LateTemperature is Python state"):
        capture_file(source, tmp_path / "variant")

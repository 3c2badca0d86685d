"""A trainer that exceeds a limit is refused at the start of its dry run."""

from __future__ import annotations

from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.utils.data import Dataset
from transformers import Trainer, TrainingArguments

from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.trace import program_size
from solvent.ml.capture.trace.program_size import ProgramTooLarge
from solvent.ml.samples.forecast import RecordingTooLarge
from tests.finetuning import tiny

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]


class Sequences(Dataset[Any]):
    def __init__(self, shape: tuple[int, int]) -> None:
        self.shape = shape
        self.reads = 0

    def __len__(self) -> int:
        return 1000

    def __getitem__(self, row: int) -> dict[str, Tensor]:
        self.reads += 1
        return {"x": torch.rand(self.shape)}


class Recurrent(nn.RNN):
    def forward(self, x: Tensor) -> dict[str, Tensor]:
        return {"loss": super().forward(x)[0].square().mean()}


def build_trainer(length: int, width: int, updates: int) -> Trainer:
    torch.manual_seed(0)
    model = tiny.as_pretrained(Recurrent(width, 2, batch_first=True))
    arguments = TrainingArguments("out", max_steps=updates, save_strategy="no", use_cpu=True)
    return Trainer(model, arguments, train_dataset=Sequences((length, width)))


def test_batches_beyond_the_disk_are_refused_at_the_first_update() -> None:
    trainer = build_trainer(length=2, width=20_000, updates=10**9)
    with pytest.raises(RecordingTooLarge, match="1,000,000,000 updates"):
        find_loop(trainer).record()
    assert trainer.train_dataset.reads < 50


def test_a_long_sequence_is_refused_at_the_first_update(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program_size, "MAX_NODES", 400)
    monkeypatch.setattr(program_size, "MAX_EXACT_NODES", 400)
    trainer = build_trainer(length=60, width=2, updates=1000)
    with pytest.raises(ProgramTooLarge, match="the RNN over 60 steps"):
        find_loop(trainer).record()
    assert trainer.train_dataset.reads < 50


@pytest.mark.thorough
def test_a_sequence_that_is_measured_and_fits_trains_as_any_other(monkeypatch: pytest.MonkeyPatch) -> None:
    unmeasured, measured = (build_trainer(length=20, width=2, updates=3) for _ in range(2))
    tiny.train_locally(unmeasured)
    monkeypatch.setitem(program_size.USUAL_STEP_NODES, "RNN", program_size.MAX_NODES)
    tiny.train_locally(measured)
    assert measured.state.global_step == 3
    assert all(map(torch.equal, measured.model.parameters(), unmeasured.model.parameters()))

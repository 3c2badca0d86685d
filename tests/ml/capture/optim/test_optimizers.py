"""Every optimizer of `torch.optim` trains as PyTorch does, whatever its options, or is refused with the way round."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.optim.optimizers import UnsupportedOptimizer
from solvent.ml.training.bundle import Bundle

TEMPLATE = """
import numpy as np
from torch import nn, optim

BATCH_SIZE, STEPS = 8, 20

def DATA():
    rng = np.random.default_rng(0)
    return {{"x": rng.random((64, 12), dtype=np.float32), "label": rng.integers(0, 4, 64, dtype=np.int32)}}, None

def build():
    model = nn.Sequential(nn.Linear(12, 8), nn.Tanh(), nn.Linear(8, 4))
    matrices, others = [model[0].weight, model[2].weight], [model[0].bias, model[2].bias]
    optimizer = optim.{}
    return model, nn.CrossEntropyLoss(), optimizer{}
"""


def compared(folder: Path, optimizer: str, schedule: str = "") -> int:
    file = folder / "mine.py"
    file.write_text(TEMPLATE.format(optimizer, schedule))
    capture_file(file, folder / "out")
    return Bundle.open(folder / "out").compared_steps


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["Rprop(model.parameters())", "Muon(matrices)"])
@pytest.mark.parametrize(
    "optimizer",
    [
        "SGD(model.parameters(), momentum=0.9, dampening=0.3, weight_decay=0.1)",
        "SGD(model.parameters(), maximize=True)",
        "Adam(model.parameters(), maximize=True, amsgrad=True, fused=True)",
        "AdamW(model.parameters(), capturable=True)",
        "AdamW([{'params': matrices, 'weight_decay': 0.1}, {'params': others, 'weight_decay': 0.0, 'lr': 0.1}])",
        "Adafactor(model.parameters(), maximize=True)",
        "Adadelta(model.parameters(), weight_decay=0.1)",
        "ASGD(model.parameters(), lr=0.1, t0=1, lambd=0.01, weight_decay=0.1)",
        "Rprop(model.parameters())",
        "Muon(matrices)",
        "Muon(matrices, nesterov=False, weight_decay=0, adjust_lr_fn='match_rms_adamw')",
    ],
)
def test_an_optimizer_trains_as_in_pytorch(optimizer: str, tmp_path: Path) -> None:
    assert compared(tmp_path, optimizer) == 5


@pytest.mark.extended(except_cases=["Adadelta(model.parameters())"])
@pytest.mark.parametrize("optimizer", ["Adadelta(model.parameters())", "Rprop(model.parameters())", "Muon(matrices)"])
def test_an_optimizer_with_a_schedule_trains_as_in_pytorch(optimizer: str, tmp_path: Path) -> None:
    assert compared(tmp_path, optimizer, ", optim.lr_scheduler.LinearLR(optimizer, 0.1, total_iters=15)") == 5


@pytest.mark.parametrize(
    ("optimizer", "words"),
    [
        ("LBFGS(model.parameters())", "depends on the data.*use Adam$"),
        ("SparseAdam(matrices)", "sparse=False.*use Adam"),
    ],
)
def test_unsupported_optimizers_are_refused_with_the_reason(optimizer: str, words: str, tmp_path: Path) -> None:
    with pytest.raises(UnsupportedOptimizer, match=words):
        compared(tmp_path, optimizer)

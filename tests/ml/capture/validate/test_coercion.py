"""Unambiguous mismatches in a user's input are fixed; others are refused or reported."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
import torch
from torch import nn, optim

from solvent.ml.capture.compile_file import capture_names
from solvent.ml.capture.user_step.modes import training_mode
from solvent.ml.training.bundle import Bundle
from solvent.runtime.errors import SolventError

X, Y = np.arange(48, dtype=np.float32).reshape(16, 3) / 48, np.arange(16) % 2
BYTES = (X * 48).astype(np.uint8)


def compiled(folder: Path, data: Any, model: nn.Module, loss: Any, *more: Any, **names: Any) -> Bundle:
    parts = (model, loss, *(more or [optim.SGD(model.parameters())]))
    capture_names({"DATA": data, "build": lambda: parts, "BATCH_SIZE": 4, "STEPS": 8, **names}, folder, folder)
    return Bundle.open(folder)


@pytest.mark.parametrize(
    ("data", "outputs", "loss", "target"),
    [
        (pd.DataFrame(X).assign(price=Y * 9), 1, nn.MSELoss(), ("price", "f32", (1,))),
        ((BYTES.astype(np.int64), Y.astype(np.float64)), 2, nn.CrossEntropyLoss(), ("target", "i32", ())),
        ({"label": Y[:, None].astype(np.uint8), "x": X}, 2, nn.CrossEntropyLoss(), ("label", "u8", ())),
    ],
)
def test_data_are_cast_to_the_types_that_model_and_loss_take(
    data: Any, outputs: int, loss: Any, target: Any, tmp_path: Path
) -> None:
    bundle = compiled(tmp_path, data, nn.Linear(3, outputs), loss)
    last = bundle.record.fields[-1]
    assert (bundle.compared_steps, (last.name, last.dtype, last.shape)) == (5, target)


class Scaling(nn.Linear):
    def forward(self, x: torch.Tensor) -> torch.Tensor:
        return super().forward(x.float() / 255)


@pytest.mark.parametrize(
    ("data", "model", "loss", "words"),
    [
        ((X, Y), nn.Linear(3, 1), lambda out, y: (out - y.float()).abs().mean(), r"shapes \[4, 1\] and \[4\]"),
        ((BYTES, Y), Scaling(3, 2), nn.CrossEntropyLoss(), "input is uint8"),
        ((X, Y[:, None] * 2 - 1), nn.Linear(3, 1), nn.BCEWithLogitsLoss(), r"target\[0, 0\] is -1: .* from 0 to 1"),
        ((X, Y), nn.LazyLinear(2), nn.CrossEntropyLoss(), "lazy layers"),
        (X, nn.Linear(3, 3), nn.MSELoss(), r"DATA = \(x, x\)"),
    ],
)
def test_a_likely_mistake_is_refused(data: Any, model: nn.Module, loss: Any, words: str, tmp_path: Path) -> None:
    with pytest.raises(SolventError, match=words):
        compiled(tmp_path, data, model, loss)


@pytest.mark.filterwarnings("ignore:.*torch.jit")
def test_torchscript_is_refused_with_a_workaround(tmp_path: Path) -> None:
    model = torch.jit._script.script(nn.Linear(3, 2))  # PyTorch 2.16 no longer exports it
    with pytest.raises(SolventError, match=r"TorchScript .* model\.load_state_dict"):
        compiled(tmp_path, (X, Y), model, nn.CrossEntropyLoss())


class Joining(nn.Linear):
    """Gets a dictionary, joins whole numbers with fractions, and is trained for quantisation."""

    def forward(self, batch: Any) -> torch.Tensor:
        scores = super().forward(torch.cat([batch["x"], batch["kind"]], 1))
        return torch.fake_quantize_per_tensor_affine(scores, 0.05, 3, -8, 7)


class Slope(nn.Linear):
    """Predicts a gradient by its input, as models of physics do."""

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        return torch.autograd.grad(super().forward(x.requires_grad_()).tanh().sum(), x, create_graph=True)[0]


@pytest.mark.parametrize(
    ("data", "model"), [({"x": X, "label": Y, "kind": Y[:, None]}, Joining(4, 2)), ((X, Y), Slope(3, 2))]
)
def test_other_idioms_train_as_in_pytorch(data: Any, model: nn.Module, tmp_path: Path) -> None:
    loss_last = (optim.SGD(model.parameters(), lr=0.1), nn.CrossEntropyLoss())
    assert compiled(tmp_path, data, model, None, build=lambda: (model, *loss_last)).compared_steps == 5


def test_an_optimizer_with_existing_state_is_refused(tmp_path: Path) -> None:
    model = nn.Linear(3, 2)
    optimizer = optim.Adam(model.parameters())
    model(torch.ones(3)).sum().backward()
    optimizer.step()
    with pytest.raises(SolventError, match="Adam has state"):
        compiled(tmp_path, (X, Y), model, nn.CrossEntropyLoss(), optimizer)


@pytest.mark.extended
def test_the_same_objects_give_the_same_task_again_and_a_schedule_says_what_it_counts(tmp_path: Path) -> None:
    model = nn.Linear(3, 2)
    optimizer = optim.SGD(model.parameters(), lr=1.0)
    given = ((X, Y), model, nn.CrossEntropyLoss(), optimizer, optim.lr_scheduler.MultiStepLR(optimizer, [2], 0.5))
    with pytest.raises(SolventError, match=r"MultiStepLR has a length of 2, .* 3 epochs and 12 steps"):
        compiled(tmp_path, *given, EPOCHS=3)
    first = compiled(tmp_path / "first", *given, EPOCHS=3, SCHEDULE_INTERVAL="epoch")
    model(torch.ones(3)).sum().backward()
    again = compiled(tmp_path / "again", *given, EPOCHS=3, SCHEDULE_INTERVAL="epoch")
    assert again.record == first.record
    assert np.frombuffer(again.scalars, "<f4").tolist() == [1.0] * 8 + [0.5] * 4


def test_possibly_unintended_settings_are_noted(tmp_path: Path) -> None:
    model = nn.Sequential(nn.Dropout().eval(), nn.Linear(3, 3))
    optimizer = optim.SGD(model.parameters(), lr=1.0)
    optim.lr_scheduler.LinearLR(optimizer, 0.25)
    note = compiled(tmp_path, {"y": BYTES, "x": BYTES}, model, nn.MSELoss(), optimizer).comparison_note
    for words in ("stays in eval(): 0", "rate stays 0.25", "y is the model's input and x", "uint8 inputs (y)"):
        assert words in note


def test_an_overridden_train_method_is_respected() -> None:
    class Freezing(nn.Sequential):
        def train(self, mode: bool = True) -> Any:
            return super().train(mode)[0].eval()

    model = Freezing(nn.BatchNorm1d(3), nn.Dropout())
    with training_mode(model):
        assert [layer.training for layer in model] == [False, True]

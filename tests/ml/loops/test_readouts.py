"""A row's value that a loop has turned into a Python number stays out of a folder without data."""

from __future__ import annotations

import json
import math
import struct
from base64 import b64decode
from collections.abc import Callable
from pathlib import Path

import pytest
import torch
from torch import Tensor, nn

import solvent
from solvent.ml.loops.errors import LoopRefused
from solvent.ml.loops.readouts import Readouts
from tests.ml.loops.own_loops import assert_certifies, copy_weights, descend

SECRET = float(torch.tensor(0.7312345))
Use = Callable[[Tensor, Tensor], Tensor]


class Model(nn.Linear):
    def __init__(self, use: Use) -> None:
        super().__init__(2, 2)
        self.use = use

    def forward(self, rows: Tensor) -> Tensor:
        return self.use(super().forward(rows), rows)


def train(use: Use, folder: Path, include_data: bool = False) -> Model:
    torch.manual_seed(0)
    model = Model(use)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    with solvent.record(model, optimizer, certify=folder, include_data=include_data):
        descend(optimizer, model(torch.tensor([[SECRET, 1.0], [2.0, 3.0]])).square().mean())
    return model


def has_number(folder: Path, number: float) -> bool:
    evidence = json.loads((folder / "certificate.json").read_text())["predicate"]["evidence"]
    files = [b64decode(evidence), *(path.read_bytes() for path in folder.rglob("*") if path.is_file())]
    return any(struct.pack(form, number) in file for file in files for form in ("<f", ">f"))


@pytest.mark.extended
@pytest.mark.parametrize(
    ("use", "number", "is_published"),
    [
        (lambda hidden, _: hidden * SECRET, SECRET, True),
        (lambda hidden, rows: hidden * float(rows[0, 0]), SECRET, False),
        (lambda hidden, rows: hidden + 3 * rows.tolist()[0][0], 3 * SECRET, False),
    ],
    ids=["constant", "read", "computed"],
)
def test_an_operand_that_was_read_is_data(use: Use, number: float, is_published: bool, tmp_path: Path) -> None:
    train(use, tmp_path / "model")
    assert has_number(tmp_path / "model", number) == is_published


@pytest.mark.extended
def test_an_argument_that_was_read_needs_include_data(tmp_path: Path) -> None:
    def use(hidden: Tensor, rows: Tensor) -> Tensor:
        return hidden.clamp(max=rows[0, 0].item() / 3)

    line = use.__code__.co_firstlineno + 1
    with pytest.raises(LoopRefused, match=rf"Update 1 .*test_readouts.py:{line}: this call of clamp .* Pass a tensor"):
        train(use, tmp_path / "model")
    assert not (tmp_path / "model").exists()
    model = train(use, tmp_path / "model", include_data=True)
    assert_certifies(tmp_path / "model", copy_weights(model))
    train(lambda hidden, rows: hidden.clamp(max=rows[0, 0] / 3), tmp_path / "advised")
    assert not has_number(tmp_path / "advised", SECRET / 3)


def test_logging_and_checks_make_no_usual_constant_suspect() -> None:
    readouts = Readouts()
    for logged in (SECRET, 0.5, 3.0, [1, 2], torch.tensor([0.1, 41.0]).numpy()):
        readouts.note(logged, is_in_model=False)
    for checked in (True, 0, 1):
        readouts.note(checked, is_in_model=True)
    usual = [0.0, 0.1, 0.5, 1.0, 3.0, 1e-5, 0.044715, 48**-0.5, math.sqrt(2 / math.pi), torch.finfo().min, 2.0**-23]
    assert not any(map(readouts.may_be_data, usual))
    assert not any(map(readouts.is_likely_data, [*usual, 1 / 7]))
    assert all(map(readouts.is_likely_data, [SECRET, 41.0]))
    assert readouts.may_be_data(1 / SECRET)

"""Overriding a task file's hyperparameters without editing it."""

from __future__ import annotations

from pathlib import Path

import pytest
import torch
from torch import nn, optim

from solvent.ml.capture.frontends.overrides import choosing_options, parse_overrides, run_with
from solvent.ml.samples.sources import TaskFileError

SOURCE = """
WIDTH: int = 8
HALF = WIDTH // 2
BATCH_SIZE, STEPS = 4, 10
RATES = [step / STEPS for step in range(STEPS)]
def build():
    return HALF, WIDTH, __file__
"""


def test_overriding_a_constant_changes_everything_derived_from_it(tmp_path: Path) -> None:
    file = tmp_path / "model.py"
    file.write_text(SOURCE)
    names = run_with(file, parse_overrides(["WIDTH=20", "STEPS=2", "EPOCHS=5"]))
    assert names["build"]() == (10, 20, str(file))
    assert (names["BATCH_SIZE"], names["RATES"]) == (4, [0, 0.5]), "one of two in a line"
    assert names["EPOCHS"] == 5, "what a file may leave out can be given all the same"
    with pytest.raises(TaskFileError, match=r"DEPTH; .* WIDTH, HALF, BATCH_SIZE"):
        run_with(file, {"DEPTH": 3})


def test_a_value_is_parsed_as_a_python_literal() -> None:
    found = parse_overrides(["lr=1e-3", "betas=(0.9, 0.5)", "nesterov=True", "TARGET=price"])
    assert found == {"lr": 0.001, "betas": (0.9, 0.5), "nesterov": True, "TARGET": "price"}
    with pytest.raises(TaskFileError, match=r"NAME=VALUE.* '0\.1'"):
        parse_overrides(["0.1"])


def test_optimizers_and_schedulers_begin_with_the_option_that_was_chosen() -> None:
    layer = nn.Linear(2, 2)
    with choosing_options({"lr": 0.5}):
        optimizer = optim.SGD(layer.parameters(), lr=0.1)
        schedule = optim.lr_scheduler.ConstantLR(optimizer, factor=0.5)
        assert schedule.get_last_lr() == [0.25]
        with pytest.raises(TaskFileError, match="cannot override 'lr'"):
            optim.SGD([{"params": layer.parameters(), "lr": 0.3}], lr=0.1)
    with (
        choosing_options({"eps": 0.5}),
        pytest.raises(TaskFileError, match="SGD has no option 'eps'; its options are lr"),
    ):
        optim.SGD(layer.parameters(), lr=0.1)
    assert torch.optim.SGD(layer.parameters(), lr=0.1).defaults["lr"] == 0.1

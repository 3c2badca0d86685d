"""Branches that only log or raise train as in PyTorch. Other uses of values are refused in the user's words."""

from __future__ import annotations

import copy
import logging
import math
import re
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.samples.recording import seeded
from solvent.ml.training.bundle import Bundle

pytestmark = pytest.mark.extended
Watch = Callable[[Tensor], Any]
INTERNAL = re.compile(r"Fake|Functional|Proxy|Sym[A-Z]|nbacked|_tensor_constant|arg\d|\bz?uf?\d|subclass")
TOO_LARGE = torch.arange(5000.0)
IN_DOUBLES = torch.arange(3.0).double()
with seeded(0):
    MODEL = nn.Linear(3, 1)
    DATA = torch.randn(8, 3), torch.randn(8, 1)


def compile_with(watch: Watch, folder: Path) -> Bundle:
    """Compile a loss that ``watch`` sees, and may replace, or leave out with False."""

    def loss(output: Tensor, target: Tensor) -> Any:
        value = nn.functional.mse_loss(output, target)
        replaced = watch(value)
        if replaced is False:
            return None
        return value if replaced is None else replaced

    model = copy.deepcopy(MODEL)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    return compile_task(from_objects(model, loss, optimizer, DATA, steps=3, batch_size=4), folder)


def print_if_nan(loss: Tensor) -> None:
    if torch.isnan(loss) or torch.isinf(loss):
        print(f"the loss is {loss.item():.3f}, {loss:.3f}, {loss}")


def warn_unless_finite(loss: Tensor) -> None:
    if not math.isfinite(loss.item()):
        warnings.warn("the loss is not finite", stacklevel=1)


def log_if_large(loss: Tensor) -> None:
    if loss.item() > 100:
        logging.getLogger(__name__).warning("the loss is %s", loss)


def assert_finite(loss: Tensor) -> None:
    if not torch.isfinite(loss):
        raise FloatingPointError(f"the loss is {loss}")


@pytest.mark.thorough(except_cases=["print_if_nan"])
@pytest.mark.parametrize("watch", [print_if_nan, warn_unless_finite, log_if_large, assert_finite])
def test_a_branch_that_only_reports_trains_as_pytorch_does_and_reports_nothing(
    watch: Watch, tmp_path: Path, capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    assert compile_with(watch, tmp_path).compared_steps == 3
    assert "the loss is" not in "".join(capsys.readouterr()) + caplog.text


def build_counting() -> Watch:
    spikes = 0

    def watch(loss: Tensor) -> Tensor:
        nonlocal spikes
        scaled = loss / (1 + spikes)
        if loss > 100:
            spikes += 1
        return scaled

    return watch


SCALE = 1.0
SPIKES: list[Tensor] = []


def halve_later_losses(loss: Tensor) -> Tensor:
    global SCALE
    scaled = loss * SCALE
    if loss.isnan():
        SCALE *= 0.5
    return scaled


def list_spikes(loss: Tensor) -> Tensor:
    scaled = loss / (1 + len(SPIKES))
    if loss > 100:
        SPIKES.append(loss)
    return scaled


def scale_if_both(loss: Tensor) -> Tensor:
    is_large = bool(loss > 100)
    is_finite = bool(loss.isfinite())
    return loss / 2 if is_large and is_finite else loss


def repair_in_numpy(loss: Tensor) -> Tensor:
    return loss * float(np.sign(loss.detach().numpy())) if loss > 100 else loss


REFUSED: dict[str, tuple[Watch, str]] = {
    "a replaced loss": (lambda loss: loss * 0 if loss.isnan() else loss, "changes no result"),
    "another constant": (lambda loss: loss * torch.tensor(0.5 if loss > 100 else 1.0), "changes no result"),
    "a counter": (build_counting(), "and no variable"),
    "a global": (halve_later_losses, "and no variable"),
    "a list of spikes": (list_spikes, "and no variable"),
    "no loss": (lambda loss: False if loss > 100 else loss, "changes no result"),
    "two conditions": (scale_if_both, "changes no result"),
    "a side that cannot be traced": (repair_in_numpy, "changes no result"),
    "a Python float": (lambda loss: loss * 0 if float(loss.item()) > 100 else loss, "depends on the data"),
    "a random skip": (lambda loss: loss * 0 if torch.rand(()) < 0.1 else loss, "random numbers"),
    "a large table": (lambda loss: loss * TOO_LARGE.mean(), r"a float32 tensor of shape \[5000\].*register_buffer"),
    "a table of doubles": (lambda loss: loss * IN_DOUBLES.float().mean(), r"a float64 tensor of shape \[3\]"),
    "numpy": (lambda loss: loss * float(loss.detach().numpy()), "needs the values"),
    "a pointer": (lambda loss: loss * (loss.data_ptr() % 2), "needs the values"),
    "a list": (lambda loss: loss * sorted(loss.expand(2).tolist())[0], "depends on the data"),
    "a size": (lambda loss: loss * torch.ones(loss.long().item()).view(2, -1).sum(), "static graph"),
    "a repeat": (lambda loss: loss.expand(2).repeat_interleave(loss.long().expand(2)).sum(), "static graph"),
    "a rounded number": (lambda loss: loss * round(loss.item(), 2), "static graph"),
}


@pytest.mark.thorough(except_cases=["a counter", "a large table"])
@pytest.mark.parametrize("case", REFUSED)
def test_a_step_that_needs_values_is_refused_without_a_name_of_the_tracer(case: str, tmp_path: Path) -> None:
    watch, message = REFUSED[case]
    with pytest.raises(UnsupportedOperator, match=message) as refusal:
        compile_with(watch, tmp_path)
    assert not INTERNAL.search(str(refusal.value))
    assert __file__ in refusal.value.source
    assert ("flip" in str(refusal.value)) == (case == "a random skip")


STEP = """
import torch
DATA = torch.arange(24.0).view(8, 3) / 24, torch.ones(8, 1)
BATCH_SIZE, STEPS = 4, 3
def build():
    model = torch.nn.Linear(3, 1)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    return model, optimizer, torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9)
def step(model, optimizer, scheduler, x, y):
    optimizer.zero_grad()
    loss = torch.nn.functional.mse_loss(model(x), y)
    loss.backward()
    optimizer.step()
    scheduler.step()
    if loss.isnan():
        {}
    return loss
"""


@pytest.mark.thorough
def test_a_custom_step_may_print_in_a_branch(tmp_path: Path) -> None:
    (tmp_path / "task.py").write_text(STEP.format("print(loss.item())"))
    capture_file(tmp_path / "task.py", tmp_path / "task")
    assert Bundle.open(tmp_path / "task").compared_steps == 3


@pytest.mark.thorough
@pytest.mark.parametrize("line", ["scheduler.step()", "optimizer.param_groups[0]['lr'] /= 2", "model.eval()"])
def test_a_branch_that_changes_later_steps_through_pytorchs_objects_is_refused(line: str, tmp_path: Path) -> None:
    (tmp_path / "task.py").write_text(STEP.format(line))
    with pytest.raises(UnsupportedOperator, match="and no variable"):
        capture_file(tmp_path / "task.py", tmp_path / "task")

"""Python's state is found wherever it is kept, even if it matters only long after the steps that are compared."""

from __future__ import annotations

import math

import numpy as np
import pytest
import torch
from torch import nn

from solvent.ml.capture.user_step.eager import Training
from solvent.ml.capture.user_step.objective import find_objective
from solvent.ml.capture.validate import counters
from solvent.ml.capture.validate.diagnosis import find_frozen

CODE = """
import itertools, random, numpy, torch
calls, history, own, rng = 0, [], random.Random(0), numpy.random.default_rng(0)

def counting():
    inner = 0
    def count():
        nonlocal inner
        inner += 1
        return inner
    return count

class Net(torch.nn.Linear):
    shared = 0

    def forward(self, x):
        global calls
        {before}
        return x @ self.weight.T + (self.bias if {condition} else self.bias.detach())

model = Net(3, 3)
model.kept, model.count, model.ticks = {{"steps": 0}}, counting(), itertools.count()
optimizer = torch.optim.SGD(model.parameters())
model.counts = {{}}
model.seen = torch.zeros(())
model.array, model.scalar = numpy.zeros(1), numpy.int64(0)
MILESTONES = {{4321: 0.5}}
model.schedule = torch.optim.lr_scheduler.StepLR(optimizer, 10)
"""


def frozen(before: str, condition: str) -> str | None:
    """What is found of a model whose bias learns on a condition, which its loss does not show."""
    names: dict = {"__name__": "mine"}
    exec(CODE.format(before=before, condition=condition), names)
    model, batch = names["model"], {"x": np.ones((2, 3), np.float32), "y": np.ones((2, 3), np.float32)}
    training = Training(model, find_objective(model, nn.MSELoss(), list(batch)), names["optimizer"])
    found = find_frozen(training, batch, [torch.rand(2).numpy()])
    assert (names["calls"], names["history"], model.shared, model.kept, model.count()) == (0, [], 0, {"steps": 0}, 1)
    return found


@pytest.mark.parametrize(
    ("before", "condition", "words"),
    [
        ("calls += 1", "calls > 500", "calls is Python state"),
        ("Net.shared += 1", "Net.shared > 500", "Net.shared is Python state"),
        ("self.kept['steps'] += 1", "self.kept['steps'] % 100", "kept[steps] of Net is Python state"),
        ("self.counts[0] = self.counts.get(0, 0) + 1", "self.counts[0] > 500", "counts[0] of Net is Python state"),
        ("self.late = getattr(self, 'late', 0) + 1", "self.late > 500", "late of Net is Python state"),
        ("history.append(1)", "len(history) > 500", "history is Python state"),
        ("", "self.count() > 500", "inner is Python state"),
        ("", "next(self.ticks) > 500", "ticks of Net is Python state"),
        ("", "self.schedule.last_epoch > 500", "last_epoch of StepLR is Python state"),
        ("calls += 1", "calls == 10", "calls is Python state"),
        ("calls += 1", "calls // 100 == 73", "calls is Python state"),
        ("calls += 1", "5000 < calls < 6000 and calls % 97 == 3", "calls is Python state"),
        ("calls += 1; self.on = getattr(self, 'due', 0); self.due = calls == 4321", "self.on", "calls is Python state"),
        ("calls += 1", "calls in MILESTONES", "calls is Python state"),
        ("self.time = getattr(self, 'time', 0.0) + 0.25", "self.time == 777", "time of Net is Python state"),
        ("history.append(1)", "len(history) == 10", "history or ticks of Net is Python state"),
        ("", "next(self.ticks) == 10", "ticks of Net is Python state"),
        ("", "self.seen.add_(1) == 10", "seen of Net is a tensor outside"),
        ("self.seen = self.seen + 1", "self.seen > 5000", "seen of Net is a tensor outside"),
        ("self.array[0] += 1", "self.array[0] > 30", "array of Net is Python state"),
        ("self.array += 1", "self.array[0] == 10", "array of Net is Python state"),
        ("self.scalar += 1", "self.scalar > 5000", "scalar of Net is Python state"),
        ("", "random.random() < 0.002", "random numbers"),
        ("", "own.random() > 0.99", "random numbers"),
        ("", "rng.integers(5)", "random numbers"),
        ("torch.manual_seed(0)", "True", "seed once, in build"),
    ],
)
def test_state_that_affects_training_late_or_rarely_is_named(before: str, condition: str, words: str) -> None:
    assert words in str(frozen(before, condition))


@pytest.fixture(autouse=True)
def few_next_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(counters, "NEXT_STEPS", 16)
    monkeypatch.setattr(counters, "PATIENCE", math.inf)


def test_a_periodic_log_of_a_running_sum_decides_nothing() -> None:
    assert frozen("calls += 1; self.seen += x.sum(); calls % 7 or history.append(float(self.seen))", "True") is None


def test_logs_and_values_set_once_decide_nothing() -> None:
    assert frozen("calls += 1; history.append(own.random()); self.width = x.shape[1]", "self.width == 3") is None


def test_a_log_in_numpy_decides_nothing() -> None:
    assert frozen("self.array += float(x.sum()); self.scalar += 1", "True") is None

"""A custom step that accumulates over more parts than a program holds becomes one step for each part."""

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn.utils import clip_grad_norm_

from solvent.ml.capture.batches.split_step import split_step
from solvent.ml.capture.frontends.task_file import from_settings
from solvent.ml.capture.user_step.eager_step import Loop
from solvent.ml.capture.user_step.step_arguments import find_built_objects
from solvent.ml.training.datasets.data import Dataset
from tests.ml.capture.batches.recorded import given, train_in_solvent

X = torch.randn(32, 3, generator=torch.Generator().manual_seed(0))
DATA = {"x": X, "y": X.argmax(1)}


def build():
    torch.manual_seed(0)
    model = given(nn.Sequential(nn.Linear(3, 5), nn.Tanh(), nn.Linear(5, 3)))
    optimizer = torch.optim.Adam(model.parameters(), lr=0.1)
    return model, optimizer, torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9)


def accumulating(weigh=lambda part, whole: 1 / 4, finish=lambda model: clip_grad_norm_(model.parameters(), 0.2)):
    def step(model, optimizer, scheduler, x, y):
        optimizer.zero_grad()
        total = 0
        for inputs, wanted in zip(x.chunk(4), y.chunk(4), strict=True):
            loss = nn.functional.cross_entropy(model(inputs), wanted) * weigh(wanted, y)
            total += loss.item()
            loss.backward()
        finish(model)
        optimizer.step()
        scheduler.step()
        return loss

    return step


@pytest.mark.extended
def test_a_split_step_trains_like_one_that_is_traced_whole(tmp_path, monkeypatch):
    names = {"DATA": DATA, "BATCH_SIZE": 8, "STEPS": 6, "build": build, "step": accumulating()}
    whole, wanted, _ = train_in_solvent(from_settings(names, tmp_path), tmp_path / "whole")
    monkeypatch.setattr("solvent.ml.capture.batches.split_step.MAX_NODES", 60)
    split, weights, _ = train_in_solvent(from_settings(names, tmp_path), tmp_path / "split")
    assert [(one.record.batch_size, one.record.steps) for one in (whole, split)] == [(8, 6), (2, 24)]
    assert split.compared_steps
    for name, array in wanted.items():
        np.testing.assert_allclose(weights[name], array, atol=1e-5)


@pytest.mark.parametrize(
    "step",
    [
        accumulating(weigh=lambda part, whole: (part + 1).sum() / (whole + 1).sum()),
        accumulating(finish=lambda model: nn.utils.clip_grad_value_(model.parameters(), 100)),
        accumulating(finish=lambda model: clip_grad_norm_(model[0].parameters(), 100)),
        accumulating(finish=lambda model: clip_grad_norm_(model.parameters(), 100, norm_type=1)),
        accumulating(finish=lambda model: setattr(model[0].bias, "grad", None)),
    ],
    ids=["weighted by the whole", "clipped by value", "clipped in part", "another norm", "gradient replaced"],
)
def test_a_step_that_does_more_is_not_split(step):
    data = Dataset({"x": X.numpy(), "y": DATA["y"].int().numpy()})
    loop = Loop(find_built_objects(build(), step, ["x", "y"]), step).follow(data.take(slice(8)).fields, 2)
    assert loop.backward_passes == 4
    assert split_step(loop, data, 8) is None

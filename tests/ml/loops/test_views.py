"""The arrays of a model and its optimizer are kept between updates, but follow any replacement."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np
import pytest
import torch
from torch import nn

from solvent.ml.live.mirrors import list_mirrors
from solvent.ml.loops.views import Views

Change = Callable[[nn.Sequential, torch.optim.Optimizer], object]
CHANGES: dict[str, Change] = {
    "other memory": lambda model, _: setattr(model[0].weight, "data", torch.ones(2, 2)),
    "other strides": lambda model, _: setattr(model[0].weight, "data", model[0].weight.data.t()),
    "another shape": lambda model, _: setattr(model[0].weight, "data", model[0].weight.data[:1]),
    "another weight": lambda model, _: setattr(model[0], "weight", nn.Parameter(model[0].weight.data)),
    "a new buffer": lambda model, _: model[0].register_buffer("mean", torch.ones(2)),
    "a new layer": lambda model, _: model.append(nn.Linear(2, 2)),
    "a layer less": lambda model, _: model.pop(0),
    "another moment": lambda model, optimizer: optimizer.state[model[0].bias].update(momentum_buffer=torch.zeros(2)),
    "no moments": lambda _, optimizer: optimizer.state.clear(),
}


@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES.keys())
def test_the_views_follow_a_replacement(change: Change) -> None:
    model = nn.Sequential(nn.Linear(2, 2), nn.Linear(2, 2))
    optimizer = torch.optim.SGD(model.parameters(), 0.1, momentum=0.9)
    optimizer.state[model[0].bias]["momentum_buffer"] = torch.ones(2)
    views = Views(model, optimizer)
    views.refresh()
    arrays = views.arrays
    views.refresh()
    assert views.arrays is arrays

    change(model, optimizer)
    views.refresh()
    mirrors = list_mirrors(model, optimizer)
    assert views.mirrors.keys() == mirrors.keys()
    for name, tensor in mirrors.items():
        assert views.mirrors[name] is tensor
        assert np.array_equal(views.arrays[name], tensor.detach().numpy())

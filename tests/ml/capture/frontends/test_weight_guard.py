"""The guard of the weights finds a hook on a parameter's autograd node, also if that node is a new one."""

from __future__ import annotations

from contextlib import nullcontext

import pytest
import torch
from torch import nn
from torch.autograd.graph import get_gradient_edge

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.guards.weight_guard import ReplayWeightGuard

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("dtype", [torch.float32, torch.float64])
def test_a_node_hook_is_refused_after_a_cast(dtype: torch.dtype, is_paused: bool) -> None:
    layer = nn.Linear(2, 2)
    guard = ReplayWeightGuard(layer, (), torch.optim.SGD(layer.parameters()))
    with guard:
        guard.on_backward()
        with guard.paused() if is_paused else nullcontext():
            layer.to(dtype).float()
            node = get_gradient_edge(layer.weight).node
        node.register_prehook(lambda gradients: gradients)
        with pytest.raises(UnsupportedTrainer, match="weight has a gradient hook"):
            guard.on_backward()

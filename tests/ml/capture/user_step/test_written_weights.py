"""What a forward pass writes into the model's tensors is kept, even if the first steps do not show it."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.nn.utils import prune

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.datasets.data import Dataset
from tests.ml.capture.training import Trained, train_both

pytestmark = pytest.mark.extended
X = torch.sin(torch.arange(64.0)).reshape(16, 4)
Write = Callable[[Any], object]


class Net(nn.Linear):
    def __init__(self, write: Write) -> None:
        torch.manual_seed(0)
        super().__init__(4, 4)
        self.register_buffer("scale", torch.ones(()))
        self.frozen = nn.Parameter(torch.ones(()), requires_grad=False)
        self.write = write

    def forward(self, x: Tensor) -> Tensor:
        self.write(self)
        return super().forward(x) * self.scale * self.frozen


def compile_net(write: Write, folder: Path, compare: bool = True) -> Bundle:
    model = Net(write)
    optimizer = torch.optim.SGD([model.weight, model.bias], 0.1)
    config = from_objects(model, nn.MSELoss(), optimizer, (X, X), steps=5, batch_size=4, compare=compare)
    return compile_task(config, folder)


def limit_norm(net: Any) -> None:
    net.weight.data = torch.renorm(net.weight.data, p=2, dim=0, maxnorm=0.3)


def decay_buffer(net: Any) -> None:
    net.scale.data = 0.9 * net.scale.data


@pytest.mark.parametrize("write", [limit_norm, decay_buffer])
def test_a_write_is_compiled(write: Write, tmp_path: Path) -> None:
    written = compile_net(write, tmp_path / "written")
    assert written.compared_steps == 5
    assert written.record.train != compile_net(id, tmp_path / "plain", compare=False).record.train


def test_a_cast_that_has_nothing_to_do_is_no_write(tmp_path: Path) -> None:
    def cast(net: Any) -> None:
        net.weight.data = net.weight.data.to(torch.float32)

    plain = compile_net(id, tmp_path / "plain", compare=False)
    assert compile_net(cast, tmp_path / "cast", compare=False).record.train == plain.record.train


@pytest.mark.filterwarnings("ignore:.*weight_norm.*deprecated")
@pytest.mark.parametrize(
    "wrap", [nn.utils.weight_norm, nn.utils.spectral_norm, lambda layer: prune.l1_unstructured(layer, "weight", 0.5)]
)
def test_a_weight_that_a_hook_computes_trains_beside_a_bias(wrap: Callable[[Any], nn.Module], tmp_path: Path) -> None:
    torch.manual_seed(0)
    model = wrap(nn.Linear(4, 4))
    config = from_objects(model, nn.MSELoss(), torch.optim.SGD(model.parameters(), 0.1), (X, X), steps=5, batch_size=4)
    assert compile_task(config, tmp_path).compared_steps == 5
    assert type(model.weight) is Tensor


@pytest.mark.parametrize("write", [lambda net: net.frozen.mul_(0.9), lambda net: net.frozen.data.mul_(0.9)])
def test_a_write_into_a_frozen_parameter_is_kept(write: Write) -> None:
    def capture(model: Net) -> Trained:
        optimizer = torch.optim.SGD([model.weight, model.bias], 0.1)
        return train_both(
            model, optimizer, nn.MSELoss(), Dataset({"x": X.numpy(), "y": X.numpy()}), prepare=torch.clone
        )

    capture(Net(write)).assert_close()


def test_an_assignment_is_kept_beside_a_write_in_place(tmp_path: Path) -> None:
    def write(net: Any) -> None:
        net.weight.data.clamp_(-0.3, 0.3)
        decay_buffer(net)

    assert compile_net(write, tmp_path).compared_steps == 5


def test_an_assignment_after_the_use_is_refused_by_name(tmp_path: Path) -> None:
    model = Net(id)
    model.register_forward_hook(lambda net, *_: decay_buffer(net))
    config = from_objects(model, nn.MSELoss(), torch.optim.SGD(model.parameters()), (X, X), steps=5, batch_size=4)
    with pytest.raises(UnsupportedOperator, match="assign before the tensor is used"):
        compile_task(config, tmp_path)

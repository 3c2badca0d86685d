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
from solvent.ml.capture.release_0_5 import compiling_as_0_5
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


WRITES = [(limit_norm, "`.data`"), (decay_buffer, "`.data`")]


@pytest.mark.parametrize(("write", "fault"), WRITES)
def test_a_write_is_compiled_and_release_0_5_is_known_to_drop_it(write: Write, fault: str, tmp_path: Path) -> None:
    today = compile_net(write, tmp_path / "today")
    assert today.compared_steps == 5
    with compiling_as_0_5() as faults:
        earlier = compile_net(write, tmp_path / "earlier", compare=False)
    assert fault in " ".join(faults)
    assert today.record.train != earlier.record.train
    assert earlier.record.train == compile_net(id, tmp_path / "plain", compare=False).record.train


def test_a_cast_that_has_nothing_to_do_is_no_write(tmp_path: Path) -> None:
    def cast(net: Any) -> None:
        net.weight.data = net.weight.data.to(torch.float32)

    today = compile_net(cast, tmp_path / "today", compare=False)
    with compiling_as_0_5() as faults:
        assert compile_net(cast, tmp_path / "earlier", compare=False).record.train == today.record.train
    assert not faults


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
    with compiling_as_0_5() as faults:
        assert capture(Net(write)).state["model.frozen"] == 1
    assert "writes into frozen" in faults[0]
    with compiling_as_0_5() as faults:
        capture(Net(id)).assert_close()
    assert not faults


def test_release_0_5_kept_all_writes_if_a_trained_weight_was_written_in_place(tmp_path: Path) -> None:
    def write(net: Any) -> None:
        net.weight.data.clamp_(-0.3, 0.3)
        decay_buffer(net)

    with compiling_as_0_5() as faults:
        assert compile_net(write, tmp_path).compared_steps == 5
    assert not faults


def test_an_assignment_after_the_use_is_refused_by_name(tmp_path: Path) -> None:
    model = Net(id)
    model.register_forward_hook(lambda net, *_: decay_buffer(net))
    config = from_objects(model, nn.MSELoss(), torch.optim.SGD(model.parameters()), (X, X), steps=5, batch_size=4)
    with pytest.raises(UnsupportedOperator, match="assign before the tensor is used"):
        compile_task(config, tmp_path)

"""A repeated call gives the graph that ``make_fx`` gives without help: certificates depend on a program's bytes."""

from __future__ import annotations

from contextlib import nullcontext
from unittest import mock

import pytest
import torch
from torch import Tensor, nn
from torch._functorch._aot_autograd.functional_utils import from_fun
from torch._subclasses.fake_tensor import FakeTensorMode
from torch._subclasses.functional_tensor import FunctionalTensorMode
from torch.utils import _pytree as pytree

from solvent.ml.capture.trace import repeated_calls, tracer
from solvent.ml.capture.trace.functional_call import with_tensors
from solvent.runtime.vm.program import Input


class Apply(nn.Linear):
    """Applies a function five times, so that each of its calls repeats."""

    def __init__(self, function) -> None:
        super().__init__(4, 4)
        self.function = function

    def forward(self, x: Tensor) -> Tensor:
        for _ in range(5):
            x = self.function(super().forward(x)).reshape(x.shape).float()
        return x


def write_through_views(x: Tensor) -> Tensor:
    x = x.clone()
    x[:, 1].mul_(2)
    x.transpose(0, 1)[2].add_(x[:, 0])
    return x.unsqueeze_(0).transpose_(1, 2)


def mix_numbers(x: Tensor) -> Tensor:
    """Calls that differ only in the type of a number, which decides that of the result."""
    signs = x > 0
    return x + (signs + 1) + (signs + 1.0) + (signs + True)


def read_constants(x: Tensor) -> Tensor:
    """Calls that differ only in the value of a constant, which the tracer knows."""
    return x * (torch.tensor(2.0) + 1).item() + (torch.tensor(5.0) + 1).item()


def change_default_dtype(x: Tensor) -> Tensor:
    counts = (x > 0).int()
    narrow = counts / 2
    torch.set_default_dtype(torch.float64)
    try:
        wide = counts / 2
    finally:
        torch.set_default_dtype(torch.float32)
    return x + narrow + wide


def conjugate(x: Tensor) -> Tensor:
    """A conjugate differs from its base only by a flag, which decides what later calls become."""
    numbers = torch.complex(x, x)
    return x + (numbers.conj().transpose(1, 2).imag + numbers.transpose(1, 2).imag).detach()


MODELS = {
    "default dtype": lambda: Apply(change_default_dtype),
    "conjugates": lambda: Apply(conjugate),
    "attention": lambda: nn.Sequential(*(nn.TransformerEncoderLayer(4, 2, 8, batch_first=True) for _ in range(5))),
    "convolution": lambda: nn.Sequential(
        *(layer for _ in range(5) for layer in (nn.Conv1d(4, 4, 3, padding=1), nn.BatchNorm1d(4), nn.ReLU(True)))
    ),
    "writes": lambda: Apply(write_through_views),
    "numbers": lambda: Apply(mix_numbers),
    "constants": lambda: Apply(read_constants),
    "offsets": lambda: Apply(lambda x: torch.cat([x[1:].transpose(1, 2), x[:1].transpose(1, 2)])),
    "strides": lambda: Apply(lambda x: (x.transpose(1, 2) * 2).transpose(1, 2) + x * 2),
}


def describe_trace(model: nn.Module) -> list[tuple]:
    tensors = dict((*model.named_parameters(), *model.named_buffers()))
    trained = [name for name, _ in model.named_parameters()]

    def step(state: dict[str, Tensor], x: Tensor) -> list[Tensor]:
        state = {name: tensor if name in trained else tensor.clone() for name, tensor in state.items()}
        loss = with_tensors(model, state)(x).square().mean()
        return [loss, *torch.autograd.grad(loss, [state[name] for name in trained])]

    def describe_value(value: object) -> object:
        if isinstance(value, Tensor):
            return value.dtype, value.shape, value.stride(), value.storage_offset()
        return [describe_value(part) for part in value] if isinstance(value, tuple | list) else value

    FakeTensorMode.cache_clear()  # some results of PyTorch's depend on what it has traced before
    batch = [Input(kind="batch", name="x", dtype="f32", shape=(2, 4, 4))]
    nodes = tracer._trace_quickly(model, step, tensors, trained, batch).graph.nodes
    positions = {node: position for position, node in enumerate(nodes)}
    return [
        (
            str(node.target),
            repr(torch.fx.map_arg((node.args, node.kwargs), lambda argument: f"node {positions[argument]}")),
            describe_value(node.meta.get("val")),
        )
        for node in nodes
    ]


@pytest.mark.extended(except_cases=["default dtype", "writes", "numbers"])
@pytest.mark.thorough(except_cases=[name for name in MODELS if name != "attention"])
@pytest.mark.parametrize("name", MODELS)
def test_the_graph_is_the_one_that_pytorch_traces(name: str) -> None:
    model = MODELS[name]()
    with mock.patch.multiple(tracer, reusing_equal_calls=nullcontext, functionalizing=FunctionalTensorMode):
        expected = describe_trace(model)

    recorder = repeated_calls._Recorder
    with mock.patch.object(recorder, "_repeat", autospec=True, side_effect=recorder._repeat) as repeat:
        assert describe_trace(model) == expected
    assert repeat.call_count >= 20  # or the graphs would be equal for no reason


def test_functionalizing_an_ordinary_call_describes_no_tree() -> None:
    with tracer.functionalizing():
        ones = torch.ones(2)
        with mock.patch.object(pytree, "tree_map", wraps=pytree.tree_map) as walk:
            joined = torch.cat([ones, ones * 2])
        result = from_fun(joined)
    assert result.tolist() == [1, 1, 2, 2]
    assert walk.call_count == 0

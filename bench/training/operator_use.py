"""Trace which PyTorch operators one model calls, forward and backward, and which of them the capture cannot lower."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import torch
from torch import Tensor, nn
from torch.func import functional_call

from solvent.ml.capture.graph.builder import Builder, Ref, UnsupportedOperator
from solvent.ml.capture.lowering.complex_numbers import Complex
from solvent.ml.capture.lowering.views import OF_DTYPE
from solvent.ml.capture.trace.standard_step import KEY
from solvent.ml.capture.trace.tracer import STATE_DTYPES, Walk, trace_function
from solvent.ml.capture.user_step.modes import keeping_modes
from solvent.ml.capture.user_step.objective import find_logits, own_loss
from solvent.ml.capture.user_step.wrappers import widen
from solvent.runtime.vm.program import Input

POSITIONAL = ""
"""The name that marks a positional input."""


@dataclass(slots=True)
class Use:
    """The operators that a model calls. Mutable while they are counted."""

    operators: set[str] = field(default_factory=set)
    refused: dict[str, str] = field(default_factory=dict)
    """Operator -> the reason for its refusal, in order of occurrence."""


class _Listing(Walk):
    """A pass that records operators without a rule, and continues with zeros in their place."""

    def __init__(self, model: nn.Module, builder: Builder, graph: torch.fx.GraphModule, use: Use) -> None:
        super().__init__(model, builder, graph)
        self.use = use

    def lower(self, node: torch.fx.Node) -> Any:
        if isinstance(node.target, torch._ops.OpOverload):
            self.use.operators.add(str(node.target))
        try:
            return super().lower(node)
        except UnsupportedOperator as error:
            self.use.refused.setdefault(error.operator, str(error))
            if _is_open(node.meta.get("val")):
                raise
        return self._zeros(node.meta.get("val"))

    def constant(self, node: torch.fx.Node) -> Ref:
        try:
            ref: Ref = super().constant(node)
            return ref
        except UnsupportedOperator as error:
            self.use.refused.setdefault("constant", str(error))
        zeros: Ref = self._zeros(getattr(self.graph, str(node.target)))
        return zeros

    def _zeros(self, example: Any) -> Any:
        if isinstance(example, tuple | list):
            return tuple(self._zeros(item) for item in example)
        if not isinstance(example, Tensor):
            return None
        number = self.builder.constant(0.0, tuple(example.shape))
        if example.dtype.is_complex:
            return Complex(number, number)
        return number if OF_DTYPE.get(example.dtype, "f32") == "f32" else self.builder.emit("cast", [number], [1])


@dataclass(frozen=True, slots=True)
class _Steps:
    """A step that trains a model on a batch, and one that predicts."""

    model: nn.Module
    inputs: Mapping[str, Tensor]

    @property
    def trained(self) -> list[str]:
        return [name for name, parameter in self.model.named_parameters() if parameter.requires_grad]

    def output(self, state: dict[str, Tensor], values: Sequence[Tensor]) -> Tensor:
        """Return the predictions. An input without a name is positional."""
        pairs = zip(self.inputs.items(), values, strict=True)
        inputs = {name: value.to(example.dtype) for (name, example), value in pairs}
        positional = (inputs.pop(POSITIONAL),) if POSITIONAL in inputs else ()
        result = functional_call(self.model, state, positional, inputs)
        logits = find_logits(result)
        return own_loss(result) if logits is None else logits

    def train(self, state: dict[str, Tensor], *values: Tensor) -> list[Tensor]:
        """Return the loss, the gradients, and the buffers as the forward pass leaves them."""
        buffers = [name for name, _ in self.model.named_buffers()]
        state = state | {name: state[name].clone() for name in buffers}
        loss = self.output(state, values).square().mean()
        gradients = torch.autograd.grad(loss, [state[name] for name in self.trained], allow_unused=True)
        return [loss, *(gradient for gradient in gradients if gradient is not None), *(state[name] for name in buffers)]

    def predict(self, state: dict[str, Tensor], *values: Tensor) -> list[Tensor]:
        with torch.no_grad():
            return [self.output(state, values)]


def _is_open(example: Any) -> bool:
    """Return whether a shape depends on data."""
    values = example if isinstance(example, tuple | list) else (example,)
    return any(isinstance(value, Tensor) and not all(isinstance(size, int) for size in value.shape) for value in values)


def list_operators(model: nn.Module, inputs: Mapping[str, Tensor]) -> Use:
    """Trace and lower a step that trains the model, and one that predicts."""
    widen(model)
    use, steps = Use(), _Steps(model, inputs)
    with keeping_modes(model):
        model.train()
        _walk(steps, steps.train, steps.trained, use)
        model.eval()
        _walk(steps, steps.predict, [], use)
    return use


def _walk(steps: _Steps, function: Callable[..., list[Tensor]], trained: Sequence[str], use: Use) -> None:
    tensors = {**dict(steps.model.named_parameters()), **dict(steps.model.named_buffers())}
    other = next(
        (f"{name} is {tensor.dtype}" for name, tensor in tensors.items() if tensor.dtype not in STATE_DTYPES), None
    )
    if other is not None:
        use.refused.setdefault("a tensor of the model", f"{other}; a program has float32, integers and bool")
        return
    state = [_input("state", f"model.{name}", tensors[name]) for name in sorted(tensors)]
    batch = [_input("batch", name, value) for name, value in steps.inputs.items()]
    try:
        graph = trace_function(steps.model, function, tensors, trained, batch)
    except UnsupportedOperator as error:
        use.refused.setdefault(error.operator, str(error))
        return
    builder = Builder([*state, *batch, KEY])
    with suppress(UnsupportedOperator):  # after which nothing has a shape
        _Listing(steps.model, builder, graph, use).run([Ref(number) for number in range(len(state) + len(batch))])


def _input(kind: str, name: str, tensor: Tensor) -> Input:
    return Input(kind, name, STATE_DTYPES[tensor.dtype], tuple(tensor.shape))

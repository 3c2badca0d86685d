"""A pass: the taped calls that lead to one backward pass's loss, as a function of the model's tensors and of data."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Hashable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from functools import cached_property
from types import FunctionType
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.live.interface import LiveBatch
from solvent.ml.live.mirrors import MODEL, list_mirrors
from solvent.ml.loops.errors import Fault, Line
from solvent.ml.loops.functions import Function, list_tensors, thaw
from solvent.ml.loops.masks import Masks, Streams
from solvent.ml.loops.tape import Call, Data, Operand, Own, Result
from solvent.ml.loops.views import as_array

UNSEEN_PATH = (
    "the loss depends on the model through a tensor that Solvent did not see computed: one of an earlier update, of "
    "TorchScript or of another thread. Detach a state that is carried from update to update"
)
OTHER_STEP = (
    "this call drew its random numbers, as for dropout, before the loop knew which backward pass they belong to. Call "
    "zero_grad() before the forward pass, and backward() before the next forward pass"
)
PAD = "pad the batches to a few fixed shapes, as a Hugging Face collator does with pad_to_multiple_of"
SAME_CALLS = (
    "pad a sequence or an episode to a fixed length and mask its loss, and replace a random branch by torch.where"
)
Place = Own | tuple[int, int] | int
"""Where an operand is: in the model, at a place among the results of an instruction, or among the data."""


class Instruction(NamedTuple):
    """A call without its data. Equal instructions compile alike."""

    function: Function
    arguments: Any
    operands: tuple[Place, ...]
    has_gradient: bool
    streams: range | None


class Recipe(NamedTuple):
    """All that a pass computes, without the values of its data."""

    instructions: tuple[Instruction, ...]
    losses: tuple[Place, ...]
    assigned: tuple[tuple[str, Place], ...]
    """The buffers that layers replace, by their names in the state."""
    types: tuple[Hashable, ...]


@dataclass(frozen=True)
class Pass:
    """What one step of the exact program repeats. Backward passes that share calls are one pass with several losses."""

    losses: Sequence[Operand]
    writes: Sequence[tuple[str, Call]]
    """The calls that change the model's buffers, even if no loss depends on them."""
    assigned: Mapping[str, Operand]
    value: float
    """The sum of the losses in PyTorch."""
    line: Line
    end: int
    """A number between those of the calls before the backward pass, and those after it."""

    @cached_property
    def calls(self) -> list[Call]:
        """The calls that the losses and the buffers depend on, in their order."""
        found: set[Call] = set()
        waiting = [*self.losses, *self.assigned.values(), *(Operand(Result(call, 0)) for _, call in self.writes)]
        while waiting:
            source, write = waiting.pop()
            for call in (source.call if type(source) is Result else None, write):
                if call is not None and call not in found:
                    found.add(call)
                    waiting += call.operands
        return sorted(found, key=lambda call: call.number)

    @property
    def changed(self) -> set[str]:
        """The names of the model's tensors that the pass changes."""
        return {name for name, _ in self.writes} | self.assigned.keys()

    def belongs_to(self, earlier: Pass, trained: Container[str]) -> bool:
        """Return whether one step must do this pass and the one before it.

        It must if this one began before that one's end. The steps of an update must also train the same parameters.
        """
        if self.calls and self.calls[0].number < earlier.end:
            return True
        is_alike = all(name not in trained for name in self._own_names ^ earlier._own_names)
        return not is_alike and not any(call.draws for call in self.calls)

    @cached_property
    def _own_names(self) -> set[str]:
        return {source.name for call in self.calls for source, _ in call.operands if type(source) is Own}

    def join(self, later: Pass) -> Pass:
        """Return the pass that does both."""
        losses = [*self.losses, *later.losses]
        writes = [*self.writes, *later.writes]
        assigned = {**self.assigned, **later.assigned}
        return Pass(losses, writes, assigned, self.value + later.value, later.line, later.end)

    def without_losses(self) -> Pass:
        """Return what remains of a pass whose gradients the loop has dropped."""
        return Pass((), self.writes, self.assigned, 0.0, self.line, self.end)

    def lay_out(self, step: int, trained: Container[int]) -> Playback:
        """Separate the calls from their data. Raises `Fault` if the program's ``step`` cannot repeat them.

        :param trained: the identities of the trained parameters.
        """
        numbers = {call: number for number, call in enumerate(self.calls)}
        data: dict[Data, int] = {}

        def locate(operand: Operand, line: Line) -> Place:
            source = operand.source
            if isinstance(source, Result):
                return numbers[source.call], source.place
            if isinstance(source, Own):
                return source
            if isinstance(source, Fault):
                raise source
            if source.graph is not None and _reaches(source.graph, trained):
                raise Fault(UNSEEN_PATH, line)
            return data.setdefault(source, len(data))

        instructions = []
        for call in self.calls:
            if call.draws and call.draws.step != step:
                raise Fault(OTHER_STEP, call.line)
            operands = tuple([locate(operand, call.line) for operand in call.operands])
            streams = call.draws.streams if call.draws else None
            instructions.append(Instruction(call.function, call.arguments, operands, call.has_gradient, streams))
        losses = tuple(locate(loss, self.line) for loss in self.losses)
        assigned = tuple((name, locate(operand, self.line)) for name, operand in self.assigned.items())
        recipe = Recipe(tuple(instructions), losses, assigned, tuple(map(_describe, data)))
        return Playback(recipe, list(data), [call.line for call in self.calls], step)


def _reaches(graph: Any, parameters: Container[int]) -> bool:
    """Return whether an autograd node leads to one of these parameters."""
    seen = {graph}
    waiting = [graph]
    while waiting:
        node = waiting.pop()
        if id(getattr(node, "variable", None)) in parameters:
            return True
        following = {parent for parent, _ in node.next_functions if parent is not None} - seen
        seen |= following
        waiting += following
    return False


def _describe(data: Data) -> Hashable:
    return (data.value.dtype, data.value.shape, data.requires_grad) if isinstance(data.value, Tensor) else None


@dataclass(frozen=True)
class Playback:
    """A recipe with the data of one pass."""

    recipe: Recipe
    data: Sequence[Data]
    lines: Sequence[Line]
    """The user's line for each instruction."""
    step: int

    def repeat(self, own: dict[str, Tensor], streams: Streams) -> Tensor:
        """Return the loss as PyTorch computes it from these tensors of the model, whose buffers it changes."""

        def run(number: int, args: Any, kwargs: Any) -> Any:
            instruction = self.recipe.instructions[number]
            masks: AbstractContextManager[Any] = nullcontext()
            if instruction.streams:
                masks = Masks(streams, self.step, instruction.streams.start)
            with masks:
                return instruction.function.original(*args, **kwargs)

        return _play(self.recipe, own, [data.value for data in self.data], run)

    def trace(self, model: nn.Module, values: Sequence[Tensor | float]) -> Tensor:
        """Return the loss within the compiler's trace of the model, with these values for the data."""
        next_stream = 0

        def run(number: int, args: Any, kwargs: Any) -> Any:
            nonlocal next_stream
            function, *_, streams = self.recipe.instructions[number]
            if streams:
                for _ in range(next_stream, streams.start):
                    torch.rand(1).neg()  # the loop drew from this stream for something that the loss does not need
                next_stream = streams.stop
            if function.original is Tensor.double:
                return args[0].float()
            args = [torch.float32 if argument is torch.float64 else argument for argument in args]
            return _build_caller(self.lines[number])(function.find_current(), args, kwargs)

        own = list_mirrors(model)
        loss = _play(self.recipe, own, values, run)
        for name, _ in self.recipe.assigned:
            path, _, attribute = name.removeprefix(MODEL).rpartition(".")
            model.get_submodule(path)._buffers[attribute] = own[name]
        return loss


def _play(
    recipe: Recipe, own: dict[str, Tensor], values: Sequence[Tensor | float], run: Callable[[int, Any, Any], Any]
) -> Tensor:
    """Run each instruction by its number, enter the assigned buffers into ``own``, and return the sum of the losses."""
    data = [_copy(value, kind) for value, kind in zip(values, recipe.types, strict=True)]
    results: list[list[Tensor]] = []

    def find(place: Place) -> Any:
        if isinstance(place, Own):
            tensor = own[place.name]
            return tensor.detach() if tensor.requires_grad and not place.requires_grad else tensor
        return data[place] if isinstance(place, int) else results[place[0]][place[1]]

    for number, instruction in enumerate(recipe.instructions):
        args, kwargs = thaw(instruction.arguments, map(find, instruction.operands))
        with torch.set_grad_enabled(instruction.has_gradient):
            results.append(list_tensors(run(number, args, kwargs)))
    own |= {name: find(place).detach() for name, place in recipe.assigned}
    first, *others = (find(place).sum() for place in recipe.losses)
    total: Tensor = sum(others, first)
    return total


def _copy(value: Tensor | float, kind: Any) -> Tensor | float:
    """Return data that an instruction may write to."""
    if kind is None or not isinstance(value, Tensor):
        return value
    _, _, requires_grad = kind
    return value.detach().requires_grad_().clone() if requires_grad else value.clone()


def _build_caller(line: Line) -> Callable[..., Any]:
    """Return a function that calls another from the user's line, so that the compiler's errors name that line."""
    code = (lambda function, args, kwargs: function(*args, **kwargs)).__code__
    return FunctionType(code.replace(co_filename=line.path, co_firstlineno=line.number), {"__name__": "__main__"})


@dataclass
class _Variant:
    """What is known about one recipe. Mutable."""

    number: int
    constants: dict[int, float]
    """The numbers within the model that have not changed so far, by their places among the data."""
    names: dict[int, str]
    """The fields by their places among the data. An empty tensor, as in a model's cache, needs none."""


@dataclass
class Batches:
    """Turns passes into the batches of a live training. Mutable.

    A number in the loop's arithmetic is a field, since it may be mixup's or a schedule's. One within the model is a
    constant of the program until it changes.
    """

    compiling: Callable[[], AbstractContextManager[object]]
    _variants: dict[Recipe, _Variant] = field(default_factory=dict)

    def build(self, playback: Playback, clip_norm: float | None) -> LiveBatch:
        """Return the batch that repeats a pass."""
        data = playback.data
        variant = self._variants.get(playback.recipe)
        if variant is None:
            numbers = {place: float(datum.value) for place, datum in enumerate(data) if datum.is_in_model}
            variant = self._variants[playback.recipe] = _Variant(len(self._variants), numbers, _name_fields(data))
        constants = {place: number for place, number in variant.constants.items() if data[place].value == number}
        variant.constants = constants

        def compute_loss(model: nn.Module, fields: dict[str, Tensor]) -> Tensor:
            values = [
                fields[names[place]] if place in names else _as_constant(datum) for place, datum in enumerate(data)
            ]
            return playback.trace(model, values)

        names = {place: name for place, name in variant.names.items() if place not in constants}
        fields = {name: _as_array(data[place]) for place, name in names.items()}
        return LiveBatch((variant.number, len(constants)), compute_loss, fields, clip_norm, compiling=self.compiling)

    def explain_variety(self, playback: Playback) -> Fault:
        """Return how a pass that needs a program too many differs from the latest other one."""
        recipe = playback.recipe
        other = next((known for known in reversed(self._variants) if known != recipe), recipe)
        for own_type, other_type in zip(recipe.types, other.types, strict=False):
            if isinstance(own_type, tuple) and isinstance(other_type, tuple) and own_type[1] != other_type[1]:
                shapes = f"{list(own_type[1])} after {list(other_type[1])}"
                return Fault(f"its data have another shape, {shapes}: {PAD}")
        if len(recipe.instructions) != len(other.instructions):
            counts = f"{len(recipe.instructions):,} calls of PyTorch, and an earlier one {len(other.instructions):,}"
            return Fault(f"its loss takes {counts}: {SAME_CALLS}")
        for own, earlier, line in zip(recipe.instructions, other.instructions, playback.lines, strict=False):
            if own != earlier:
                advice = "pass a number that changes as a tensor, and replace a branch by torch.where"
                return Fault(f"its call of {own.function.name} differs from earlier updates: {advice}", line)
        return Fault("its clipping norm or its optimizer's options differ: change only learning rates and momenta")


def _name_fields(data: Sequence[Data]) -> dict[int, str]:
    """Name data by type and rank, so that the programs of a task can share their fields."""
    counts: Counter[str] = Counter()
    names = {}
    for place, datum in enumerate(data):
        kind = "model_number" if datum.is_in_model else "number"
        if isinstance(datum.value, Tensor):
            if not datum.value.numel():
                continue
            kind = f"{_as_array(datum).dtype}_{datum.value.dim()}d"
        names[place] = f"{kind}_{counts[kind]}"
        counts[kind] += 1
    return names


def _as_constant(data: Data) -> Tensor | float:
    return torch.zeros(data.value.shape, dtype=data.value.dtype) if isinstance(data.value, Tensor) else data.value


def _as_array(data: Data) -> np.ndarray:
    if not isinstance(data.value, Tensor):
        return np.array(data.value, np.float32)
    array = as_array(data.value.float() if data.value.is_floating_point() else data.value)
    array.flags.writeable = False  # it is the tape's own copy, so the training need not make another
    return array

"""The tape: for each tensor that the loop computes from the model, the calls of PyTorch that it came from.

Within the model every call is taped, and outside it every call that continues from the model. Any other tensor is data,
and is copied when a call reads it. Only the loop's tensors keep calls alive, so a forward pass that ends in no loss
costs no memory.
"""

from __future__ import annotations

import math
import weakref
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any, NamedTuple, Protocol

import torch
from torch import Tensor, nn

from solvent.ml.loops.errors import Fault, Line, find_line
from solvent.ml.loops.functions import (
    ARITHMETIC,
    NORMALIZATIONS,
    SLOT,
    UNINITIALIZED,
    Function,
    freeze,
    list_tensors,
    with_index_tensors,
)
from solvent.ml.loops.masks import Masks
from solvent.ml.loops.patches import count_recordings

WATCHED_DRAWS = 256
"""How many draws back a repeated state of PyTorch's generator is noticed."""
DETACHING = ("data", "detach")
NUMBER_ARGUMENTS = (tuple, (tuple, SLOT, SLOT), (dict,))
OUTSIDE_PARAMETER = (
    "the loss uses a parameter of shape {} that was not in the model when the block began. Make its network a "
    "submodule of the model, frozen if it is not trained, and replace no layer within the block. A network that a "
    "second optimizer trains, as in a GAN, is not supported"
)
NOT_PLAIN = (
    "the loss reads a tensor that is sparse, nested, complex or not on the CPU. Make it a plain one before the loop, "
    "as with to_dense() or cpu()"
)
PACKED = (
    "the shapes of a packed sequence depend on the data. Run the recurrent layer on the padded batch and gather the "
    "outputs at the lengths, or use solvent.train, which supports packing"
)
REWOUND = (
    "the loop rewinds or seeds the random generator, so that PyTorch would repeat a dropout mask or a draw. The "
    "certified training draws new numbers each time; seed once, before the loop"
)


@dataclass(frozen=True, eq=False, slots=True)
class Data:
    """A copy of a tensor that the tape does not compute, or a number of the loop's arithmetic."""

    value: Tensor | float
    graph: Any = None
    """The autograd node that the tensor had, if any."""
    requires_grad: bool = False
    is_in_model: bool = False


class Own(NamedTuple):
    """A tensor of the model, by its name in the state."""

    name: str
    requires_grad: bool


class Result(NamedTuple):
    """The tensor at a place among those that a call returned."""

    call: Call
    place: int


class Operand(NamedTuple):
    """A tensor as a call read it: where it came from, and the latest call that had written to its memory."""

    source: Data | Own | Result | Fault
    write: Call | None = None


class Draws(NamedTuple):
    """The random streams that a call has read."""

    step: int
    streams: range


@dataclass(eq=False, slots=True)
class Call:
    """One call of a function. Mutable while it runs."""

    number: int
    function: Function
    arguments: Any
    """The positional and the named ones, frozen."""
    operands: list[Operand]
    has_gradient: bool
    line: Line
    draws: Draws | None = None


@dataclass(eq=False, slots=True)
class _Memory:
    """What the views of one tensor share. Mutable."""

    is_trained: bool = False
    """Whether it depends on a trained parameter."""
    write: Call | None = None


class _Entry(NamedTuple):
    source: Data | Own | Result | Fault
    memory: _Memory
    reference: weakref.ref[Tensor]

    @property
    def is_computed(self) -> bool:
        return type(self.source) is Result or self.memory.write is not None


class Listener(Protocol):
    """What a tape asks of its recording."""

    def before_first_use(self, name: str, tensor: Tensor) -> Fault | None:
        """Return why a pass cannot begin with this value of one of the model's tensors, if so."""

    def begin_masks(self) -> Masks:
        """Return the random numbers of the pass that has begun."""


class Tape:
    """Runs and notes calls. Mutable."""

    def __init__(self, own: Mapping[str, Tensor], listener: Listener) -> None:
        self.depth = 0
        """The number of the model's modules that are running."""
        self.pass_start = 0
        """A number between those of the calls before the last backward pass, and those after it."""
        self.names = {id(tensor): name for name, tensor in own.items()}
        self._own = dict(own)
        self._listener = listener
        self._entries: dict[int, _Entry] = {}
        self._numbers = count()
        self._masks: Masks | None = None
        self._tokens: deque[int] = deque(maxlen=WATCHED_DRAWS)

    def wants(self, function: Function, args: tuple[Any, ...], kwargs: dict[str, Any], targets: list[Tensor]) -> bool:
        """Return whether to tape a call that writes to ``targets``."""
        if function.makes_data(args, kwargs):
            return False
        if self.depth:
            # A fresh tensor holds whatever was in its memory, which must not be stored.
            overwrites = function.is_sampler or function.name in ("zero", "fill")
            return not (overwrites and targets and self._is_data(targets[0]))
        target = targets[0] if targets and function.name not in NORMALIZATIONS else None
        if (
            function.is_sampler
            or id(target) in self.names
            or (function.name in DETACHING and self._is_earlier(args[0]))
        ):
            return False
        needs_gradient = target is not None and self._is_data(target)
        for tensor in list_tensors((*args, *kwargs.values())):
            if id(tensor) in self.names:
                if tensor.requires_grad and torch.is_grad_enabled() and function.name not in DETACHING:
                    return True
            elif not self._is_data(tensor) and (tensor.requires_grad or not needs_gradient):
                return True
        return False

    def skip(self, function: Function, args: tuple[Any, ...], kwargs: dict[str, Any], targets: list[Tensor]) -> Any:
        """Run a call without taping it. What it overwrites becomes data."""
        result = function.original(*args, **kwargs)
        for target in targets:
            if not target.requires_grad and id(target) not in self.names:
                self._entries.pop(id(target), None)
        if function.name in UNINITIALIZED and torch.is_grad_enabled():
            result.detach().zero_()  # the loop may fill it piece by piece, and the first piece copies it as data
        return result

    def run(self, function: Function, args: tuple[Any, ...], kwargs: dict[str, Any], targets: list[Tensor]) -> Any:
        """Run a call and tape it."""
        tensors: list[Tensor] = []
        arguments, number = self._freeze(function, args, kwargs, tensors)
        entries = [self._find(tensor) for tensor in tensors]
        operands = [Operand(entry.source, entry.memory.write) for entry in entries]
        if number is not None:
            operands.append(Operand(Data(number, is_in_model=bool(self.depth))))
        if function.name == "pack_padded_sequence":
            operands.append(Operand(Fault(PACKED, find_line())))
        call = Call(next(self._numbers), function, arguments, operands, torch.is_grad_enabled(), find_line())
        if function.draws(args, kwargs):
            result = self._run_with_masks(call, args, kwargs)
        else:
            result = function.original(*args, **kwargs)

        is_trained = any(entry.memory.is_trained for entry in entries)
        for target in targets:
            memory = self._entries[id(target)].memory
            memory.write = call
            memory.is_trained |= is_trained and target.requires_grad
        for place, output in enumerate(list_tensors(result)):
            if id(output) not in self.names and id(output) not in map(id, targets):
                memory = _find_shared(output, tensors, entries) or _Memory(is_trained and output.requires_grad)
                self._enter(output, Result(call, place), memory)
        return result

    def is_trained(self, tensor: Tensor) -> bool:
        """Return whether a tensor's gradient reaches a parameter of the model, as far as the tape knows."""
        entry = self._entries.get(id(tensor))
        return entry is not None and entry.memory.is_trained and tensor.requires_grad

    def has_read(self, tensor: Tensor) -> bool:
        """Return whether a call has read a tensor since the last backward pass."""
        return id(tensor) in self._entries

    def read(self, tensor: Tensor) -> Operand:
        """Return a tensor as a call would read it now."""
        entry = self._find(tensor)
        return Operand(entry.source, entry.memory.write)

    def rebind(self, name: str, tensor: Tensor) -> Operand | None:
        """Note that a layer has replaced a buffer. Returns the new one, if the tape has computed it."""
        operand = None if self._is_data(tensor) else self.read(tensor)
        del self.names[id(self._own[name])]
        self.names[id(tensor)] = name
        self._own[name] = tensor
        return operand

    def end_pass(self) -> dict[str, Call]:
        """Begin the next pass. Returns the last call that wrote to each of the model's tensors.

        What has no gradient becomes data, such as the hidden state that a recurrent network carries on.
        """
        writes = {}
        for key, entry in list(self._entries.items()):
            tensor = entry.reference()
            if type(entry.source) is Own and entry.memory.write is not None:
                writes[entry.source.name] = entry.memory.write
            if tensor is None or key in self.names or not (entry.is_computed and tensor.requires_grad):
                self._entries.pop(key, None)
        self._masks = None
        self.pass_start = next(self._numbers)
        return writes

    def clear(self) -> None:
        """Forget all tensors, since the weights have changed."""
        self._entries.clear()
        self._masks = None

    def _is_data(self, tensor: Tensor) -> bool:
        entry = self._entries.get(id(tensor))
        return id(tensor) not in self.names and (entry is None or not entry.is_computed)

    def _is_earlier(self, tensor: Tensor) -> bool:
        """Return whether a tensor was computed before the last backward pass."""
        entry = self._entries.get(id(tensor))
        return entry is not None and type(entry.source) is Result and entry.source.call.number < self.pass_start

    def _freeze(
        self, function: Function, args: tuple[Any, ...], kwargs: dict[str, Any], tensors: list[Tensor]
    ) -> tuple[Any, float | None]:
        """Return frozen arguments, and the number among them that may differ in the next update."""
        if len(args) == 2 and not kwargs and function.name in ARITHMETIC and isinstance(args[0], Tensor):
            number = freeze(args[1], [])
            if type(number) in (float, int) and math.isfinite(number) and args[0].is_floating_point():
                tensors.append(args[0])
                return NUMBER_ARGUMENTS, number
        if function.name in ("getitem", "setitem"):
            args = (args[0], with_index_tensors(args[1]), *args[2:])
        return freeze((args, kwargs), tensors), None

    def _find(self, tensor: Tensor) -> _Entry:
        entry = self._entries.get(id(tensor))
        if entry is not None and (entry.memory.write is not None or not _is_outdated(entry.source, tensor)):
            return entry
        if name := self.names.get(id(tensor)):
            source = self._listener.before_first_use(name, tensor) or Own(name, tensor.requires_grad)
            return self._enter(tensor, source, _Memory(tensor.requires_grad))
        return self._enter(tensor, _copy_as_data(tensor), _Memory())

    def _enter(self, tensor: Tensor, source: Data | Own | Result | Fault, memory: _Memory) -> _Entry:
        forget: Callable[[Any], object] = partial(self._entries.pop, id(tensor))
        entry = self._entries[id(tensor)] = _Entry(source, memory, weakref.ref(tensor, forget))
        return entry

    def _run_with_masks(self, call: Call, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        masks = self._masks = self._masks or self._listener.begin_masks()
        first = masks.stream
        with masks:
            result = call.function.original(*args, **kwargs)
        if masks.stream > first:
            call.draws = Draws(masks.step, range(first, masks.stream))
            token = int(torch.empty((), dtype=torch.int64).random_())
            if count_recordings() > 1:  # the compiler of another thread restores the generator that they share
                self._tokens.clear()
                return result
            if token in self._tokens:
                call.operands.append(Operand(Fault(REWOUND, call.line)))
            self._tokens.append(token)
        return result


def _find_shared(output: Tensor, tensors: list[Tensor], entries: list[_Entry]) -> _Memory | None:
    """Return the memory of the operand of which a result is a view, if any."""
    for tensor, entry in zip(tensors, entries, strict=True):
        if torch._C._is_alias_of(output, tensor):  # type: ignore[attr-defined]
            return entry.memory
    return None


def _is_outdated(source: Data | Own | Result | Fault, tensor: Tensor) -> bool:
    """Return whether the loop has changed a tensor since the tape first read it."""
    if type(source) is Result:
        return False
    if isinstance(source, Own):
        return source.requires_grad != tensor.requires_grad
    if isinstance(source, Data) and isinstance(source.value, Tensor):
        return source.requires_grad != tensor.requires_grad or not torch.equal(source.value, tensor)
    return True


def _copy_as_data(tensor: Tensor) -> Data | Fault:
    if isinstance(tensor, nn.Parameter):
        return Fault(OUTSIDE_PARAMETER.format(list(tensor.shape)), find_line())
    if not tensor.is_cpu or tensor.layout != torch.strided or tensor.is_nested or tensor.is_complex():
        return Fault(NOT_PLAIN, find_line())
    return Data(tensor.detach().clone(), tensor.grad_fn, tensor.requires_grad)

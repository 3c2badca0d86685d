"""The Python variables that a trainer's code can reach: restoring them after a quiet run, and naming changed ones.

Nothing here decides whether a training is the recorded one. A variable that the search misses is only not named.
"""

from __future__ import annotations

import copy
import random
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.capture.frontends.trainers.guards.unknown_values import has_unknown
from solvent.ml.capture.host.python_state import LEAVES, PythonState

MAX_COPIED_BYTES = 64 * 2**20
"""The most that a `SavedVariables` copies of tensors and arrays, the smallest first."""
MAX_NAMED_ELEMENTS = 100
HOOK_TABLES = ("_forward_pre_hooks", "_forward_hooks", "_backward_pre_hooks", "_backward_hooks")


class SavedVariables:
    """The variables that some objects lead to, with the contents of their tensors and arrays."""

    def __init__(self, roots: Iterable[Any]) -> None:
        self.variables = PythonState(roots).read()
        arrays = {id(value): value for value in _list_objects(self.variables.values()) if is_writable(value)}
        for place in self.variables:  # a module's buffers belong to the task, and a checkpoint may be loading them
            if isinstance(place.holder, dict):
                for buffer in place.holder.get("_buffers", {}).values():
                    arrays.pop(id(buffer), None)
        self._copies: list[tuple[Any, Any]] = []
        bytes_left = MAX_COPIED_BYTES
        for array in sorted(arrays.values(), key=lambda array: array.nbytes):
            bytes_left -= array.nbytes
            if bytes_left >= 0:
                self._copies.append((array, copy_array(array)))

    def list_values(self) -> Iterator[Any]:
        """Yield the values that the variables had."""
        return _list_values(self.variables.values())

    def list_covered(self) -> list[int]:
        """Return the identities of containers, tensors and arrays whose contents the snapshot has.

        Empty dictionaries are left out.
        """
        return [id(place.holder) for place in self.variables] + [id(array) for array, _ in self._copies]

    def has_changed(self) -> bool:
        """Return whether any variable is another object now, or any tensor has other values."""
        for place, before in self.variables.items():
            now = place.read()
            if now.keys() != before.keys() or any(now[key] is not before[key] for key in now):
                return True
        return not all(is_equal(array, earlier) for array, earlier in self._copies)

    def restore(self) -> None:
        """Give all variables, tensors and arrays their earlier values."""
        for place, before in self.variables.items():
            place.restore(before)
        for array, earlier in self._copies:
            if not is_equal(array, earlier) and array.shape == earlier.shape:
                array[...] = earlier

    @contextmanager
    def going_back(self) -> Iterator[None]:
        """Restore the snapshot for this block only."""
        now = copy.copy(self)
        now.variables = {place: place.read() for place in self.variables}
        now._copies = [(array, copy_array(array)) for array, _ in self._copies]
        self.restore()
        try:
            yield
        finally:
            now.restore()


def copy_array(array: Any) -> Any:
    """Return a copy of a tensor or an array."""
    return array.clone() if isinstance(array, Tensor) else array.copy()


def _list_values(variables: Iterable[Mapping[Any, Any]]) -> Iterator[Any]:
    for by_name in variables:
        for value in by_name.values():
            if type(value) is tuple:
                yield from value
            else:
                yield value


def _list_objects(variables: Iterable[Mapping[Any, Any]]) -> list[Any]:
    """Return the values without numbers, strings and None. Most are a dataset's tokens."""
    return [value for value in _list_values(variables) if type(value) not in LEAVES]


def is_writable(value: Any) -> bool:
    """Return whether a value is a plain tensor or array of numbers, which code may write to."""
    if type(value) is np.ndarray:
        return bool(value.flags.writeable) and value.dtype.kind in "biuf"
    is_dense = type(value) is Tensor and value.layout == torch.strided and not value.is_meta
    return is_dense and not value.requires_grad and not value.is_inference()


def is_equal(array: Any, earlier: Any) -> bool:
    """Return whether two tensors or arrays have the same values. NaN equals NaN here."""
    if array.shape != earlier.shape:
        return False
    are_both_nan = (array != array) & (earlier != earlier)
    return bool(((array == earlier) | are_both_nan).all())


@contextmanager
def _keeping_generators(variables: Iterable[Mapping[Any, Any]]) -> Iterator[list[torch.Generator]]:
    values = _list_objects(variables)
    with ExitStack() as stack:
        for value in values:
            if type(value) in (torch.Generator, np.random.RandomState):
                stack.callback(value.set_state, value.get_state())
            elif type(value) is np.random.Generator:
                stack.callback(setattr, value.bit_generator, "state", value.bit_generator.state)
            elif type(value) is random.Random:
                stack.callback(value.setstate, value.getstate())
        yield [value for value in values if type(value) is torch.Generator and value.device.type == "cpu"]


def keeping_generators(roots: Iterable[Any]) -> AbstractContextManager[list[torch.Generator]]:
    """Restore the random number generators that some objects lead to after this block. Yield PyTorch's on the CPU."""
    return _keeping_generators(PythonState(roots).read().values())


@contextmanager
def keeping_variables(roots: Iterable[Any]) -> Iterator[SavedVariables]:
    """Restore the variables, tensors and generators that some objects lead to after this block."""
    snapshot = SavedVariables(roots)
    try:
        with _keeping_generators(snapshot.variables.values()):
            yield snapshot
    finally:
        snapshot.restore()


@contextmanager
def dropping_unknown(roots: Iterable[Any]) -> Iterator[None]:
    """After this block, give their earlier values to the variables in which steps have kept placeholders."""
    variables = PythonState(roots).read()
    try:
        yield
    finally:
        for place, before in variables.items():
            now = place.read()
            unknown = [key for key, value in now.items() if value is not before.get(key) and has_unknown(value)]
            if unknown and place.is_list:
                place.restore(before)
            elif unknown:
                kept = {key: value for key, value in now.items() if key not in unknown}
                place.restore(kept | {key: before[key] for key in unknown if key in before})


class Variable(NamedTuple):
    """A variable as a refusal shows it."""

    key: str
    """The word by which code refers to it."""
    name: str
    value: Any
    is_of_layer: bool = False


def read_variables(model: nn.Module, roots: Iterable[Any], counters: Mapping[str, Any]) -> dict[Any, Variable]:
    """Return the numbers, strings and small tensors that some objects lead to, by an identity of their variable."""
    variables: dict[Any, Variable] = {name: Variable(name, name, value) for name, value in counters.items()}
    hyperparameters = getattr(model, "hparams", None)  # Lightning's, in a class that the search does not enter
    if isinstance(hyperparameters, dict):
        for key, value in hyperparameters.items():
            variables["hparams", key] = Variable(key, f"hparams.{key}", repr(value))
    layers = {id(vars(layer)): layer for layer in model.modules()}
    for identity, layer in layers.items():
        variables[identity] = Variable("training", f"the train() mode of {type(layer).__name__}", layer.training, True)
        variables |= _describe_structure(layer)
    for table in HOOK_TABLES:
        global_hooks = _identify_hooks(getattr(nn.modules.module, f"_global{table}"))
        variables[table] = Variable(table, f"PyTorch's global {_name_table(table)}", global_hooks, True)
    for place, by_name in PythonState([model, *roots]).read().items():
        for key, value in by_name.items():
            is_small = is_writable(value) and np.prod(value.shape) <= MAX_NAMED_ELEMENTS
            if is_small or type(value) in LEAVES:
                name = place.name(key)
                name = str(key) if name.startswith("[") else name
                word = name.partition("[")[0] if place.is_list else str(key or name)
                plain = value.tolist() if is_small else value
                variables[id(place.holder), key] = Variable(word, name, plain, id(place.holder) in layers)
    return variables


def _describe_structure(layer: nn.Module) -> dict[Any, Variable]:
    """Return a layer's hooks and sublayers as variables."""
    owner = type(layer).__name__
    variables: dict[Any, Variable] = {}
    for table in HOOK_TABLES:
        hooks = _identify_hooks(getattr(layer, table))
        variables[id(layer), table] = Variable(table, f"the {_name_table(table)} of {owner}", hooks, True)
    for name, parameter in layer._parameters.items():
        hooks = _identify_hooks(getattr(parameter, "_backward_hooks", None) or {})
        variables[id(layer), name] = Variable(name, f"the gradient hooks of {name} of {owner}", hooks, True)
    for name, sublayer in layer._modules.items():
        variables[id(layer), name] = Variable(name, f"the layer {name} of {owner}", id(sublayer), True)
    return variables


def _name_table(table: str) -> str:
    return table.replace("_", " ").strip()


def _identify_hooks(hooks: Mapping[int, Any]) -> list[int]:
    """Return the handles of some hooks, without those that Solvent or Transformers adds to record a step."""
    recorders = ("solvent.", "transformers.utils.")
    return [handle for handle, hook in hooks.items() if not str(getattr(hook, "__module__", "")).startswith(recorders)]

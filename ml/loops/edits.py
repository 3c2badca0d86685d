"""Finding what a loop changes besides its optimizer's step: weights, buffers, gradients and the optimizer's state.

Values are compared with copies, bit for bit, so it does not matter how they were changed, or by how little. An edit
that changes nothing, or is undone before it matters, is no fault. The log of writes only supplies the line.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.live.mirrors import MODEL, list_mirrors
from solvent.ml.loops.errors import Edit, Fault, Line, find_line
from solvent.ml.loops.views import as_array

MAX_WRITES = 100_000
LOADED_STATE = "load_state_dict"
"""In the log, the key of the line that has loaded the optimizer's state."""
ZEROED = "zero_grad"
"""In the log, the key of the line that has zeroed the gradients since they were copied."""
EDITED_WEIGHT = (
    "the loop has changed the weight {} outside optimizer.step(), as an update by hand, a second optimizer or a "
    "rollback does. Only one optimizer from torch.optim may change the weights"
)
RENORMALIZED = (
    "the forward pass has changed the weight {}, since its embedding has max_norm. Only optimizer.step() may change "
    "weights: leave out max_norm, and scale the embedding's output instead, as with normalize()"
)
EDITED_BUFFER = (
    "the loop has changed the buffer {} outside the forward pass of a training batch. If batch norm did that in an "
    "evaluation, call model.eval() first"
)
EDITED_STATE = "the loop has changed the optimizer's state of {}, which only optimizer.step() may do"
EDITED_GRADIENT = (
    "the loop has changed the gradient of {}. Between backward() and optimizer.step(), only clip_grad_norm_ of all "
    "trained parameters may change gradients"
)
HOOK = "a hook has changed the gradient of {}. A hook may only read gradients"
Arrays = Mapping[str, np.ndarray]
Counters = dict[tuple[str, str], Any]
"""The numbers of an optimizer's state, such as ``step``, by a parameter's name in the state and their own."""


def copy_array(array: np.ndarray) -> np.ndarray:
    """Return a copy with the same layout. Its memory is a ``bytearray`` if it can be, which compares fastest."""
    if not array.flags.c_contiguous:
        return array.copy("K")
    return np.ndarray(array.shape, array.dtype, bytearray(array.data))


def is_same(array: np.ndarray | None, other: np.ndarray | None) -> bool:
    """Return whether two arrays have equal values, or are both missing. The ``other`` may be from `copy_array`."""
    if array is None or other is None:
        return array is other
    memory: object = other.base
    is_alike = type(memory) is bytearray and array.shape == other.shape and array.flags.c_contiguous
    return (is_alike and memory == array.data) or np.array_equal(array, other, equal_nan=True)


def get_storage(tensor: Tensor | None) -> int | None:
    """Return what identifies the memory of a tensor and of its views."""
    return tensor.untyped_storage()._cdata if tensor is not None and torch._C._has_storage(tensor) else None


class WriteLog:
    """The line that last wrote to each tensor, or assigned one of its attributes. Mutable."""

    def __init__(self) -> None:
        self.lines: dict[Hashable, Line] = {}

    def note(self, targets: Iterable[Tensor], name: str = "") -> None:
        """Note that the running call of a function, or assignment of an attribute, of this ``name`` writes."""
        if len(self.lines) > MAX_WRITES:
            self.lines.clear()
        line = find_line()
        is_assignment = name in ("data", "grad", "requires_grad")
        for target in targets:
            self.lines[(name, id(target)) if is_assignment else get_storage(target)] = line

    def find(self, tensor: Tensor | None) -> Line | None:
        """Return the line that changed a tensor's values, if it is known."""
        return None if tensor is None else self.lines.get(("data", id(tensor))) or self.lines.get(get_storage(tensor))


class HeldState:
    """Copies of the model's and the optimizer's state, as the last update left it. Mutable."""

    def __init__(self, model: nn.Module, optimizer: torch.optim.Optimizer, log: WriteLog) -> None:
        self.model = model
        self.optimizer = optimizer
        self.log = log
        self.parameters: dict[str, Tensor] = {MODEL + name: parameter for name, parameter in model.named_parameters()}
        mirrors = list_mirrors(model, optimizer)
        self.arrays = {name: copy_array(as_array(tensor)) for name, tensor in mirrors.items()}
        self.counters = self._read_counters(mirrors)
        self._moved: dict[str, np.ndarray] = {}
        """The buffers as this update's passes have left them."""

    def find_fault(self, name: str, tensor: Tensor | None) -> Fault | None:
        """Return the fault if one tensor is not as it was left."""
        is_unchanged = is_same(None if tensor is None else as_array(tensor), self._get_copy(name))
        return None if is_unchanged else self._describe_edit(name, tensor)

    def _get_copy(self, name: str) -> np.ndarray | None:
        return self._moved.get(name, self.arrays.get(name))

    def _describe_edit(self, name: str, tensor: Tensor | None) -> Fault:
        line = self.log.find(tensor)
        if not name.startswith(MODEL):
            cause = EDITED_STATE
            line = line or self.log.lines.get(LOADED_STATE)
        elif name not in self.parameters:
            cause = EDITED_BUFFER
        elif line is None and _has_max_norm(self.model, tensor):
            cause = RENORMALIZED
        else:
            cause = EDITED_WEIGHT
        return Edit(cause.format(name.partition(".")[2]), line)

    def find_logged_fault(self) -> Fault | None:
        """Return the fault if a logged write has changed a weight."""
        written = ((name, tensor) for name, tensor in self.parameters.items() if self.log.find(tensor))
        return next(filter(None, (self.find_fault(name, tensor) for name, tensor in written)), None)

    def validate(self, mirrors: Mapping[str, Tensor], views: Arrays) -> None:
        """Raise `Fault` if anything is not as it was left. ``views`` are the arrays of the ``mirrors``."""
        for name, parameter in self.parameters.items():
            if mirrors.get(name) is not parameter:
                raise Edit(f"the loop has replaced or removed the weight {name.removeprefix(MODEL)} of the model")
        for name in {**self.arrays, **mirrors}:
            if not is_same(views.get(name), self._get_copy(name)):
                raise self._describe_edit(name, mirrors.get(name))
        counters = self._read_counters(mirrors)
        for name, key in () if counters == self.counters else self.counters | counters:
            if counters.get((name, key)) != self.counters.get((name, key)):
                value = self.optimizer.state.get(self.parameters[name], {}).get(key)
                line = self.log.find(value) if isinstance(value, Tensor) else None
                raise Edit(EDITED_STATE.format(f"{name.removeprefix(MODEL)} ({key})"), line)

    def note_moved(self, buffers: Mapping[str, Tensor]) -> None:
        """Note the values that a pass has given to buffers."""
        self._moved |= {name: copy_array(as_array(tensor)) for name, tensor in buffers.items()}

    def overwrite(self, mirrors: Mapping[str, Tensor], changed: Arrays, exact: Arrays) -> None:
        """End an update: give the views of the ``changed`` tensors, and their copies, the exact values."""
        for name, array in changed.items():
            np.copyto(array, exact[name], casting="unsafe")
            if name in self.arrays:
                np.copyto(self.arrays[name], array)
            else:
                self.arrays[name] = copy_array(array)
        self.counters = self._read_counters(mirrors)
        self._moved = {}

    def _read_counters(self, mirrors: Mapping[str, Tensor]) -> Counters:
        mirrored = set(map(id, mirrors.values()))
        return {
            (name, key): value.tolist() if isinstance(value, Tensor) else value
            for name, parameter in self.parameters.items()
            for key, value in self.optimizer.state.get(parameter, {}).items()
            if value is not None and id(value) not in mirrored
        }


class HeldGradients:
    """Copies of the gradients, as the last backward pass or clipping left them. Mutable."""

    def __init__(self, trained: Mapping[str, Tensor], log: WriteLog) -> None:
        self.trained = trained
        self.log = log
        self.fault: Fault | None = None
        """What is wrong with the gradients. It does not matter if the loop drops them."""
        self._arrays: dict[str, np.ndarray] = {}

    def keep(self) -> None:
        """Copy the gradients."""
        earlier = self._arrays
        self._arrays = {}
        self._forget_lines()
        for name, parameter in self.trained.items():
            if (gradient := _read_gradient(parameter)) is not None:
                self._arrays[name] = earlier[name] if name in earlier else copy_array(gradient)
                np.copyto(self._arrays[name], gradient)

    def _forget_lines(self) -> None:
        lines = self.log.lines
        lines.pop(ZEROED, None)
        for parameter in self.trained.values() if lines else ():
            lines.pop(("grad", id(parameter)), None)
            if parameter.grad is not None:
                lines.pop(get_storage(parameter.grad), None)

    def find_fault(self) -> Fault | None:
        """Return the fault if a gradient differs from its copy."""
        for name, parameter in self.trained.items():
            if not is_same(_read_gradient(parameter), self._arrays.get(name)):
                line = self.log.lines.get(("grad", id(parameter))) or self.log.find(parameter.grad)
                return Edit(EDITED_GRADIENT.format(name.removeprefix(MODEL)), line or self.log.lines.get(ZEROED))
        return None

    def are_zero(self) -> bool:
        """Return whether every gradient is None or 0."""
        gradients = map(_read_gradient, self.trained.values())
        return not any(gradient is not None and gradient.any() for gradient in gradients)

    def compute_norm(self) -> float:
        """Return the 2-norm of all copies together."""
        return float(sum(float(np.vdot(array, array)) for array in self._arrays.values()) ** 0.5)

    def run_watched(self, backward: Callable[[], Any]) -> None:
        """Run a backward pass, and set `fault` if a parameter's hook changes its gradient."""
        originals = []
        try:
            for name, parameter in self.trained.items():
                for hooks in filter(None, (parameter._backward_hooks, parameter._post_accumulate_grad_hooks)):
                    originals.append((hooks, dict(hooks)))
                    hooks.update({key: self.watch(hook, name.removeprefix(MODEL)) for key, hook in hooks.items()})
            backward()
        finally:
            for hooks, original in originals:
                _restore_hooks(hooks, original)

    def watch(self, hook: Callable[[Tensor], Any], subject: str) -> Callable[[Tensor], Any]:
        """Wrap a hook that is given a gradient, or the parameter that has it, so that it sets `fault`."""

        def watched(given: Tensor) -> Any:
            def read(tensor: Tensor | None) -> np.ndarray | None:
                if isinstance(tensor, nn.Parameter):
                    return _read_gradient(tensor)
                return None if tensor is None else as_array(tensor.to_dense())

            before = read(given)
            before = None if before is None else before.copy()
            result = hook(given)
            if not is_same(before, read(given if result is None else result)):
                code = getattr(hook, "__code__", None)
                self.fault = Fault(HOOK.format(subject), code and Line(code.co_filename, code.co_firstlineno))
            return result

        return watched


def _has_max_norm(model: nn.Module, weight: Tensor | None) -> bool:
    """Return whether a weight is the table of an embedding that shortens the rows which it reads."""
    embeddings = (layer for layer in model.modules() if isinstance(layer, nn.Embedding | nn.EmbeddingBag))
    return any(layer.weight is weight and layer.max_norm is not None for layer in embeddings)


def _read_gradient(parameter: Tensor) -> np.ndarray | None:
    gradient = parameter.grad
    return None if gradient is None else as_array(gradient.to_dense() if gradient.is_sparse else gradient)


def _restore_hooks(hooks: dict[Any, Any], originals: Mapping[Any, Any]) -> None:
    hooks.update({key: hook for key, hook in originals.items() if key in hooks})  # a hook may have removed itself

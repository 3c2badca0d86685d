"""Diagnosis of why a program trains differently from PyTorch, or from what the user meant.

The capture sees neither Python's own state, which a program freezes, nor hooks, 64-bit integers or accidental
broadcasting. This module finds them by running the step eagerly.
"""

from __future__ import annotations

import itertools
import math
import pickle
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from itertools import count
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import TorchDispatchMode

from solvent.ml.capture.release_0_5 import is_compiling_as_0_5
from solvent.ml.capture.shared_memory import SHARES_MEMORY, find_shared_memory
from solvent.ml.capture.task import training_mode
from solvent.ml.capture.trace.branches import without_branches
from solvent.ml.capture.trace.conditions import MaskBranchMode
from solvent.ml.capture.trace.eager import Batch, Draws, Trainable, restoring_state
from solvent.ml.capture.trace.masks import Selecting
from solvent.ml.capture.trace.objective import ObjectiveError, describe_spreading
from solvent.ml.capture.trace.python_state import Place, PythonState, seed_generator
from solvent.ml.capture.trace.selections import Selection

CLOSE = 1e-3
"""The relative change of a loss that another summation order may cause."""


def find_frozen(training: Trainable, batch: Batch, draws: Draws, requires_finite: bool = False) -> str | None:
    """Find Python state that the forward pass depends on, and that a program would freeze at capture time.

    :param requires_finite: raise `FloatingPointError` for a loss or gradient that is not finite, and so hides changes.
    """
    asked: list[Tensor] = []

    def note(mask: Tensor) -> bool:
        asked.append(mask)
        return bool(mask.any())

    @contextmanager
    def watching() -> Iterator[None]:
        with MaskBranchMode(note), MistakeDetector(batch):
            yield

    cause = find_python_state(training, batch, draws, watching(), requires_finite)
    return cause or _find_condition(training, batch, draws, len(asked))


def _find_condition(training: Trainable, batch: Batch, draws: Draws, asked: int) -> str | None:
    """Find effects of mask conditions beyond their selection.

    Alternate masks are emptied, and then the others. The program, which runs the guarded code, and PyTorch, which skips
    it, should agree.
    """
    for first in range(min(asked, 2)):
        wanted = _try_emptied(training, batch, draws, first)
        cause = _try_emptied(training, batch, draws, first, Selecting())
        if wanted is None or cause is None:
            continue
        if wanted.untouched != cause.untouched:
            return (
                "a condition such as `if mask.any()` decides whether a layer is updated at all; remove it, since "
                "x[mask] alone gives the layer a gradient of 0"
            )
        if (
            not math.isclose(wanted.loss, cause.loss, rel_tol=CLOSE, abs_tol=CLOSE)
            or cause.is_broken > wanted.is_broken
        ):
            return (
                "a condition such as `if mask.any()` affects more than the masked rows, but a training step must be a "
                "static graph; guard only x[mask] with it, or use torch.where"
            )
    return None


class _Emptied(NamedTuple):
    """A step with masks that select nothing: its loss, whether it ends in NaN, and what has no gradient."""

    loss: float
    is_broken: bool
    untouched: frozenset[str]


def _try_emptied(
    training: Trainable, batch: Batch, draws: Draws, first: int, selecting: Selecting | None = None
) -> _Emptied | None:
    """Run a step with every other conditional mask emptied, from ``first`` on; None if it raises.

    With ``selecting``, it behaves as a program does.
    """
    places = count()

    def answer(mask: Tensor) -> bool:
        is_emptied = next(places) % 2 == first
        if selecting is not None:
            selecting.assume(mask, is_emptied)
        if is_emptied:
            own = mask.mask if isinstance(mask, Selection) else mask
            own.data = torch.zeros_like(own)
        return selecting is not None or bool(mask.any())

    with restoring_state(training), training_mode(training.model), without_branches(), suppress(Exception):
        if not is_compiling_as_0_5():
            _leave_gradients(training)
        with selecting or nullcontext(), MaskBranchMode(answer):
            loss = training.step(0, batch, draws)
        is_broken = any(not bool(tensor.isfinite().all()) for tensor in training.state().values())
        untouched = set()
        for name, parameter in training.model.named_parameters():
            used = selecting.use_of(parameter) if selecting is not None else None
            if parameter.grad is None or (used is not None and not bool(used)):
                untouched.add(name)
        return _Emptied(loss, is_broken, frozenset(untouched))
    return None


def _leave_gradients(training: Trainable) -> None:
    """Leave zeros as the gradients of an earlier step. If a step keeps them, PyTorch also updates unused layers."""
    for optimizer in training.optimizers:
        for group in optimizer.param_groups:
            for parameter in group["params"]:
                if parameter.requires_grad:
                    parameter.grad = torch.zeros_like(parameter)


def find_cause(training: Trainable, batch: Batch, draws: Draws) -> str:
    """Return the likeliest cause of a mismatch, with a workaround."""
    for name, parameter in training.model.named_parameters():
        if parameter._backward_hooks or parameter._post_accumulate_grad_hooks:
            return f"{name} has a hook, which is not captured; move its code into a step() function, after backward()"
    with trying(training), _Integers() as integers:
        training.compute_loss(batch, draws)
    own = training.find_own_cause(batch, draws)
    if own is not None:
        return own
    if integers.largest is not None:
        return f"integers are 32-bit in Solvent, and {integers.largest} overflows; keep them below 2^31"
    if integers.largest_sum > 2**24:
        return (
            f"integer sums are exact only up to 2^24, but one is {integers.largest_sum}; add the terms with + instead"
        )
    return (
        find_state_between_steps(training, batch, draws)
        or _describe_shared_memory(training)
        or "the cause is unknown, so please report it with your task file"
    )


def _describe_shared_memory(training: Trainable) -> str | None:
    """Describe a trained parameter that shares its memory, if any does. Buffers that do may be constant."""
    trained = {name for name, parameter in training.model.named_parameters() if parameter.requires_grad}
    shared = find_shared_memory(training.tensors, trained)
    return SHARES_MEMORY.format(*shared) if shared else None


class _Integers(TorchDispatchMode):
    """Detects integers that overflow 32 bits."""

    def __init__(self) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self.largest: int | None = None
        self.largest_sum = 0

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **(kwargs or {}))
        if isinstance(result, Tensor) and result.dtype == torch.int64 and result.numel():
            if func._schema.name in ("aten::sum", "aten::cumsum"):
                self.largest_sum = max(self.largest_sum, int(result.abs().max()))
            largest = int(result.max()) if int(result.max()) >= 2**31 else int(result.min())
            if (
                not -(2**31) <= largest < 2**31
                and self.largest is None
                and not func._schema.name.startswith("aten::empty")
            ):
                self.largest = largest
        return result


CASTS = ("clone", "to", "type", "type_as", "float", "long", "int")
VIEWS = ("view", "reshape", "flatten", "permute", "transpose", "unsqueeze", "contiguous")


class MistakeDetector(TorchFunctionMode):
    """Raises `ObjectiveError` if a target is broadcast over all outputs, or scaled bytes are used as integers.

    Mutable: it maps tensors derived from fields, by identity, to the fields' names.
    """

    def __init__(self, batch: Batch) -> None:
        super().__init__()
        self.batch = {(array.ctypes.data, array.shape): name for name, array in batch.items()}
        self.bytes = {name for name, array in batch.items() if array.dtype == "uint8"}
        self.cast: dict[int, tuple[str, Tensor]] = {}
        self.scaled: dict[int, tuple[str, Tensor]] = {}

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **(kwargs or {}))
        name = getattr(func, "__name__", "").strip("_")
        if not args or not isinstance(result, Tensor) or name not in (*CASTS, *VIEWS, "sub", "mul", "div"):
            return result
        first, second = (*args, None)[:2]
        field, number = self._field(first), second if isinstance(second, int | float) else None
        if id(first) in self.scaled:
            self._follow_bytes(name, first, number, result)
        elif field and name in CASTS:
            self.cast[id(result)] = field, result
        elif field in self.bytes and (name, number) == ("mul", 1 / 255):
            self.scaled[id(result)] = field, result
        if name in ("sub", "mul"):
            for output, target in ((first, second), (second, first)):
                if self._field(target) and _is_spread(output, target):
                    raise ObjectiveError(describe_spreading(output, [target]))
        return result

    def _field(self, value: Any) -> str:
        """Return the name of the field that a tensor holds, in any dtype; empty for other values."""
        if id(value) in self.cast:
            return self.cast[id(value)][0]
        if type(value) is not Tensor or value.layout != torch.strided or not torch._C._has_storage(value):
            return ""
        return self.batch.get((value.data_ptr(), tuple(value.shape)), "")

    def _follow_bytes(self, name: str, scaled: Tensor, number: float | None, result: Tensor) -> None:
        field = self.scaled[id(scaled)][0]
        if result.dtype in (torch.int64, torch.int32) or (name == "div" and number in (255, 127.5)):
            raise ObjectiveError(
                f"{field} is uint8, which Solvent scales to floats in [0, 1], but your code treats it as integers; "
                "pass it as int32 or in a TensorDataset to keep the values"
            )
        if name in (*CASTS, *VIEWS):
            self.scaled[id(result)] = field, result


def _is_spread(output: Any, target: Tensor) -> bool:
    """Return whether the two differ by just a second dimension of 1, which pairs every sample with every other."""
    if not isinstance(output, Tensor) or output.grad_fn is None or len(target) == 1:
        return False
    short, long = sorted((tuple(output.shape), tuple(target.shape)), key=len)
    return long == (*short[:1], 1, *short[1:])


OTHER_SEEDS, SEARCHED_SEEDS = 32, 4096
"""The number of RNG states in which a random step is tried, and of seeds searched for extreme first values."""
ROUND = 126_000
"""A multiple of 1 to 10, 100 and 1000, to trigger code that runs every n steps."""
UNUSUAL_SEED = 7_340_519_826_113
BY_CHANCE = (
    "the forward pass uses Python's or NumPy's random numbers; use torch.rand and torch.where, or disable it (for "
    "speech models of transformers: apply_spec_augment=False)"
)
SEEDED = "the step calls torch.manual_seed, but Solvent draws new random numbers at every step; seed once, in build()"

Variables = dict[Place, dict[Any, Any]]
Change = tuple[Callable[[], object], str]
"""A change of Python state, and the error to report if it changes the step."""


@contextmanager
def trying(training: Trainable) -> Iterator[None]:
    """Run a trial, and restore all state afterwards."""
    with restoring_state(training), training_mode(training.model), torch.no_grad():
        torch.default_generator.manual_seed(UNUSUAL_SEED)
        yield


def find_python_state(
    training: Trainable,
    batch: Batch,
    draws: Draws,
    watching: AbstractContextManager[Any],
    requires_finite: bool = False,
) -> str | None:
    """Find Python state that a step depends on, with a workaround. The first trial runs within ``watching``."""
    state = PythonState(training.objects)
    with trying(training):
        before, chances = state.read(), state.read_chances()
        with watching:
            baseline = training.fingerprint(batch, draws)
        if requires_finite and not math.isfinite(baseline):
            raise FloatingPointError(f"the loss and its gradients add up to {baseline}")
        if draws and torch.initial_seed() != UNUSUAL_SEED:
            return SEEDED
        once = twice = state.read()
        if any(_count_on(before, once)):
            training.fingerprint(batch, draws)  # what is set once, as the length of a cache, counts nothing
            twice = state.read()
        states = zip(state.chances, chances, state.read_chances(), strict=True)
        drawn = [generator for generator, first, last in states if pickle.dumps(first) != pickle.dumps(last)]
    with state.restoring():
        changes = [*_draw_otherwise(drawn), *_count_on(once, twice), *_schedule_on(state)]
    for change, cause in changes:
        with trying(training):
            change()
            try:
                fingerprint = training.fingerprint(batch, draws)
            except LookupError:  # a table that a counter picks from
                return cause
        if fingerprint != baseline and (fingerprint == fingerprint or baseline == baseline):
            return cause
    return None


def find_state_between_steps(training: Trainable, batch: Batch, draws: Draws) -> str | None:
    """Find a tensor or flag that a step leaves for the next one: a likely cause of a mismatch."""
    state, kept = PythonState(training.objects), set(map(id, training.tensors.values()))
    with trying(training):
        before = state.read()
        training.fingerprint(batch, draws)
        for place, variables in state.read().items():
            for key, value in variables.items():
                earlier = before[place].get(key, None if place.is_list else value)
                if earlier is value or id(earlier) in kept:
                    continue
                if isinstance(value, bool):
                    return f"{place.name(key)} is a Python flag that the step sets; move one-time setup to build()"
                if isinstance(value, Tensor):
                    return f"{place.name(key)} carries a tensor over to the next step; register it with register_buffer"
    return None


def _draw_otherwise(drawn: list[Any]) -> Iterator[Change]:
    for generator in drawn:
        firsts = sorted((seed_generator(generator, seed).random(), seed) for seed in range(SEARCHED_SEEDS))
        for seed in (firsts[0][1], firsts[-1][1], *range(OTHER_SEEDS)):
            yield partial(seed_generator, generator, seed), BY_CHANCE


def _count_on(before: Variables, after: Variables) -> Iterator[Change]:
    """Extrapolate counters that changed and lists that grew to a later step."""
    for place, variables in after.items():
        if place.is_list and len(variables) > len(before[place]):
            entries = [variables[len(variables) - 1]] * 1000
            yield partial(place.holder.extend, entries), _describe(place.label.replace("[{}]", ""))
            continue
        for key, value in variables.items():
            for later in _later(before[place].get(key), value):
                yield partial(place.write, key, later), _describe(place.name(key))


def _later(first: Any, second: Any) -> list[Any]:
    if isinstance(second, itertools.count):
        return [itertools.count(start) for start in (1, ROUND - 1, ROUND)]
    if not isinstance(second, int | float) or isinstance(second, bool) or second is first:
        return []
    first = first if isinstance(first, int | float) else 0
    stride = second - first
    return [first, second, first + 1000 * stride, ROUND - stride, ROUND] if stride else []


def _schedule_on(state: PythonState) -> Iterator[Change]:
    """Advance the schedulers' counters too, since no trial steps them."""
    for place in state.schedulers:
        yield partial(place.write, "last_epoch", ROUND + 1), _describe(place.name("last_epoch"))


def _describe(name: str) -> str:
    return (
        f"{name} is Python state that changes from step to step, but a training step must be a static graph; make it "
        "a tensor with register_buffer, and branch with torch.where"
    )


# The names in releases up to 0.4.0.
Accidents = MistakeDetector
find_carried = find_state_between_steps

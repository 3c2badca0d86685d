"""Diagnosis of why a program trains differently from PyTorch, or from what the user meant.

The capture sees neither Python's own state, which a program freezes, nor hooks, 64-bit integers or accidental
broadcasting. This module finds them by running the step eagerly.
"""

from __future__ import annotations

import itertools
import math
import sys
from collections import Counter
from collections.abc import Callable, Container, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import TorchDispatchMode

from solvent.ml.capture.data_dependent.branches import without_branches
from solvent.ml.capture.data_dependent.conditions import MaskBranchMode
from solvent.ml.capture.data_dependent.masks import Selecting
from solvent.ml.capture.data_dependent.selections import Selection
from solvent.ml.capture.host.python_state import PythonState, seed_generator
from solvent.ml.capture.user_step.eager import (
    REPLACED_STEP,
    Batch,
    Draws,
    Trainable,
    Training,
    has_replaced_step,
    restoring_state,
)
from solvent.ml.capture.user_step.modes import training_mode
from solvent.ml.capture.user_step.objective import ObjectiveError, describe_spreading
from solvent.ml.capture.validate.counters import PYTHON_STATE, LaterSteps, StepVariables, Variables
from solvent.ml.capture.validate.mode_switches import find_changed_in_train
from solvent.ml.capture.validate.shared_memory import SHARES_MEMORY, find_shared_memory
from solvent.runtime.errors import SolventError

CLOSE = 1e-3
"""The relative change of a loss that another summation order may cause."""
EXTREME_GRADIENTS = (1e9, -1e9, 1e-12, math.nan)
UNKNOWN_CAUSE = "the cause is unknown, so please report it with your task file"
HOOK = "{} has a hook, which is not captured; move its code into a step() function, after backward()"
MERGED = "train() changes the tensor {}, as in a layer that has merged its LoRA in eval(); call model.train() first"
SKIPS_STEP = (
    "the step returns no loss under a condition such as `if not mask.any()`, but a task cannot skip an update; remove "
    "the condition, and leave such batches out in the dataset or the sampler"
)
GUARDED_BUFFER = (
    "a condition such as `if mask.any()` decides whether the buffer {} is updated, but a training step must be a "
    "static graph; remove the condition, and assign torch.where(mask.any(), new, old)"
)


class Inconclusive(Exception):
    """A part of a batch may hide what the whole one shows: two rows have few labels, and shuffling may keep them."""


def find_frozen(training: Trainable, batch: Batch, draws: Draws, is_part: bool = False) -> str | None:
    """Find Python state that the forward pass depends on, and that a program would freeze at capture time.

    :param is_part: whether this is only a part of a batch. Raises `Inconclusive` then, unless the step has a finite
        result, and neither a condition nor state that changes.
    """
    asked: list[Tensor] = []

    def note(mask: Tensor) -> bool:
        asked.append(mask)
        return bool(mask.any())

    @contextmanager
    def watching() -> Iterator[None]:
        with MaskBranchMode(note), MistakeDetector(batch):
            yield

    cause = find_python_state(training, batch, draws, watching(), is_part)
    if is_part and asked:
        raise Inconclusive
    return cause or _find_condition(training, batch, draws, len(asked)) or _find_acting_hook(training)


def _find_acting_hook(training: Trainable) -> str | None:
    """Find a parameter's hook that the program lacks, and that changes some gradients, as clipping does rare ones."""
    hooked = {}
    for name, parameter in training.model.named_parameters():
        hooks = [*(parameter._post_accumulate_grad_hooks or {}).values()]
        if not isinstance(training, Training):  # only the standard step is traced with these
            hooks += [partial(_apply_gradient_hook, hook) for hook in (parameter._backward_hooks or {}).values()]
        if hooks and parameter.requires_grad:
            hooked[name] = parameter, hooks
    with trying(training) if hooked else nullcontext():
        for name, (parameter, hooks) in hooked.items():
            if any(_changes_gradient(hook, parameter, value) for hook in hooks for value in EXTREME_GRADIENTS):
                return HOOK.format(name)
    return None


def _apply_gradient_hook(hook: Callable[[Any], Tensor | None], parameter: Tensor) -> None:
    if (replacement := hook(parameter.grad)) is not None:
        parameter.grad = replacement


def _changes_gradient(hook: Callable[[Tensor], None], parameter: Tensor, value: float) -> bool:
    """Return whether a hook changes a parameter, or its gradient of ``value``. It may raise, as a check does."""
    before = parameter.detach().clone()
    parameter.grad = torch.full_like(parameter, value)
    with suppress(Exception):
        hook(parameter)
    gradient, parameter.grad = parameter.grad, None
    if gradient is None or not torch.equal(parameter, before):
        return True
    return not torch.allclose(gradient, torch.tensor(value), atol=0, equal_nan=True)


def _find_condition(training: Trainable, batch: Batch, draws: Draws, asked: int) -> str | None:
    """Find effects of mask conditions beyond their selection.

    Alternate masks are emptied, and then the others. The program, which runs the guarded code, and PyTorch, which skips
    it, should agree.
    """
    most_asked = 0
    raising = set[int]()
    for first in range(min(asked, 2)):
        masks = _EmptiedMasks(range(first, sys.maxsize, 2))
        wanted = _try_emptied(training, batch, draws, masks)
        most_asked = max(most_asked, masks.asked)
        if _is_missing_loss(wanted):
            return SKIPS_STEP
        while True:
            masks = _EmptiedMasks(masks.emptied, Selecting(), raising)
            actual = _try_emptied(training, batch, draws, masks)
            # As in the trace, a branch that raises, such as a check for NaN, must not hide the other conditions.
            if not (asked > 1 and isinstance(actual, Exception)) or masks.asked - 1 in raising:
                break
            raising.add(masks.asked - 1)
        if isinstance(wanted, _Emptied) and isinstance(actual, _Emptied) and (cause := _compare(wanted, actual)):
            return cause
    if most_asked > 1:  # as in `if not (a.any() or b.any())`
        all_emptied = _try_emptied(training, batch, draws, _EmptiedMasks(range(sys.maxsize)))
        return SKIPS_STEP if _is_missing_loss(all_emptied) else None
    return None


class _Emptied(NamedTuple):
    """A step with masks that select nothing: its loss, whether it ends in NaN, and what has no gradient."""

    loss: float
    is_broken: bool
    untouched: frozenset[str]
    written: dict[str, tuple[Tensor, Tensor]]
    """The buffers that it has changed, before and after."""


def _compare(wanted: _Emptied, actual: _Emptied) -> str | None:
    """Describe how the program's step differs from PyTorch's, if it does."""
    if wanted.untouched != actual.untouched:
        return (
            "a condition such as `if mask.any()` decides whether a layer is updated at all; remove it, since "
            "x[mask] alone gives the layer a gradient of 0"
        )
    if not math.isclose(wanted.loss, actual.loss, rel_tol=CLOSE, abs_tol=CLOSE) or actual.is_broken > wanted.is_broken:
        return (
            "a condition such as `if mask.any()` affects more than the masked rows, but a training step must be a "
            "static graph; guard only x[mask] with it, or use torch.where"
        )
    for name, (before, _) in (wanted.written | actual.written).items():
        ours, theirs = (side.written.get(name, (before, before))[1] for side in (actual, wanted))
        if ours.shape == theirs.shape == before.shape and not _has_changed_alike(before, theirs, ours):
            return GUARDED_BUFFER.format(name)
    return None


def _has_changed_alike(before: Tensor, wanted: Tensor, actual: Tensor) -> bool:
    """Compare a buffer relative to its change, since a moving average changes little in one step."""
    change = (wanted.double() - before.double()).nan_to_num(0.0, 0.0, 0.0).abs().max()
    return torch.allclose(actual.double(), wanted.double(), rtol=1e-6, atol=CLOSE * float(change), equal_nan=True)


def _is_missing_loss(result: _Emptied | Exception) -> bool:
    """Return whether a step has returned None. If it raises an error itself, PyTorch has no result to differ from."""
    if isinstance(result, AttributeError):
        return result.obj is None and result.name in ("backward", "reshape")
    return isinstance(result, SolventError)


@dataclass
class _EmptiedMasks:
    """Answers conditions, and empties the masks of those whose number is in ``emptied``. Mutable.

    With ``selecting`` it answers as a program does, except in the conditions that guard ``raising`` branches.
    """

    emptied: range
    selecting: Selecting | None = None
    raising: Container[int] = ()
    asked: int = 0

    def answer(self, mask: Tensor) -> bool:
        is_emptied = self.asked in self.emptied
        selecting = None if self.asked in self.raising else self.selecting
        self.asked += 1
        if selecting is not None:
            selecting.assume(mask, is_emptied)
        own = mask.mask if isinstance(mask, Selection) else mask
        if is_emptied:
            own.data = torch.zeros_like(own)
        return selecting is not None or bool(own.any())


def _try_emptied(training: Trainable, batch: Batch, draws: Draws, masks: _EmptiedMasks) -> _Emptied | Exception:
    """Run a step with some conditional masks emptied. Returns what it raises, if it does."""
    selecting = masks.selecting
    with restoring_state(training), training_mode(training.model), without_branches():
        _leave_gradients(training)
        before = _prepare_buffers(training)
        try:
            with selecting or nullcontext(), MaskBranchMode(masks.answer):
                loss = training.step(0, batch, draws)
            is_broken = any(not bool(tensor.isfinite().all()) for tensor in training.state().values())
        except Exception as error:  # whatever the user's code raises
            return error
        untouched = set()
        for name, parameter in training.model.named_parameters():
            used = selecting.use_of(parameter) if selecting is not None else None
            if parameter.grad is None or (used is not None and not bool(used)):
                untouched.add(name)
        written = {
            name: (before[name], buffer.detach().clone())
            for name, buffer in training.model.named_buffers()
            if name in before and not torch.equal(buffer, before[name])
        }
        return _Emptied(loss, is_broken, frozenset(untouched), written)


def _prepare_buffers(training: Trainable) -> dict[str, Tensor]:
    """Return copies of the buffers, after filling those that are 0: a decay would not show in them."""
    buffers = {name: buffer for name, buffer in training.model.named_buffers() if buffer.layout == torch.strided}
    for buffer in buffers.values():
        if buffer.is_floating_point() and not buffer.any():
            buffer.detach().fill_(0.5)
    return {name: buffer.detach().clone() for name, buffer in buffers.items()}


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
            return HOOK.format(name)
    if repeated := _find_listed_twice(training):
        return f"the optimizer lists {repeated} twice, so PyTorch updates it twice in a step; list each parameter once"
    with restoring_state(training):
        if changed := find_changed_in_train(training.model):
            return MERGED.format(changed)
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
        or (REPLACED_STEP if any(map(has_replaced_step, training.optimizers)) else None)
        or UNKNOWN_CAUSE
    )


def _find_listed_twice(training: Trainable) -> str | None:
    """Return the name of a trained parameter that an optimizer has twice, as happens with tied weights."""
    for optimizer in training.optimizers:
        counts = Counter(id(parameter) for group in optimizer.param_groups for parameter in group["params"])
        for name, tensor in training.tensors.items():
            if tensor.requires_grad and counts[id(tensor)] > 1:
                return name
    return None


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
        field = self._field(first)
        number = second if isinstance(second, int | float) else None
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
    "speech models of transformers: apply_spec_augment=False, with layerdrop=0)"
)
SEEDED = "the step calls torch.manual_seed, but Solvent draws new random numbers at every step; seed once, in build()"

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
    is_part: bool = False,
    *,
    state: PythonState | None = None,
) -> str | None:
    """Find Python state that a step depends on, with a workaround. The first trial runs within ``watching``.

    :param state: where to look; by default, in all that `trying` restores.
    """
    restoring = state.restoring if state else nullcontext
    state = state or PythonState(training.objects)

    @contextmanager
    def trial() -> Iterator[None]:
        with trying(training), restoring():
            yield

    def take_snapshot() -> StepVariables:
        return StepVariables.take(state, training.tensors.values())

    def differs() -> bool:
        fingerprint = training.fingerprint(batch, draws)
        return fingerprint != baseline and (fingerprint == fingerprint or baseline == baseline)

    with trial():
        before = take_snapshot()
        chances = state.read_chances()
        with watching:
            baseline = training.fingerprint(batch, draws)
        if is_part and not math.isfinite(baseline):
            raise Inconclusive
        if draws and torch.initial_seed() != UNUSUAL_SEED:
            return SEEDED
        once = twice = take_snapshot()
        if any(_count_on(before.variables, once.variables)) or before.find_tensor_strides(once):
            training.fingerprint(batch, draws)  # what is set once, as the length of a cache, counts nothing
            twice = take_snapshot()
        drawn = state.list_drawn(chances)
    later = LaterSteps(state, once, twice, trial, differs, lambda: training.tensors.values())
    # These come first: no trial restores them, so they would make any other change look like the cause.
    if cause := later.find_outside_tensor():
        return cause
    with state.restoring():
        changes = [*_draw_otherwise(drawn), *_count_on(once.variables, twice.variables), *_schedule_on(state)]
    if is_part and (changes or once is not twice):
        raise Inconclusive
    for change, cause in changes:
        with trial():
            change()
            try:
                if differs():
                    return cause
            except LookupError:  # a table that a counter picks from
                return cause
    return None if once is twice else later.find_counter()


def find_state_between_steps(training: Trainable, batch: Batch, draws: Draws) -> str | None:
    """Find a tensor or flag that a step leaves for the next one: a likely cause of a mismatch."""
    state = PythonState(training.objects)
    kept = set(map(id, training.tensors.values()))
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
            yield partial(place.holder.extend, entries), PYTHON_STATE.format(place.label.replace("[{}]", ""))
            continue
        for key, value in variables.items():
            for later in _later(before[place].get(key), value):
                yield partial(place.write, key, later), PYTHON_STATE.format(place.name(key))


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
        yield partial(place.write, "last_epoch", ROUND + 1), PYTHON_STATE.format(place.name("last_epoch"))

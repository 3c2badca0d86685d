"""Finding state outside the model that changes in every step, and that changes the step only later.

A program keeps the first value of a Python counter, or of a tensor in the loss. That is harmless for a log, and wrong
for a warm-up. So the step is run on the same weights, batch and random numbers while only that state moves on: through
the next steps one by one, and then to each later step at which a comparison of a counter has another result.
"""

from __future__ import annotations

import itertools
import operator
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field
from time import process_time
from typing import Any

import numpy as np
import torch
from torch import Tensor

from solvent.ml.capture.host.python_state import Place, PythonState

NEXT_STEPS = 256
PATIENCE = 1.0
"""The CPU seconds after which no more of the `NEXT_STEPS` are run."""
HORIZON = 200_000
"""The number of steps for which comparisons of a counter are evaluated."""
MAX_TURNS = 16
"""How many steps at which a comparison has another result are run."""
MAX_ELEMENTS = 2**16
"""Larger tensors are data, and are not watched."""
PYTHON_STATE = (
    "{} is Python state that changes from step to step, but a training step must be a static graph; make it a tensor "
    "with register_buffer, and branch with torch.where"
)
OUTSIDE_TENSOR = (
    "{} is a tensor outside the model's buffers that changes from step to step, but a task keeps only those; register "
    "it as a buffer of the model, or make the loss that holds it a submodule of the model"
)

Variables = dict[Place, dict[Any, Any]]
Variable = tuple[Place, Any]
"""A place, and a key in it."""
Values = dict[Variable, Any]


@dataclass(frozen=True)
class StepVariables:
    """The variables after some step, with tensor copies of the small arrays and tensors that are not the model's."""

    variables: Variables
    tensors: dict[Variable, Tensor]

    @classmethod
    def take(cls, state: PythonState, own: Iterable[Tensor]) -> StepVariables:
        variables = state.read()
        known = set(map(id, own))
        tensors = {
            (place, key): value.clone() if type(value) is Tensor else torch.from_numpy(np.array(value, np.float64))
            for place, values in variables.items()
            if not place.is_list
            for key, value in values.items()
            if (type(value) is Tensor and id(value) not in known and _is_small_constant(value))
            or _is_small_array(value)
        }
        return cls(variables, tensors)

    def find_tensor_strides(self, later: StepVariables) -> dict[Variable, Tensor]:
        """Return by how much each tensor has changed, if it has."""
        return {
            variable: after.double() - before.double()
            for variable, after in later.tensors.items()
            if (before := self.tensors.get(variable)) is not None
            and (before.shape, before.dtype) == (after.shape, after.dtype)
            and not torch.allclose(before, after, rtol=0, atol=0, equal_nan=True)
        }

    def find_strides(self, later: StepVariables) -> dict[Variable, float]:
        """Return by how much each Python number has changed, if it has."""
        return {
            (place, key): after - before
            for place, values in later.variables.items()
            for key, after in values.items()
            if type(after) in (int, float)
            and type(before := self.variables[place].get(key)) in (int, float)
            and abs(after - before) > 0
        }


def _is_small_constant(tensor: Tensor) -> bool:
    is_dense = tensor.layout == torch.strided and not tensor.is_meta and not tensor.is_complex()
    return is_dense and not tensor.requires_grad and tensor.numel() <= MAX_ELEMENTS


def _is_small_array(value: Any) -> bool:
    is_numpy = type(value) is np.ndarray or issubclass(type(value), np.number)
    return is_numpy and value.dtype.kind in "iuf" and value.size <= MAX_ELEMENTS


def _convert_like(original: Any, tensor: Tensor) -> Any:
    """Return a tensor's values in the type of ``original``: a tensor, a NumPy array or a NumPy scalar."""
    if isinstance(original, Tensor):
        return tensor.to(original.dtype)
    with np.errstate(all="ignore"):
        array = tensor.numpy().astype(original.dtype)
    return array if isinstance(original, np.ndarray) else array[()]


@dataclass(frozen=True)
class LaterSteps:
    """Runs of a step that has left the state ``once`` after its first run, and ``twice`` after its second."""

    state: PythonState
    once: StepVariables
    twice: StepVariables
    trying: Callable[[], AbstractContextManager[None]]
    """Restores all state after its block."""
    differs: Callable[[], bool]
    """Runs the step, and returns whether its result is not that of the first run."""
    list_own: Callable[[], Iterable[Tensor]]
    """Returns the model's tensors."""
    deadline: float = field(default_factory=lambda: process_time() + PATIENCE)

    def find_outside_tensor(self) -> str | None:
        """Describe a tensor or NumPy value outside the model that changes a later step, if any."""
        for variable, stride in self.once.find_tensor_strides(self.twice).items():
            value = self.twice.tensors[variable]
            place, key = variable
            original = self.twice.variables[place][key]
            # Earlier checks have advanced it in place, perhaps beyond the end of a warm-up.
            starts = [(value + steps * stride, 1) for steps in (1000, HORIZON)]
            starts.append((torch.zeros_like(value), NEXT_STEPS))
            if any(self._run({variable: _convert_like(original, start)}, steps) for start, steps in starts):
                return (OUTSIDE_TENSOR if isinstance(original, Tensor) else PYTHON_STATE).format(
                    name_variables([variable])
                )
        return None

    def find_counter(self) -> str | None:
        """Describe a Python number or list that changes a later step, if any."""
        strides = self.once.find_strides(self.twice)
        if turning := self._run_turns(strides):
            return PYTHON_STATE.format(name_variables([turning]))
        moving = self._list_changes(self.twice.variables, ())
        for place, values in self.twice.variables.items():  # these count in place
            moving |= {(place, key): itertools.count() for key in values if isinstance(values[key], itertools.count)}
        if moving and self._run(moving, NEXT_STEPS):
            return PYTHON_STATE.format(name_variables(moving))
        return None

    def _run(self, start: Values, steps: int) -> bool:
        """Return whether one of so many steps differs, if each gets the variables that the one before has changed."""
        values = start
        with suppress(Exception):  # the user's code need not accept state that is out of step with the rest
            for step in range(steps):
                if step > 1 and process_time() > self.deadline:
                    break
                with self.trying():
                    for variable, value in values.items():
                        _write(variable, value)
                    if self.differs():
                        return True
                    values = self._list_changes(self.state.read(), values)
        return False

    def _list_changes(self, now: Variables, known: Collection[Variable]) -> Values:
        """Return the ``known`` variables, and those that are not as after the first step. A list has the key None."""
        own = set(map(id, self.list_own()))
        changes: Values = {}
        for place, values in now.items():
            first = self.once.variables[place]
            if place.is_list:
                if (place, None) in known or len(values) != len(first) or find_changed(first, values):
                    changes[place, None] = values
                continue
            for key in find_changed(first, values):
                if id(values[key]) not in own and not _is_activation(values[key]):
                    changes[place, key] = values[key]
        return changes | {(place, key): now[place][key] for place, key in known if key in now[place]}

    def _run_turns(self, strides: Mapping[Variable, float]) -> Variable | None:
        """Return a counter that changes a step at which a comparison of it turns, or the step after that."""
        if not strides:
            return None
        courses = {
            (place, key): self.once.variables[place][key] + np.arange(-1.0, HORIZON) * stride
            for (place, key), stride in strides.items()
        }
        search = _Search(_list_integer_keys(self.once.variables))
        search.turns.append((0, next(iter(strides))))
        for _ in range(MAX_TURNS):
            if not search.turns:
                break
            search.step, turning = search.turns.pop(0)
            start = {}
            for variable, course in courses.items():
                number = type(strides[variable])(course[search.step])
                start[variable] = _watch(number, course, variable, search)
            if self._run(start, 2):
                return turning
        return None


def find_changed(first: Mapping[Any, Any], now: Mapping[Any, Any]) -> list[Any]:
    """Return the keys of the variables that are new, or have another value."""

    def is_same(before: Any, after: Any) -> bool:
        return before is after or (type(before) is type(after) and type(after) in (int, float, str) and before == after)

    return [key for key, value in now.items() if key not in first or not is_same(first[key], value)]


def _is_activation(value: Any) -> bool:
    """Return whether a value is computed from the weights, as weight norm's attribute is in every step."""
    return isinstance(value, Tensor) and value.grad_fn is not None


def _write(variable: Variable, value: Any) -> None:
    place, key = variable
    if place.is_list:
        place.restore(value if key is None else place.read() | {key: value})
    else:
        place.write(key, value)


def name_variables(variables: Iterable[Variable]) -> str:
    """Name the first few variables as alternatives."""
    names = (place.label.replace("[{}]", "") if key is None else place.name(key) for place, key in variables)
    return " or ".join(list(dict.fromkeys(names))[:3])


def _list_integer_keys(variables: Variables) -> set[int]:
    """Return the integers under which a counter may be looked up, as in a dictionary of milestones."""
    keys = set[Any]()
    for place, values in variables.items():
        if not place.is_list:
            keys.update(values)
        for value in values.values():
            if isinstance(value, set | frozenset):
                keys.update(value)
    return {key for key in keys if type(key) is int}


# -- Numbers that know their later values -----------------------------------------------------------------------------


@dataclass
class _Search:
    """The search for steps at which comparisons of counters turn. Mutable."""

    keys: Collection[int]
    step: int = 0
    """The step that is being run."""
    turns: list[tuple[int, Variable]] = field(default_factory=list)
    """The steps that are yet to be run, each with the counter that is compared."""
    seen: set[int] = field(default_factory=set)

    def note(self, results: np.ndarray, counter: Variable) -> None:
        """Note the next step at which a comparison, with these ``results`` in all steps, has another result."""
        digest = hash(np.packbits(results).tobytes())
        others = np.flatnonzero(results[self.step :] != results[self.step])
        if digest not in self.seen and len(others):
            self.seen.add(digest)
            self.turns.append((self.step + int(others[0]), counter))


class _Watched:
    """A number that is computed from a ``counter``. ``course`` has its value in every step."""

    course: np.ndarray
    counter: Variable
    search: _Search

    def __bool__(self) -> bool:
        return bool(operator.ne(self, 0))

    def __hash__(self) -> int:
        for key in sorted(self.search.keys)[:MAX_TURNS]:
            self.search.note(self.course == key, self.counter)
        return hash(_unwatch(self))


class _WatchedInt(_Watched, int):
    pass


class _WatchedFloat(_Watched, float):
    pass


def _watch(number: float, course: np.ndarray, counter: Variable, search: _Search) -> _Watched:
    watched = _WatchedInt(number) if isinstance(number, int) else _WatchedFloat(number)
    watched.course = course
    watched.counter = counter
    watched.search = search
    return watched


def _unwatch(number: Any) -> Any:
    if not isinstance(number, _Watched):
        return number
    return int(number) if isinstance(number, int) else float(number)  # type: ignore[arg-type]


def _build_operator(function: Callable[[Any, Any], Any], is_reflected: bool = False) -> Callable[..., Any]:
    """Return an operator of watched numbers, which applies to their courses too."""

    def apply(number: _Watched, other: Any) -> Any:
        if not isinstance(other, int | float):
            return NotImplemented
        operands = (other, number) if is_reflected else (number, other)
        result = function(*map(_unwatch, operands))
        with np.errstate(all="ignore"):
            course = function(*(getattr(operand, "course", operand) for operand in operands))
        if not isinstance(result, bool | np.bool_):
            return _watch(result, course, number.counter, number.search)
        number.search.note(course, number.counter)
        return result

    return apply


for _operation in ("eq", "ne", "lt", "le", "gt", "ge"):
    setattr(_Watched, f"__{_operation}__", _build_operator(getattr(operator, _operation)))
for _operation in ("add", "sub", "mul", "truediv", "floordiv", "mod"):
    setattr(_Watched, f"__{_operation}__", _build_operator(getattr(operator, _operation)))
    setattr(_Watched, f"__r{_operation}__", _build_operator(getattr(operator, _operation), is_reflected=True))

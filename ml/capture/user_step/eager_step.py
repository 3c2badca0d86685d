"""The eager reference for a custom ``step``, which runs unchanged in plain PyTorch.

Optimizers and schedulers are only observed: the order in which a step calls them determines the program's learning
rates.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, redirect_stdout
from dataclasses import dataclass, replace
from io import StringIO
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.optim.lr_scheduler import LRScheduler

from solvent.ml.capture.host.python_state import PythonState
from solvent.ml.capture.optim.optimizers import Rates
from solvent.ml.capture.optim.schedules import EVERY_STEP, Interval, RecordedSchedule, SchedulerClock, run_schedules
from solvent.ml.capture.optim.updates import momentum_of
from solvent.ml.capture.user_step.eager import (
    Batch,
    Draws,
    SuppliedRandomNumbers,
    Trainable,
    Training,
    as_tensors,
    nudge,
    place_in_schedule,
    restoring_state,
)
from solvent.ml.capture.user_step.objective import ObjectiveError
from solvent.ml.capture.user_step.side_effects import OutsideTensorFinder
from solvent.ml.capture.user_step.step_arguments import ALL_FIELDS, BuiltObjects, Step
from solvent.ml.patching import assigning

Stepped = torch.optim.Optimizer | LRScheduler
RATES_IN_A_STEP = (
    "step() sets learning rates, but they must be known in advance; return a scheduler from build() instead, such as "
    "torch.optim.lr_scheduler.LambdaLR"
)


@dataclass(frozen=True)
class Loop(Trainable):
    """A training with a custom step.

    `follow` fills in ``order`` (the optimizers and schedulers that a step calls), ``courses`` (each optimizer's rates)
    and ``constants`` (outside tensors that the step reads).
    """

    built: BuiltObjects
    function: Step
    order: tuple[Stepped, ...] = ()
    courses: tuple[RecordedSchedule, ...] = ()
    constants: tuple[Tensor, ...] = ()
    within: tuple[Any, ...] = ()
    """The user's objects behind a ``function`` that is not the user's."""
    backward_passes: int = 0
    """How often a step calls ``backward()``."""
    clock: SchedulerClock | None = None

    @property
    def tensors(self) -> dict[str, Tensor]:
        """Parameters, buffers and constants by name."""
        return self.own_tensors | {f"constant{place}": tensor for place, tensor in enumerate(self.constants)}

    @property
    def own_tensors(self) -> dict[str, Tensor]:
        """Return the model's parameters and buffers."""
        return super().tensors

    @property
    def model(self) -> nn.Module:  # type: ignore[override]
        return self.built.model

    @property
    def optimizers(self) -> Sequence[torch.optim.Optimizer]:
        return self.built.optimizers

    @property
    def rates(self) -> Rates | None:  # type: ignore[override]
        """Return the highest learning rate of each step."""
        rates = [
            np.max(np.array(course.rates), axis=1).reshape(-1, self.updates(place))
            for place, course in enumerate(self.courses)
            if course.rates
        ]
        return [float(max(row.max() for row in rows)) for rows in zip(*rates, strict=True)] if rates else None

    def updates(self, optimizer: int) -> int:
        """How often a step lets this optimizer update the model."""
        return sum(stepped is self.optimizers[optimizer] for stepped in self.order)

    def _rates_now(self) -> list[float]:
        return [float(group["lr"]) for optimizer in self.optimizers for group in optimizer.param_groups]

    def follow(self, batch: Batch, steps: int, interval: Interval = EVERY_STEP) -> Loop:
        """Return the loop with its order and courses recorded. Raises what ``step`` raises.

        Schedulers that ``step`` does not call are stepped once per ``interval``.
        """
        called: list[Stepped] = []

        def listening(stepped: Stepped) -> Callable[..., Any]:
            own = stepped.step

            def step(*arguments: Any, **named: Any) -> Any:
                called.append(stepped)
                return own(*arguments, **named) if isinstance(stepped, torch.optim.Optimizer) else None

            return step

        backward = torch.autograd.backward
        backward_passes = 0

        def count_backward(*args: Any, **kwargs: Any) -> None:
            nonlocal backward_passes
            backward_passes += 1
            backward(*args, **kwargs)

        batch_tensors = as_tensors(batch)
        outside = OutsideTensorFinder([*self.tensors.values(), *batch_tensors.values()])
        with restoring_state(self), answering_steps([*self.optimizers, *self.built.schedulers], listening), outside:
            before = {name: tensor.detach().clone() for name, tensor in self.own_tensors.items()}
            rates = self._rates_now()
            with assigning(torch.autograd, backward=count_backward):
                self._run(batch_tensors)
            if self._rates_now() != rates:
                raise ObjectiveError(RATES_IN_A_STEP)
            is_same = all(torch.equal(tensor, before[name]) for name, tensor in self.own_tensors.items())
        if is_same and not any(isinstance(stepped, torch.optim.Optimizer) for stepped in called):
            raise ObjectiveError("step() never calls optimizer.step(), so nothing would be trained")
        if not self.built.schedulers and PythonState([self.function]).schedulers:
            raise ObjectiveError(RATES_IN_A_STEP)
        own_schedulers = [stepped for stepped in called if isinstance(stepped, LRScheduler)]
        if own_schedulers:
            interval = EVERY_STEP
        else:
            called += self.built.schedulers
        clock = SchedulerClock(own_schedulers or self.built.schedulers, interval, bool(own_schedulers))
        with restoring_state(self):
            courses = run_schedules(self.built.schedulers, self.optimizers, called, steps, interval)
        return replace(
            self,
            order=tuple(called),
            courses=tuple(courses),
            constants=tuple(outside.found),
            backward_passes=backward_passes,
            clock=clock,
        )

    @property
    def objects(self) -> list[Any]:
        return [self.function, self.built.prepare, *self.built.given, *self.hooks, *self.within]

    def fingerprint(self, batch: Batch, draws: Draws) -> float:
        """Return a fingerprint of the loss, and of all tensors and rates after the step."""
        loss = self._run_quietly(batch, draws)
        sums = sum(float(tensor.detach().double().sum()) for tensor in self.tensors.values())
        return float(loss) + sums + sum(self._rates_now())

    def find_own_cause(self, batch: Batch, draws: Draws) -> str | None:
        """Detect gradients that accumulate across steps."""
        with restoring_state(self):
            baseline = self.fingerprint(batch, draws)
        with restoring_state(self):
            for tensor in self.tensors.values():
                tensor.grad = torch.ones_like(tensor) if tensor.requires_grad else None
            loaded = self.fingerprint(batch, draws)
        if loaded == baseline:
            return None
        return "gradient accumulation across steps is not supported; call zero_grad() in step()"

    def compute_loss(self, batch: Batch, draws: Draws) -> Tensor:
        with restoring_state(self):
            return self._run_quietly(batch, draws)

    def step(self, number: int, batch: Batch, draws: Draws, roundings: int = 0) -> float:
        moved = [(weight, weight.detach() - before) for weight, before in nudge(self.model, roundings, number)]
        if self.clock:
            self.clock.begin_step(number)
        for optimizer, course in zip(self.optimizers, self.courses, strict=True):
            rates = momenta = None
            if not self.clock:  # the user has listed the rates, and `as_loop` makes one update in a step
                rates = course.rates[number]
                momenta = course.changing_momenta and course.momenta[number]
            place_in_schedule(optimizer, rates, momenta)
        with SuppliedRandomNumbers(draws), suppressing_output():
            value = float(self._run(as_tensors(batch)))
        with torch.no_grad():
            for parameter, noise in moved:
                parameter.sub_(noise)
        return value

    def _run_quietly(self, batch: Batch, draws: Draws) -> Tensor:
        with SuppliedRandomNumbers(draws), answering_steps(self.built.schedulers, _silent), suppressing_output():
            return self._run(as_tensors(batch))

    def _run(self, batch: Mapping[str, Tensor]) -> Tensor:
        positional, named = self.built.arguments(batch)
        with torch.enable_grad():
            return shown_loss(self.function(*positional, **named))


def as_loop(training: Training, data: Mapping[str, np.ndarray], steps: int) -> Loop:
    """Express the standard training as a custom step, so that its optimizer's hooks are traced too."""
    model = training.model
    optimizer = training.optimizer

    def step(model: nn.Module, optimizer: torch.optim.Optimizer, batch: Mapping[str, Tensor]) -> Tensor:
        optimizer.zero_grad()
        loss = training.objective.compute(model, batch)
        loss.backward()  # type: ignore[no-untyped-call]
        if training.clip_norm is not None:
            trained = [parameter for group in optimizer.param_groups for parameter in group["params"]]
            nn.utils.clip_grad_norm_(trained, training.clip_norm)
        optimizer.step()
        return loss

    groups = optimizer.param_groups
    rates = training.rates or [tuple(float(group["lr"]) for group in groups)] * steps
    momenta = training.momenta or [tuple(momentum_of(group) for group in groups)] * steps
    types = {name: torch.from_numpy(array[:0]).dtype for name, array in data.items()}
    built = BuiltObjects(
        given=(model, optimizer),
        places=("model", "optimizer"),
        model=model,
        models=(model,),
        optimizers=(optimizer,),
        schedulers=(),
        names={ALL_FIELDS: ALL_FIELDS},
        data=tuple(data),
        types=types,
        prepare=None,
    )
    course = RecordedSchedule([_as_row(row) for row in rates], [tuple(row) for row in momenta])
    return Loop(built, step, (optimizer,), (course,), within=tuple(training.objects), clock=training.clock)


def _as_row(row: float | Sequence[float]) -> float | tuple[float, ...]:
    return tuple(row) if isinstance(row, Sequence) else row


def _silent(stepped: Stepped) -> Callable[..., Any]:
    """Ignore a scheduler's step: its rates are already known."""
    return lambda *_, **__: None


@contextmanager
def suppressing_output() -> Iterator[None]:
    """Suppress a step's output, which was already printed once."""
    with redirect_stdout(StringIO()):
        yield


@contextmanager
def answering_steps(objects: Sequence[Any], answer: Callable[[Any], Callable[..., Any]]) -> Iterator[None]:
    """Let ``answer(object)`` be called instead of each object's ``step``."""
    before = [stepped.__dict__.get("step") for stepped in objects]
    answers = [answer(stepped) for stepped in objects]
    for stepped, replacement in zip(objects, answers, strict=True):
        stepped.__dict__["step"] = replacement
    try:
        yield
    finally:
        for stepped, own in zip(objects, before, strict=True):
            if own is None:
                del stepped.__dict__["step"]
            else:
                stepped.__dict__["step"] = own


def shown_loss(returned: Any) -> Tensor:
    """Return the loss in the result of ``step``; the first, if there are several."""
    while isinstance(returned, tuple | list | dict) and returned:
        returned = next(iter(returned.values() if isinstance(returned, dict) else returned))
    if isinstance(returned, int | float):
        return torch.tensor(float(returned))
    if isinstance(returned, Tensor) and returned.numel() == 1:
        return returned.detach().reshape(()).float()
    what = f"a tensor of shape {list(returned.shape)}" if isinstance(returned, Tensor) else type(returned).__name__
    raise ObjectiveError(f"step() must return a scalar loss, got {what}; end it with `return loss`")

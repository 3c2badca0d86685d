"""Learning-rate schedules, computed in advance from a task file's list or its schedulers.

Schedulers are run through the whole training, in the order in which a step calls optimizers and schedulers. Their
values are read before every update.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

import torch
from torch.optim.lr_scheduler import CosineAnnealingLR, LRScheduler, ReduceLROnPlateau
from torch.utils.data import DataLoader

from solvent.ml.capture.host.python_state import PythonState
from solvent.ml.capture.optim.optimizers import Momenta
from solvent.ml.capture.optim.updates import momentum_of
from solvent.ml.samples.sources import TaskFileError

BY_EPOCH = 'SCHEDULE_INTERVAL = "epoch" (in solvent.train: schedule_interval) steps it after every epoch'
LENGTHS = ("step_size", "T_max", "T_0", "total_iters", "total_steps", "total_size")
"""The attributes in which PyTorch's schedulers store lengths."""
Row = float | tuple[float, ...]


@dataclass(frozen=True)
class Interval:
    """The number of ``steps`` between scheduler steps.

    Unless the user specified it (``is_explicit``), a schedule that seems to count epochs is rejected. ``epochs`` is the
    length of training, if the user gave it in epochs.
    """

    steps: Fraction = Fraction(1)
    is_explicit: bool = False
    epochs: float = 0


EVERY_STEP = Interval()


def choose_interval(requested: str | None, epochs: float, steps: int, epoch: int) -> Interval:
    """Return the interval for the user's setting ``requested``: "step", "epoch" or None.

    ``epochs`` is 0 if the length of training was given in steps. ``epoch`` is the number of steps per epoch.
    """
    if requested not in ("step", "epoch", None):
        raise TaskFileError(f'SCHEDULE_INTERVAL must be "step" or "epoch", got {requested!r}')
    if requested == "epoch":
        return Interval(steps / Fraction(epochs) if 0 < epochs <= steps else Fraction(epoch), is_explicit=True)
    return Interval(is_explicit=requested is not None, epochs=epochs)


def count_epoch_steps(data: Any, samples: int, batch_size: int) -> int:
    """Return the steps of an epoch over shuffled ``data``. A loop over a loader also counts its short last batch."""
    full = max(1, samples // batch_size)
    if not isinstance(data, DataLoader) or data.drop_last:
        return full
    return math.ceil(samples / batch_size)


@dataclass
class RecordedSchedule:
    """The rates and momenta of one optimizer's groups at each update. Mutable while it is recorded."""

    rates: list[Row]
    momenta: list[tuple[Any, ...]]

    @property
    def changing_momenta(self) -> Momenta | None:
        """Return the momenta, or None if they are constant."""
        return self.momenta if len(set(self.momenta)) > 1 else None


@dataclass
class SchedulerClock:
    """Steps the user's own schedulers for PyTorch's side of a comparison, which skips most steps. Mutable.

    ``schedulers`` lists one as often as a step calls it. ``done`` counts the steps that they have been taken through.
    """

    schedulers: Sequence[LRScheduler]
    interval: Interval = EVERY_STEP
    is_stepped_by_user: bool = False
    """Whether the user's step function calls them."""
    done: int = 0

    def begin_step(self, number: int) -> None:
        """Step the schedulers as a loop has done before its step ``number``."""
        for earlier in range(self.done + 1, number + 1):
            if earlier % self.interval.steps < 1:
                for scheduler in self.schedulers:
                    scheduler.step()
        self.done = number + 1 if self.is_stepped_by_user else number

    @contextmanager
    def restoring(self) -> Iterator[None]:
        """Restore the schedulers after this block."""
        done = self.done
        try:
            with PythonState(self.schedulers).restoring():
                yield
        finally:
            self.done = done


def learning_rates(rates: Any, steps: int) -> list[Row] | None:
    """Return a rate per step, or per step and parameter group; None if the optimizer's own apply."""
    if rates is None:
        return None
    try:
        listed = [rates(step) for step in range(steps)] if callable(rates) else list(rates)
        numbers = [tuple(map(float, rate)) if isinstance(rate, tuple | list) else float(rate) for rate in listed]
    except (TypeError, ValueError) as error:
        raise TaskFileError(f"LEARNING_RATES must be a sequence of numbers, one per step: {error}") from None
    if len(numbers) < steps:
        raise TaskFileError(f"LEARNING_RATES has {len(numbers)} rates for {steps} steps")
    return numbers[:steps]


def read_schedule(
    scheduler: Any, optimizer: torch.optim.Optimizer, steps: int, interval: Interval = EVERY_STEP
) -> tuple[list[Row], Momenta | None]:
    """Return each group's rate at every step under one or several schedulers, and the momenta if they change."""
    schedulers = list(scheduler) if isinstance(scheduler, list | tuple) else [scheduler]
    (schedule,) = run_schedules(schedulers, [optimizer], [optimizer, *schedulers], steps, interval)
    return schedule.rates, schedule.changing_momenta


def run_schedules(
    schedulers: Sequence[Any],
    optimizers: Sequence[torch.optim.Optimizer],
    order: Sequence[Any],
    steps: int,
    interval: Interval = EVERY_STEP,
) -> list[RecordedSchedule]:
    """Record each optimizer's schedule. ``order`` lists the optimizers and schedulers that a step calls. There are
    no gradients yet, so that the optimizers' own steps do nothing. Schedulers step once in an ``interval`` of steps."""
    for scheduler in schedulers:
        if isinstance(scheduler, ReduceLROnPlateau):
            raise TaskFileError(
                "ReduceLROnPlateau is not a schedule that can be computed in advance, since it follows a metric. Call "
                "solvent.train(..., epochs=1, advance=True) in a loop, without `scheduler`, and scheduler.step(metric) "
                "after each call; or use another scheduler from torch.optim.lr_scheduler"
            )
        if not isinstance(scheduler, LRScheduler):
            name = type(scheduler).__name__
            raise TaskFileError(
                f"{name} is not a schedule that can be computed in advance; use another scheduler from "
                "torch.optim.lr_scheduler, or list the rates in LEARNING_RATES"
            )
        if not interval.is_explicit:
            _refuse_lengths(scheduler, steps, interval.epochs)
    with PythonState(schedulers).restoring():
        try:
            schedules = _record(schedulers, optimizers, order, steps, interval.steps)
        except ValueError as error:
            if interval.is_explicit or "Tried to step" not in str(error):  # as OneCycleLR says after its last step
                raise
            raise TaskFileError(
                f"the schedule ends before the training, because it is stepped after every step: {error}. "
                f"Raise total_steps to cover the {steps} steps of this training, and any that it has taken before. "
                f"If it counts epochs instead, {BY_EPOCH}"
            ) from None
    for scheduler in () if interval.is_explicit else schedulers:
        for optimizer, schedule in zip(optimizers, schedules, strict=True):
            if optimizer is scheduler.optimizer:
                refuse_epochs(type(scheduler).__name__, [_highest(row) for row in schedule.rates])
    return schedules


def _record(
    schedulers: Sequence[Any],
    optimizers: Sequence[torch.optim.Optimizer],
    order: Sequence[Any],
    steps: int,
    interval: Fraction,
) -> list[RecordedSchedule]:
    schedules = [RecordedSchedule([], []) for _ in optimizers]
    by_optimizer = {id(optimizer): schedule for optimizer, schedule in zip(optimizers, schedules, strict=True)}
    before = [_get_fixed_options(optimizer) for optimizer in optimizers]
    for number in range(1, steps + 1):
        for stepped in order:
            if id(stepped) in by_optimizer:
                by_optimizer[id(stepped)].rates.append(tuple(float(group["lr"]) for group in stepped.param_groups))
                by_optimizer[id(stepped)].momenta.append(tuple(momentum_of(group) for group in stepped.param_groups))
            if id(stepped) in by_optimizer or number % interval < 1:
                stepped.step()
        if [_get_fixed_options(optimizer) for optimizer in optimizers] != before:
            names = ", ".join(type(scheduler).__name__ for scheduler in schedulers)
            raise TaskFileError(f"{names} changes weight_decay or beta2, which must stay constant during training")
    return schedules


def _walk_schedulers(scheduler: Any) -> Iterator[Any]:
    yield scheduler
    for inner in getattr(scheduler, "_schedulers", ()):
        yield from _walk_schedulers(inner)


def _refuse_lengths(scheduler: Any, steps: int, epochs: float) -> None:
    """Raise `TaskFileError` where the numbers that a scheduler was given look like epochs."""
    schedulers = list(_walk_schedulers(scheduler))
    milestones = [
        milestone
        for member in schedulers
        for milestone in (*getattr(member, "milestones", ()), *getattr(member, "_milestones", ()))
    ]
    last = schedulers[-1]
    if isinstance(last, CosineAnnealingLR) and steps > max(milestones, default=0) + 2 * last.T_max:
        raise TaskFileError(
            f"CosineAnnealingLR reaches its minimum after T_max={last.T_max} of {steps} steps and then rises again, "
            f"because it is stepped after every step. {BY_EPOCH}; for restarts, use CosineAnnealingWarmRestarts"
        )
    longest = max([*milestones, *(vars(member).get(name) or 0 for member in schedulers for name in LENGTHS)])
    if 0 < longest <= epochs < steps:
        raise TaskFileError(
            f"{type(scheduler).__name__} has a length of {longest:g}, which could mean epochs or steps (training has "
            f'{epochs:g} epochs and {steps} steps): specify which. {BY_EPOCH}, "step" after every step'
        )


def _get_fixed_options(optimizer: torch.optim.Optimizer) -> list[Any]:
    return [(group.get("weight_decay"), group.get("betas", ())[1:]) for group in optimizer.param_groups]


def _highest(row: Row) -> float:
    return max(row) if isinstance(row, tuple) else row


def refuse_epochs(name: str, rates: Sequence[float]) -> None:
    """Raise `TaskFileError` if a schedule ends within a tenth of the steps: it probably counts epochs."""
    peak = max(rates)
    last = max((step for step, rate in enumerate(rates, 1) if rate > peak / 10), default=len(rates))
    if last < len(rates) / 10:
        raise TaskFileError(
            f"{name} keeps the learning rate below a tenth of its peak after {last} of {len(rates)} steps; it is "
            f"stepped after every step, so specify its lengths in steps. {BY_EPOCH}"
        )

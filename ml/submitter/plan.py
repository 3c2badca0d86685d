"""Plans: pure functions from the rounds that have finished to the tasks of the next one.

A plan does no I/O and keeps no state. `Run` submits its jobs, waits for them, scores their models and calls it again.
Journals store the fields of a plan and of its rounds, so renaming one needs a step in `migrations.JOURNAL`.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from solvent.ml.submitter.errors import InvalidRequest, NotMeasurable

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Tensors

Schedules = Mapping[str, range]
"""The steps to train, for each of a plan's variants."""
ONLY_JOB = ""
"""The key of a job that is alone in its round."""
ONLY_VARIANT = ""
"""The name of the task file as it is, in a plan that compiles no other version of it."""
DEFAULT_PART_COUNT = 5
"""Into how many tasks `Parts` divides a training whose user gave no ``steps``."""


class Score(NamedTuple):
    """A model's accuracy on the test set or, if that has no classes, its loss there."""

    accuracy: float | None
    loss: float | None

    @property
    def merit(self) -> float:
        """A number by which to rank models: higher is better, and a diverged model is worst."""
        merit = self.accuracy if self.accuracy is not None else -(self.loss or 0.0)
        return merit if math.isfinite(merit) else -math.inf

    @property
    def is_measured(self) -> bool:
        """Whether a metric is known. False without a test set, and while a plan is only being priced."""
        return self.loss is not None or (self.accuracy is not None and self.accuracy >= 0)

    def __str__(self) -> str:
        metrics = []
        if self.accuracy is not None:
            metrics.append(f"test accuracy {self.accuracy:.2%}")
        if self.loss is not None:
            metrics.append(f"loss {self.loss:.4f} on the test set's full batches, in training mode")
        return " and ".join(metrics) or "no test set to score it on"


UNSCORED = Score(None, None)


@dataclass(frozen=True)
class Job:
    """A task that a plan asks for.

    Its ``key`` names it within its round. If the previous round had a job with the same ``key``, this task continues
    that job's task.
    """

    until: int
    """The step of the schedule at which it stops."""
    key: str = ONLY_JOB
    """Its name within the round."""
    variant: str = ONLY_VARIANT
    """Which of the plan's `Plan.variants` it trains."""
    is_interim: bool = False
    """Whether the next round may start from this task's result before the task settles. Such a task is replaced
    once if it ends without a model, unless its round already has enough results."""
    checkpoints: tuple[int, ...] = ()
    """Earlier steps whose states are downloaded too. Each must be a multiple of the request's
    ``checkpoint_interval``."""


@dataclass(frozen=True)
class Finished:
    """The task of a job, the step and state root at which it ended, and its model's score."""

    job: Job
    task: bytes
    step: int
    root: bytes = b""
    loss: float | None = None
    """The last training loss that its solver reported."""
    score: Score = UNSCORED


@dataclass(frozen=True)
class Round:
    """A round's finished tasks by key, the score of their best or merged model, and the round's duration."""

    tasks: dict[str, Finished]
    score: Score = UNSCORED
    seconds: float = 0.0

    @property
    def ranking(self) -> list[Finished]:
        """The tasks, the best first."""
        return sorted(self.tasks.values(), key=lambda finished: finished.score.merit, reverse=True)


class Rule(NamedTuple):
    """An early-stopping rule: stop at this test ``accuracy`` (0 to 1), or below this test ``loss``."""

    accuracy: float | None = None
    loss: float | None = None

    def measure(self, bundle: Bundle, state: Tensors, threads: int = 1) -> Score:
        """Score the model in a training state."""
        accuracy = bundle.accuracy(state, threads)
        needs_loss = accuracy is None or self.loss is not None
        loss = bundle.held_out_loss(state, threads) if needs_loss else None
        return Score(accuracy, loss)

    def is_met(self, score: Score) -> bool:
        """Return whether a score meets either condition."""
        if self.accuracy is not None and score.accuracy is not None and score.accuracy >= self.accuracy:
            return True
        return self.loss is not None and score.loss is not None and score.loss < self.loss

    def require_measurable(self, bundle: Bundle, threads: int = 1) -> None:
        """Raise `NotMeasurable` if the bundle's test set cannot provide this rule's metric."""
        if self == NEVER:
            return
        record = bundle.record
        if self.loss is not None and record.test_samples < record.batch_size:
            raise NotMeasurable(
                f"`loss` needs a test set of at least one batch; this file has {record.test_samples} samples in "
                f"it, and batches of {record.batch_size}"
            )
        score = self.measure(bundle, bundle.blank_state(), threads)
        if self.accuracy is not None and score.accuracy is None:
            advice = "; `loss=LOSS` works here" if score.loss is not None else ""
            raise NotMeasurable(f"`accuracy` needs a test set with class labels, and this file has none{advice}")


NEVER = Rule()
"""The rule that never stops a training early."""


class Plan(ABC):
    """How a training is divided into tasks. A plan is a frozen dataclass whose fields JSON can hold."""

    is_scored: ClassVar[bool] = True
    """Whether each model is scored on the test set."""
    ranks_models: ClassVar[bool] = False
    """Whether it chooses among models by their scores, and so needs a test set."""
    keeps_states: ClassVar[bool] = False
    """Whether the final states of all rounds stay on this machine until the caller deletes them."""

    @abstractmethod
    def next(self, schedules: Schedules, done: Sequence[Round]) -> Sequence[Job]:
        """Return the jobs of the round after ``done``, or none to end the run with the last round's best model."""

    @property
    def variants(self) -> Mapping[str, Sequence[str]]:
        """The versions of the task file to compile, by name, each with its overrides, such as ``lr=0.01``."""
        return {ONLY_VARIANT: ()}

    @property
    def rule(self) -> Rule:
        """The early-stopping rule, whose metric the test set must provide."""
        return NEVER

    def count_required(self, jobs: int) -> int:
        """Return how many of a round's ``jobs`` must finish.

        Once that many have finished, the other jobs get extra time: by default as long as the round has taken so far
        (`Run.patience`). For example, if the required jobs took 60 seconds, the others get 60 more.
        """
        return jobs


@dataclass(frozen=True)
class Single(Plan):
    """Train everything in one task."""

    is_scored = False

    def next(self, schedules: Schedules, done: Sequence[Round]) -> Sequence[Job]:
        if done:
            return []
        return [Job(until=schedules[ONLY_VARIANT].stop)]


@dataclass(frozen=True)
class Stops(Plan):
    """Train in tasks that end at these ``steps``. The caller looks at each model, and does so again after a restart."""

    steps: tuple[int, ...]
    is_scored = False
    keeps_states = True

    def next(self, schedules: Schedules, done: Sequence[Round]) -> Sequence[Job]:
        if len(done) >= len(self.steps):
            return []
        return [Job(until=self.steps[len(done)])]


@dataclass(frozen=True)
class CheckpointStops(Stops):
    """Train in one exact task, and keep its checkpoints at the ``steps``. The caller looks at them when it settles."""

    def next(self, schedules: Schedules, done: Sequence[Round]) -> Sequence[Job]:
        if done:
            return []
        return [Job(until=self.steps[-1], checkpoints=self.steps[:-1])]


@dataclass(frozen=True)
class Parts(Plan):
    """Train in tasks of ``steps`` steps each (default: a fifth of all), and stop once the rule ``until`` is met."""

    steps: int | None = None
    until: Rule = NEVER

    def __post_init__(self) -> None:
        if self.steps is not None and self.steps < 1:
            raise InvalidRequest(f"`part` is {self.steps}; it must be 1 or more")

    @property
    def rule(self) -> Rule:
        return self.until

    def next(self, schedules: Schedules, done: Sequence[Round]) -> Sequence[Job]:
        schedule = schedules[ONLY_VARIANT]
        first_step = schedule.start
        if done:
            first_step = done[-1].tasks[ONLY_JOB].step
            if first_step >= schedule.stop or self.until.is_met(done[-1].score):
                return []
        part_steps = self.steps or math.ceil(schedule.stop / DEFAULT_PART_COUNT)
        return [Job(until=min(first_step + part_steps, schedule.stop))]

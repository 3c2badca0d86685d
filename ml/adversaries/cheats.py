"""Cheating solvers: the implementations of the strategies that `solvent.ml.adversaries.strategies` lists.

There are three kinds. *Forgers* write checkpoints that nobody trained. *Misled* solvers train, but on other inputs than
the task specifies. `Corrupt` simulates a single hardware fault. All defend their proof as well as possible: they answer
from a replay in which their lie is the only error, so a dispute bisects down to the last leaf.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial

import numpy as np

from solvent.ml.adversaries.leaps import UNDERSTATED_MAGNITUDE, MisstatingTracer, leap
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.adversaries.strategies import GARBLING, HONEST, SILENT
from solvent.ml.dispute.fast_tracer import ExecutorTracer, FaultyRunner
from solvent.ml.tolerant.magnitudes import MagnitudeMeter
from solvent.ml.training.checkpoints.store import CheckpointStore
from solvent.ml.training.hashing import tensor_content
from solvent.ml.training.proof import checkpoint_steps, fetch_manifest, fetch_state
from solvent.ml.training.replay import Inputs, State, StepRunner, replay
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.solving.training import initial_state
from solvent.runtime.codec import replace
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.tasks import segment_job
from solvent.runtime.pallets.tasks.storage import SETTLED
from solvent.runtime.random_draws import derive_number
from solvent.runtime.trees import PADDING, hash_tagged
from solvent.runtime.vm.instructions import Address
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.types import read_element

CREEP = 1e-7
"""The fraction of the total distance that `creep` moves from one checkpoint to the next."""


class NothingToSteal(SolventError):
    """The strategy needs the proof of an earlier task with the same program."""


class Withholding(SolverStrategy):
    """Trains correctly and delivers the model, but shares no other checkpoint and ignores demands."""

    shares = delivers = False


@dataclass(frozen=True)
class Corrupt(SolverStrategy):
    """Gets one multiplication wrong, at ``step`` and ``value``.

    By default the fault is in the first layer's weight gradient, after the middle of the training.
    """

    step: int | None = None
    value: int | None = None

    def training_runner(self, task_inputs: TaskInputs) -> StepRunner:
        steps = task_inputs.spec.steps
        step = self.step if self.step is not None else min(steps - 1, steps // 2 + steps // 8)
        return FaultyRunner(task_inputs.trainer, task_inputs.spec.first_step + step, self.value)


class MiscountingRunner(FaultyRunner):
    """Runs an init program, and gets the last multiplication of the last tensor wrong. Mutable."""

    def __init__(self, honest: StepRunner) -> None:
        checked = honest.steps.first
        super().__init__(honest, honest.job.first_step, checked.value_of(len(checked.program.nodes) - 1, 0))
        self._resident: State = {}

    def load(self, state: State) -> None:
        self._resident = state

    def advance(self, number: int) -> dict[str, np.ndarray]:
        result = self.step(self._resident, number)
        self._resident = result.state
        return result.metrics

    def state(self, room: Tensors | None = None) -> Tensors:
        return dict(self._resident)


class FalseStart(SolverStrategy):
    """Gets one multiplication of the initial state wrong, for example in a merge, and trains from there."""

    def prepare(self, session: Session, task_inputs: TaskInputs) -> None:
        first = task_inputs.spec.first_step
        if first not in task_inputs.store.roots():
            job = segment_job(task_inputs.spec, (), 0)
            task_inputs.store.save(first, replay(self.runner(task_inputs, 0), job, task_inputs.start()))

    def runner(self, task_inputs: TaskInputs, segment: int) -> StepRunner:
        return task_inputs.trainer if segment else MiscountingRunner(task_inputs.initializer)


# --- other inputs

Mislead = Callable[[TaskInputs], TaskInputs]
"""The task inputs that a solver uses instead."""


@dataclass(frozen=True)
class Misled(SolverStrategy):
    """Trains on other inputs than the task's. In a dispute it must still open the task's own."""

    mislead: Mislead

    def training_runner(self, task_inputs: TaskInputs) -> StepRunner:
        runner = self.mislead(task_inputs).trainer
        runner.inputs = task_inputs.inputs
        return runner

    def tracer(self, task_inputs: TaskInputs, segment: int, job: Job, start: State) -> ExecutorTracer:
        return MisreadingTracer(self.runner(task_inputs, segment), job, start, self.mislead(task_inputs).inputs.scalars)


class MisreadingTracer(ExecutorTracer):
    """Claims to have read its step scalars from another ``table`` than the one that it opens."""

    def __init__(self, runner: StepRunner, job: Job, start: State, table: np.ndarray) -> None:
        super().__init__(runner, job, start)
        self._misread = tensor_content(table)

    def load(self, step: int, address: Address) -> int:
        if address.space == "scalars":
            return read_element(self._misread, "f32", address.element)
        return super().load(step, address)


def reorder(task_inputs: TaskInputs) -> TaskInputs:
    """Return the task inputs with the samples in another order."""
    data = replace(task_inputs.spec.data, order_seed=hash_tagged(b"solvent:cheat", task_inputs.task))
    return dataclasses.replace(task_inputs, spec=replace(task_inputs.spec, data=data))


def change_rate(task_inputs: TaskInputs, factor: float, only_once: bool = False) -> TaskInputs:
    """Scale the learning rate, which is the first step scalar, in all steps or only in the middle one."""
    table = task_inputs.inputs.scalars.copy()
    middle = task_inputs.spec.steps // 2
    table[slice(middle, middle + 1) if only_once else slice(None), :1] *= np.float32(factor)
    return dataclasses.replace(task_inputs, inputs=Inputs(task_inputs.inputs.fields, table))


# --- invented checkpoints

Path = Callable[[Session, TaskInputs], Iterator[Tensors]]
"""Yields the state at each checkpoint, deterministically. It may stop early; honest training resumes from there."""


@dataclass(frozen=True)
class Forger(SolverStrategy):
    """Submits the checkpoints of a ``path`` that nobody trained."""

    path: Path

    def prepare(self, session: Session, task_inputs: TaskInputs) -> None:
        steps, known = checkpoint_steps(task_inputs.spec), task_inputs.store.roots()
        for step, state in zip(steps, self.path(session, task_inputs), strict=False):
            if step not in known:
                task_inputs.store.save(step, state)

    def runner(self, task_inputs: TaskInputs, segment: int) -> StepRunner:
        return EndingRunner(task_inputs.runner(segment), task_inputs.store, ends_after=1 if segment else 0)


@dataclass(frozen=True)
class Understated(Forger):
    """Claims that the first segment of a tolerant task barely moved the state."""

    def magnitudes(self, task_inputs: TaskInputs, moved: tuple[int, ...]) -> tuple[int, ...]:
        return (UNDERSTATED_MAGNITUDE, *moved[1:])

    def measurement(self, magnitude_meter: MagnitudeMeter, job: Job, state: State, magnitude: int) -> ExecutorTracer:
        return MisstatingTracer(magnitude_meter, job, state, magnitude)


class EndingRunner(StepRunner):
    """Computes correctly, but claims that every segment ended in the submitted checkpoint.

    A step's number plus ``ends_after`` is the number of the checkpoint after it.
    """

    def __init__(self, honest: StepRunner, store: CheckpointStore, ends_after: int) -> None:
        super().__init__(honest.steps, honest.job, honest.inputs, executor=honest.executor)
        self._store, self._roots, self._ends_after = store, store.roots(), ends_after
        self._end: Tensors | None = None

    def load(self, state: State) -> None:
        super().load(state)
        self._end = None

    def advance(self, number: int) -> dict[str, np.ndarray]:
        metrics = super().advance(number)
        step = number + self._ends_after
        self._end = self._store.load(step, self._roots[step]) if step in self._roots else None
        return metrics

    def state(self, room: Tensors | None = None) -> Tensors:
        return super().state() if self._end is None else self._end


def move(here: Mapping[str, np.ndarray], there: Mapping[str, np.ndarray], share: float) -> Tensors:
    """Interpolate linearly between two states, by the fraction ``share``."""
    return {
        name: (array + (there[name] - array) * np.float32(share)).astype(array.dtype) for name, array in here.items()
    }


def jumping_states(
    start: Tensors, final: Tensors, segments: int, honest: Collection[int], train: Callable[[Tensors, int], Tensors]
) -> Iterator[Tensors]:
    """Yield checkpoints from a task's own start to a stolen ``final`` state.

    The ``honest`` segments, counted from 1, are trained. The others are equal jumps along a straight line.
    """
    state = start
    yield state
    for segment in range(1, segments + 1):
        if segment in honest:
            state = train(state, segment)
        else:
            state = final if segment == segments else move(state, final, 1 / (segments - segment + 1))
        yield state


def train_segment(task_inputs: TaskInputs, state: Tensors, segment: int) -> Tensors:
    """Train one segment honestly, from any state."""
    return replay(task_inputs.trainer, segment_job(task_inputs.spec, (PADDING[0],) * (segment + 1), segment), state)


def steal(session: Session, task_inputs: TaskInputs) -> list[Tensors]:
    """Fetch the checkpoints of the latest settled task with the same program. Raises `NothingToSteal`."""
    listed = session.chain.items(tasks.TASKS)
    candidates = [(task.since, name, task) for name, task in listed if task.status == SETTLED]
    candidates = [candidate for candidate in candidates if candidate[2].spec.program == task_inputs.spec.program]
    if not candidates:
        raise NothingToSteal("no settled task has run this program, so there is no model to steal")
    _, name, task = max(candidates, key=lambda candidate: candidate[:2])
    proof = session.chain.read(proofs.PROOFS, name)
    manifest = fetch_manifest(session.chain, proof.manifest, name, task.spec, proof.checkpoints)
    return [fetch_state(session.chain, state, task_inputs.layout, task_inputs.find) for state in manifest.states]


def _segments(task_inputs: TaskInputs) -> int:
    """Count the training segments."""
    return len(checkpoint_steps(task_inputs.spec)) - 1


def stay(session: Session, task_inputs: TaskInputs) -> Iterator[Tensors]:
    """Repeat the initial state at every checkpoint."""
    start = initial_state(task_inputs)
    for _ in checkpoint_steps(task_inputs.spec):
        yield start


def jump(session: Session, task_inputs: TaskInputs, every: int = 0) -> Iterator[Tensors]:
    """Jump towards a stolen model, training one in ``every`` segments."""
    final, segments = steal(session, task_inputs)[-1], _segments(task_inputs)
    honest = range(1, segments, every) if every else ()
    yield from jumping_states(initial_state(task_inputs), final, segments, honest, partial(train_segment, task_inputs))


def creep(session: Session, task_inputs: TaskInputs) -> Iterator[Tensors]:
    """Move towards a stolen model in tiny steps, then jump to it in the last segment."""
    start, final = initial_state(task_inputs), steal(session, task_inputs)[-1]
    for segment in range(_segments(task_inputs)):
        yield move(start, final, segment * CREEP)
    yield final


def repeat(session: Session, task_inputs: TaskInputs) -> Iterator[Tensors]:
    """Copy another task's checkpoints, repeating the last one if that task was shorter."""
    states = steal(session, task_inputs)
    for number in range(_segments(task_inputs) + 1):
        yield states[min(number, len(states) - 1)]


def start_elsewhere(session: Session, task_inputs: TaskInputs) -> Iterator[Tensors]:
    """Start from the weights of another seed or, for a continued task, from half of what its base learned."""
    if task_inputs.init_program is None:
        start = initial_state(task_inputs)
        yield move(start, {name: np.zeros_like(array) for name, array in start.items()}, 0.5)
        return
    spec = replace(task_inputs.spec, seed=task_inputs.spec.seed ^ 1)
    yield initial_state(dataclasses.replace(task_inputs, spec=spec))


def skip(session: Session, task_inputs: TaskInputs) -> Iterator[Tensors]:
    """Train every segment but one."""
    state, segments = initial_state(task_inputs), _segments(task_inputs)
    skipped = 1 + derive_number(hash_tagged(b"solvent:cheat", session.secret_key + task_inputs.task), b"skip", segments)
    yield state
    for segment in range(1, segments + 1):
        state = state if segment == skipped else train_segment(task_inputs, state, segment)
        yield state


def solver_strategy(name: str = HONEST, step: int | None = None, value: int | None = None) -> SolverStrategy | None:
    """Return the solver strategy ``name``, or None if it is honest. ``step`` and ``value`` go to `Corrupt`."""
    return {
        HONEST: None,
        "lazy": Forger(stay),
        "stolen": Forger(jump),
        "infinitesimal": Forger(creep),
        "blindfold": Forger(partial(jump, every=2)),
        "stale": Forger(repeat),
        "wrong-start": Forger(start_elsewhere),
        "wrong-order": Misled(reorder),
        "wrong-rate": Misled(partial(change_rate, factor=0.5)),
        "nudge": Misled(partial(change_rate, factor=1.01)),
        "skip-step": Misled(partial(change_rate, factor=0.0, only_once=True)),
        "skip": Forger(skip),
        "leap": Forger(leap),
        "understate": Understated(leap),
        "corrupt": Corrupt(step, value),
        "withhold": Withholding(),
        GARBLING: Corrupt(step, value),
        SILENT: Corrupt(step, value),
    }[name]

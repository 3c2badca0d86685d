"""What a solver computes: what the task asks for, or one of the things that `solvent.ml.adversaries.strategies` lists.

Cheats come in three kinds. *Forgers* put checkpoints on their disk that nobody trained. *Misled* ones train, but read
other inputs than the task names. `Corrupt` is a machine that failed once. All of them defend what they registered as
well as that can be done: they answer from a replay in which their lie is the only thing that is wrong, so that a
dispute about it goes down to the last leaf.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial

import numpy as np

from solvent.ml.adversaries.leaps import HARDLY, MisstatingTracer, leap
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.adversaries.strategies import GARBLING, HONEST, SILENT
from solvent.ml.dispute.fast_tracer import ExecutorTracer, FaultyRunner
from solvent.ml.tolerant.magnitudes import Ruler
from solvent.ml.training.checkpoints import CheckpointStore
from solvent.ml.training.hashing import tensor_content
from solvent.ml.training.proof import checkpoint_steps, fetch_manifest, fetch_state
from solvent.ml.training.replay import Inputs, State, StepRunner, replay
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.common.materials import Materials
from solvent.ml.workers.common.session import Session
from solvent.ml.workers.common.training import initial_state
from solvent.runtime.codec import replace
from solvent.runtime.drawing import derive_number
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.tasks import segment_job
from solvent.runtime.pallets.tasks.storage import SETTLED
from solvent.runtime.trees import PADDING, hash_tagged
from solvent.runtime.vm.instructions import Address
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.types import read_element

CREEP = 1e-7
"""Of the whole way: how far `creep` moves from one checkpoint to the next."""


class NothingToSteal(SolventError):
    """The strategy needs the proof of an earlier task with the same program."""


class Withholding(SolverStrategy):
    """Computes rightly, shares none of its states, and does not care when they are demanded."""

    shares = delivers = False


@dataclass(frozen=True)
class Corrupt(SolverStrategy):
    """Gets one multiplication wrong. ``step`` and ``value`` say where; by default in the first layer's weight gradient,
    past the middle of the training."""

    step: int | None = None
    value: int | None = None

    def training_runner(self, materials: Materials) -> StepRunner:
        steps = materials.spec.steps
        step = self.step if self.step is not None else min(steps - 1, steps // 2 + steps // 8)
        return FaultyRunner(materials.trainer, materials.spec.first_step + step, self.value)


class MiscountingRunner(FaultyRunner):
    """Runs an init program, and gets the last product of the last tensor wrong. Mutable."""

    def __init__(self, honest: StepRunner) -> None:
        checked = honest.checked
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
    """Gets one multiplication of the first state wrong, such as that of a merge, and trains on from there."""

    def prepare(self, session: Session, materials: Materials) -> None:
        first = materials.spec.first_step
        if first not in materials.store.roots():
            job = segment_job(materials.spec, (), 0)
            materials.store.save(first, replay(self.runner(materials, 0), job, materials.start()))

    def runner(self, materials: Materials, segment: int) -> StepRunner:
        return materials.trainer if segment else MiscountingRunner(materials.initializer)


# --- other inputs

Mislead = Callable[[Materials], Materials]
"""The materials that a solver uses instead."""


@dataclass(frozen=True)
class Misled(SolverStrategy):
    """Trains on other materials than the task's. What it has to open in a dispute is still what the task names."""

    mislead: Mislead

    def training_runner(self, materials: Materials) -> StepRunner:
        runner = self.mislead(materials).trainer
        runner.inputs = materials.inputs
        return runner

    def tracer(self, materials: Materials, segment: int, job: Job, start: State) -> ExecutorTracer:
        return MisreadingTracer(self.runner(materials, segment), job, start, self.mislead(materials).inputs.scalars)


class MisreadingTracer(ExecutorTracer):
    """Says that it read the step scalars of another ``table`` than the one that it opens."""

    def __init__(self, runner: StepRunner, job: Job, start: State, table: np.ndarray) -> None:
        super().__init__(runner, job, start)
        self._misread = tensor_content(table)

    def load(self, step: int, address: Address) -> int:
        if address.space == "scalars":
            return read_element(self._misread, "f32", address.element)
        return super().load(step, address)


def reorder(materials: Materials) -> Materials:
    """The same samples in another order."""
    data = replace(materials.spec.data, order_seed=hash_tagged(b"solvent:cheat", materials.task))
    return dataclasses.replace(materials, spec=replace(materials.spec, data=data))


def change_rate(materials: Materials, factor: float, only_once: bool = False) -> Materials:
    """Another learning rate, which is the first of the step scalars: in all steps, or in the one in the middle."""
    table = materials.inputs.scalars.copy()
    middle = materials.spec.steps // 2
    table[slice(middle, middle + 1) if only_once else slice(None), :1] *= np.float32(factor)
    return dataclasses.replace(materials, inputs=Inputs(materials.inputs.fields, table))


# --- invented checkpoints

Path = Callable[[Session, Materials], Iterator[Tensors]]
"""The state at every checkpoint, from the start on. Asked again, it gives the same ones, up to any of them:
the last one given is trained on from, rightly."""


@dataclass(frozen=True)
class Forger(SolverStrategy):
    """Hands in the checkpoints of a ``path`` that nobody trained."""

    path: Path

    def prepare(self, session: Session, materials: Materials) -> None:
        steps, known = checkpoint_steps(materials.spec), materials.store.roots()
        for step, state in zip(steps, self.path(session, materials), strict=False):
            if step not in known:
                materials.store.save(step, state)

    def runner(self, materials: Materials, segment: int) -> StepRunner:
        return EndingRunner(materials.runner(segment), materials.store, ends_after=1 if segment else 0)


@dataclass(frozen=True)
class Understated(Forger):
    """Says of a tolerant task that its first segment hardly moved the state."""

    def magnitudes(self, materials: Materials, moved: tuple[int, ...]) -> tuple[int, ...]:
        return (HARDLY, *moved[1:])

    def measurement(self, ruler: Ruler, job: Job, state: State, magnitude: int) -> ExecutorTracer:
        return MisstatingTracer(ruler, job, state, magnitude)


class EndingRunner(StepRunner):
    """Computes as it should, and then says that every segment ended in the checkpoint that was handed in.

    ``ends_after`` added to a step's number is that of the checkpoint after it.
    """

    def __init__(self, honest: StepRunner, store: CheckpointStore, ends_after: int) -> None:
        super().__init__(honest.checked, honest.job, honest.inputs, executor=honest.executor)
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
    """A state on the straight line from one to another, so far on the way."""
    return {
        name: (array + (there[name] - array) * np.float32(share)).astype(array.dtype) for name, array in here.items()
    }


def jumping_states(
    start: Tensors, final: Tensors, segments: int, honest: Collection[int], train: Callable[[Tensors, int], Tensors]
) -> Iterator[Tensors]:
    """Checkpoints from a task's own start to somebody's ``final`` state: equal jumps on the straight line, and real
    training in the ``honest`` segments, which count from 1."""
    state = start
    yield state
    for segment in range(1, segments + 1):
        if segment in honest:
            state = train(state, segment)
        else:
            state = final if segment == segments else move(state, final, 1 / (segments - segment + 1))
        yield state


def train_segment(materials: Materials, state: Tensors, segment: int) -> Tensors:
    """Real training from any state through one segment."""
    return replay(materials.trainer, segment_job(materials.spec, (PADDING[0],) * (segment + 1), segment), state)


def steal(session: Session, materials: Materials) -> list[Tensors]:
    """The checkpoints of the latest settled task that ran the same program. Raises `NothingToSteal`."""
    listed = session.chain.items(tasks.TASKS)
    found = [(task.since, name, task) for name, task in listed if task.status == SETTLED]
    found = [one for one in found if one[2].spec.program == materials.spec.program]
    if not found:
        raise NothingToSteal("no settled task has run this program, so there is no model to steal")
    _, name, task = max(found, key=lambda one: one[:2])
    proof = session.chain.read(proofs.PROOFS, name)
    manifest = fetch_manifest(session.chain, proof.manifest, name, task.spec, proof.checkpoints)
    return [fetch_state(session.chain, state, materials.layout, materials.find) for state in manifest.states]


def _segments(materials: Materials) -> int:
    """Segments of training."""
    return len(checkpoint_steps(materials.spec)) - 1


def stay(session: Session, materials: Materials) -> Iterator[Tensors]:
    """Nothing is ever learnt."""
    start = initial_state(materials)
    for _ in checkpoint_steps(materials.spec):
        yield start


def jump(session: Session, materials: Materials, every: int = 0) -> Iterator[Tensors]:
    """To a stolen model; ``every`` so many segments, one is trained."""
    final, segments = steal(session, materials)[-1], _segments(materials)
    honest = range(1, segments, every) if every else ()
    yield from jumping_states(initial_state(materials), final, segments, honest, partial(train_segment, materials))


def creep(session: Session, materials: Materials) -> Iterator[Tensors]:
    """To a stolen model, by next to nothing until the last segment."""
    start, final = initial_state(materials), steal(session, materials)[-1]
    for segment in range(_segments(materials)):
        yield move(start, final, segment * CREEP)
    yield final


def repeat(session: Session, materials: Materials) -> Iterator[Tensors]:
    """The checkpoints of another task; its last one again and again where it was shorter."""
    states = steal(session, materials)
    for number in range(_segments(materials) + 1):
        yield states[min(number, len(states) - 1)]


def start_elsewhere(session: Session, materials: Materials) -> Iterator[Tensors]:
    """Initial weights from another seed; half of what the task before has learnt, where there is one."""
    if materials.init_program is None:
        start = initial_state(materials)
        yield move(start, {name: np.zeros_like(array) for name, array in start.items()}, 0.5)
        return
    spec = replace(materials.spec, seed=materials.spec.seed ^ 1)
    yield initial_state(dataclasses.replace(materials, spec=spec))


def skip(session: Session, materials: Materials) -> Iterator[Tensors]:
    """Training, but for one segment."""
    state, segments = initial_state(materials), _segments(materials)
    skipped = 1 + derive_number(hash_tagged(b"solvent:cheat", session.seed + materials.task), b"skip", segments)
    yield state
    for segment in range(1, segments + 1):
        state = state if segment == skipped else train_segment(materials, state, segment)
        yield state


def solver_strategy(name: str = HONEST, step: int | None = None, value: int | None = None) -> SolverStrategy | None:
    """The strategy of that name in `strategies.SENTENCES`, or None for an honest solver;
    ``step`` and ``value`` are for `Corrupt`."""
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

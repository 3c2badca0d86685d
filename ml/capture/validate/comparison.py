"""Comparison of the captured program with PyTorch.

Both run a few steps from the same weights, with the same batches and random numbers. PyTorch's side is the user's
model on the user's data (`reference_step`), or for a recording the user's own loop (`reference_loop`). To calibrate
rounding noise, PyTorch trains again with gradients from weights perturbed by one rounding error. The program may differ
by `MARGIN` times the resulting drift. Where such a run is expensive (`budget`), it is left out if both sides are close
anyway (`closeness`).

::

    SolventError
    └── DifferentTraining    the program does not match PyTorch, or PyTorch cannot train the model at all
"""

from __future__ import annotations

import math
import warnings
from collections import ChainMap
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Sized
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from dataclasses import replace as replace_fields
from functools import cache, cached_property, partial
from itertools import count, islice
from typing import NamedTuple, cast

import numpy as np
import torch
from torch import Tensor

from solvent.formats.half_precision import join_name
from solvent.machine.resources import MAX_THREADS, count_cores
from solvent.ml.capture.host.allocator import release_memory
from solvent.ml.capture.init.lazy_weights import (
    as_state_array,
    find_stored,
)
from solvent.ml.capture.trace.half_weights import Halves, formats_of
from solvent.ml.capture.trace.standard_step import KEY, CapturedTask
from solvent.ml.capture.trace.tracer import TORCH_DTYPES
from solvent.ml.capture.user_step.eager import Batch, Draws, Trainable, restoring_state
from solvent.ml.capture.user_step.modes import keeping_modes, training_mode
from solvent.ml.capture.validate.budget import FEWEST_UPDATES, Budget
from solvent.ml.capture.validate.closeness import (
    FLOOR,
    SMALLEST,
    State,
    find_moved_by_rounding,
    is_close,
    is_near,
    measure_distance,
    measure_sizes,
)
from solvent.ml.capture.validate.diagnosis import find_cause, find_frozen
from solvent.ml.capture.validate.kept_states import keep_state
from solvent.ml.capture.validate.offloading import measure_spare_memory
from solvent.ml.capture.validate.reference_step import ReferenceStep
from solvent.ml.capture.validate.samples import accepts_batch, list_trials
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.progress import Advance, stage
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.job import standalone_job
from solvent.ml.training.precision.half_programs import narrow_program
from solvent.ml.training.tensors import widen_tensor
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.runtime.codec import replace
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.gas import step_time
from solvent.runtime.vm.program import Named, Program
from solvent.runtime.vm.schedule import Schedule, compute_schedule, prefers_recomputation

MARGIN = 16.0
"""A correct program differs by up to 1.6 times PyTorch's drift from one rounding of the weights."""
LOOKS = (1024, 1, 4, 16, 64, 256)
"""The perturbations, in rounding errors, that are tried in turn until a difference is explained.

Any of them may explain it, so the largest comes first. It nearly always suffices, also for values so close to a kink,
as in ReLU, that they fall on either side. The others are further samples of what is only noise.
"""

Observe = Callable[[State], None]
OnBatch = Callable[[], None]
"""Is called before each batch of a run, to report progress."""
Distances = list[dict[str, float]]
"""For every step and tensor ("loss" too), the largest difference of an element."""


OTHERWISE = "the captured program does not match PyTorch"
STARTS_AT_ZERO = (
    "it starts as zeros, where its gradient can be mere rounding, which optimizers such as Adam scale up to a step. "
    f"From small random values both agree: initialise it with nn.init.normal_(..., std={SMALLEST})"
)


class DifferentTraining(SolventError):
    """The program does not match PyTorch, or PyTorch cannot train the model at all."""


class PyTorchFails(DifferentTraining):
    """PyTorch's side of a comparison has raised an error."""


@dataclass(frozen=True)
class ComparisonInputs:
    """The inputs of both runs: step numbers in the schedule, with samples and random numbers for each."""

    steps: Sequence[int]
    rows: Sequence[np.ndarray]
    batches: Sequence[Batch]
    draws: Sequence[Draws]


@dataclass(frozen=True)
class ComparedTrainings:
    """Two ways to run ``count`` updates from the present state of ``training``. Both show each update's state."""

    training: Trainable
    captured: CapturedTask
    count: int
    pytorch: Callable[[int, Observe, OnBatch], None]
    """Trains with weights that are perturbed by so many rounding errors."""
    program: Callable[[Collection[str], Sequence[State], Observe, OnBatch], None]
    """Shows the tensors with these names. After each update, it takes the weights of that update's state, if any."""
    budget: Budget


@dataclass
class Reference:
    """PyTorch's reference run: the loss and the state after every step. Mutable while it is recorded."""

    states: list[State] = field(default_factory=list)

    @cached_property
    def floors(self) -> Distances:
        """The differences that need no drift to explain them, for the steps before PyTorch's own training breaks."""
        floors = []
        for state in self.states:
            sizes = measure_sizes(state)
            if not np.isfinite([size for name, size in sizes.items() if name != "loss"]).all():  # NaN without labels
                break
            floors.append({name: FLOOR * size for name, size in sizes.items()})
        return floors

    def select_beyond_floor(self, distances: Distances) -> Distances:
        """Return the distances that only drift can explain. Once PyTorch's training has broken, so may another."""
        beyond: Distances = [{} for _ in distances]
        for step, floors in enumerate(self.floors):
            beyond[step] = {name: distance for name, distance in distances[step].items() if distance > floors[name]}
        return beyond

    def measure(
        self,
        run: Callable[[Observe, OnBatch], None],
        what: str,
        also: Callable[[State, State, Mapping[str, float]], None] | None = None,
        names: Sequence[Collection[str]] | None = None,
    ) -> Distances:
        """How far another training of the same steps is from this one. ``what`` names it in progress reports.

        :param also: gets both states of each step, and their distances.
        :param names: for each step, the tensors to measure; by default all.
        """
        distances: Distances = []

        def observe(actual: State) -> None:
            wanted = self.states[len(distances)]
            measured = wanted if names is None else names[len(distances)]
            # The capture's modes are for the user's code, and would only slow this down.
            with torch._C.DisableTorchFunction():
                distances.append(
                    {name: measure_distance(wanted[name], actual[name]) for name in measured if name in actual}
                )
                if also:
                    also(wanted, actual, distances[-1])
            advance(len(distances))

        with stage(f"comparing {what} with PyTorch", len(self.states), "steps") as advance:
            run(observe, _build_batch_counter(advance, distances))
        return distances


def _build_batch_counter(advance: Advance, finished_updates: Sized) -> OnBatch:
    """Return a function that reports a run's next batch. An update that accumulates gradients may take minutes."""
    numbers = count(1)
    return lambda: advance(len(finished_updates), f"batch {next(numbers)}")


def compare_training(
    captured: CapturedTask,
    training: Trainable,
    data: Dataset,
    halves: Halves | None = None,
    reference_step: ReferenceStep | None = None,
) -> int:
    """Compare the program with PyTorch, and return the number of matching steps. Raises `DifferentTraining`.

    The program reads the weights ``halves`` in half precision, as it will on the network. PyTorch trains as
    ``reference_step``, unless that fails without Solvent's conversions.
    """
    budget = Budget(step_time(check_program(captured.train)), len(captured.scalars))
    course = _choose_steps(captured, training, data, budget)
    steps = [(step, batch, True) for step, batch in zip(course.steps, course.batches, strict=True)]
    program = partial(run_program, captured.running_only(course.steps), training, steps, halves or {})

    def compare(plain: Trainable, batches: Sequence[Batch]) -> str | None:
        pytorch = partial(_by_pytorch, plain, replace_fields(course, batches=batches))
        return find_difference(ComparedTrainings(training, captured, len(steps), pytorch, program, budget), validate)

    @cache
    def validate() -> None:
        if budget.is_long:
            return validate_static_on_trial(training, Dataset(dict(course.batches[0]), data.types))
        return validate_static(training, course.batches[0], course.draws[0])

    misread = None
    with stage("comparing with PyTorch"):
        try:
            with suppress(PyTorchFails):
                misread = reference_step and compare(
                    reference_step.training, [reference_step.read(rows) for rows in course.rows]
                )
                if reference_step and misread is None:
                    return len(steps)
            difference = compare(training, course.batches)
        except CapturedTensorsLeaked:
            return 0
        except PyTorchFails as error:
            whole = {name: array for name, array in course.batches[0].items() if array.dtype == np.int32}
            ranges = "".join(f"; {name} holds {array.min()} to {array.max()}" for name, array in whole.items())
            raise DifferentTraining(f"{error}{ranges}") from error.__cause__
        if difference is not None:
            cause = find_cause(training, course.batches[0], course.draws[0])
            raise DifferentTraining(f"{OTHERWISE}: {difference}; {cause}")
    if reference_step and misread:
        raise DifferentTraining(f"{OTHERWISE}: {misread}; {reference_step.describe(data.fields)}")
    return len(steps)


def validate_static(training: Trainable, batch: Batch, draws: Draws) -> None:
    """Raise `DifferentTraining` if a step depends on Python state, which a few steps may not show."""
    if (frozen := find_frozen(training, batch, draws)) is not None:
        raise DifferentTraining(f"{OTHERWISE}: {frozen}")


def validate_static_on_trial(training: Trainable, batch: Dataset, shorter: Iterable[tuple[int, Dataset]] = ()) -> None:
    """Run `validate_static` on the least of a batch. If that leaves a doubt, run it on as much as fits in memory.

    :param shorter: what `list_shorter` yields for the batch.
    """
    with suppress(Exception):
        if find_frozen(training, list_trials(batch)[0].fields, (), is_part=True) is None:
            return
    parts = (samples.take(slice(rows)) for rows, samples in shorter)
    validate_static(training, next(filter(partial(accepts_batch, training), parts), batch).fields, ())


def find_difference(sides: ComparedTrainings, validate: Callable[[], None]) -> str | None:
    """Describe the first difference that rounding does not explain, if any. ``validate`` runs once PyTorch has.

    Perturbed runs are made only while a difference is unexplained. Raises `PyTorchFails` or `CapturedTensorsLeaked`,
    and `DifferentTraining` if a weight's start at zero is the cause.
    """
    difference = _find_unexplained(sides, validate)
    if difference is None:
        return None
    if _agrees_away_from_zero(sides, difference.tensor):
        raise DifferentTraining(f"{OTHERWISE}: {difference.what}; {STARTS_AT_ZERO}")
    return difference.what


def _agrees_away_from_zero(sides: ComparedTrainings, name: str) -> bool:
    """Return whether a trained weight starts as zeros, and both runs agree if it starts with small values instead.

    Perturbed runs scale each weight, so they show none of the rounding behind a layer of zeros.
    """
    weight = sides.training.tensors.get(name.partition(".")[2])  # also for its optimizer state
    if weight is None or not weight.requires_grad or weight.any():
        return False
    with restoring_state(sides.training), suppress(PyTorchFails, CapturedTensorsLeaked):
        weight.detach().normal_(std=SMALLEST, generator=torch.Generator().manual_seed(0))
        return _find_unexplained(sides, lambda: None) is None
    return False


def _find_unexplained(sides: ComparedTrainings, validate: Callable[[], None]) -> Difference | None:
    reference = _record(sides, find_untouched(check_program(sides.captured.train)))
    validate()
    ours = _measure_program(sides, reference)
    if not any(ours):
        return None

    drift = [dict.fromkeys(distances, 0.0) for distances in ours]
    difference = None
    enough = 0.0
    run_numbers = count(1)
    for roundings in LOOKS:
        if roundings < enough:  # it would explain nothing more
            continue
        what = f"perturbed run {next(run_numbers)} of at most {len(LOOKS)}"
        with _running(sides.training):
            nudged = reference.measure(partial(sides.pytorch, roundings), what, names=ours)
        drift = [_largest(*both) for both in zip(drift, nudged, strict=True)]
        difference = _first_difference(reference, ours, drift)
        if difference is None:
            break
        enough = 0.0 if roundings == max(LOOKS) else roundings * difference.excess
    return difference


def _measure_program(sides: ComparedTrainings, reference: Reference) -> Distances:
    """Run the program, and return the distances that only a perturbed run can explain.

    Unless such a run is free, each update starts from PyTorch's weights, so that its distances are its own rounding.
    """
    if sides.budget.is_free:
        distances = reference.measure(partial(sides.program, reference.states[-1], ()), "the program")
        return reference.select_beyond_floor(distances)

    release_memory()
    initial = sides.training.state()
    starts = [initial, *reference.states]
    near = list[bool]()
    rounded = list[set[str]]()

    def note_rounding(wanted: State, actual: State, distances: Mapping[str, float]) -> None:
        step = len(near)
        start = ChainMap(cast("dict[str, Tensor]", starts[step]), initial)  # a state omits what is unwritten
        near.append(sides.budget.is_long and all(near) and is_near(start, wanted, actual))
        is_last = len(near) == sides.count
        if (is_last and all(near)) or step >= len(reference.floors):
            return
        floors = reference.floors[step]
        beyond = (name for name, distance in distances.items() if distance > floors[name])
        close = {name for name in beyond if is_close(name, start, wanted, actual, floors[name])}
        rounded.append(close | find_moved_by_rounding(start, wanted, actual))

    program = partial(sides.program, reference.states[-1], reference.states[:-1])
    distances = reference.measure(program, "the program", note_rounding)
    if all(near):
        return []
    ours = reference.select_beyond_floor(distances)
    for beyond, names in zip(ours, rounded, strict=False):
        for name in names:
            beyond.pop(name, None)
    return ours


class CapturedTensorsLeaked(Exception):
    """Something outside of the model, such as a cache, holds tensors of the capture, so that PyTorch cannot run."""


def _record(sides: ComparedTrainings, frozen: Collection[str]) -> Reference:
    """PyTorch's own training. Raises `PyTorchFails` where it fails, or warns of a target of another shape.

    A tensor that is ``frozen`` in the program, and that PyTorch has not changed either, needs no comparison.
    """
    reference = Reference()

    def is_unwritten(name: str, tensor: Tensor) -> bool:
        if name not in frozen or any(name in state for state in reference.states):
            return False
        if find_stored(tensor) is not None:
            return True
        original = running.originals.get(name.removeprefix("model."))
        return original is not None and torch.equal(tensor, original)

    def observe(state: State) -> None:
        changed = {name: tensor for name, tensor in state.items() if not is_unwritten(name, tensor)}
        reference.states.append(keep_state(changed, sides.count))
        advance(len(reference.states))

    with stage("running PyTorch for comparison", sides.count, "steps") as advance, _running(sides.training) as running:
        try:
            sides.pytorch(0, observe, _build_batch_counter(advance, reference.states))
        except Exception as error:  # whatever the user's code or PyTorch raises
            if "FakeTensor" in str(error):
                raise CapturedTensorsLeaked from error
            reason = (str(error) or "no reason given").splitlines()[0]
            raise PyTorchFails(f"PyTorch cannot train this: {type(error).__name__}: {reason}") from error
    for warning in running.warned:
        if "different to the input size" in str(warning.message):
            sizes = str(warning.message).partition(". ")[0]
            raise PyTorchFails(
                f"the loss broadcasts every output against every target: {sizes}; give both the same shape"
            )
    return reference


def _largest(first: Mapping[str, float], other: Mapping[str, float]) -> dict[str, float]:
    return {name: max(distance, first.get(name, 0.0)) for name, distance in other.items()}


class Difference(NamedTuple):
    """A difference that rounding does not explain. ``excess`` is its ratio to the rounding noise."""

    what: str
    excess: float
    tensor: str = ""


def _first_difference(reference: Reference, ours: Distances, drift: Distances) -> Difference | None:
    """Return the first tensor that rounding does not explain, with its step."""
    for number, (floors, apart, rounding) in enumerate(zip(reference.floors, ours, drift, strict=False), 1):
        for name, distance in apart.items():
            explained = MARGIN * rounding[name] + floors[name]
            if distance > explained:
                what = f"after step {number}, {name.removeprefix('model.')} is off by {distance:.2g}"
                return Difference(what, distance / explained if explained else math.inf, name)
    return None


# -- Both sides -------------------------------------------------------------------------------------------------------


def _by_pytorch(
    training: Trainable, course: ComparisonInputs, roundings: int, observe: Observe, on_batch: OnBatch
) -> None:
    with training_mode(training.model):
        for step, batch, draws in zip(course.steps, course.batches, course.draws, strict=True):
            on_batch()
            loss = training.step(step, batch, draws, roundings)
            observe({"loss": torch.tensor(loss), **training.state()})


def run_program(  # noqa: PLR0913 - what to run, and the arguments of `ComparedTrainings.program`
    captured: CapturedTask,
    training: Trainable,
    steps: Iterable[tuple[int, Batch, bool]],
    halves: Halves,
    wanted: Collection[str],
    followed: Sequence[State],
    observe: Observe,
    on_batch: OnBatch = lambda: None,
) -> None:
    """Run the step programs with the exact kernels, and show the ``wanted`` tensors after each update.

    The tensors that are shown may be views of the program's memory, so they must not be changed or kept.

    :param steps: for each step its number, its batch, and whether it ends an update.
    :param followed: for the first updates, the state with whose weights the next one starts.
    """
    formats = formats_of(halves)
    if formats:
        captured = captured.rewritten(lambda program: narrow_program(check_program(program), formats))
    programs = captured.check_steps()
    checked = programs.first
    schedules = [_choose_schedule(program) for program in programs.programs]
    executor = StepExecutor(programs, min(count_cores(), MAX_THREADS), recompute=schedules)
    job = standalone_job(checked, captured.scalar_names)
    start = {join_name(name, formats[name]): as_state_array(half) for name, half in halves.items()}
    tensors = training.state()
    for name, _, kind in checked.start_state:
        if name in tensors:
            stored = find_stored(tensors[name])
            start[name] = as_state_array((tensors[name] if stored is None else stored).to(TORCH_DTYPES[kind.dtype]))
        elif name not in start:
            start[name] = np.broadcast_to(np.float32(0), kind.shape)  # which takes no memory
    executor.load(start)
    plain = {name.partition(":")[0] for name in wanted}
    read = [source.name for source in captured.train.inputs if source.kind == "batch"]
    following = iter(followed)
    after: dict[str, np.ndarray] = {}
    for step, batch, ends in steps:
        on_batch()
        metrics = executor.advance(job, step, {name: batch[name] for name in read}, captured.scalars[step])
        if not ends:
            continue
        after = executor.view_state(after)
        widened = (widen_tensor(*item) for item in after.items() if item[0].partition(":")[0] in plain)
        state = {name: torch.from_numpy(np.require(array, requirements="W")) for name, array in widened}
        observe({"loss": torch.from_numpy(metrics["loss"]), **state})
        if theirs := next(following, None):
            own = {name: theirs[name] for name in theirs if name.startswith("model.")}
            weights = {name: tensor.numpy() for name, tensor in own.items() if tensor.dtype == torch.float32}
            executor.load({name: weights.get(name, after[name]) for name, _, _ in checked.start_state})


def _choose_schedule(checked: CheckedProgram) -> Schedule | bool:
    """Return a schedule that keeps a large step's activations, if memory allows; else whether to recompute them."""
    if not prefers_recomputation(checked):
        return False
    keeping = compute_schedule(checked, kept_bytes=checked.value_bytes)
    return keeping if keeping is not None and keeping.size <= measure_spare_memory() else True


# -- What both are given ----------------------------------------------------------------------------------------------


class _Running(NamedTuple):
    """The model's tensors from before a run in PyTorch, and the run's warnings so far."""

    originals: Mapping[str, Tensor]
    warned: list[warnings.WarningMessage]


@contextmanager
def _running(training: Trainable) -> Iterator[_Running]:
    """Run as the capture traces, with recurrent layers unrolled and warnings recorded. Restores all state."""
    with (
        restoring_state(training) as originals,
        keeping_modes(training.model),
        warnings.catch_warnings(record=True) as warned,
    ):
        warnings.simplefilter("always")
        with torch.backends.mkldnn.flags(enabled=False):
            yield _Running(originals, warned)


def _choose_steps(captured: CapturedTask, training: Trainable, data: Dataset, budget: Budget) -> ComparisonInputs:
    """Return the first steps, and those at the highest rate."""
    total = len(captured.scalars)
    rates = [0.0] * total if training.rates is None else [np.max(row) for row in training.rates]
    compared = max(budget.count_first(starts_at_zero=training.rates is not None and not rates[0]), FEWEST_UPDATES)
    top = compared // 2
    first = compared - top
    highest = int(np.argmax(rates))
    wanted = {*range(first), *range(highest, highest + top)}
    spare = (step for step in range(first, first + 2 * top) if step not in wanted)  # the highest rate may be the first
    steps = sorted(step for step in (*wanted, *islice(spare, first + top - len(wanted))) if step < total)
    size = next(source.shape[0] for source in captured.train.inputs if source.kind == "batch")
    rows = [_pick_rows(data, size, step) for step in range(len(steps))]
    batches = [{name: array[some] for name, array in data.fields.items()} for some in rows]
    return ComparisonInputs(steps, rows, batches, _draw(captured.train, steps))


def _pick_rows(data: Dataset, size: int, step: int) -> np.ndarray:
    """Take samples from across the data. The first step includes those with the smallest and largest integers."""
    rows = np.random.default_rng(step).integers(0, len(data), size)
    if step == 0:
        columns = [array.reshape(len(data), -1) for array in data.fields.values() if array.dtype == np.int32]
        ends = [int(end(column)) // column.shape[1] for column in columns for end in (np.argmin, np.argmax)]
        rows[: len(ends)] = ends[:size]
    return rows


def _draw(train: Program, steps: Sequence[int]) -> list[Draws]:
    """Return the outputs of the program's random nodes at these steps, in the order in which they were traced."""
    nodes = sorted((node for node in train.nodes if node.op == "uniform"), key=lambda node: node.attributes[0])
    if not nodes:
        return [()] * len(steps)
    alone = Program(
        version=train.version,
        inputs=(KEY,),
        nodes=tuple(replace(node, inputs=(0,)) for node in nodes),
        state=(),
        metrics=tuple(Named(name=f"{number:06}", value=1 + number) for number in range(len(nodes))),
    )
    checked = check_program(alone)
    executor = Executor(checked)
    job = standalone_job(checked)
    drawn = [executor.run_step({}, job, step, {}, ()).metrics for step in steps]
    return [[metrics[name] for name in sorted(metrics)] for metrics in drawn]


class Compared(NamedTuple):
    """The number of steps that match PyTorch, and a note if something else than the task's batches was compared."""

    steps: int
    note: str = ""
    is_unpadded: bool = False
    """Whether it is the program without padding that matches."""
    is_loop: bool = False
    """Whether PyTorch ran the loop over the recorded batches, not only single steps."""
    missed: Sequence[int] = ()
    """The step programs, by index, that this loop has not reached."""

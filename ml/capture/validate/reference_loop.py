"""Comparison of a recorded training with its loop: ``trainer.train()``, or a standard loop over the user's loader.

The loop runs its first updates on its own batches. The program runs as a solver runs it, from the stored samples in the
task's order. So whatever recording, padding, packing, weighting or tracing get wrong shows as a difference.
Then the same is done for later updates of each kind and for each step program, on their recorded batches.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import chain, islice, repeat
from typing import Any

import numpy as np
import torch
from torch import nn
from torch.utils.data import BatchSampler, DataLoader

from solvent.ml.capture.batches.arrangement import FILLING, Arrangement, count_rows, describe_changes
from solvent.ml.capture.batches.short_batches import list_shorter
from solvent.ml.capture.batches.trials import choose_updates
from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.trace.half_weights import Halves
from solvent.ml.capture.trace.standard_step import CapturedTask
from solvent.ml.capture.user_step.eager import Trainable, Training, nudge
from solvent.ml.capture.user_step.eager_step import suppressing_output
from solvent.ml.capture.user_step.modes import training_mode
from solvent.ml.capture.validate.budget import FEWEST_UPDATES, LATER_UPDATES, Budget
from solvent.ml.capture.validate.comparison import (
    OTHERWISE,
    CapturedTensorsLeaked,
    Compared,
    ComparedTrainings,
    DifferentTraining,
    Observe,
    OnBatch,
    PyTorchFails,
    find_difference,
    run_program,
    validate_static,
    validate_static_on_trial,
)
from solvent.ml.capture.validate.constant_rng import ConstantRandomNumbers, with_constant_draws
from solvent.ml.capture.validate.diagnosis import find_cause
from solvent.ml.capture.validate.offloading import Offloader, TooLarge
from solvent.ml.capture.validate.plain_call import Fields, PlainCall, name_fields
from solvent.ml.capture.validate.samples import take_trial
from solvent.ml.progress import stage
from solvent.ml.samples.loaders import repeatable
from solvent.ml.samples.recording import MicroBatch, OwnLoop, Recording, seeded
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.job import JobInputs, standalone_job
from solvent.ml.training.updates import RECORDED_ORDER, find_update_ends
from solvent.runtime import codec
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.gas import step_time
from solvent.runtime.vm.job import DataSource
from solvent.runtime.vm.plan import StepPrograms

MAX_OPERATIONS = 1e13
"""The scalar operations of the updates above which the loop is not run: they would take many minutes."""
LARGEST_VALUE = 512 * 2**20
"""The bytes of one of the program's activations above which it is not run on whole batches."""
NOT_RUN = "The whole loop was not run, because {}: the comparison used single batches as they are stored."
UNKNOWN = "the cause is unknown"
NOT_RECORDED = (
    "the loop does something that its recording lacks, or yields other batches each time, as with a random generator "
    "of its own or a stream that can be read only once; draw from the global generators of PyTorch, NumPy or Python, "
    "and keep the loss the same in all steps"
)
CHANGED_BATCHES = "if a buffer, or a term of the loss that starts at 0, counts {causes}, {remedies}; otherwise "
NOT_FOR_ALL_BATCHES = (
    "the first updates agree, so something depends on a batch's shape or values; pad all batches to one length, and "
    "use drop_last=True"
)


def compare_recording(
    config: TrainingConfig,
    captured: CapturedTask,
    training: Trainable,
    data: Dataset,
    halves: Halves,
    unpadded: CapturedTask | None = None,
) -> Compared:
    """Compare a recorded training with the user's loop. If that cannot run, return 0 steps and the reason.

    :param unpadded: runs in place of the captured task, for as many updates: PyTorch's side is no cheaper.
    :raises DifferentTraining: if they differ, or a trainer's own loop fails.
    """
    arranged = config.arrangement
    assert arranged is not None
    programs = captured.check_steps()
    budget = Budget(_measure_time(programs, arranged, [0]), len(arranged.recording.updates))
    updates = _count_updates(training, arranged, budget)
    trainer_loop = arranged.recording.own_loop
    if config.features is not None or config.mapped or not isinstance(training, Training):
        return Compared(0)
    if obstacle := _find_obstacle(programs, arranged, updates):
        return Compared(0, NOT_RUN.format(obstacle))
    try:
        loop = trainer_loop or _build_plain_loop(config, training, range(updates))
        compared = unpadded or captured
        _compare(compared, training, data, halves, loop, range(updates), budget, arranged)
        reached = list(range(updates))
        later = _choose_later_updates(programs, arranged, updates, budget)
        if later:
            loop = _build_plain_loop(config, training, later)
            with suppress(PyTorchFails):  # a plain call may need Solvent's conversions, or the trainer around it
                _compare(compared.running_only(later), training, data, halves, loop, later, budget, arranged)
                reached += later
        missed = _list_missed(arranged, reached)
        return Compared(updates, is_unpadded=unpadded is not None, is_loop=True, missed=missed)
    except CapturedTensorsLeaked:
        return Compared(0)
    except PyTorchFails as error:
        if isinstance(error.__cause__, TooLarge):
            return Compared(0, NOT_RUN.format(error.__cause__))
        if trainer_loop:
            raise
        return Compared(0, NOT_RUN.format("Solvent found no plain call of model and loss for these batches"))


def _choose_later_updates(programs: StepPrograms, arranged: Arrangement, first: int, budget: Budget) -> list[int]:
    """Return the updates of a second comparison, which has those from number ``first`` on. None is known to differ.

    They reach the programs that the first updates miss, and the kinds of update that the budget allows.
    """
    later = set(range(first, len(arranged.recording.updates))) - arranged.inexact
    chosen = [] if budget.is_long or not later else _choose_kinds(arranged.recording, later, budget.updates - first)
    is_later = np.isin(arranged.steps.updates, list(later))
    for index in range(len(arranged.shapes)):
        candidates = arranged.steps.updates[is_later & (arranged.shape_of_step == index)]
        if len(candidates) and index in _list_missed(arranged, [*range(first), *chosen]):
            more = [*chosen, int(candidates[0])]
            if _measure_time(programs, arranged, more) <= MAX_OPERATIONS:
                chosen = more
    return sorted(chosen)


def _choose_kinds(recording: Recording, later: Collection[int], spare: int) -> list[int]:
    """Return updates of different kinds, as many as are ``spare``. For the others, the arrangement's trials must do.

    The last update is never left out: it shows what has gone wrong in the schedule or the order. Nor is one with the
    rows that fill a short batch. The first update comes before that, since a term of the loss may start at 0.
    """
    kinds = choose_updates(recording, later)
    needed = [kinds[-1]]
    shortest = min(reversed(kinds), key=partial(_count_fewest_rows, recording))
    if _has_short_batch(recording, [shortest]):
        needed += [shortest, 0]
    by_need = list(dict.fromkeys((*needed, *kinds, 0)))
    return by_need[: max(spare, len(set(needed)))]


def _list_missed(arranged: Arrangement, numbers: Sequence[int]) -> list[int]:
    """Return the programs that the updates with these ``numbers`` do not run."""
    reached = arranged.shape_of_step[np.isin(arranged.steps.updates, numbers)]
    return [index for index in range(len(arranged.shapes)) if index not in reached]


def _measure_time(programs: StepPrograms, arranged: Arrangement, numbers: Sequence[int]) -> int:
    """Return the `step_time` of all steps of some updates."""
    times = [step_time(program) for program in programs.programs]
    return sum(times[programs.index_at(step)] for number in numbers for step in arranged.steps.steps_of(number))


def _count_updates(training: Trainable, arranged: Arrangement, budget: Budget) -> int:
    """Return how many updates to compare. They reach past a warm-up's rate of 0, and end before any inexact one."""
    rates = training.rates or [1.0]
    count = budget.count_first(starts_at_zero=not np.any(rates[0]), reserved=LATER_UPDATES)
    return min(count, budget.total, *arranged.inexact)


def _find_obstacle(programs: StepPrograms, arranged: Arrangement, updates: int) -> str:
    """Return why the user's loop is not run for so many updates; empty if it can be."""
    if not updates:
        return "its first update may differ from the task's"
    operations = _measure_time(programs, arranged, range(updates))
    if operations > MAX_OPERATIONS:
        return f"its first updates take {operations:.1e} operations"
    largest = max(map(_measure_largest, programs.programs))
    if largest > LARGEST_VALUE:
        return str(TooLarge(largest))
    return ""


def _measure_largest(train: CheckedProgram) -> int:
    """Return the bytes of the largest value of a step that is not shaped like a weight."""
    weights = {kind.bytes for _, _, kind in train.start_state}
    return max((kind.bytes for kind in train.values if kind.bytes not in weights), default=0)


def _compare(  # noqa: PLR0913 - both sides of the comparison, and what explains a difference
    captured: CapturedTask,
    training: Trainable,
    data: Dataset,
    halves: Halves,
    loop: OwnLoop,
    numbers: Sequence[int],
    budget: Budget,
    arranged: Arrangement,
) -> None:
    """Compare a loop that makes the updates with these ``numbers`` with the program. Raises `DifferentTraining`."""
    updates = len(numbers)
    are_first = numbers == range(updates)
    batch_size = next(source.shape[0] for source in captured.train.inputs if source.kind == "batch")
    checked = check_program(captured.train)
    job = standalone_job(checked, captured.scalar_names)
    source = DataSource(RECORDED_ORDER, len(data), data.layout, RECORDED_ORDER, batch_size)
    job = codec.replace(job, data=source, scalar_rows=len(captured.scalars))
    inputs = JobInputs(job, data.fields, captured.scalars)
    bounds = [0, *find_update_ends(captured.scalar_names, captured.scalars.astype("<f4").tobytes())]
    steps = [
        (step, inputs.batch(step), step + 1 == bounds[number + 1])
        for number in numbers
        for step in range(bounds[number], bounds[number + 1])
    ]
    with_constant_rng = captured.rewritten(with_constant_draws)
    sides = ComparedTrainings(
        training,
        captured,
        updates,
        partial(_run_loop, training, loop, updates, budget.is_long),
        partial(run_program, with_constant_rng, training, steps, halves),
        budget,
    )
    first = Dataset(dict(inputs.batch(0)), data.types)

    def validate() -> None:
        if not are_first:  # once is enough
            return
        if budget.updates < FEWEST_UPDATES:  # a whole batch would cost another update
            validate_static_on_trial(training, first, list_shorter(checked, first, batch_size))
        else:
            validate_static(training, first.fields, ())

    with stage("comparing with PyTorch"):
        difference = find_difference(sides, validate)
        if difference is None:
            return
        cause = find_cause(training, take_trial(training, first) if budget.is_long else first.fields, ())
    if cause.startswith(UNKNOWN):
        cause = NOT_RECORDED if are_first else NOT_FOR_ALL_BATCHES
        changes = {change for trial in arranged.trials for change in trial.changes}
        if not _has_short_batch(arranged.recording, numbers):
            changes.discard(FILLING)
        if changes:
            causes, remedies = describe_changes(changes)
            cause = CHANGED_BATCHES.format(causes=causes, remedies=remedies) + cause
    loop_name = "your own loop" if arranged.recording.own_loop else "a standard loop over your loader"
    reference = loop_name if are_first else f"its updates {', '.join(str(number + 1) for number in numbers)}"
    raise DifferentTraining(f"{OTHERWISE}: compared with {reference}, {difference}; {cause}")


def _has_short_batch(recording: Recording, numbers: Sequence[int]) -> bool:
    size = max(count_rows(batch.fields) for batch in recording.batches)
    return any(_count_fewest_rows(recording, number) < size for number in numbers)


def _count_fewest_rows(recording: Recording, number: int) -> int:
    return min(count_rows(batch.fields) for batch in recording.updates[number].batches)


def _run_loop(
    training: Trainable, loop: OwnLoop, updates: int, is_long: bool, roundings: int, observe: Observe, on_batch: OnBatch
) -> None:
    """Run a loop with constant random numbers, on weights that are perturbed by ``roundings`` rounding errors."""
    perturbations: list[tuple[torch.Tensor, torch.Tensor]] = []
    losses: list[float] = []

    def perturb(seed: int) -> None:
        perturbations.clear()
        for weight, before in nudge(training.model, roundings, seed):
            perturbations.append((weight, torch.sub(weight.detach(), before, out=before)))

    def after_update(loss: float) -> None:
        with torch.no_grad():
            for weight, noise in perturbations:
                weight.sub_(noise)
        losses.append(loss)
        observe({"loss": torch.tensor(loss), **training.state()})
        if len(losses) < updates:
            perturb(len(losses))

    @contextmanager
    def around() -> Iterator[None]:
        on_batch()
        with (
            seeded(0),
            offloader.saving(),
            ConstantRandomNumbers(),
        ):  # the loader's later draws are those of the recording
            yield

    with Offloader(training.tensors.values(), is_long) as offloader, suppressing_output():
        perturb(0)
        loop(updates, after_update, around)
    if len(losses) != updates:
        raise DifferentTraining(f"your loop ends after {len(losses)} updates, but its recording has {updates} or more")


# -- The plain loop over a loader -------------------------------------------------------------------------------------


def _build_plain_loop(config: TrainingConfig, training: Training, numbers: Sequence[int]) -> OwnLoop:
    """Return the loop that makes the updates with these ``numbers``. A loader's first batches are read again."""
    assert config.arrangement is not None
    recording = config.arrangement.recording
    optimizer = training.optimizer
    model = training.model
    objective = training.objective
    updates = [recording.updates[number].batches for number in numbers]

    def call(fields: Mapping[str, np.ndarray]) -> torch.Tensor:
        if config.given:
            return PlainCall(model, config.given.loss, config.preprocess)(fields)
        assert objective.loss is not None
        return objective.loss(model, recording.as_given(fields))

    if config.given and numbers == range(len(numbers)):
        first_batches = _read_first_batches(config.given.data, config.given.seed, recording, len(numbers))
        updates = [(MicroBatch(fields),) for fields in first_batches]

    def loop(_: int, after_update: Callable[[float], None], around: Callable[[], Any]) -> None:
        with training_mode(model), torch.enable_grad():
            for number, batches in zip(numbers, updates, strict=True):
                training.place(number)
                optimizer.zero_grad()
                total = 0.0
                for batch in batches:
                    with around():
                        loss = call(batch.fields) * batch.weight
                    loss.backward()  # type: ignore[no-untyped-call]
                    total += float(loss.detach())
                if training.clip_norm is not None:
                    trained = [parameter for group in optimizer.param_groups for parameter in group["params"]]
                    nn.utils.clip_grad_norm_(trained, training.clip_norm)
                optimizer.step()
                after_update(total)

    return loop


def _read_first_batches(loader: Any, seed: int, recording: Recording, count: int) -> list[Fields]:
    """Return a loader's first batches: read again if it repeats them, or else as they were recorded, before padding."""
    recorded = [dict(update.batches[0].fields) for update in recording.updates[:count]]
    if not isinstance(loader, DataLoader) or not _is_stateless(loader):
        return recorded

    def read() -> list[Fields]:
        with repeatable(loader, seed):
            batches = islice(chain.from_iterable(repeat(loader, count)), count)
            return [name_fields(batch, list(recorded[0])) or {} for batch in batches]

    try:
        reread = read()
    except (TypeError, RuntimeError):  # PyTorch cannot collate what Solvent converts, such as images
        return recorded
    # A loader that repeats itself but differs from its recording is used, so that the comparison shows that fault.
    is_usable = all(reread) and (_are_equal(reread, recorded) or _are_equal(reread, read()))
    return reread if is_usable else recorded


def _is_stateless(loader: DataLoader[Any]) -> bool:
    """Return whether nothing but a loader's dataset and ``collate_fn`` can remember an earlier pass."""
    sampler = loader.sampler
    has_stock_sampler = isinstance(sampler, list | range) or type(sampler).__module__.endswith("data.sampler")
    return (
        type(loader) is DataLoader
        and has_stock_sampler
        and type(loader.batch_sampler) is BatchSampler
        and not loader.persistent_workers
    )


def _are_equal(batches: Sequence[Fields], others: Sequence[Fields]) -> bool:
    for batch, other in zip(batches, others, strict=False):
        if batch.keys() != other.keys():
            return False
        if not all(np.array_equal(batch[name], other[name]) for name in batch):
            return False
    return True

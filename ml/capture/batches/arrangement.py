"""`Arrangement`: a recording as the steps of a task, whose batches are all stored in one shape.

A task always shuffles its samples. A recording's are stored in the inverse of the one order that its task uses, so each
step reads the batch that was recorded for it. A smaller batch has a program that slices the stored one.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate

import numpy as np
import torch
from torch import Tensor

from solvent.ml.capture.batches.recorded_rows import SHARED_BYTES, SHARED_DTYPES, RowFinder
from solvent.ml.capture.batches.step_shapes import StepShape, extend
from solvent.ml.capture.graph.builder import Shape
from solvent.ml.capture.optim.accumulation import MicroSteps
from solvent.ml.capture.user_step.objective import Argument, Objective
from solvent.ml.progress import stage
from solvent.ml.samples.recording import Recording
from solvent.ml.samples.sample_fields import Array, build_fields
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.job import epoch_order
from solvent.ml.training.large_arrays import RESIDENT_BYTES, allocate_array, page_out
from solvent.ml.training.program_limit import ProgramLimit
from solvent.ml.training.updates import RECORDED_ORDER
from solvent.runtime.vm.job import DataSource

Fields = Mapping[str, Array]
Step = tuple[float, Callable[[], Fields]]
"""The weight of a step's loss, and a function that makes its batch: all batches at once may not fit in memory."""


@dataclass(frozen=True, order=True)
class Change:
    """A way in which stored batches differ from the recorded ones, and what makes it harmless or unnecessary."""

    cause: str
    remedy: str


PADDING = Change("padding to the longest batch", "make model and loss ignore padding, or pad all batches to one length")
DROP_LAST = "drop_last=True (a Trainer's dataloader_drop_last)"
FILLING = Change("the rows that fill short batches", f"leave short batches out with {DROP_LAST}")
PACKING = Change("packing sequences into rows", "average every term of the loss over the labelled tokens only")


@dataclass(frozen=True)
class Trial:
    """Weighted batches as they were ``recorded``, and as they are ``stored`` after some ``changes``."""

    changes: frozenset[Change]
    recorded: Sequence[tuple[float, Fields]]
    stored: Sequence[tuple[float, Fields]]


@dataclass(frozen=True)
class Arrangement:
    """The steps that train as a recording does. ``data`` has ``batch_size`` samples for each."""

    recording: Recording
    steps: MicroSteps
    data: Dataset
    batch_size: int
    order: Array
    """The samples in the order in which steps read them."""
    shapes: tuple[StepShape, ...]
    """The shapes of the steps, the largest first. Each has a program."""
    shape_of_step: Array
    """For each step, its index in ``shapes``."""
    length_count: int = 1
    """How many ``shapes`` there are if the number of rows is disregarded."""
    scalars: frozenset[str] = frozenset()
    """The fields that are one number per batch, which each of its samples repeats."""
    is_whole: bool = False
    """Whether a sample is a whole batch, because the fields differ in their first dimension."""
    is_packed: bool = False
    """Whether a sample is several sequences, with ``position_ids`` in place of ``attention_mask``."""
    as_samples: Callable[[Fields], Fields] = dict
    """Gives the rows of any other batch, such as a held-out one, the shape of the samples."""
    padding: float = 0.0
    """The share of the stored tokens, or rows, that are padding."""
    notes: tuple[str, ...] = ()
    """What the user must know before paying."""
    padding_note: str = ""
    """The one of ``notes`` that says that padding changes the loss, or may; empty if there is none."""
    refusals: tuple[str, ...] = ()
    """Those of ``notes`` whose cause changes gradients, or could not be checked."""
    inexact: frozenset[int] = frozenset()
    """The updates that differ from the recorded ones by more than rounding; ``notes`` says why."""
    difference: str = ""
    """How many updates are ``inexact``, why, and by how much; empty if none is."""
    trials: tuple[Trial, ...] = ()
    """What shows, at any weights, whether the stored batches train as the recorded ones do."""
    loss: Callable[..., Tensor] | None = None
    """The loss of a model and a batch of the ``trials``."""

    def batch(self, step: int) -> dict[str, Array]:
        """Return the batch of a step, as it is stored."""
        rows = self.order[step * self.batch_size : (step + 1) * self.batch_size]
        return {name: array[rows] for name, array in self.data.fields.items()}

    def list_rows(self, shape: StepShape) -> Array:
        """Return the samples that the steps of a shape read, in order."""
        is_own = self.shape_of_step == self.shapes.index(shape)
        return self.order.reshape(-1, self.batch_size)[is_own, : shape.rows].reshape(-1)

    def list_read_shapes(self, name: str) -> list[tuple[Shape, int]]:
        """Return the shapes in which a field is read, each with its number of steps."""
        stored = self.data.fields[name].shape[1:]
        counts = np.bincount(self.shape_of_step).tolist()
        read = [(shape.rows, *shape.lengths.get(name, stored)) for shape in self.shapes]
        return list(zip(read, counts, strict=True))

    def is_within(self, limit: ProgramLimit) -> bool:
        """Return whether a task under this limit can have the steps' shapes."""
        return limit.allows(len(self.shapes), self.length_count)


def describe_changes(changes: Collection[Change]) -> tuple[str, str]:
    """Return the causes and the remedies of some changes, each as part of a sentence."""
    ordered = sorted(changes)
    return " and ".join(change.cause for change in ordered), "; and ".join(change.remedy for change in ordered)


def show_gap(gap: float) -> str:
    """Format a relative distance of gradients."""
    return f"{gap:.1%}" if gap < 0.1 else f"{gap:,.0%}"


def count_rows(fields: Fields) -> int:
    """Return the number of rows of a batch. A field may have a multiple of them, as pairs do."""
    return min((len(array) for array in fields.values() if array.ndim), default=1)


def count_elements(fields: Fields) -> int:
    """Return the number of elements in all fields of a batch."""
    return sum(array.size for array in fields.values())


def take_rows(fields: Fields, rows: Sequence[int] | Array) -> dict[str, Array]:
    """Copy some rows of a batch, from each of the blocks of a field that has several."""
    count = count_rows(fields)

    def take(array: Array) -> Array:
        block_starts = np.arange(0, len(array) - count + 1, count)
        return array[np.add.outer(block_starts, rows).reshape(-1)]

    return {name: take(array) if array.ndim else array for name, array in fields.items()}


def store(recording: Recording, updates: Sequence[Sequence[Step]]) -> Arrangement:
    """Store the steps of each update, all at the largest shape. Raises `DataMalformed`."""
    weights_by_update = [[weight for weight, _ in update] for update in updates]
    steps = MicroSteps.of(weights_by_update, is_recorded=True)
    makers = [make for update in updates for _, make in update]
    layouts, shape_of_step = _list_layouts(_make_batches(makers, recording.values.values()))
    largest = {name: tuple(map(max, zip(*(own[name] for own in layouts), strict=True))) for name in layouts[0]}
    is_whole = any(len({shape[0] for shape in layout.values() if shape}) != 1 for layout in layouts)
    scalars = frozenset(name for name, shape in largest.items() if not shape)
    shapes = tuple(_as_step_shape(layout, largest, is_whole) for layout in layouts)
    size = max(shape.rows for shape in shapes)

    def as_samples(fields: Fields) -> Dataset:
        rows = {}
        for name, array in fields.items():
            extended = extend(array, largest[name])
            if name in scalars:
                rows[name] = array.repeat(size)
            elif is_whole:
                rows[name] = extended[None]
            else:
                rows[name] = extended
        return build_fields(rows, of_torch=True)

    sample = as_samples(makers[0]())
    count = len(steps) * size
    order = epoch_order(DataSource(RECORDED_ORDER, count, (), RECORDED_ORDER, size), 0)
    not_rows = largest.keys() if is_whole else scalars
    data = _gather(recording, updates, order.reshape(-1, size), sample, not_rows, lambda one: as_samples(one).fields)
    length_count = len({tuple(layout[name][1:] for name in largest) for layout in layouts})
    return Arrangement(recording, steps, data, size, order, shapes, shape_of_step, length_count, scalars, is_whole)


def drop_filling(arranged: Arrangement) -> Dataset:
    """Return the samples of an unpacked arrangement without the rows that fill short batches.

    Shards draw from these. They would train on each copy at full weight.
    """
    recording = arranged.recording
    *starts, total = accumulate(count_rows(batch.fields) for batch in recording.batches)
    if arranged.is_whole or total == len(arranged.data):
        return arranged.data
    updates = [
        [(batch.weight, partial(arranged.as_samples, batch.fields)) for batch in update.batches]
        for update in recording.updates
    ]
    return _gather(recording, updates, np.split(np.arange(total), starts), arranged.data, arranged.scalars, dict)


def _gather(
    recording: Recording,
    updates: Sequence[Sequence[Step]],
    samples_of_step: Sequence[Array] | Array,
    like: Dataset,
    not_rows: Collection[str],
    as_rows: Callable[[Fields], Fields],
) -> Dataset:
    """Return the rows of all steps' batches as samples, with the fields of ``like``.

    Large fields stay in the recording, except for ``not_rows``, whose samples are no rows of a recorded batch.
    """
    count = sum(map(len, samples_of_step))
    shapes = {name: (count, *array.shape[1:]) for name, array in like.fields.items()}
    of_rows = {name: shape for name, shape in shapes.items() if name not in not_rows}
    shared = _share_rows(recording, updates, of_rows, samples_of_step)
    copied = {name: allocate_array(shapes[name], like.fields[name].dtype) for name in shapes if name not in shared}
    makers = [make for update in updates for _, make in update]
    with stage("storing the batches", len(makers), "batches") as advance:
        for step, fields in enumerate(_make_batches(makers, [*recording.values.values(), *copied.values()])):
            rows = as_rows(fields)
            for name, array in copied.items():
                array[samples_of_step[step]] = rows[name]
            advance(step + 1)
    return Dataset({name: (shared | copied)[name] for name in shapes}, like.types)


def _make_batches(makers: Iterable[Callable[[], Fields]], mapped: Collection[Array]) -> Iterator[Fields]:
    """Yield the batches. The ``mapped`` arrays that they are read from or written to do not stay in memory."""
    resident_bytes = 0
    for make in makers:
        fields = make()
        yield fields
        resident_bytes += sum(array.nbytes for array in fields.values())
        if resident_bytes >= RESIDENT_BYTES:
            resident_bytes = 0
            for array in mapped:
                page_out(array)


def _share_rows(
    recording: Recording,
    updates: Sequence[Sequence[Step]],
    shapes: Mapping[str, Shape],
    samples_of_step: Iterable[Array],
) -> dict[str, Array]:
    """Return the large fields, of these stored ``shapes``, that can read all their rows from the recording."""
    finders = {
        name: RowFinder(values, shapes[name])
        for name, values in recording.values.items()
        if name in shapes and values.dtype in SHARED_DTYPES and values.nbytes >= SHARED_BYTES
        if all(batch.fields[name].shape[1:] == shapes[name][1:] for batch in recording.batches)
    }
    if not finders:
        return {}
    origins = (recorded for recorded, steps in zip(recording.updates, updates, strict=True) for _ in steps)
    batches = _make_batches((make for steps in updates for _, make in steps), recording.values.values())
    for samples, fields, origin in zip(samples_of_step, batches, origins, strict=True):
        for name, finder in finders.items():
            finder.add(samples, fields[name], (batch.fields[name] for batch in origin.batches))
    return {name: array for name, finder in finders.items() if (array := finder.finish()) is not None}


def _list_layouts(batches: Iterable[Fields]) -> tuple[list[dict[str, Shape]], Array]:
    """Return the different shapes of the steps' fields, the largest first, and the index of each step's."""
    by_step = [tuple(sorted((name, array.shape) for name, array in fields.items())) for fields in batches]
    layouts = sorted(set(by_step), key=lambda layout: (-sum(math.prod(shape) for _, shape in layout), layout))
    indices = {layout: index for index, layout in enumerate(layouts)}
    return [dict(layout) for layout in layouts], np.array([indices[layout] for layout in by_step])


def _as_step_shape(layout: Mapping[str, Shape], largest: Mapping[str, Shape], is_whole: bool) -> StepShape:
    if is_whole:
        return StepShape(1, {name: shape for name, shape in layout.items() if shape != largest[name]})
    rows = next(shape[0] for shape in layout.values() if shape)
    return StepShape(rows, {name: shape[1:] for name, shape in layout.items() if shape[1:] != largest[name][1:]})


@dataclass(frozen=True, slots=True)
class BatchObjective(Objective):
    """An objective whose ``loss`` takes the model and the whole batch, as it was recorded."""

    scalars: frozenset[str] = frozenset()
    is_whole: bool = False
    constants: Mapping[str, object] = field(default_factory=dict)

    @classmethod
    def of(cls, loss: Callable[..., Tensor], arranged: Arrangement) -> BatchObjective:
        """Return the objective of ``loss(model, batch)`` on the batches of an arrangement."""
        return cls(
            loss,
            tuple(Argument(name, name) for name in arranged.data.fields),
            (),
            hints=frozenset({"labels"}),
            types={name: getattr(torch, kind) for name, kind in arranged.data.types.items()},
            scalars=arranged.scalars,
            is_whole=arranged.is_whole,
            constants=arranged.recording.constants,
        )

    def compute(self, model: Callable[..., object], batch: Mapping[str, Tensor]) -> Tensor:
        assert self.loss is not None
        typed = {name: self._typed(name, tensor) for name, tensor in batch.items()}
        recorded = {}
        for name, tensor in typed.items():
            has_added_dimension = self.is_whole or name in self.scalars
            recorded[name] = tensor[0] if has_added_dimension else tensor
        return self.loss(model, recorded | dict(self.constants)).reshape(())

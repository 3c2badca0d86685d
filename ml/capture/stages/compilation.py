"""`Compilation`: the record that goes through the stages of the compiler."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from solvent.ml.capture.batches.step_shapes import StepShape
from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.passes.joining import with_one_interface
from solvent.ml.capture.passes.local_layers import RemoteTraining
from solvent.ml.capture.trace.half_weights import Halves
from solvent.ml.capture.trace.standard_step import CapturedTask
from solvent.ml.capture.user_step.eager import Trainable
from solvent.ml.capture.user_step.wrappers import FoundWrappers
from solvent.ml.capture.validate.comparison import Compared
from solvent.ml.capture.validate.installed_state import InstalledState
from solvent.ml.training.bundle import (
    BundleRecord,
    ProgramForms,
)
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.differences import Difference
from solvent.ml.training.tensors import Tensors
from solvent.runtime.vm.program import Program


@dataclass(eq=False, repr=False)
class Compilation:
    """One training on its way to a bundle. Mutable: each stage sets the fields under its name.

    `dataclasses.replace` starts another, since it copies only the constructor's fields. If the batches have several
    shapes, this one traces and rewrites the step for the first, and each of the `others` for a further one.
    """

    # 1. Prepare
    config: TrainingConfig
    shards: int
    batch_size: int
    """The stored rows of one step: a shard's part of a batch, or a micro-batch."""
    evaluation_batch: int
    train: Dataset
    test: Dataset
    wrappers: FoundWrappers
    has_weights: bool
    """False for a model on the meta device."""
    padding: float
    """The share of padding in the samples."""
    batches_note: str
    installed_state: InstalledState
    shape: StepShape | None = None
    """The part of a stored batch that this compilation's step reads; None if all steps read all of it."""
    refusals: list[Difference] = field(init=False, default_factory=list)
    """The differences that a training call refuses. Later stages add theirs."""
    training: Trainable = field(init=False)
    """The user's step, as PyTorch runs it."""
    step_note: str = field(init=False)
    """Says which field goes to which argument; empty for a library's trainer."""
    takes_samples: bool = field(init=False)
    """Whether PyTorch has accepted some whole samples."""
    dropped_note: str = field(init=False)
    """Names the fields of the data that the training does not use."""
    local: list[RemoteTraining] = field(init=False, default_factory=list)
    """One entry for each part of the model that was taken out to run locally."""

    # 2. Trace
    captured: CapturedTask = field(init=False)
    """The programs in float32, with padding, for batches that have only this `shape`. Passes rewrite them."""
    others: list[Compilation] = field(init=False, default_factory=list)
    program_order: bytes = field(init=False, default=b"\0")
    """Which of the compilations `by_shape` each step belongs to."""
    skippable: frozenset[str] = field(init=False, default=frozenset())
    """The parameters that the steps of some shapes do not update, or may not."""
    uses_checkpointing: bool = field(init=False)
    fresh: set[str] = field(init=False, default_factory=set)
    """The weights that keep the values which PyTorch drew for their layers."""

    # 3. Passes
    updated: set[str] = field(init=False)
    """PyTorch's names of the tensors that a step changes."""
    halves: Halves = field(init=False)
    int8: Program | None = field(init=False, default=None)
    """The training program with int8 matmuls, if the user asked for them."""
    unpadded: Program | None = field(init=False, default=None)
    """The training program that skips padding, if that is proven to change nothing."""
    traced_forms: ProgramForms = field(init=False)
    """The training programs with their nodes in the traced order, by which paid tasks are recognised."""
    unreported_forms: ProgramForms | None = field(init=False, default=None)
    """The training programs before their reports were added."""

    # 4. Hash
    record: BundleRecord = field(init=False)
    """At first that of the `padded` task. The comparison gives it one of the `forms`, and the `halves`."""
    forms: ProgramForms = field(init=False)
    scalars: bytes = field(init=False)
    start: Tensors = field(init=False)
    """The weights to upload."""

    # 5. Compare
    compared: Compared = field(init=False)

    # 6. Describe
    summary: str = field(init=False)
    """The step, the batches and the updates; empty for a library's trainer."""
    notes: list[str] = field(init=False)
    difference: str = field(init=False)
    """How the training is known to differ from PyTorch's."""
    assumption: str = field(init=False)
    """What the compiler had to guess."""

    @property
    def by_shape(self) -> list[Compilation]:
        """This compilation and the `others`."""
        return [self, *self.others]

    @property
    def step_rows(self) -> int:
        """The rows that a step of this `shape` reads."""
        return self.batch_size if self.shape is None else self.shape.rows

    @property
    def step_samples(self) -> Dataset:
        """All training samples, with the lengths of this `shape`."""
        return self.train if self.shape is None else self.shape.cut(self.train)

    @property
    def step_order(self) -> np.ndarray | None:
        """The `step_samples` that the steps of this `shape` read, in order; None if the task shuffles them."""
        arranged = self.config.arrangement
        if arranged is None or len(arranged.order) != len(self.train):
            return None
        return arranged.order if self.shape is None else arranged.list_rows(self.shape)

    @property
    def float32(self) -> CapturedTask:
        """The task in float32, with padding."""
        return self._join([own.captured.train for own in self.by_shape])

    @property
    def padded(self) -> CapturedTask:
        """The task that workers run if padding is not skipped."""
        return self._join([own.int8 or own.captured.train for own in self.by_shape])

    @property
    def can_skip_padding(self) -> bool:
        """Whether the step of any shape has an `unpadded` form."""
        return any(own.unpadded is not None for own in self.by_shape)

    @property
    def cheapest(self) -> CapturedTask:
        """The task that skips padding in all programs that can."""
        return self._join([own.unpadded or own.int8 or own.captured.train for own in self.by_shape])

    def _join(self, programs: Sequence[Program]) -> CapturedTask:
        """Return the task that has these step programs, one for each shape."""
        if self.others:
            stored = {field.name: (self.batch_size, *field.shape) for field in self.train.layout}
            programs = with_one_interface(programs, stored)
        return replace(self.captured, train=programs[0], others=tuple(programs[1:]), order=self.program_order)

    @property
    def local_tensors(self) -> Tensors:
        """The tensors that stay on this machine."""
        return {name: tensor for remote in self.local for name, tensor in remote.home.items()}

    def rewrite_training(self, rewrite: Callable[[Program], Program]) -> None:
        """Apply a function to every form of the training program of this `shape`."""
        self.captured = replace(self.captured, train=rewrite(self.captured.train))
        if self.int8 is not None:
            self.int8 = rewrite(self.int8)
        if self.unpadded is not None:
            self.unpadded = rewrite(self.unpadded)

    def encode_forms(self) -> ProgramForms:
        """Encode the training programs that workers may run, as they are now."""
        padded = self.padded.encode_steps()
        return ProgramForms(padded, self.cheapest.encode_steps() if self.can_skip_padding else padded)

"""`Compilation`: the record that goes through the stages of the compiler."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace

from solvent.ml.capture.config import TrainingConfig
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
from solvent.runtime.codec import encode
from solvent.runtime.vm.program import Program


@dataclass(eq=False, repr=False)
class Compilation:
    """One training on its way to a bundle. Mutable: each stage sets the fields under its name.

    `dataclasses.replace` starts another, since it copies only the constructor's fields.
    """

    # 1. Prepare
    config: TrainingConfig
    shards: int
    batch_size: int
    """The rows of one step of the program: a shard's part of a batch, or a micro-batch."""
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
    """The programs in float32, with padding. Passes rewrite them."""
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
    def padded(self) -> CapturedTask:
        """The task that workers run if padding is not skipped."""
        return self.captured if self.int8 is None else replace(self.captured, train=self.int8)

    @property
    def local_tensors(self) -> Tensors:
        """The tensors that stay on this machine."""
        return {name: tensor for remote in self.local for name, tensor in remote.home.items()}

    def rewrite_training(self, rewrite: Callable[[Program], Program]) -> None:
        """Apply a function to every form of the training program."""
        self.captured = replace(self.captured, train=rewrite(self.captured.train))
        if self.int8 is not None:
            self.int8 = rewrite(self.int8)
        if self.unpadded is not None:
            self.unpadded = rewrite(self.unpadded)

    def encode_forms(self) -> ProgramForms:
        """Encode the training programs that workers may run, as they are now."""
        padded = encode(self.padded.train)
        return ProgramForms(padded, padded if self.unpadded is None else encode(self.unpadded))

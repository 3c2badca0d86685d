"""`TrainingConfig`: one training, as every front end describes it and `solvent.ml.capture.compiler` reads it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import torch
from torch import nn
from torch.optim.lr_scheduler import LRScheduler

from solvent.ml.capture.batches.arrangement import Arrangement
from solvent.ml.capture.init.distributions import Draw
from solvent.ml.capture.optim.optimizers import Momenta
from solvent.ml.capture.optim.schedules import EVERY_STEP, Interval
from solvent.ml.capture.user_step.objective import Loss, Objective, Preprocess
from solvent.ml.capture.user_step.step_arguments import Step
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.differences import Difference
from solvent.runtime.errors import SolventError

DEFAULT_BATCH_SIZE, DEFAULT_STEPS = 64, 1000
MAXIMUM_STEPS = 2**31 - 1
"""The chain's limit, ``maximum_steps`` of its market."""
INSTEAD = (
    ("LEARNING_RATES", "return a scheduler from build() and call it in step()"),
    ("CLIP_NORM", "call clip_grad_norm_ in step()"),
    ("FEATURES", "the raw samples would be uploaded"),
    ("MAPPED", "the raw samples would be uploaded"),
)
"""The settings that a `CustomStep` excludes, each with the reason or the alternative."""

Rate = float | Sequence[float]
"""A learning rate, or one for each parameter group."""


@dataclass(frozen=True)
class Supervised:
    """The standard step: ``loss(model(x), y)``, backward, update. Without a ``loss``, the model returns its own."""

    model: nn.Module
    loss: Loss | Objective | None
    optimizer: torch.optim.Optimizer
    schedulers: tuple[LRScheduler, ...] = ()


@dataclass(frozen=True)
class CustomStep:
    """The user's own loop body: ``step`` is called with ``objects`` (models, optimizers, anything else) and a batch."""

    step: Step
    objects: Any


@dataclass(frozen=True)
class OriginalData:
    """The user's training ``data`` as it was passed, and of a recorded loader also its ``seed`` and the ``loss``."""

    data: Any = None
    seed: int = 0
    loss: Loss | None = None


@dataclass(frozen=True, kw_only=True)
class TrainingConfig:
    """The model, data and length of a training. Raises `TaskFileError` if the values are inconsistent.

    It holds the user's live objects. `solvent.ml.capture.compiler.compile_task` turns it into files that can be stored.
    """

    trainer: Supervised | CustomStep
    train: Dataset
    test: Dataset
    """Held out to score the model; may be empty."""
    steps: int
    """The number of optimizer updates."""
    batch_size: int
    evaluation_batch: int | None = None
    """The batch size of the evaluation program; by default that of training, or all test samples if they are fewer."""
    interval: Interval = EVERY_STEP
    """How often schedulers step."""
    learning_rates: Sequence[Rate] | Callable[[int], Rate] | None = None
    """The rate of each step; by default the optimizer's or its schedulers'."""
    momenta: Momenta | None = None
    """Each step's momentum or beta1 by parameter group, if they change without a scheduler."""
    arrangement: Arrangement | None = None
    """If ``train`` holds recorded batches: which steps read them."""
    clip_norm: float | None = None
    """The limit of the global gradient norm."""
    preprocess: Preprocess | None = None
    """Turns a batch of the first field into the model's input."""
    initial: Mapping[str, tuple[float, float] | Draw] | None = None
    """By parameter name, the distribution that replaces its current values."""
    features: int | str | None = None
    """The first layers, by count or name, which are frozen and run locally."""
    mapped: bool = False
    """Whether samples are mixed by a secret orthogonal matrix before they are uploaded."""
    quick_gelu: bool = False
    matmul: str = "float32"
    """``int8`` multiplies in block-scaled int8 in the linear layers where that saves gas (docs/guides/int8.md)."""
    seed: int | None = None
    """The seed that a task file has set. Its tasks take it, unless their request has one."""
    compare: bool = True
    """Whether a few steps of the program are compared with PyTorch."""
    given: OriginalData | None = None
    """What the comparison reads by itself, instead of ``train``."""
    processor: Any = None
    """The tokenizer or processor that made the samples. The task fixes the files of its ``save_pretrained``."""
    loop_name: str = ""
    """The call of a library's trainer that the training replaces, such as ``trainer.train()``."""
    fix_numbers: Callable[[TrainingConfig, SolventError], TrainingConfig] | None = None
    """Returns a refused training with its batches' constant numbers as Python values, or raises the refusal."""
    rearrange: Callable[[TrainingConfig], TrainingConfig] | None = None
    """Returns a training whose recorded batches are arranged again, under the present `ProgramLimit`."""
    may_stop: bool = False
    """Whether a trainer that is only compared with a folder may stop early, or keep an earlier checkpoint."""
    has_reports: bool = False
    """Whether the program should also output the gradient norm, and the tensors that the loss marks as reported."""
    reinitialize: bool = False
    """Whether the task draws the model's fresh weights from its seed. Otherwise they keep their values."""
    advances: bool = False
    """Whether the training is at most an epoch of a loop, which may step a scheduler between its calls."""
    refusals: Sequence[Difference] = ()
    """The differences that the front end has found."""

    def __post_init__(self) -> None:
        validate_sizes(self.steps, self.batch_size, len(self.train))
        clip_norm(self.clip_norm)
        validate_switch("`reinitialize`", self.reinitialize)
        validate_switch("MAPPED", self.mapped)
        validate_switch("QUICK_GELU", self.quick_gelu)
        if not isinstance(self.matmul, str) or self.matmul not in ("float32", "int8"):
            raise TaskFileError(f'`matmul` (SOLVENT_MATMUL) must be "float32" or "int8", got {self.matmul!r}')
        is_library = isinstance(self.trainer, Supervised) and isinstance(self.trainer.loss, Objective)
        if is_library and (self.features is not None or self.mapped):
            raise TaskFileError("FEATURES and MAPPED need a model and a loss of samples, not a loss of whole batches")
        if isinstance(self.trainer, CustomStep):
            for name, instead in INSTEAD:
                value = getattr(self, name.lower())
                if value is not None and value is not False:
                    raise TaskFileError(f"{name} cannot be combined with a step() function; {instead}")

    @property
    def int8(self) -> bool:
        """Whether `matmul` asks for int8."""
        return self.matmul == "int8"


def validate_sizes(steps: int, batch_size: int, samples: int) -> None:
    """Raise `TaskFileError` if ``steps`` is outside the chain's limits, or the samples do not fill one batch."""
    if not 1 <= steps <= MAXIMUM_STEPS:
        raise TaskFileError(f"the number of steps must be between 1 and {MAXIMUM_STEPS}, got {steps}")
    if not 1 <= batch_size <= samples:
        advice = f"at most {samples}" if batch_size > samples else "at least 1"
        raise TaskFileError(f"batch size {batch_size} is invalid for {samples} samples: use {advice}")


def validate_switch(name: str, value: object) -> None:
    """Raise `TaskFileError` unless a setting is True or False."""
    if not isinstance(value, bool):
        raise TaskFileError(f"{name} must be True or False, got {value!r}")


def clip_norm(bound: Any) -> float | None:
    """Return a bound on the gradients' norm, or None. Raises `TaskFileError` for anything else."""
    if bound is None or (isinstance(bound, int | float) and not isinstance(bound, bool) and bound > 0):
        return bound
    raise TaskFileError(f"CLIP_NORM must be a positive number, got {bound!r}")

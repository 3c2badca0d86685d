"""What a caller gives a live training, and how that refuses a step. `solvent.ml.live.interface` exports all."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from solvent.runtime.errors import SolventError

if TYPE_CHECKING:
    import numpy as np
    import torch


Loss = Callable[["torch.nn.Module", dict[str, "torch.Tensor"]], "torch.Tensor"]


class StepRefused(SolventError):
    """A step cannot be part of the task. Nothing has changed, so the earlier updates can still be finished."""


class TooManyPrograms(StepRefused):
    """The step would need one program more than a task can have."""


class TaskTooLarge(StepRefused):
    """With this step, no chain or reader would accept the task."""


class DiskTooSmall(StepRefused):
    """With this step, the disk would have no room for the certified folder."""


@dataclass(frozen=True)
class LiveSetup:
    """The objects of a live training. It only reads them: the caller copies `LiveTraining.state` into them."""

    model: torch.nn.Module
    optimizer: torch.optim.Optimizer
    seed: int | None = None
    """By default PyTorch's if the script has set it, and else a random one. `LiveTraining.setup` has the choice."""
    certify: Path | None = None
    """The folder that the caller means to write."""
    include_data: bool = False
    kept: Mapping[str, torch.Tensor] = field(default_factory=dict)
    """Further state, by its whole name, such as a counter. The name has no prefix ``model.``.
    A loss finds these among its batch's fields, and may change them in place. A resumed training has the
    values of its journal."""
    has_reports: bool = False
    """Whether steps also report the gradient norm, and the tensors that the loss marks as reported."""
    processor: Any = None
    """A tokenizer, whose files the folder gets."""
    expected_steps: int | None = None
    """For the forecast of the disk."""
    may_show_rows: bool = False
    """Whether any Python number may have been computed from a row, as in a user's own loop. The init program then
    holds no such number, and the folder gets the step programs and the step scalars only with ``include_data``."""

    @property
    def publishes_only_programs(self) -> bool:
        """Whether a folder gets the programs without the rows, so that they must hold none."""
        return not self.include_data and not self.may_show_rows


class LiveBatch(NamedTuple):
    """One micro-batch, and how its loss is computed."""

    key: Hashable
    """Batches with equal keys have the same ``loss``. Shapes, dtypes and the optimizer's options need not be in it."""
    loss: Loss
    """Is only called to compile. It finds the modules in the modes that they have at that call of `step`."""
    fields: Mapping[str, np.ndarray]
    """Arrays of any shapes, also without axes. They are copied, unless they are read-only. The loss gets floats as
    float32."""
    clip_norm: float | None = None
    weight: float = 1.0
    """The factor of this loss in its update."""
    compiling: Callable[[], AbstractContextManager[object]] = nullcontext
    """Returns the context in which its program is compiled, if it needs a new one."""

"""What a caller of a live training sees.

`solvent.ml.live.training.LiveRun` trains and records. A reader's check puts another implementation in its place, with
`replacing_training`, so that the publisher's script runs against a stored folder.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from solvent.runtime.errors import SolventError

if TYPE_CHECKING:
    import numpy as np
    import torch

    from solvent.ml.local.run import Finished
    from solvent.ml.training.tensors import Tensors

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
    """Further state, by its whole name, such as a counter or a teacher's weight. The name has no prefix ``model.``.
    A loss finds these among its batch's fields, and may change them in place. It is read at the first step."""
    has_reports: bool = False
    """Whether steps also report the gradient norm, and the tensors that the loss marks as reported."""
    processor: Any = None
    """A tokenizer, whose files the folder gets."""
    expected_steps: int | None = None
    """For the forecast of the disk."""


class LiveBatch(NamedTuple):
    """One micro-batch, and how its loss is computed."""

    key: Hashable
    """Batches with equal keys have the same ``loss``. Shapes, dtypes and the optimizer's options need not be in it."""
    loss: Loss
    """Is only called to compile. It finds the modules in the modes that they have at that call of `step`."""
    fields: Mapping[str, np.ndarray]
    """Arrays of any shapes, also without axes. They are copied. The loss gets floats as float32."""
    clip_norm: float | None = None
    weight: float = 1.0
    """The factor of this loss in its update."""


class LiveTraining(Protocol):
    """Exact steps on one state. Open it before the first forward pass, which may move the model's buffers."""

    setup: LiveSetup
    """It has the seed, which `resume` may change."""

    @property
    def steps(self) -> int:
        """The steps that are done, which is the next one's number in the random streams."""

    @property
    def updates(self) -> int:
        """The whole updates that are done."""

    @property
    def name(self) -> str:
        """The name of the journal, for `resume`."""

    def prepare(self, batch: LiveBatch, count: int = 1) -> None:
        """Compile the program for such a batch, if there is none. It only counts once a step has run it."""

    def step(self, batch: LiveBatch, position: int = 0, count: int = 1) -> Tensors:
        """Run the step at ``position`` of an update's ``count``, and return its metrics.

        Rates, momenta and options are the optimizer's present ones. Call it before PyTorch's own ``optimizer.step()``.
        The ``loss`` of an update's last step is the weighted sum over its steps. Raises `StepRefused`.
        """

    def state(self) -> Tensors:
        """Return views of the exact state, which hold until the next call. It needs a program, or `resume`."""

    def recorded(self, step: int) -> Tensors | None:
        """Return the fields of a step that is stored; None if it is not. A reader has those of all steps."""

    def save(self) -> None:
        """Let a later process `resume` from the last whole update. Call it when the caller writes a checkpoint."""

    def resume(self, name: str | None = None, update: int | None = None) -> bool:
        """Before any step, continue a journal: the named one after an update, or any that has the objects' state.

        Returns whether there is one. Otherwise the task starts from the model's weights and the optimizer's state.
        """

    def find_update(self) -> int | None:
        """Return the last update after which the model had the tensors that it has now; None if there is none."""

    def finish(self, update: int | None = None, folder: Path | None = None) -> Finished | None:
        """Return the task that ends after an update, by default the last whole one, and certify it in ``folder``.

        A reader returns None. No step may follow.
        """

    def close(self) -> None:
        """Free the memory, and the files of the finished task's bundle. The journal stays for `resume`."""


Opener = Callable[[LiveSetup], LiveTraining]

_openers: list[Opener] = []
"""No context variable, since a script may train in a thread."""


def open_training(setup: LiveSetup) -> LiveTraining:
    """Start a live training."""
    if _openers:
        return _openers[-1](setup)
    from solvent.ml.live.training import LiveRun

    return LiveRun(setup)


@contextmanager
def replacing_training(opener: Opener) -> Iterator[None]:
    """Let `open_training` call ``opener`` in this block."""
    _openers.append(opener)
    try:
        yield
    finally:
        _openers.pop()

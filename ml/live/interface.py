"""What a caller of a live training sees.

`solvent.ml.live.training.LiveRun` trains and records. A reader's check puts another implementation in its place, with
`replacing_training`, so that the publisher's script runs against a stored folder.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from solvent.ml.live.terms import DiskTooSmall, LiveBatch, LiveSetup, Loss, StepRefused, TaskTooLarge, TooManyPrograms

if TYPE_CHECKING:
    from solvent.ml.local.run import Finished
    from solvent.ml.training.tensors import Tensors

__all__ = [
    "DiskTooSmall",
    "LiveBatch",
    "LiveSetup",
    "LiveTraining",
    "Loss",
    "StepRefused",
    "TaskTooLarge",
    "TooManyPrograms",
    "certify_beside",
    "open_training",
    "replacing_training",
]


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

    def resume(self) -> bool:
        """Before any step, continue a saved journal that has the state of the model and the optimizer.

        Returns whether there is one. Otherwise the task starts from the model's weights and the optimizer's state.
        """

    def find_update(self) -> int | None:
        """Return the last update after which the model had the tensors that it has now; None if there is none."""

    def finish(self, update: int | None = None, folder: Path | None = None) -> Finished | None:
        """Return the task that ends after an update, by default the last whole one, and certify it in ``folder``.

        A reader returns None. No step may follow. Raises `InvalidRequest` if `LiveSetup.certify` turns out to hold
        the model of another training. It can then be called again, with another folder.
        """

    def close(self) -> None:
        """Free the memory, and the files of the finished task's bundle. The journal stays for `resume`."""


def certify_beside(training: LiveTraining, updates: int) -> Path:
    """Certify a training's first ``updates`` in a new folder beside its own, and return that. Raises as `finish`."""
    folder = training.setup.certify
    assert folder is not None
    name = f"{folder.name}-until-update-{updates}"
    siblings = (folder.with_name(name if attempt == 1 else f"{name}-{attempt}") for attempt in itertools.count(1))
    sibling = next(sibling for sibling in siblings if not sibling.exists())
    training.finish(updates, sibling)
    return sibling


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

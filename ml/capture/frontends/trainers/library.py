"""`Library`: what a subclass of `LibraryLoop` supplies for its library."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import Any

from torch import Tensor

from solvent.ml.capture.frontends.trainers.evaluation_draws import EvaluationLoader
from solvent.ml.capture.frontends.trainers.guards.length_guard import Length
from solvent.ml.capture.frontends.trainers.guards.transcript import Settings
from solvent.ml.capture.frontends.trainers.guards.wrapper_guard import Method
from solvent.ml.capture.frontends.trainers.step_reports import Reports
from solvent.ml.capture.frontends.trainers.stop_history import KeepPolicy
from solvent.ml.samples.forecast import Expected

Step = Callable[[Any, Callable[[], Tensor]], Tensor]
"""What stands in for the loss. It gets the batch, and a function that computes the library's own loss of it."""
Counters = Mapping[str, Any]
"""By name, the values that a loss could read and that change in the course of training, such as the epoch."""


class Library(ABC):
    """The methods by which `LibraryLoop` runs and inspects a trainer."""

    @abstractmethod
    def validate(self) -> None:
        """Raise `UnsupportedTrainer` for an argument or callback that is neither honoured nor harmless."""

    @abstractmethod
    def list_local(self) -> dict[str, bool]:
        """Name what only `replay` honours, each with whether it decides which weights are the result."""

    @abstractmethod
    def may_intervene(self) -> bool:
        """Return whether a callback or hook may stop or change the training, or keep earlier weights than the last."""

    @abstractmethod
    def has_early_stopping(self) -> bool:
        """Return whether the library's own early stopping, or its choice of the best checkpoint, is turned on."""

    def may_alter_model(self) -> bool:
        """Return whether `replay` may run code of the user's that changes a layer or setting, such as at its end."""
        return True

    @abstractmethod
    def read_keep_policy(self) -> KeepPolicy:
        """Return which checkpoints the trainer keeps. Not for a running loop."""

    @abstractmethod
    def _list_best_checkpoints(self) -> list[Path]:
        """Return the checkpoints that the running loop keeps for their metrics."""

    @abstractmethod
    def find_checkpoint(self) -> Any:
        """Return the checkpoint that the library's own call would resume from, or None."""

    @abstractmethod
    def locate_checkpoint(self, checkpoint: Any) -> Path | None:
        """Return the file or folder of a result of `find_checkpoint`, if it is on this machine."""

    @abstractmethod
    def prepare_undo(self) -> Callable[[], None]:
        """Return a function that resets the trainer's progress to what it is now, for after a `replay` that fails."""

    @abstractmethod
    def _fit(self, step: Step, is_quiet: bool) -> Any:
        """Run the loop with ``step`` as its loss and in `_watching`. A quiet run leaves the trainer as it was."""

    @abstractmethod
    def _stop(self) -> None:
        """Make the running loop end after this update."""

    @abstractmethod
    def _read_counters(self) -> Counters:
        """Return the counters of the running loop; none if the loss is known to read none."""

    @abstractmethod
    def _at_position(self, counters: Counters) -> AbstractContextManager[Any]:
        """Give the running loop the step and the epoch of some counters, in this block."""

    @abstractmethod
    def _compute_loss(self, batch: Any, counters: Counters) -> Tensor:
        """Compute the library's own loss outside of its loop, without logging."""

    @abstractmethod
    def _compute_loss_in_loop(self, batch: Any) -> Tensor:
        """Compute the loss as the running loop would now, without logging. The guard calls this on placeholders."""

    @abstractmethod
    def _read_settings(self) -> Settings:
        """Return the running loop's settings that decide about later updates, such as the state of its schedule."""

    @abstractmethod
    def _read_length(self) -> Length:
        """Return what decides where the running loop ends."""

    @abstractmethod
    def _list_stepping_methods(self) -> Iterable[Method]:
        """Return the methods by which the running loop steps its optimizer and its schedulers."""

    @abstractmethod
    def _list_roots(self) -> list[Any]:
        """Return the objects from which the variables of the user's loss and hooks can be reached."""

    @abstractmethod
    def _list_loaders(self) -> Sequence[Any]:
        """Return the running loop's loaders of training data."""

    @abstractmethod
    def _list_evaluation_loaders(self, is_first: bool) -> Sequence[EvaluationLoader]:
        """Return what the running loop's next evaluation reads, which may be its first."""

    @abstractmethod
    def _digest_metrics(self) -> str:
        """Return the `digest_metrics` of the code and the settings that decide an evaluation's results."""

    @abstractmethod
    def _list_schedulers(self) -> Sequence[Any]:
        """Return the running loop's learning-rate schedulers."""

    def _note_reports(self, steps: Sequence[Reports]) -> None:  # noqa: B027 - Lightning logs none
        """Give the replay's logs the metrics of the current batch, from the steps that have trained on it."""

    def _note_update_reports(self, steps: Sequence[Reports]) -> None:  # noqa: B027 - Lightning logs none
        """Give the replay's logs the metrics of the current update, from all of its steps."""

    def _find_monitored_loss(self) -> str | None:
        """Return the value of ``monitored_loss``, or raise `UnsupportedTrainer` for a metric that is not known."""
        return None

    def _expect_updates(self) -> Expected:
        """Return how many updates the running loop has yet to make."""
        return Expected()

    def _observing(self) -> AbstractContextManager[Any]:
        """Return a context with what else the dry run has to observe or refuse in this library."""
        return nullcontext()

    def _placing_model(self) -> AbstractContextManager[Any]:
        """Return a context that moves the model as the replay would. The guard must see the tensors that result."""
        return nullcontext()

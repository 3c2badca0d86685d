"""The interface between `solvent.train` and the place where it trains.

A `Backend` serves one call. It opens a `Training`, which a trainer's loop takes in `Parts`. In the end, the backend
finds the `Result` whose weights the model has. Updates are counted from the start of the call.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from torch.optim import Optimizer

from solvent.formats.model_format import ModelFormat
from solvent.ml.backend.call import Call
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.backend.trained_state import TrainedState
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.capture.frontends.trainers.stop_history import KeepPolicy, StopHistory
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.differences import Kind
from solvent.ml.training.tensors import Tensors


@dataclass(frozen=True)
class LoopStops:
    """Where a library's loop reads the weights, in updates, and what it does there. A plain call has `NO_STOPS`."""

    required: Sequence[int] = ()
    """Where it must get them. The last update may be left out."""
    optional: Sequence[int] = ()
    """Where it saves them only if a part ends there anyway."""
    may_intervene: bool = False
    """Whether it may stop or change the training there."""
    keep_policy: KeepPolicy = field(default_factory=KeepPolicy)


NO_STOPS = LoopStops()


class CompiledTraining(NamedTuple):
    """A call's programs and data, the state that they ``start`` from, and the digest of the optimizer's part of it."""

    bundle: Bundle
    start: Start
    optimizer_digest: str


class Script(Protocol):
    """The user's side of a call. A backend may have to describe and compile it several times to identify it."""

    default_name: str
    """The name of the model's class, or of the trainer's."""

    def describe(self) -> UserObjects:
        """Return the training that the user's objects would do under the call's seed."""

    def compile(self, objects: UserObjects) -> CompiledTraining:
        """Compile a training, and compare it with PyTorch."""

    def read_stops(self) -> LoopStops:
        """Return where the user's code reads the weights, in the training that was last described."""


class Checkpoint(NamedTuple):
    """A checkpoint whose weights a ``loop`` has loaded. ``settings`` are the keywords of its recording."""

    loop: LibraryLoop
    settings: Mapping[str, Any]
    load_optimizer: Callable[[], None]


class Identified(NamedTuple):
    """A compiled training that has not been opened."""

    objects: UserObjects
    bundle: Bundle
    is_committed: bool
    """Whether an earlier call has passed the point where a refusal would save anything."""
    open: Callable[[], Training]
    """Opens it, or the earlier call's. It may refuse or ask the user, and trains nothing yet."""


class Resumed(NamedTuple):
    """The training that wrote a checkpoint, and the description of what is left of it."""

    training: Training
    objects: UserObjects


class Missing(NamedTuple):
    """No task has the model's weights: the ``reason``, and the ``note`` for a call that names no folder."""

    reason: str
    note: str


class Backend(ABC):
    """Where one call trains. Its methods are in the order in which the stages use them. Mutable."""

    call: Call
    """`note_checkpoint` replaces it."""
    at_no_cost = ""
    """The end of the sentence which says that a finished training is only loaded."""

    @abstractmethod
    def prepare_resume(self, script: Script, checkpoint: Path | None) -> None:
        """Prepare for a trainer's checkpoint, None if it is no local file. The model still has its first weights."""

    @abstractmethod
    def note_checkpoint(self) -> None:
        """Start from the weights of the checkpoint, which the model has just got."""

    @abstractmethod
    def resume(self, script: Script, checkpoint: Checkpoint) -> Resumed | None:
        """Load the checkpoint's optimizer, and return the training that wrote it if that continues."""

    @abstractmethod
    def identify(self, script: Script) -> Identified:
        """Have a script described and compiled, and look for an earlier call with the same training."""

    @abstractmethod
    def find_base(self, with_optimizer: bool) -> bytes | None:
        """Return an earlier task that has the call's weights and, if asked for, its optimizer's state."""

    @abstractmethod
    def fit_continuation(self, bundle: Bundle, start: Start) -> tuple[Bundle, bytes] | None:
        """Return a bundle fitted to the whole state of such a task, and the root of that task's training program.

        :returns: None if the task's folder has other files than the bundle's model.
        :raises IncompatibleStart: if the state does not fit.
        """

    @abstractmethod
    def finish(self) -> None:
        """Record that the training has ended, so that the next call trains further."""

    @abstractmethod
    def find_result(self) -> Result | Missing:
        """Return the task whose weights the model ends with. Raises `InvalidRequest` if the folder is another's."""


class Training(ABC):
    """One training on a backend. Use either `complete` and `load`, or `divide`. Mutable."""

    settled_differences: Collection[Kind]
    """The kinds that no later stage refuses, since the training began with them."""

    @abstractmethod
    def complete(self) -> TrainedState:
        """Train to the end, and return the final state once it cannot be refuted."""

    @abstractmethod
    def load(self, trained: TrainedState, optimizer: Optimizer, updates: int) -> None:
        """Do as `Call.load_state`, and remember that the user's objects hold this state."""

    @abstractmethod
    def divide(self, loop: LibraryLoop) -> Parts:
        """Tell a loop where its parts end, and return them."""

    @abstractmethod
    def report(self, updates: int, scores: str = "") -> None:
        """Print that the model is loaded after so many ``updates``. ``scores`` continues that sentence."""


class Parts(ABC):
    """The results of a training, in the order in which a loop asks for them (`LibraryLoop.replay`). Mutable."""

    is_stepwise = False
    """Whether they come update by update. Otherwise they come for all updates up to a stop."""
    history = StopHistory()

    @abstractmethod
    def running(self) -> AbstractContextManager[None]:
        """Return the context of the loop. If that succeeds, all that the loop has had is settled."""

    @abstractmethod
    def advance(self, update: int) -> None:
        """Train up to an update."""

    @abstractmethod
    def load(self, update: int) -> None:
        """Do as `Training.load` with the state that the latest `advance` has reached."""

    @abstractmethod
    def read_losses(self) -> Sequence[float]:
        """Return the loss of each update of the latest `advance`."""

    @abstractmethod
    def read_reports(self, update: int) -> Sequence[Tensors]:
        """Return what each step of the update after this one has reported; nothing if that is unknown."""

    @abstractmethod
    def state_at(self, update: int, caller: str) -> TrainedState:
        """Return the state at the start or at any update of the current part, for a ``caller`` that reads it."""

    @abstractmethod
    def keep(self, checkpoint: Path | None) -> None:
        """Prepare for a checkpoint that the trainer is about to save; None if that leaves this machine."""

    @abstractmethod
    def settle(self) -> None:
        """Wait until nothing that the loop has had can be refuted. Raises `NoResult` if a part has been."""


class Result(ABC):
    """A finished task whose weights the model has."""

    predecessors: Collection[bytes]
    """The tasks that the call has continued. Their folder is replaced without a backup."""
    command = ""
    """The command that writes its folder later, if there is one."""

    @abstractmethod
    def write(self, folder: Path, include_data: bool, discards_earlier: bool) -> None:
        """Write the model and its certificate. Raises `SolventError`."""

    @abstractmethod
    def read_format(self, names: list[str]) -> ModelFormat:
        """Return the format that it has fixed for a model whose tensors have these names."""

    def describe(self) -> list[str]:
        """Return the last lines that the call prints."""
        return []

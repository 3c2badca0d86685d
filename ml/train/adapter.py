"""`Adapter`: all that the stages of `solvent.train` do differently for a plain model and for a library's trainer."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import AbstractContextManager, ExitStack, nullcontext
from typing import Any, NamedTuple

from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.local.backend import LocalCall
from solvent.ml.local.run import LocalRun
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.train_call.call import NO_STOPS, LoopStops, TrainingCall
from solvent.ml.submitter.train_call.model_origin import RecordingSeed
from solvent.ml.training.bundle import Bundle


class Resumed(NamedTuple):
    """The reopened run that wrote a checkpoint, and the training that is left."""

    run: Run | LocalRun
    objects: UserObjects


class Completed(NamedTuple):
    """What `solvent.train` returns for a checkpoint at the end of the training."""

    result: Any


class Adapter(ABC):
    """The user's side of one call. Its members are in the order in which `run_stages` first uses them. Mutable."""

    def __init__(self, call: TrainingCall | LocalCall, default_name: str) -> None:
        self.call = call
        """The call. `restore` replaces it with one that starts from the checkpoint's weights."""
        self.default_name = default_name
        """The name of the model's class. Unless the user gave a name, the run answers to that too."""
        self.journal_extras: Mapping[str, str] = {}
        """What the journal of a new run keeps for a later `restore`."""
        self.question = ""
        """What the user must decide before a new run is paid, if `restore` has found one that may continue."""
        self.contexts = ExitStack()
        """The contexts that span several stages. They end after the certificate, unless the adapter ends them first."""

    @property
    def paying_call(self) -> TrainingCall:
        """The call, in a stage that only the network has."""
        assert isinstance(self.call, TrainingCall)
        return self.call

    def calling(self) -> AbstractContextManager[None]:
        """Return the context of all stages."""
        return nullcontext()

    @abstractmethod
    def keeping_objects(self) -> AbstractContextManager[None]:
        """Return the context of the stages up to loading. It restores the user's objects if nothing gets loaded."""

    def restore(self) -> Resumed | Completed | None:
        """Load the checkpoint to resume from, if there is one. Return None if the training still needs a run."""
        return None

    def reading_data(self) -> AbstractContextManager[None]:
        """Return the context of the stages from describing to pricing, which may read the data several times."""
        return nullcontext()

    @abstractmethod
    def describe(self) -> UserObjects:
        """Return the training that the user's objects would do."""

    def list_earlier_seeds(self) -> list[RecordingSeed]:
        """Return the seeds under which an earlier call may have described and paid for this training."""
        return []

    def read_stops(self) -> LoopStops:
        """Return where the user's code reads the weights, in the training that was last described."""
        return NO_STOPS

    @abstractmethod
    def adopt(self, objects: UserObjects, bundle: Bundle) -> None:
        """Prepare the later stages for the training as it was compiled. This may refuse it."""

    @abstractmethod
    def run_and_load(self, run: Run | LocalRun, objects: UserObjects) -> Any:
        """Follow the run, load its result into the user's objects, and return what `solvent.train` returns."""

    @abstractmethod
    def finish(self, run: Run | LocalRun, objects: UserObjects) -> None:
        """End a training that has succeeded, and print its result and cost."""

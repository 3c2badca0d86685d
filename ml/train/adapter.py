"""`Adapter`: all that the stages of `solvent.train` do differently for a plain model and for a library's trainer."""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextlib import AbstractContextManager, ExitStack, nullcontext
from typing import Any, NamedTuple

from solvent.ml.backend.call import Call
from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.backend.training import NO_STOPS, Backend, CompiledTraining, LoopStops, Resumed, Training
from solvent.ml.train.compilation import compile_training
from solvent.ml.training.bundle import Bundle


class Completed(NamedTuple):
    """What `solvent.train` returns for a checkpoint at the end of the training."""

    result: Any


class Adapter(ABC):
    """The `Script` of one call. Its members are in the order in which the stages first use them. Mutable."""

    def __init__(self, backend: Backend, default_name: str) -> None:
        self.backend = backend
        self.default_name = default_name
        self.contexts = ExitStack()
        """The contexts that span several stages. They end after the certificate, unless the adapter ends them first."""

    @property
    def call(self) -> Call:
        return self.backend.call

    def calling(self) -> AbstractContextManager[None]:
        """Return the context of all stages."""
        return nullcontext()

    @abstractmethod
    def keeping_objects(self) -> AbstractContextManager[None]:
        """Return the context of the stages up to loading. It restores the user's objects if nothing gets loaded."""

    def restore(self) -> Resumed | Completed | None:
        """Load the checkpoint to resume from, if there is one. Return None if no earlier training continues."""
        return None

    def reading_data(self) -> AbstractContextManager[None]:
        """Return the context of the stages from describing to opening, which may read the data several times."""
        return nullcontext()

    @abstractmethod
    def describe(self) -> UserObjects:
        """Return the training that the user's objects would do."""

    def compile(self, objects: UserObjects) -> CompiledTraining:
        """Compile a training, and compare it with PyTorch."""
        return compile_training(self.backend, objects)

    def read_stops(self) -> LoopStops:
        """Return where the user's code reads the weights, in the training that was last described."""
        return NO_STOPS

    @abstractmethod
    def adopt(self, objects: UserObjects, bundle: Bundle) -> None:
        """Prepare the later stages for the training as it was compiled. This may refuse it."""

    @abstractmethod
    def run_and_load(self, training: Training, objects: UserObjects) -> Any:
        """Train, load the result into the user's objects, and return what `solvent.train` returns."""

    @abstractmethod
    def finish(self, training: Training, objects: UserObjects) -> None:
        """End a training that has succeeded, and print its result."""

"""`TrainerAdapter`: a ``Trainer`` or a ``LightningModule`` in the stages of `solvent.train`.

Running and loading alternate: the library's own loop evaluates, saves, logs and stops early between its *parts*.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import Any

from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.backend.training import Backend, Checkpoint, LoopStops, Resumed, Training
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.capture.host.garbage import collect_earlier_trainings, collecting_only_new_objects
from solvent.ml.capture.host.saved_objects import restoring_on_error
from solvent.ml.errors import InvalidRequest
from solvent.ml.train.adapter import Adapter, Completed
from solvent.ml.train.compilation import read_tried_format
from solvent.ml.train.replay import Replay
from solvent.ml.train.rollback import resetting_optimizer_on_error, resetting_weights_on_error
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.differences import Difference, Kind
from solvent.text.terminal import print_line

OF_THE_TASK = ("compare", "initial", "matmul", "quick_gelu")
"""The keywords of `solvent.train` that a library's loop leaves open."""
STOPPED = "The call has stopped at a hook. If you repeat it, no task is paid twice."


class TrainerAdapter(Adapter):
    """Records a library's loop, and replays it on a backend's results. Mutable."""

    _replay: Replay

    def __init__(self, backend: Backend, loop: LibraryLoop, settings: Mapping[str, Any]) -> None:
        """Raise `InvalidRequest` if one of the ``settings`` is the library's to decide."""
        super().__init__(backend, default_name=loop.label)
        self._loop = loop
        loop.report_difference = lambda text: self.call.report_difference(Difference(Kind.CALLBACK, text), STOPPED)
        self._settings = {name: value for name, value in settings.items() if value is not None}
        for name in self._settings:
            if name not in OF_THE_TASK:
                raise InvalidRequest(
                    f"`{name}` is for a plain model; a trainer or a LightningModule has its own: remove it"
                )

    def calling(self) -> AbstractContextManager[None]:
        collect_earlier_trainings()
        return collecting_only_new_objects()

    def keeping_objects(self) -> AbstractContextManager[None]:
        # Later, `Replay` resets the weights and the optimizer, and the trainer keeps its logs.
        return restoring_on_error(self._loop.list_objects(), unless=lambda: self._loop.has_loaded)

    def restore(self) -> Resumed | Completed | None:
        loop = self._loop
        checkpoint = loop.find_checkpoint()
        self.call.seed = self.call.seed.following(loop)
        if checkpoint is None:
            self._adopt_seed()
            return None
        self.backend.prepare_resume(self, loop.locate_checkpoint(checkpoint))

        self.contexts.enter_context(resetting_weights_on_error(loop.model))
        optimizer_state = loop.load_checkpoint(checkpoint)
        if optimizer_state is None:
            print_line(f"The checkpoint is at the end of the training. It is loaded{self.backend.at_no_cost}.")
            result = loop.finish_without_updates()
            self._keep_result()
            return Completed(result)
        self.backend.note_checkpoint()
        self._adopt_seed()

        self.contexts.enter_context(resetting_optimizer_on_error(loop.optimizer))
        loaded = Checkpoint(loop, self._settings, lambda: loop.optimizer.load_state_dict(dict(optimizer_state)))
        return self.backend.resume(self, loaded)

    def _adopt_seed(self) -> None:
        if self.call.adopted_seed is not None:
            self.contexts.enter_context(self._loop.replacing_seed(self.call.adopted_seed))

    def describe(self) -> UserObjects:
        """Record the loop in a dry run. It begins with `LibraryLoop.validate`, which checks settings and callbacks."""
        first_seed = self.call.seed.first
        seed = first_seed if self.call.has_checkpoint else self.call.seed.value
        return UserObjects(self._loop.record(seed, first_seed, self.call.seed.position, **self._settings))

    def read_stops(self) -> LoopStops:
        loop = self._loop
        return LoopStops(loop.stops, sorted(loop.optional_stops - {0}), loop.may_intervene(), loop.read_keep_policy())

    def adopt(self, objects: UserObjects, bundle: Bundle) -> None:
        self._loop.adopt(objects.config)
        if not self._loop.may_alter_model():
            self.call.certified.tried_format = read_tried_format(bundle)

    def run_and_load(self, training: Training, objects: UserObjects) -> Any:
        self._replay = Replay(self._loop, training.divide(self._loop), self.call.carried)
        return self._replay.run()

    def finish(self, training: Training, objects: UserObjects) -> None:
        training.report(self._replay.updates)
        self._keep_result()

    def _keep_result(self) -> None:
        """End the contexts that reset model and optimizer on an error. A failed certificate must leave them trained."""
        self.contexts.close()

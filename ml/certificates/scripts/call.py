"""One intercepted call of `solvent.train`: compiling it as that would, and leaving its objects as a training does."""

from __future__ import annotations

import math
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch
from torch import nn

from solvent.connection.interception import TrainArguments
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.backend.objects.optimizer_state import (
    advance_scheduler,
    digest_optimizer_state,
    load_optimizer,
    read_optimizer_state,
    without_state,
)
from solvent.ml.backend.objects.seeds import FIRST_CALL, TASK_SEEDS, RecordingSeed, derive_script_seed, find_user_seed
from solvent.ml.backend.objects.user_objects import UserObjects, build_placeholder_init
from solvent.ml.backend.trained_state import TrainedState
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.evaluation.config import is_trainer
from solvent.ml.capture.evaluation.programs import list_tensors
from solvent.ml.capture.frontends.accelerated import advance_epoch, keeping_epoch, unwrap_prepared
from solvent.ml.capture.optim.initial_state import using_optimizer_state
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.capture.validate.mode_switches import with_training_weights
from solvent.ml.progress import stage
from solvent.ml.samples.loaders import advance_generators
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.program_limit import get_program_limit, limiting_programs
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.weights.start_weights import describe_weights
from solvent.runtime.pallets.tasks.programs import check_bytes


def get_model(arguments: TrainArguments) -> nn.Module:
    """Return the module that a call trains."""
    model: nn.Module = arguments.objects[0] if arguments.loop is None else arguments.loop.model
    return model


class ScriptCall:
    """A call whose batches are recorded, under the `ProgramLimit` of the block that makes it.

    :param is_trained: whether an earlier call has trained its model.
    :param follows_stream: whether the publisher's release shuffled from where the script had left the generator.
    """

    def __init__(self, arguments: TrainArguments, is_trained: bool, follows_stream: bool) -> None:
        self._limit = get_program_limit()
        self.arguments = arguments
        self.model = get_model(arguments)
        loop = arguments.loop
        self.advances = arguments.advance or loop is not None
        trains_further = self.advances and is_trained
        self._user_seed = find_user_seed(arguments.request.seed, loop.own_seed if loop else None)
        self.is_seeded = self._user_seed is not None
        start_weights = digest_weights(self.model) if trains_further else FIRST_CALL
        seed = RecordingSeed.choose(self.model, start_weights, self._user_seed)
        self._objects = self._describe(seed.following(loop) if loop and follows_stream else seed)
        self._optimizer = self._objects.trainer.optimizer
        self.carried = read_optimizer_state(unwrap(self.model), self._optimizer) if self.advances else {}
        self._continues = trains_further or bool(self.carried)

    @property
    def _prepared_loader(self) -> Any:
        _, _, optimizer, data = self.arguments.objects
        return data if unwrap_prepared(optimizer) is not optimizer else None

    def _describe(self, seed: RecordingSeed) -> UserObjects:
        settings = self.arguments.settings
        if self.arguments.loop is not None:
            given = {name: value for name, value in settings.items() if value is not None}
            return UserObjects(self.arguments.loop.record(seed.value, seed.first, seed.position, **given))
        model, loss, prepared, data = self.arguments.objects
        optimizer = unwrap_prepared(prepared)
        with keeping_epoch(self._prepared_loader), without_state(optimizer):
            return UserObjects.of(model, loss, optimizer, data, seed=seed.value, **settings)

    def digest_optimizer(self) -> str:
        """Return a digest of the state that the optimizer has now."""
        return digest_optimizer_state(read_optimizer_state(unwrap(self.model), self._optimizer))

    @property
    def explicit(self) -> set[str]:
        """The weights for which the call gives a distribution."""
        return set(self._objects.config.initial or {})

    def draws_unasked(self, bundle: Bundle) -> bool:
        """Return whether a bundle draws weights that the call would keep."""
        drawn = describe_weights(check_bytes(bundle.record.init)).drawn
        return not self._objects.config.reinitialize and not self.explicit.issuperset(drawn)

    def compile(self, folder: Path, inherits: bool, reinitialize: bool = False) -> Bundle:
        """Compile the call. If it ``inherits`` a task's state, the bundle has none of the objects' own tensors.

        :param reinitialize: draw the fresh weights, even if the call does not ask for that.
        """
        config = self._objects.config
        config = replace(config, reinitialize=config.reinitialize or reinitialize)
        initial = {} if self._continues else dict(config.initial or {})
        carried = self.carried
        if inherits:
            initial = build_placeholder_init(unwrap(self.model)) | initial
            carried = {name: state._replace(tensors={}) for name, state in carried.items()}
        # The publisher may have skipped the comparison, which refuses a program that is not the script's training.
        config = replace(config, initial=initial or None, compare=config.compare and not carried)
        with (
            stage("compiling"),
            limiting_programs(self._limit),
            keeping_epoch(self._prepared_loader),
            using_optimizer_state(carried),
            without_state(self._optimizer),
        ):
            return compile_task(config, folder)

    def derive_seed(self, bundle: Bundle) -> int:
        """Return the seed that the call's task would get."""
        request = self.arguments.request
        if request.seed is not None:
            return int(request.seed)
        if self._user_seed is None:
            return torch.initial_seed() % TASK_SEEDS
        origin = (
            f"{digest_weights(self.model)} {digest_optimizer_state(self.carried)}" if self._continues else FIRST_CALL
        )
        return derive_script_seed(self._objects, self._user_seed, origin)

    def load_state(self, bundle: Bundle, state: Tensors, updates: int) -> None:
        """Give the model, and the optimizer of a call that advances, the state after so many ``updates``."""
        trained = TrainedState(b"", state, bundle)
        trained.load_into(unwrap(self.model))
        if self.advances:
            load_optimizer(self._optimizer, unwrap(self.model), trained, self.carried, updates)

    def load_weights(self, tensors: Tensors) -> bool:
        """Give the model some tensors of a state, unless it lacks one. Return whether it has them now."""
        model = unwrap(self.model)
        targets = list_tensors(model)
        sources = TrainedState(b"", tensors, None).model()
        if any(name not in targets or targets[name].shape != source.shape for name, source in sources.items()):
            return False
        with torch.no_grad(), with_training_weights(model):
            for name, source in sources.items():
                targets[name].copy_(source)
        return True

    def finish(self, updates: int) -> Any:
        """Advance the objects, and return what `solvent.train` does.

        A trainer's loop is not replayed: its callbacks would save and upload. No folder has its losses.
        """
        trainer, _, _, data = self.arguments.objects
        config = self._objects.config
        if self.arguments.loop is None:
            if self.advances:
                advance_generators(data, config.arrangement.recording if config.arrangement else None)
                for scheduler in self._objects.trainer.schedulers:
                    advance_scheduler(scheduler, config.steps, config.interval)
                advance_epoch(self._prepared_loader, config.steps)
            return self.model
        self.arguments.loop.skip_draws()
        if not is_trainer(trainer):
            return None
        trainer.optimizer = self._optimizer
        trainer.state.global_step = updates
        metrics = dict.fromkeys(("train_loss", "train_samples_per_second", "train_steps_per_second"), math.nan)
        metrics |= {"train_runtime": 0.0, "total_flos": 0.0, "epoch": 0.0}
        trainer.state.log_history.append({**metrics, "step": updates})
        return sys.modules["transformers.trainer_utils"].TrainOutput(updates, math.nan, metrics)

"""`PlainAdapter`: a model, loss, optimizer and data in the stages of `solvent.train`. They train in one task."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any
from weakref import WeakSet

from torch.optim import Optimizer

from solvent.ml.backend.objects.optimizer_state import advance_scheduler, without_state
from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.backend.trained_state import MODEL, TrainedState, describe_loss_rows
from solvent.ml.backend.training import Backend, Training
from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.frontends.accelerated import advance_epoch, keeping_epoch, unwrap_prepared
from solvent.ml.capture.host.saved_objects import restoring_on_error
from solvent.ml.capture.validate.mode_switches import find_changed_in_eval, with_training_weights
from solvent.ml.samples.loaders import advance_generators
from solvent.ml.train.adapter import Adapter
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.differences import Difference, Kind

Metrics = Mapping[str, Callable[..., Any]]

OPTIMIZER_RESET = Difference(
    Kind.LOOP,
    "An earlier call has trained this model with this optimizer, but without advance=True, so its moments and its "
    "schedule would start again. Pass advance=True to each call to continue them, or build a new optimizer. To "
    "start the training again, build the model again too.",
)
_left_behind = WeakSet[Optimizer]()
"""The optimizers whose state, or whose scheduler, lacks the updates of a call that did not advance."""


class PlainAdapter(Adapter):
    """Stands in for the PyTorch loop that the user would write. Mutable."""

    _bundle: Bundle
    """What this call has compiled. The run of an earlier call has that call's held-out samples and evaluation."""
    _trained: TrainedState
    """The result that `run_and_load` has loaded."""

    def __init__(
        self,
        backend: Backend,
        loss: Any,
        optimizer: Any,
        data: Any,
        settings: Mapping[str, Any],
        metrics: Metrics,
    ) -> None:
        call = backend.call
        super().__init__(backend, default_name=type(call.model).__name__)
        plain_optimizer = unwrap_prepared(optimizer)
        # Accelerate's loader counts epochs. Only a loop with its optimizer is taken for one that relies on that.
        self._prepared_loader = data if plain_optimizer is not optimizer else None
        self._arguments = (call.model, loss, plain_optimizer, data)
        self._data = data
        self._settings = settings
        self._metrics = metrics

    def keeping_objects(self) -> AbstractContextManager[None]:
        model, loss, optimizer, _ = self._arguments
        return restoring_on_error([model, loss, optimizer, self._settings.get("scheduler")])

    def reading_data(self) -> AbstractContextManager[None]:
        return keeping_epoch(self._prepared_loader)

    def describe(self) -> UserObjects:
        objects = self._read_objects()
        if not self.call.origin.is_trained or objects.trainer.optimizer not in _left_behind:
            return objects
        return replace(objects, config=replace(objects.config, refusals=[*objects.config.refusals, OPTIMIZER_RESET]))

    def _read_objects(self) -> UserObjects:
        _, _, optimizer, _ = self._arguments
        seed = self.call.seed.value
        if self.call.advances and isinstance(optimizer, Optimizer):
            with without_state(optimizer):  # `compile_training` adds the state
                return UserObjects.of(*self._arguments, seed=seed, advances=True, **self._settings)
        return UserObjects.of(*self._arguments, seed=seed, **self._settings)

    def adopt(self, objects: UserObjects, bundle: Bundle) -> None:
        self._bundle = bundle

    def run_and_load(self, training: Training, objects: UserObjects) -> Any:
        self._trained = training.complete()
        # The weights change only now, so a call that was interrupted before starts from the same ones again.
        self.contexts.enter_context(with_training_weights(self.call.model))
        training.load(self._trained, objects.trainer.optimizer, objects.config.steps)
        return self.call.model

    def finish(self, training: Training, objects: UserObjects) -> None:
        if self.call.advances:
            self._advance(objects.config)
        elif self._settings["scheduler"] is not None or _has_optimizer_state(self._trained):
            _left_behind.add(objects.trainer.optimizer)
        scores = _describe_scores(_with_bundle(self._trained, self._bundle), objects, self._metrics)
        training.report(objects.config.steps, scores)

    def _advance(self, config: TrainingConfig) -> None:
        """Advance the scheduler and the loader, as the user's own loop would have."""
        advance_generators(self._data, config.arrangement.recording if config.arrangement else None)
        if self._settings["scheduler"] is not None:
            advance_scheduler(self._settings["scheduler"], config.steps, config.interval)
        advance_epoch(self._prepared_loader, config.steps)


def _has_optimizer_state(trained: TrainedState) -> bool:
    return any(not name.startswith(MODEL) for name in trained.state)


def _with_bundle(trained: TrainedState, bundle: Bundle) -> TrainedState:
    """Return a result that is scored on another ``bundle`` of the same training."""
    # Another compiler may keep other tensors for the optimizer, and no score depends on those.
    blank = bundle.matching(trained.state).blank_state()
    return TrainedState(trained.name, {**blank, **trained.state}, bundle)


def _describe_scores(trained: TrainedState, objects: UserObjects, metrics: Metrics) -> str:
    """Return the clause that says how the model scores on the held-out samples; empty without any."""
    scores = []
    # The accuracy's program reads the weights of training mode, which eval() may swap for others.
    accuracy = None if find_changed_in_eval(objects.trainer.model) else trained.accuracy()
    if accuracy is not None:
        scores.append(f"accuracy {accuracy:.1%}")
    elif len(objects.config.test):
        loss = objects.measure_loss()
        if loss is not None:
            scores.append(f"loss {loss:.4g}")
        elif trained.bundle is not None:
            scores.append(f"loss {trained.loss():.4g} ({describe_loss_rows(trained.bundle)})")
    for name, value in objects.measure(metrics).items():
        scores.append(f"{name} {value:.4g}")
    return f"; on {len(objects.config.test):,} held-out samples: {', '.join(scores)}" if scores else ""

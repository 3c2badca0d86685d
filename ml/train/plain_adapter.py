"""`PlainAdapter`: a model, loss, optimizer and data in the stages of `solvent.train`. They train in one task."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any
from weakref import WeakSet

from torch.optim import Optimizer

from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.capture.frontends.accelerated import advance_epoch, keeping_epoch, unwrap_prepared
from solvent.ml.capture.host.saved_objects import restoring_on_error
from solvent.ml.capture.validate.mode_switches import find_changed_in_eval, with_training_weights
from solvent.ml.local.backend import TRAINED_LOCALLY, LocalCall
from solvent.ml.local.run import LocalRun
from solvent.ml.submitter.errors import NothingTrained
from solvent.ml.submitter.plan import ONLY_VARIANT
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import MODEL, Trained, describe_loss_rows
from solvent.ml.submitter.train_call.call import Call, TrainingCall, follow_round
from solvent.ml.submitter.train_call.confirmation import describe_cost
from solvent.ml.submitter.train_call.training_bar import TrainingBar
from solvent.ml.train.adapter import Adapter
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.differences import Difference, Kind
from solvent.text.terminal import print_line
from solvent.text.user_warnings import warn_user

Metrics = Mapping[str, Callable[..., Any]]

UNCHANGED = "so nothing was trained or paid. Pass advance=True to train further with each call, as in a loop of epochs"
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
    _trained: Trained
    """The result that `run_and_load` has loaded."""

    def __init__(
        self,
        call: TrainingCall | LocalCall,
        loss: Any,
        optimizer: Any,
        data: Any,
        settings: Mapping[str, Any],
        metrics: Metrics,
    ) -> None:
        super().__init__(call, default_name=type(call.model).__name__)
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
        objects = self.call.describe(self._arguments, self._settings)
        if not self.call.origin.is_trained or objects.trainer.optimizer not in _left_behind:
            return objects
        return replace(objects, config=replace(objects.config, refusals=[*objects.config.refusals, OPTIMIZER_RESET]))

    def adopt(self, objects: UserObjects, bundle: Bundle) -> None:
        self._bundle = bundle

    def run_and_load(self, run: Run | LocalRun, objects: UserObjects) -> Any:
        if isinstance(run, LocalRun):
            with run.showing_progress():
                self._trained = Trained(run.id, run.finish().state, run.bundle)
        else:
            self._trained = follow_round(run, 0, _build_bar(run))
        # The weights change only now, so a call that was interrupted before starts from the same ones again.
        self.contexts.enter_context(with_training_weights(self.call.model))
        self.call.load(self._trained, objects.trainer.optimizer, objects.config.steps)
        return self.call.model

    def finish(self, run: Run | LocalRun, objects: UserObjects) -> None:
        if self.call.advances:
            self.call.advance(self._data, self._settings["scheduler"], objects.config)
            advance_epoch(self._prepared_loader, objects.config.steps)
        elif self._settings["scheduler"] is not None or _has_optimizer_state(self._trained):
            _left_behind.add(objects.trainer.optimizer)
        _report_result(run, _with_bundle(self._trained, self._bundle), objects, self._metrics)
        _report_repetition(self.call, run, self._trained)


def _has_optimizer_state(trained: Trained) -> bool:
    return any(not name.startswith(MODEL) for name in trained.state)


def _build_bar(run: Run) -> TrainingBar:
    """Return the bar of a run's only task, which may train a part of its schedule."""
    steps = run.builder.schedules[ONLY_VARIANT]
    update_ends = [end - steps.start for end in run.builder.bundle.update_ends if steps.start < end <= steps.stop]
    return TrainingBar(run.name, update_ends)


def _with_bundle(trained: Trained, bundle: Bundle) -> Trained:
    """Return a result that is scored on another ``bundle`` of the same training."""
    # Another compiler may keep other tensors for the optimizer, and no score depends on those.
    blank = bundle.matching(trained.state).blank_state()
    return Trained(trained.name, {**blank, **trained.state}, bundle)


def _report_result(run: Run | LocalRun, trained: Trained, objects: UserObjects, metrics: Metrics) -> None:
    """Print what the training cost, and how the model scores on the held-out samples."""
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

    if isinstance(run, LocalRun):
        report = TRAINED_LOCALLY.format(updates=objects.config.steps)
    else:
        report = f"{run.name!r} is trained and loaded. {describe_cost(run)}"
    if scores:
        report += f"; on {len(objects.config.test):,} held-out samples: {', '.join(scores)}"
    print_line(f"{report}.")


def _report_repetition(call: Call, run: Run | LocalRun, trained: Trained) -> None:
    """Point out ``advance`` if a call without it got a model that held its result already."""
    if call.advances:
        return
    if not isinstance(run, LocalRun) and trained.name in call.origin.tasks:
        message = f"the model already held the result of {run.name!r}, {UNCHANGED}"
        warn_user(message, NothingTrained)

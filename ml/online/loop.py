"""`OnlineLoop`: one run of an online trainer's own loop, whose completions and updates are a live training's."""

from __future__ import annotations

import functools
import math
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn import functional

from solvent.ml.backend.acceptance import require_accepted
from solvent.ml.capture.frontends.trainers.checkpoints import skipping_idle_update
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.guards.caught_refusals import keeping_refusals
from solvent.ml.capture.frontends.trainers.guards.clipping import identify_trainable
from solvent.ml.capture.frontends.trainers.guards.optimizer_options import validate_optimizer
from solvent.ml.capture.frontends.trainers.libraries import hugging_face
from solvent.ml.capture.frontends.trainers.patching import bind_late, surrounding, without_scaling
from solvent.ml.capture.host.tensor_copies import copy_to_tensor
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.errors import NoResult
from solvent.ml.live.interface import LiveTraining
from solvent.ml.live.mirrors import list_mirrors
from solvent.ml.online import guard, resuming, step
from solvent.ml.online.rounds import SCORE, Rounds, Rows, Trained
from solvent.ml.online.support import is_rloo
from solvent.ml.patching import assigning, do_nothing
from solvent.ml.rollouts.settings import Sampling
from solvent.ml.training.differences import Kind
from solvent.text.terminal import print_line

ROWS = "solvent_rows"
"""The entry of TRL's inputs that says, after its shuffle, where each row is in the round."""
WITH_GRADIENTS = ("on_substep_end", "on_pre_optimizer_step", "on_optimizer_step")
"""The events at which TRL's own loop has gradients."""
FIXED = "but the step programs have it as it was: keep it constant, or change it between two calls"
EXACT = "but only the exact steps may change it: do that between two calls"
TOO_LATE = "after its completions were drawn: set it in on_step_begin"
DIVERGED = "Lower the learning rate, or check that the rewards are finite"
NEW_TASK = (
    "No training that is saved on this machine has the checkpoint's state, so a new one starts from it. A replay will "
    "begin there, and `solvent verify --task` will not confirm it with this script."
)


@dataclass(frozen=True)
class Options:
    """What a call of `solvent.train` asks of the loop."""

    keywords: Mapping[str, Any]
    """Those of ``trainer.train``."""
    accepted: Collection[Kind] = ()
    compares: bool = True
    """Whether TRL also computes the first update that has a signal."""
    is_reader: bool = False
    """Whether `solvent verify` runs the script. It starts from the beginning, and neither evaluates nor saves."""


class OnlineLoop:
    """Runs ``trainer.train`` once. Mutable.

    :param open_training: opens the live training of an optimizer, once the loop has created that.
    """

    training: LiveTraining
    _rounds: Rounds
    _trained: Trained
    """Of the latest round."""

    def __init__(
        self, trainer: Any, sampling: Sampling, options: Options, open_training: Callable[[Any], LiveTraining]
    ) -> None:
        self._trainer = trainer
        self._model = unwrap(trainer.model)
        self._sampling = sampling
        self._options = options
        self._open_training = open_training
        self._keywords = dict(options.keywords)
        if options.is_reader:
            self._keywords.pop(hugging_face.RESUME, None)
        self._patches = ExitStack()
        self._must_compare = options.compares and not options.is_reader
        self._steps = 0
        """The exact steps of the current update."""
        self._batches: list[guard.Batch] = []
        """Those of the current update whose loss TRL has computed."""
        self._settings: guard.Facts = {}
        self._tensors: guard.Facts = {}
        self._update_options: guard.Facts = {}

    def run(self) -> Any:
        """Train, and return what ``trainer.train`` does. Raises `UnsupportedTrainer`, `StepRefused` or `NoResult`."""
        trainer = self._trainer
        handler = trainer.callback_handler
        hooks = {
            SCORE: functools.partial(self._run_round, bind_late(trainer, SCORE)),
            "compute_loss": functools.partial(self._compute_loss, bind_late(trainer, "compute_loss")),
            "_get_grad_norm": lambda *_, **__: self._trained.gradient_norm,
        }
        with self._patches as patches, keeping_refusals():
            patches.enter_context(_in_plain_float32(trainer))
            patches.enter_context(assigning(trainer, _step=0, _buffered_inputs=None))  # an earlier call may leave some
            patches.enter_context(surrounding(handler, "on_train_begin", functools.partial(self._beginning, hooks)))
            for event in WITH_GRADIENTS:
                patches.enter_context(surrounding(handler, event, lambda: guard.refusing_gradients(self._model)))
            for method in ("_load_from_checkpoint", "_load_best_model"):
                patches.enter_context(surrounding(trainer, method, functools.partial(_keeping_dtypes, self._model)))
            if self._keywords.get(hugging_face.RESUME):
                patches.enter_context(skipping_idle_update(trainer))
            if self._options.is_reader:
                patches.enter_context(_only_training(trainer))
            return trainer.train(**self._keywords)

    @contextmanager
    def _beginning(self, hooks: Mapping[str, Any]) -> Iterator[None]:
        """Open the training after the callbacks' ``on_train_begin``, which may still change the model."""
        trainer = self._trainer
        methods = guard.read_methods(trainer)
        yield
        guard.validate_unchanged(methods, guard.read_methods(trainer), self._update, FIXED)
        self._optimizer = hugging_face.unwrap_optimizer(trainer.optimizer)
        _validate_updates(trainer, self._optimizer)
        self.training = self._open_training(self._optimizer)
        is_resumed = bool(trainer.state.global_step) and self.training.resume()
        self._rounds = Rounds(trainer, self.training, self._sampling)
        if is_resumed:
            require_accepted(resuming.find_differences(trainer, self._rounds), self._options.accepted)
            resuming.continue_order(trainer)
            if resuming.has_other_schedule(trainer.lr_scheduler):
                print_line(resuming.OTHER_SCHEDULE)
        elif trainer.state.global_step:
            print_line(NEW_TASK)

        self._patches.enter_context(assigning(trainer, **hooks))
        self._patches.enter_context(surrounding(trainer.optimizer, "step", self._updating))
        self._patches.enter_context(surrounding(trainer, "_save_checkpoint", self._saving))
        self._settings = guard.read_settings(trainer)
        self._tensors = guard.read_tensors(self._model, self._optimizer)

    @property
    def _update(self) -> int:
        """The number of the current update, as messages give it."""
        return int(self._trainer.state.global_step) + 1

    # -- A round ------------------------------------------------------------------------------------------------------

    def _run_round(self, own: Callable[[Rows], Any], rows: Rows) -> Any:
        """Stand in for TRL's generating and scoring. An evaluation keeps TRL's own, on the exact weights."""
        trainer = self._trainer
        if not trainer.model.training:
            return own(rows)
        count = trainer.current_gradient_accumulation_steps
        if self._steps != len(self._batches) or self._steps + trainer.args.steps_per_generation > count:
            raise UnsupportedTrainer(f"update {self._update} does not consist of whole rounds: end no epoch within one")
        guard.validate_unchanged(self._settings, guard.read_settings(trainer), self._update, FIXED)
        if not self._steps:
            self._update_options = guard.read_options(trainer, self._optimizer)
        scored = self._rounds.score(rows)
        self._trained = self._rounds.train(scored, self._steps)
        self._steps += trainer.args.steps_per_generation
        if self._options.is_reader:  # the steps may have run with the folder's
            scored.inputs["advantages"] = self._rounds.read_advantages().to(scored.inputs["advantages"].device)
        return self._complete_inputs(scored.inputs) | {ROWS: torch.arange(len(rows))}

    def _complete_inputs(self, inputs: dict[str, Any]) -> dict[str, Any]:
        """Give TRL's inputs and logs what it has computed from zeros, in place of its passes through the model."""
        trainer = self._trainer
        mask = inputs["completion_mask"]
        own = self._read_report(step.LOG_PROBABILITIES, mask)
        reference = self._read_report(step.REFERENCE, mask) if trainer.beta else None
        if not is_rloo(trainer):
            return inputs if reference is None else inputs | {"ref_per_token_logps": reference}
        inputs["old_logps"] = own.sum(1)
        if reference is not None:
            inputs["advantages"] = inputs["advantages"] - self._trained.reports[step.PENALTIES][:, 0].to(mask.device)
            trainer._logs["advantages"].extend(inputs["advantages"].tolist())  # it keeps one round's
            metrics = trainer._metrics["train"]
            metrics["kl"][-1] = float((own - reference).sum() / mask.sum().clamp(min=1))
            metrics.pop("frac_reward_zero_std", None)  # TRL's includes the penalty
        return inputs

    def _read_report(self, name: str, mask: Tensor, rows: Tensor | slice = slice(None)) -> Tensor:
        """Return a report of the latest round's ``rows``, in the shape of TRL's mask for them."""
        report = self._trained.reports[name][rows]
        return functional.pad(report, (0, mask.shape[1] - report.shape[1])).to(mask.device)

    def _compute_loss(self, own: Callable[..., Any], model: Any, inputs: Any, *args: Any, **kwargs: Any) -> Any:
        """Return TRL's loss of the exact steps' reports. It collects the metrics, and reaches no parameter."""
        if ROWS not in inputs:
            return own(model, inputs, *args, **kwargs)
        read = functools.partial(self._read_report, mask=inputs["completion_mask"], rows=inputs[ROWS])
        scores = read(step.LOG_PROBABILITIES).requires_grad_(), read(step.ENTROPIES).requires_grad_()
        self._batches.append(guard.Batch(inputs, *scores, read(step.DERIVATIVES) * self._trained.weight))
        with step.giving_scores(self._trainer, *scores):
            return own(model, inputs, *args, **kwargs)

    # -- An update ----------------------------------------------------------------------------------------------------

    @contextmanager
    def _updating(self) -> Iterator[None]:
        """Surround the optimizer's step: check the update, and then give model and optimizer its exact result."""
        self._validate_update()
        trained = [parameter for parameter in self._model.parameters() if parameter.requires_grad]
        for parameter in trained:  # so that the optimizer creates its state, and counts the update
            parameter.grad = torch.zeros_like(parameter)
        yield
        for parameter in trained:
            parameter.grad = None
        self._load_state()
        self._tensors = guard.read_tensors(self._model, self._optimizer)
        self._steps = 0
        self._batches = []

    @torch.no_grad()
    def _load_state(self) -> None:
        state = self.training.state()
        for name, tensor in list_mirrors(self._model, self._optimizer).items():
            is_frozen = isinstance(tensor, nn.Parameter) and not tensor.requires_grad
            if name in state and not is_frozen:
                tensor.copy_(copy_to_tensor(state[name]))

    def _validate_update(self) -> None:
        trainer = self._trainer
        update = self._update
        norm = self._trained.gradient_norm
        if norm is None or self._steps != len(self._batches):
            raise UnsupportedTrainer(f"the optimizer steps in the middle of update {update}; let only the trainer step")
        if not math.isfinite(norm):
            raise NoResult(f"the training diverged: update {update} has a gradient of norm {norm}. {DIVERGED}")
        guard.validate_unchanged(self._settings, guard.read_settings(trainer), update, FIXED)
        guard.validate_unchanged(self._tensors, guard.read_tensors(self._model, self._optimizer), update, EXACT)
        guard.validate_unchanged(self._update_options, guard.read_options(trainer, self._optimizer), update, TOO_LATE)
        for batch in self._batches:
            guard.validate_derivatives(batch, update)
        has_signal = any(batch.has_signal for batch in self._batches)
        if self._must_compare and has_signal and not self._rounds.loss.has_dropout and self._has_exact_weights():
            guard.compare_update(trainer, self._batches, norm)
            self._must_compare = False

    def _has_exact_weights(self) -> bool:
        """Return whether the model has the weights that this update began with, and not their rounded values."""
        trained = (parameter for parameter in self._model.parameters() if parameter.requires_grad)
        return self.training.updates == 1 or all(parameter.dtype == torch.float32 for parameter in trained)

    @contextmanager
    def _saving(self) -> Iterator[None]:
        self.training.save()  # first, so that each checkpoint has its exact state
        yield


def _validate_updates(trainer: Any, optimizer: torch.optim.Optimizer) -> None:
    validate_optimizer(optimizer)
    optimized = (parameter for group in optimizer.param_groups for parameter in group["params"])
    if identify_trainable(optimized) != identify_trainable(trainer.model.parameters()):
        raise UnsupportedTrainer("the optimizer must have exactly the model's trainable parameters: freeze the others")
    if (name := type(trainer.lr_scheduler).__name__) in hugging_face.BY_METRIC:
        raise UnsupportedTrainer(
            f"lr_scheduler_type: {name} follows the evaluation, which a reader cannot repeat; use a schedule such as "
            '"cosine"'
        )


@contextmanager
def _in_plain_float32(trainer: Any) -> Iterator[None]:
    """Turn off mixed precision, Liger, and activation checkpointing, under which a model keeps no cache."""
    model = unwrap(trainer.model)
    without_checkpointing = step.find_module(trainer).disable_gradient_checkpointing
    with (
        without_checkpointing(model, trainer.args.gradient_checkpointing_kwargs),
        assigning(model, **dict.fromkeys(hugging_face.ENABLING_CHECKPOINTING, do_nothing)),
        assigning(trainer.accelerator, native_amp=False),
        without_scaling(trainer.accelerator.scaler),
        hugging_face.ignoring_liger(trainer),
    ):
        yield


@contextmanager
def _keeping_dtypes(model: nn.Module) -> Iterator[None]:
    """Narrow the adapters that PEFT widens as it loads them, if no value changes. Their state is found by rounding."""
    dtypes = {name: parameter.dtype for name, parameter in model.named_parameters()}
    yield
    narrow = {own: own.data.to(dtypes[name]) for name, own in model.named_parameters() if own.dtype != dtypes[name]}
    if all(torch.equal(values.to(parameter.dtype), parameter.data) for parameter, values in narrow.items()):
        for parameter, values in narrow.items():
            parameter.data = values


@contextmanager
def _only_training(trainer: Any) -> Iterator[None]:
    """Keep a trainer from evaluating, saving, uploading and reporting in this block."""

    @contextmanager
    def only_logging() -> Iterator[None]:
        trainer.control.should_evaluate = trainer.control.should_save = False
        yield

    handler = trainer.callback_handler
    kept = [
        callback
        for callback in handler.callbacks
        if not type(callback).__module__.startswith("transformers.integrations.")
    ]
    with (
        assigning(handler, callbacks=kept),
        assigning(trainer, log_completions=False),
        assigning(trainer.args, eval_on_start=False, push_to_hub=False, report_to=[]),
        surrounding(trainer, "_maybe_log_save_evaluate", only_logging),
    ):
        yield

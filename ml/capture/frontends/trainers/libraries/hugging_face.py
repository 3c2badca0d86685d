"""The loop of ``transformers.Trainer``, and so of its subclasses in TRL and Sentence Transformers."""

from __future__ import annotations

import copy
import functools
import inspect
import logging
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn
from transformers import (
    PreTrainedTokenizerBase,
    ProcessorMixin,
    ProgressCallback,
    Trainer,
    TrainerCallback,
    TrainerControl,
    trainer_callback,
)
from transformers.trainer_utils import align_special_tokens, get_last_checkpoint

from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.decompose.fused_heads import with_plain_heads
from solvent.ml.capture.frontends.trainers.callers import is_users_hook
from solvent.ml.capture.frontends.trainers.checkpoints import skipping_first_call, skipping_idle_update
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.evaluation_draws import EvaluationLoader
from solvent.ml.capture.frontends.trainers.guards.clipping import identify_trainable
from solvent.ml.capture.frontends.trainers.guards.comparisons import refusing_unknown_comparisons
from solvent.ml.capture.frontends.trainers.guards.data_guard import list_data_roots
from solvent.ml.capture.frontends.trainers.guards.gradient_hooks import refusing_new_parameter_hooks
from solvent.ml.capture.frontends.trainers.guards.length_guard import Length, Limit, read_sizes
from solvent.ml.capture.frontends.trainers.guards.transcript import Settings, read_schedules
from solvent.ml.capture.frontends.trainers.guards.unknown_values import (
    BatchLoss,
    IncompleteLogs,
    UnknownMetric,
    reveal_loss,
)
from solvent.ml.capture.frontends.trainers.guards.wrapper_guard import Method
from solvent.ml.capture.frontends.trainers.libraries.cached_losses import (
    list_guide_parameters,
    surrounding_pieces,
    without_gradient_cache,
)
from solvent.ml.capture.frontends.trainers.libraries.cross_encoders import (
    is_cross_encoder,
    supplying_tokens,
    tokenize_pairs,
)
from solvent.ml.capture.frontends.trainers.libraries.hugging_face_stops import (
    digest_evaluation,
    list_evaluation_loaders,
    name_checkpoint,
    read_keep_policy,
    recording_evaluation,
    repeat_evaluation,
)
from solvent.ml.capture.frontends.trainers.libraries.hugging_face_support import (
    OF_THE_LOOP,
    has_intervening_code,
    has_users_code,
    has_users_hook,
    list_early_stopping,
    list_local_features,
    validate_trainer,
)
from solvent.ml.capture.frontends.trainers.libraries.neftune import (
    adding_noise,
    measure_lengths,
    remove_noise,
    validate_noise,
)
from solvent.ml.capture.frontends.trainers.libraries.preference_losses import prepare_batch, weighing_rows
from solvent.ml.capture.frontends.trainers.libraries.several_datasets import find_shared_loss, rename_like
from solvent.ml.capture.frontends.trainers.libraries.training_arguments import LIBRARIES
from solvent.ml.capture.frontends.trainers.libraries.training_logs import TrainingLogs
from solvent.ml.capture.frontends.trainers.libraries.trl_metrics import collecting_metrics
from solvent.ml.capture.frontends.trainers.libraries.vision_language import ImageBatches, encoding_images
from solvent.ml.capture.frontends.trainers.library import Counters, Step
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.capture.frontends.trainers.metrics import UNLOGGED, gather_unlogged
from solvent.ml.capture.frontends.trainers.patching import (
    bind_late,
    intercept_once,
    list_overridden,
    surrounding,
    without_scaling,
)
from solvent.ml.capture.frontends.trainers.step_reports import Reports
from solvent.ml.capture.frontends.trainers.stop_history import KeepPolicy
from solvent.ml.capture.frontends.trainers.variables import keeping_variables
from solvent.ml.capture.host.user_code import is_users
from solvent.ml.capture.model_folder.companions import find_processor
from solvent.ml.capture.model_folder.saving import UNSAVED
from solvent.ml.capture.user_step.devices import moving_model
from solvent.ml.capture.user_step.liger import without_liger
from solvent.ml.capture.user_step.side_effects import UnreadItem
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.patching import assigning
from solvent.ml.samples.forecast import Expected, has_reliable_length

COUNT = "num_items_in_batch"
ACCUMULATED = "current_gradient_accumulation_steps"
RESUME = "resume_from_checkpoint"
OF_THE_LOSS = ("compute_loss", "training_step")
"""The methods through which the loss reaches the loop."""
BEFORE_BATCH = ("on_step_begin", "on_substep_end")
"""The events that directly precede a call of ``training_step``."""
ENABLING_CHECKPOINTING = ("activation_checkpointing_enable", "gradient_checkpointing_enable")
"""The model's method that a trainer calls for activation checkpointing, and its former name in Transformers."""
BY_METRIC = ("ReduceLROnPlateau", "GreedyLR")
"""The schedulers that follow the evaluation."""


class TransformersLoop(LibraryLoop):
    """The loop of ``trainer.train(**keywords)``. Mutable."""

    stop_setting = 'save_strategy="steps", save_steps=N'

    def __init__(self, trainer: Any, keywords: Mapping[str, Any] | None = None) -> None:
        super().__init__(_with_companions(unwrap(trainer.model), trainer))
        self.trainer = trainer
        self.seed = self.own_seed = trainer.args.seed
        self.keywords = keywords or {}
        self._arguments = trainer.args
        """The user's own. A quiet run has a changed copy."""
        self._state = trainer.state
        self._own_optimizer: torch.optim.Optimizer | None = None
        self._own_loss = bind_late(trainer, "compute_loss")
        self._running_model: nn.Module = trainer.model
        self._logs = TrainingLogs(trainer)
        self._inputs: Mapping[str, Any] = {}
        """The current batch, as the library's loss would get it."""
        self._epochs = 0
        """The number of epochs, which the loop fixes before any callback runs."""
        self._is_loss_hidden = False
        """Whether the running ``training_step`` has a wrapper, which gets a `BatchLoss`."""
        self._records_accumulation = False
        """Whether each batch has the number of batches in its update as a field."""

    def replacing_seed(self, seed: int) -> AbstractContextManager[object]:
        return assigning(self.trainer.args, seed=seed)

    def record(
        self, seed: int | None = None, order_seed: int | None = None, position: int = 0, **settings: Any
    ) -> TrainingConfig:
        processor = self.trainer.processing_class
        # `Trainer.train` begins with this, and a dry run would undo it. The loss may read these token ids, and the
        # task fixes the configuration that has them.
        if isinstance(processor, PreTrainedTokenizerBase | ProcessorMixin) and hasattr(self.trainer.model, "config"):
            align_special_tokens(self.trainer.model, processor)
        settings |= {"processor": find_processor(self.trainer), "has_reports": True}
        record = functools.partial(super().record, seed, order_seed, position, **settings)
        self._records_accumulation = False
        try:
            return record()
        except UnsupportedTrainer:
            if len({counters.get(ACCUMULATED) for counters in self._observed.counters}) < 2:
                raise
        # An epoch's last update has fewer batches, and the loss may divide by their number, as TRL does for experts.
        # Only then is that a field, since the samples of other trainings identify tasks that are paid for.
        self._records_accumulation = True
        return record()

    def run_own(
        self,
        updates: int,
        after_update: Callable[[float], None],
        around: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        with surrounding_pieces(self.trainer, around):
            super().run_own(updates, after_update, around)

    def list_objects(self) -> list[Any]:
        return [self.model, self.trainer, self.trainer.args]

    def validate(self) -> None:
        validate_trainer(self.trainer)

    def list_local(self) -> dict[str, bool]:
        return list_local_features(self.trainer)

    def may_intervene(self) -> bool:
        return has_intervening_code(self.trainer)

    def has_early_stopping(self) -> bool:
        return bool(list_early_stopping(self.trainer) or self.trainer.args.load_best_model_at_end)

    def may_alter_model(self) -> bool:
        return has_users_code(self.trainer)

    def find_checkpoint(self) -> Any:
        return self.keywords.get(RESUME) or None

    def locate_checkpoint(self, checkpoint: Any) -> Path | None:
        if checkpoint is True:
            folder = self.trainer.args.output_dir
            checkpoint = get_last_checkpoint(folder) if Path(folder).is_dir() else None
        return Path(checkpoint) if checkpoint else None

    def read_keep_policy(self) -> KeepPolicy:
        return read_keep_policy(self.trainer)

    def _list_evaluation_loaders(self, is_first: bool) -> Sequence[EvaluationLoader]:
        return list_evaluation_loaders(self.trainer, self._arguments.dataloader_persistent_workers and not is_first)

    def _digest_metrics(self) -> str:
        return digest_evaluation(self.trainer)

    def _list_best_checkpoints(self) -> list[Path]:
        step = self.trainer.state.best_global_step
        return [name_checkpoint(self.trainer, step)] if step else []

    @contextmanager
    def _following_stops(self) -> Iterator[None]:
        """Send the trainer's evaluations and checkpoints through `_evaluate` and `_save` in this block."""
        trainer = self.trainer
        own_evaluate = trainer.evaluate
        own_save = trainer._save_checkpoint
        own_on_save = trainer.callback_handler.on_save

        def list_datasets() -> list[Any]:
            datasets = trainer.eval_dataset
            return list(datasets.values()) if isinstance(datasets, dict) else [datasets]

        @functools.wraps(own_evaluate)
        def evaluate(*args: Any, **kwargs: Any) -> Any:
            recording = recording_evaluation(trainer, lambda: self._guard.is_in_hook)
            repeat = functools.partial(repeat_evaluation, trainer)
            return self._part_ends.evaluate(lambda: own_evaluate(*args, **kwargs), recording, repeat, list_datasets)

        @functools.wraps(own_save)
        def save(*args: Any, **kwargs: Any) -> None:
            folder = name_checkpoint(trainer, trainer.state.global_step)
            is_last = trainer.control.should_training_stop
            self._part_ends.save(lambda: own_save(*args, **kwargs), folder, is_last, trainer.args.push_to_hub)

        def on_save(arguments: Any, state: Any, control: Any) -> Any:
            if not self._part_ends.history.is_skipped:
                return own_on_save(arguments, state, control)
            control.should_save = False  # callbacks would look for a checkpoint that is not there
            return control

        with (
            assigning(trainer, evaluate=evaluate, _save_checkpoint=save),
            assigning(trainer.callback_handler, on_save=on_save),
            surrounding(trainer, "_load_best_model", self._part_ends.choosing_result),
        ):
            yield

    def prepare_undo(self) -> Callable[[], None]:
        scheduler = self.trainer.lr_scheduler
        state = copy.deepcopy(scheduler.state_dict()) if scheduler else {}
        stopping = list_early_stopping(self.trainer)
        counts = [(callback, callback.early_stopping_patience_counter) for callback in stopping]
        undo_logs = self._logs.prepare_undo()

        def undo() -> None:
            undo_logs()
            if scheduler:
                scheduler.load_state_dict(state)
            for callback, count in counts:
                callback.early_stopping_patience_counter = count

        return undo

    def _fit(self, step: Step, is_quiet: bool) -> Any:
        trainer = self.trainer
        own_loss = self._own_loss
        images = ImageBatches(self.model)

        def compute_loss(model: nn.Module, inputs: Any, *args: Any, **kwargs: Any) -> Any:
            if not model.training:  # an evaluation
                return own_loss(model, inputs, *args, **kwargs)
            if args or kwargs.get("return_outputs"):
                raise UnsupportedTrainer("training_step reads the model's outputs; move that into compute_loss")
            if type(trainer.lr_scheduler).__name__ in BY_METRIC:
                raise UnsupportedTrainer(
                    f"lr_scheduler_type: {type(trainer.lr_scheduler).__name__} follows the evaluation, but learning "
                    'rates must be known in advance; use a schedule such as "cosine"'
                )
            validate_noise(trainer)
            self._state = trainer.state
            self._running_model = model
            self._inputs = inputs
            batch = self._prepare_batch(inputs, kwargs.get(COUNT), images)
            loss = self._take_step(step, batch, lambda: own_loss(model, inputs, **kwargs))
            return BatchLoss.hide(loss) if self._is_loss_hidden else loss

        scaler = trainer.accelerator.scaler
        with ExitStack() as stack:
            if is_quiet:
                stack.enter_context(self._quiet())
            else:
                stack.enter_context(self._replaying())
            stack.enter_context(without_scaling(scaler))
            stack.enter_context(ignoring_liger(trainer))
            stack.callback(remove_noise, trainer)
            if self._guard.is_watching:  # the comparison really clips
                stack.enter_context(assigning(trainer.accelerator, clip_grad_norm_=nn.utils.clip_grad_norm_))
                if self._is_loss_estimated and is_users_hook(trainer, "training_step"):
                    stack.enter_context(self._hiding_batch_losses())
            loader_config = trainer.accelerator.dataloader_config
            data_seed = self.order_seed if loader_config.data_seed is None else loader_config.data_seed
            stack.enter_context(assigning(loader_config, data_seed=data_seed))
            if trainer.optimizer is None:
                if self._own_optimizer is None:
                    with refusing_new_parameter_hooks(self.model, "create_optimizer"):
                        self._own_optimizer = trainer.create_optimizer()
                trainer.optimizer = self._own_optimizer
            stack.enter_context(self._watching(unwrap_optimizer(trainer.optimizer), is_quiet))
            stack.enter_context(assigning(trainer, compute_loss=compute_loss))
            stack.enter_context(self._wrappers.guarding(trainer, *OF_THE_LOSS))
            if self._arguments.eval_on_start:
                stack.enter_context(surrounding(trainer, "_run_epoch", self._after_first_evaluation))
            keywords = {name: value for name, value in self.keywords.items() if name != RESUME}
            if self.checkpoint is not None:
                keywords[RESUME] = self.checkpoint
                stack.enter_context(skipping_idle_update(trainer))
                if self._is_checkpoint_loaded:
                    stack.enter_context(skipping_first_call(trainer, "_load_from_checkpoint"))
            return trainer.train(**keywords)

    @contextmanager
    def _after_first_evaluation(self) -> Iterator[None]:
        if not self._updates:
            self._note_evaluation()
        yield

    def _prepare_batch(self, inputs: Mapping[str, Any], count: Any, images: ImageBatches) -> dict[str, Any]:
        """Return the fields to record of a batch. `_as_one_program` gives them back to the library's loss."""
        trainer = self.trainer
        if is_cross_encoder(trainer):
            batch = tokenize_pairs(trainer, inputs)
        else:
            batch = images.prepare(prepare_batch(trainer, inputs))
        batch |= measure_lengths(trainer, batch)
        batch[COUNT] = count
        if self._records_accumulation:
            batch[ACCUMULATED] = torch.tensor(trainer.current_gradient_accumulation_steps)
        return rename_like(trainer, batch, self._observed.first_batch or batch)

    @contextmanager
    def _replaying(self) -> Iterator[None]:
        """Keep the trainer's side effects, but apart from its batches and its loss."""
        trainer = self.trainer
        with ExitStack() as stack:
            stack.enter_context(assigning(trainer, _get_grad_norm=lambda *_, **__: self._logs.gradient_norm))
            stack.enter_context(assigning(trainer, _maybe_log_save_evaluate=self._with_current_weights()))
            stack.enter_context(surrounding(trainer, "_maybe_log_save_evaluate", self._streams.of_script))
            stack.enter_context(surrounding(trainer, "_maybe_log_save_evaluate", self._after_evaluation_draws))
            stack.enter_context(self._following_stops())
            stack.enter_context(surrounding(trainer, "evaluate", self._evaluating))
            # As in the dry run: workers that persist draw other random numbers, and checkpointing changes the forward.
            as_recorded = functools.partial(assigning, trainer.args, dataloader_persistent_workers=False)
            stack.enter_context(surrounding(trainer, "get_train_dataloader", as_recorded))
            for name in ENABLING_CHECKPOINTING:
                stack.enter_context(assigning(trainer.model, **{name: lambda *_, **__: None}))
            stack.enter_context(_counting_parameters_once(trainer))
            handler = trainer.callback_handler
            stack.enter_context(assigning(handler, on_log=functools.partial(self._log, handler.on_log)))
            stack.enter_context(surrounding(handler, "on_train_end", self._part_ends.ending))
            stack.callback(self._make_history_plain)
            stack.enter_context(self._following_wrappers())
            for callback in handler.callbacks:
                for hook in list_overridden(callback, TrainerCallback):
                    stack.enter_context(self._hooks.surround(callback, hook))
                if isinstance(callback, ProgressCallback):
                    stack.enter_context(surrounding(callback, "on_train_begin", _hiding_new_bars))
            if is_users_hook(trainer, "log"):
                stack.enter_context(self._hooks.surround_own(trainer, "log"))
            yield

    @contextmanager
    def _after_evaluation_draws(self) -> Iterator[None]:
        self._take_evaluation_draws()
        yield

    @property
    def _is_loss_estimated(self) -> bool:
        """Whether the dry run's and the replay's loss is not that of its batch."""
        return self.trainer.args.gradient_accumulation_steps > 1 or not self._has_batch_losses

    @contextmanager
    def _hiding_batch_losses(self) -> Iterator[None]:
        """Give the user's ``training_step`` a `BatchLoss` as the result of the library's, which it calls."""
        trainer = self.trainer
        base: Any = next(
            kind for kind in type(trainer).__mro__ if not is_users(kind.__module__) and issubclass(kind, Trainer)
        )
        librarys_step = base.training_step
        users_step = trainer.training_step

        def inner_step(*args: Any, **kwargs: Any) -> Any:
            loss = librarys_step(*args, **kwargs)
            return loss if isinstance(loss, BatchLoss) else BatchLoss.hide(loss)

        def outer_step(*args: Any, **kwargs: Any) -> Any:
            loss = users_step(*args, **kwargs)
            return loss if self._is_loss_hidden else reveal_loss(loss, f"{type(trainer).__name__}.training_step")

        with assigning(base, training_step=inner_step), assigning(trainer, training_step=outer_step):
            yield

    @contextmanager
    def _following_wrappers(self) -> Iterator[None]:
        """Check the methods that callbacks have replaced, after the last event before each batch."""
        trainer = self.trainer
        handler = trainer.callback_handler
        get_batches = bind_late(trainer, "get_batch_samples")
        fetched: list[Any] = []  # the batches of the current update, and their number of items

        def get_batch_samples(*args: Any, **kwargs: Any) -> Any:
            fetched[:] = get_batches(*args, **kwargs)
            return tuple(fetched)

        def run_update() -> Tensor:
            batches, count = fetched
            with assigning(trainer, log=UNLOGGED), assigning(trainer.accelerator.gradient_state, sync_gradients=True):
                loss = self._call_wrapped_step(trainer.model_wrapped, copy.deepcopy(batches[0]), count)
                trainer.optimizer.step()
                trainer.lr_scheduler.step()
            return loss

        def call_event(event: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
            control = event(*args, **kwargs)
            self._validate_wrappers(run_update)
            if self._wrappers.is_replaced(*OF_THE_LOSS):
                intercept_once(trainer, "training_step", self._call_wrapped_step)
            return control

        events = {name: functools.partial(call_event, getattr(handler, name)) for name in BEFORE_BATCH}
        with assigning(trainer, get_batch_samples=get_batch_samples), assigning(handler, **events):
            yield

    def _call_wrapped_step(self, *args: Any, **kwargs: Any) -> Tensor:
        """Call ``training_step``, whose wrappers may decide nothing by a loss that is not their batch's."""
        name = f"{type(self.trainer).__name__}.training_step"
        with assigning(self, _is_loss_hidden=self._is_loss_estimated), refusing_unknown_comparisons(name):
            loss: Tensor = reveal_loss(self.trainer.training_step(*args, **kwargs), name)
        return loss

    def _log(self, on_log: Callable[..., Any], arguments: Any, state: Any, control: Any, logs: dict[str, Any]) -> Any:
        """Let callbacks print the metrics that the logs of training lack, as NaN, but not stop because of one."""
        if "loss" not in logs or not state.log_history:
            return on_log(arguments, state, control, logs)
        unavailable = self._logs.end_interval()
        state.log_history[-1] = _as_incomplete(state.log_history[-1], unavailable)
        incomplete = _as_incomplete(logs, unavailable)
        was_stopping = control.should_training_stop
        control = on_log(arguments, state, control, incomplete)
        if incomplete.asked_names and control.should_training_stop and not was_stopping:
            raise UnsupportedTrainer(
                f"a callback reads {min(incomplete.asked_names)} and stops training, but that metric is unavailable: "
                "decide by the loss or by the evaluation"
            )
        return control

    def _note_reports(self, steps: Sequence[Reports]) -> None:
        self._logs.add_batch(self._inputs, steps)

    def _note_update_reports(self, steps: Sequence[Reports]) -> None:
        self._logs.add_update(steps, self._optimizes_all_parameters)

    @functools.cached_property
    def _optimizes_all_parameters(self) -> bool:
        """Whether the optimizer has exactly the parameters whose gradients the library measures."""
        optimized = (parameter for group in self.optimizer.param_groups for parameter in group["params"])
        measured = self.trainer.model.parameters()
        unused = {id(parameter) for parameter in self._list_unused_parameters()}
        return identify_trainable(optimized) - unused == identify_trainable(measured) - unused

    def _make_history_plain(self) -> None:
        history = self.trainer.state.log_history
        history[:] = map(dict, history)

    def _with_current_weights(self) -> Callable[..., None]:
        """Wrap the trainer's method, so that it never evaluates or saves the weights of a later update."""
        trainer = self.trainer
        original = trainer._maybe_log_save_evaluate

        def log_save_evaluate(*args: Any, **kwargs: Any) -> None:
            reads_weights = trainer.control.should_evaluate or trainer.control.should_save
            if reads_weights and self._part_ends.is_within_part():
                refusal = (
                    f"a callback asks to evaluate or save after update {self._updates}, in the middle of a task; "
                    "use eval_steps and save_steps"
                )
                self._guard.lend_weights("The evaluation or checkpoint that a callback asks for", refusal)
            original(*args, **kwargs)

        return log_save_evaluate

    @contextmanager
    def _quiet(self) -> Iterator[None]:
        """Turn off what the loop does besides training, and mixed precision. Restore the trainer afterwards."""
        trainer = self.trainer
        handler = copy.copy(trainer.callback_handler)
        arguments = copy.copy(trainer.args)
        handler.callbacks = [callback for callback in handler.callbacks if type(callback).__name__ in OF_THE_LOOP]
        handler.callbacks.append(self._watch_epochs())
        vars(arguments).update(
            activation_checkpointing=False,
            gradient_checkpointing=False,
            eval_on_start=False,
            push_to_hub=False,
            load_best_model_at_end=False,
            save_total_limit=None,  # with 1, the end of a loop deletes every checkpoint but the best
            dataloader_pin_memory=False,
            dataloader_persistent_workers=False,
            _setup_devices=torch.device("cpu"),
        )
        with (
            keeping_variables([*self._list_roots(), *list_data_roots([trainer.train_dataset, trainer.data_collator])]),
            assigning(trainer.accelerator, native_amp=False, scaler=None, device_placement=False),
            assigning(trainer, _load_scaler=lambda _: None),  # the replay loads it
            assigning(trainer.accelerator, prepare_model=lambda model, *_, **__: model),
            assigning(trainer, args=arguments, callback_handler=handler, control=TrainerControl()),
            assigning(trainer, _maybe_log_save_evaluate=self._note_flow, log=UNLOGGED, floating_point_ops=lambda _: 0),
        ):
            yield

    def _note_flow(self, *_: Any, **__: Any) -> None:
        """Note where the trainer would evaluate or save, instead of doing it."""
        control = self.trainer.control
        if control.should_evaluate or control.should_save:
            self._note_read()
        if control.should_evaluate:
            self._note_evaluation()
        control.should_evaluate = False
        control.should_save = False
        control.should_log = False

    def _watch_epochs(self) -> Any:
        """Return a callback that notes the start and the end of each epoch, if one of the user's runs there."""
        watcher = TrainerCallback()
        if has_users_hook(self.trainer, "on_epoch_begin"):
            watcher.on_epoch_begin = lambda *_, **__: self._note_epoch_start()
        if has_users_hook(self.trainer, "on_epoch_end"):
            watcher.on_epoch_end = lambda *_, **__: self._note_read()
        return watcher

    @contextmanager
    def _observing(self) -> Iterator[None]:
        def refuse(*_: Any) -> None:
            if not self._guard.is_digesting:
                raise UnsupportedTrainer(
                    f"{type(self.trainer).__name__} runs the model outside compute_loss, for example to generate "
                    "samples or in its own training_step, but the batches must be known before training"
                )

        with ExitStack() as stack:
            for layer in self.model.modules():
                parameters = layer._parameters.values()
                if any(parameter is not None and parameter.requires_grad for parameter in parameters):
                    stack.enter_context(layer.register_forward_pre_hook(refuse))
            yield

    def _list_unused_parameters(self) -> list[Tensor]:
        return list_guide_parameters(self.trainer)

    def _stop(self) -> None:
        self.trainer.control.should_training_stop = True

    def _read_counters(self) -> Counters:
        trainer = self.trainer
        is_stock = type(trainer).__module__.partition(".")[0] in LIBRARIES and trainer.compute_loss_func is None
        if is_stock and not getattr(trainer, "aux_loss_enabled", False):
            return {}
        size = trainer.current_gradient_accumulation_steps
        return {"global_step": trainer.state.global_step, "epoch": trainer.state.epoch, ACCUMULATED: size}

    @contextmanager
    def _at_position(self, counters: Counters) -> Iterator[None]:
        of_state = {name: value for name, value in counters.items() if name != ACCUMULATED}
        of_trainer = {name: value for name, value in counters.items() if name == ACCUMULATED}
        with assigning(self.trainer.state, **of_state), assigning(self.trainer, **of_trainer):
            yield

    def _read_settings(self) -> Settings:
        trainer = self.trainer
        optimizer = unwrap_optimizer(trainer.optimizer)
        return read_schedules(self._list_schedulers()) | {
            "the optimizer": "the first one" if optimizer is self.optimizer else "another one",
            "max_grad_norm": trainer.args.max_grad_norm,
            "gradient_accumulation_steps": trainer.args.gradient_accumulation_steps,
            "should_training_stop": trainer.control.should_training_stop,
        }

    def _placing_model(self) -> AbstractContextManager[None]:
        # Accelerate moves a model that the trainer has left on the CPU, such as a quantized one.
        is_on_cpu = all(weight.is_cpu for weight in self.model.parameters())
        if not is_on_cpu or getattr(self.model, "hf_device_map", None):
            return nullcontext()
        return moving_model(self.model, self.trainer.accelerator.device)

    def _expect_updates(self) -> Expected:
        trainer = self.trainer
        is_certain = not is_users(type(trainer).__module__) and all(map(has_reliable_length, self._list_loaders()))
        return Expected(trainer.state.max_steps - trainer.state.global_step, is_certain)

    def _read_length(self) -> Length:
        state = self.trainer.state
        self._epochs = self._epochs or state.num_train_epochs
        ends_epoch = self.trainer.accelerator.gradient_state.end_of_dataloader
        epochs = int(state.epoch) + 1 if ends_epoch else int(state.epoch)
        limits = {
            "state.max_steps": Limit(state.global_step + 1, state.max_steps),
            "num_train_epochs": Limit(epochs, self._epochs),
        }
        return Length(limits, read_sizes(self._list_loaders()))

    def _list_stepping_methods(self) -> Iterator[Method]:
        for component in (self.trainer.optimizer, self.optimizer, self.trainer.lr_scheduler):
            if component is not None:
                yield component, "step"

    def _list_roots(self) -> list[Any]:
        trainer = self.trainer
        components = (
            trainer,
            trainer.model,
            trainer.args,
            getattr(trainer.model, "config", None),
            trainer.label_smoother,
        )
        return [trainer, *(getattr(component, "__dict__", None) for component in components)]

    def _list_loaders(self) -> Sequence[Any]:
        loader = self.trainer.callback_handler.train_dataloader
        return [getattr(loader, "base_dataloader", loader)]  # within Accelerate's wrapper

    def _list_schedulers(self) -> Sequence[Any]:
        return [self.trainer.lr_scheduler]

    def _compute_loss_in_loop(self, batch: Any) -> Tensor:
        trainer = self.trainer
        count = batch.pop(COUNT, None)
        # What the library collects for its logs is discarded. What the user's own code counts stays.
        kind: type = type(trainer)
        logs = {
            name: copy.deepcopy(value) if name.endswith("_metrics") else copy.copy(value)
            for name, value in vars(trainer).items()
            if isinstance(value, list | dict | int | float) and name in _list_private_names(kind)
        }
        with (
            assigning(trainer, **logs, log=UNLOGGED, track_loss_components=UNLOGGED),
            assigning(trainer.args, _setup_devices=torch.device("cpu")),
            collecting_metrics(trainer, self._logs.collected_names),
            _as_one_program(trainer, self.model, batch),
        ):
            loss: Tensor = self._own_loss(self._running_model, batch, num_items_in_batch=count)
        return loss

    def _compute_loss(self, batch: Any, counters: Counters) -> Tensor:
        trainer = self.trainer
        count = batch.pop(COUNT, None)
        # The loss gets copies of the trainer's containers and numbers, so that what it collects there is discarded.
        attributes = {
            name: copy.copy(value) for name, value in vars(trainer).items() if type(value) in (list, dict, int, float)
        }
        if hasattr(trainer, "_metrics"):
            attributes["_metrics"] = copy.deepcopy(trainer._metrics)
        attributes[ACCUMULATED] = counters.get(ACCUMULATED, 1)
        attributes["state"] = self._state
        with (
            assigning(trainer, **attributes, log=UNLOGGED, track_loss_components=UNLOGGED),
            assigning(self._state, **counters),
            assigning(trainer.accelerator, gather_for_metrics=gather_unlogged),
            collecting_metrics(trainer, self._logs.collected_names),
            _as_one_program(trainer, self.model, batch),
        ):
            loss: Tensor = trainer.compute_loss(trainer.model, batch, num_items_in_batch=count)
        return loss


@contextmanager
def _as_one_program(trainer: Any, model: nn.Module, batch: dict[str, Any]) -> Iterator[None]:
    """Make the libraries' losses traceable in this block, and a recorded batch the inputs that they expect."""
    accumulation = {ACCUMULATED: batch.pop(ACCUMULATED)} if ACCUMULATED in batch else {}
    with (
        assigning(trainer, **accumulation),
        ignoring_liger(trainer),
        without_liger([model]),
        with_plain_heads(),
        adding_noise(trainer, batch),
        weighing_rows(trainer, batch),
        encoding_images(model, batch),
        supplying_tokens(trainer, batch),
        without_gradient_cache(trainer),
        _without_false_warning(),
    ):
        yield


@contextmanager
def ignoring_liger(trainer: Any) -> Iterator[None]:
    """Turn ``use_liger_kernel`` off in this block. Some of TRL's trainers keep a copy of it."""
    with ExitStack() as stack:
        for owner in (trainer, trainer.args):
            if getattr(owner, "use_liger_kernel", False):
                stack.enter_context(assigning(owner, use_liger_kernel=False))
        yield


def _as_incomplete(logs: dict[str, Any], unavailable: Collection[str]) -> IncompleteLogs:
    return IncompleteLogs(logs, unavailable, lambda: UnreadItem(UnknownMetric.of_shape()))


def _counting_parameters_once(trainer: Any) -> AbstractContextManager[None]:
    """The library counts the parameters for the operations of every batch, but the guard lets none of them change."""
    model = trainer.model
    if not hasattr(model, "num_parameters") or is_users_hook(model, "num_parameters"):
        return nullcontext()
    with_cache = functools.partial(assigning, model, num_parameters=functools.cache(model.num_parameters))
    return surrounding(trainer, "floating_point_ops", with_cache)


def _hiding_new_bars() -> AbstractContextManager[Any]:
    """Hide the bars that the library creates in this block: they would stand still while the network trains."""
    return assigning(trainer_callback, tqdm=functools.partial(trainer_callback.tqdm, disable=True))


def unwrap_optimizer(optimizer: Any) -> Any:
    """Return the optimizer inside Accelerate's wrappers, which a trainer has once it has begun to train."""
    while hasattr(optimizer, "optimizer"):
        optimizer = optimizer.optimizer
    return optimizer


@functools.cache
def _list_private_names(kind: type) -> frozenset[str]:
    """Return the private attributes that the library's own classes among a trainer's bases refer to."""
    methods = (method for base in kind.__mro__ if not is_users(base.__module__) for method in vars(base).values())
    functions = (inspect.unwrap(method) for method in methods if inspect.isfunction(method))
    return frozenset(name for function in functions for name in function.__code__.co_names if name.startswith("_"))


def _without_false_warning() -> AbstractContextManager[None]:
    """Hide the warning of multi-vector scoring about empty documents: without values, ``empty.any()`` holds."""
    return assigning(logging.getLogger("sentence_transformers.util.similarity"), disabled=True)


def _with_companions(model: nn.Module, trainer: Any) -> nn.Module:
    """Return the model, or a view of it that also holds the trainer's other modules, such as DPO's ``ref_model``."""
    model_tensors = _identify_tensors(model)
    companions = {
        f"trainer_{name}": value
        for name, value in (vars(trainer) | find_shared_loss(trainer)).items()
        if isinstance(value, nn.Module) and not _identify_tensors(value) <= model_tensors
    }
    if not companions:
        return model
    view: nn.Module = object.__new__(type(model))
    vars(view).update(vars(model), _modules={**model._modules, **companions})
    vars(view)[UNSAVED] = view._modules.keys() - model._modules.keys()
    return view


def _identify_tensors(module: nn.Module) -> set[int]:
    return {id(tensor) for tensor in (*module.parameters(), *module.buffers())}

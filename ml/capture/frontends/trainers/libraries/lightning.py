"""The loop of Lightning's ``Trainer.fit``."""

from __future__ import annotations

import copy
import io
import logging
import math
import os
import traceback
import warnings
from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, redirect_stdout
from functools import partial, wraps
from pathlib import Path
from typing import Any, cast

import torch
from torch import Tensor
from torch.utils._pytree import tree_leaves, tree_map

from solvent.ml.capture.frontends.trainers.callers import is_users_hook
from solvent.ml.capture.frontends.trainers.checkpoints import saving_between_parts, skipping_first_call
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.evaluation_draws import EvaluationLoader, draw_as_evaluation
from solvent.ml.capture.frontends.trainers.guards.comparisons import refusing_unknown_comparisons
from solvent.ml.capture.frontends.trainers.guards.data_guard import list_data_roots
from solvent.ml.capture.frontends.trainers.guards.gradient_hooks import refusing_new_parameter_hooks
from solvent.ml.capture.frontends.trainers.guards.length_guard import Length, Limit, read_sizes
from solvent.ml.capture.frontends.trainers.guards.transcript import Settings, read_options, read_schedules
from solvent.ml.capture.frontends.trainers.guards.unknown_values import BatchLoss, IncompleteLogs, reveal_loss
from solvent.ml.capture.frontends.trainers.guards.wrapper_guard import Method
from solvent.ml.capture.frontends.trainers.keywords import name_arguments
from solvent.ml.capture.frontends.trainers.libraries.lightning_stops import (
    list_savers,
    read_keep_policy,
    recording_validation,
    repeat_validation,
    reserving_names,
)
from solvent.ml.capture.frontends.trainers.libraries.lightning_support import (
    DECIDING,
    OF_THE_LOOP,
    is_kind,
    list_callbacks,
    list_local_callbacks,
    reads_each_epoch,
    validate_trainer,
)
from solvent.ml.capture.frontends.trainers.libraries.logged_metrics import LoggedMetrics, log_as_unknown
from solvent.ml.capture.frontends.trainers.libraries.replaced_names import validate_replaced_names
from solvent.ml.capture.frontends.trainers.library import Counters, Step
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.capture.frontends.trainers.metric_code import digest_metrics
from solvent.ml.capture.frontends.trainers.metrics import UNLOGGED
from solvent.ml.capture.frontends.trainers.patching import (
    aliasing,
    bind_late,
    list_overridden,
    surrounding,
    without_scaling,
)
from solvent.ml.capture.frontends.trainers.stop_history import KeepPolicy
from solvent.ml.capture.frontends.trainers.variables import keeping_variables
from solvent.ml.capture.host.python_state import PythonState
from solvent.ml.capture.host.user_code import is_users
from solvent.ml.capture.user_step.devices import moving_model, on_cpu
from solvent.ml.patching import assigning, restore
from solvent.ml.samples.forecast import Expected
from solvent.runtime.errors import SolventError
from solvent.text.terminal import print_line

DATA = ("train_dataloaders", "val_dataloaders", "datamodule")
"""The arguments of ``fit`` that hold the user's data."""
OF_THE_TRAINER = ("current_epoch", "global_step")
"""The counters that a module reads from its trainer."""
OF_REPLAY_ONLY = ("on_validation", "on_save_checkpoint")
"""The prefixes of a module's hooks that the dry run does not reach, and that are so guarded like a callback's."""
NOT_IN_QUIET_RUNS = ("callbacks", "_loggers")
"""The attributes of a trainer whose contents a quiet run's copy lacks."""


class LightningLoop(LibraryLoop):
    """The loop of ``trainer.fit(module, *data, **keywords)``. Mutable. ``library`` is Lightning, by either name."""

    loop_name = "trainer.fit()"
    continues_stream = True
    stop_setting = "ModelCheckpoint(every_n_train_steps=N, save_top_k=-1)"

    def __init__(
        self, library: Any, trainer: Any, module: Any, data: Sequence[Any], keywords: Mapping[str, Any] | None = None
    ) -> None:
        keywords = name_arguments(trainer, "fit", data, keywords or {}, skipped=1)
        super().__init__(module)
        self.library = library
        self.trainer = trainer
        self.module = module
        self._keywords = keywords
        self.data = [keywords[name] for name in DATA if name in keywords]
        self._running = trainer
        """The trainer of the current or latest run: the user's, or a quiet run's copy of it."""
        self._step_arguments: dict[str, int] = {}
        """What ``training_step`` gets besides the batch: ``batch_idx``, if it takes that."""
        self._configured: Any = None
        """The result of the first call of ``configure_optimizers``, which all runs share."""
        self._configuration: list[Any] = []
        """A description of that result, from before any run changed it."""
        self._own_step = bind_late(module, "training_step")
        self._sanity_steps = trainer.num_sanity_val_steps
        self._metrics = LoggedMetrics()
        self._output_names: set[str] = set()
        self._attribute_names = frozenset(vars(module))
        self._created: dict[str, Any] | None = None
        """The attributes that hooks have created by the first batch of the dry run. The traced step needs them too."""
        if "PL_GLOBAL_SEED" in os.environ:  # set by seed_everything
            self.seed = self.own_seed = int(os.environ["PL_GLOBAL_SEED"])

    @classmethod
    def of(
        cls,
        library: Any,
        arguments: Sequence[Any],
        steps: int | None,
        epochs: float | None,
        keywords: Mapping[str, Any] | None = None,
    ) -> LightningLoop:
        """Return the loop of ([trainer,] module, *data). Raises `UnsupportedTrainer`."""
        if isinstance(arguments[0], library.Trainer):
            trainer = arguments[0]
            if steps is not None or epochs is not None:
                raise UnsupportedTrainer("a Trainer has its own length: set max_steps or max_epochs there")
            if len(arguments) < 2 or not isinstance(arguments[1], library.LightningModule):
                raise UnsupportedTrainer("after Lightning's Trainer, pass what fit() takes: the module and its loader")
            module, *data = arguments[1:]
        else:
            trainer = _build_trainer(library, steps, epochs)
            module, *data = arguments
        return cls(library, trainer, module, data, keywords)

    def validate(self) -> None:
        validate_replaced_names(self.trainer)
        validate_trainer(self.library, self.trainer, self.module)

    def _list_callbacks(self) -> list[Any]:
        return list_callbacks(self.trainer, self.module)

    def list_local(self) -> dict[str, bool]:
        return list_local_callbacks(self.library, self._list_callbacks())

    def may_intervene(self) -> bool:
        # The module's hooks run in the dry run too, but without a validation or real metrics to decide by.
        hooks = list_overridden(self.module, self.library.LightningModule)
        return bool(self.list_local()) or any(is_users_hook(self.module, hook) for hook in hooks)

    def has_early_stopping(self) -> bool:
        return any(is_kind(self.library, one, DECIDING) and one.monitor for one in self._list_callbacks())

    def read_keep_policy(self) -> KeepPolicy:
        return read_keep_policy(self.library, self.module, self._list_callbacks())

    def _list_best_checkpoints(self) -> list[Path]:
        savers = list_savers(self.library, self.trainer.callbacks)
        return [Path(path) for saver in savers for path in (*saver.best_k_models, saver.best_model_path) if path]

    def find_checkpoint(self) -> Any:
        # The quiet runs have no ModelCheckpoint, which knows what "last" and "best" are.
        fitting = self.library.trainer.states.TrainerFn.FITTING
        with assigning(self.trainer.state, fn=fitting):
            return self.trainer._checkpoint_connector._select_ckpt_path(
                fitting, self._keywords.get("ckpt_path"), model_provided=True, model_connected=True
            )

    def locate_checkpoint(self, checkpoint: Any) -> Path | None:
        is_local = isinstance(checkpoint, str | os.PathLike) and "://" not in str(checkpoint)
        return Path(checkpoint) if is_local else None

    def prepare_undo(self) -> Callable[[], None]:
        trainer = self.trainer
        attributes = self._copy(vars(trainer), trainer)
        deciding = [callback for callback in trainer.callbacks if is_kind(self.library, callback, DECIDING)]
        states = [(callback, copy.deepcopy(callback.state_dict())) for callback in deciding]

        def undo() -> None:
            vars(trainer).update(attributes)
            for callback, state in states:
                callback.load_state_dict(state)

        return undo

    def _copy(self, value: Any, *kept: Any) -> Any:
        """Copy the trainer or its attributes, but not the user's objects in them."""
        module = self.module
        trainer = self.trainer
        shared = (module, *module.parameters(), *self.data, *trainer.callbacks, *trainer.loggers, trainer.profiler)
        return copy.deepcopy(value, {id(component): component for component in (*shared, *kept)})

    def _fit(self, step: Step, is_quiet: bool) -> Any:
        module = self.module
        users_step = module.training_step

        def training_step(batch: Any, *args: int, **kwargs: int) -> Any:
            if self._running.validating or self._running.sanity_checking:  # validation_step has called it
                return users_step(batch, *args, **kwargs)
            index = (*args, *kwargs.values())
            self._step_arguments = {"batch_idx": index[0]} if index else {}
            if self._created is None and self._guard.is_watching:
                self._created = self._copy_created()
            loss = self._take_step(step, batch, lambda: _loss_in(users_step(batch, *index)))
            if not is_quiet and not self._wrappers.is_rehearsing:
                self._metrics.replay(module, loss.detach(), self._has_batch_losses)
            return self._hide_from_wrapper(loss, "training_step")

        training_step.__wrapped__ = users_step  # type: ignore[attr-defined]  # Lightning reads its signature
        with ExitStack() as stack:
            if is_quiet:
                self._running = stack.enter_context(self._quiet())
            else:
                self._running = self.trainer
                self._prepare_replay(stack)
            if self._guard.is_watching:
                for name in list_overridden(module, self.library.LightningModule):
                    if not is_users_hook(module, name):
                        continue
                    if name.startswith(OF_REPLAY_ONLY):
                        stack.enter_context(self._hooks.surround(module, name))
                    else:
                        stack.enter_context(self._hooks.surround_own(module, name))
            fit_loop = self._running.fit_loop
            stack.enter_context(surrounding(fit_loop, "setup_data", partial(self._aligning, "data")))
            stack.enter_context(surrounding(fit_loop.epoch_loop, "run", partial(self._aligning, "batches")))
            if list_overridden(module, self.library.LightningModule, "on_train_batch_end"):
                stack.enter_context(self._surround_batch_end(module, position=0))
            configure = self._configuring(stack, is_quiet)
            stack.enter_context(assigning(module, training_step=training_step, configure_optimizers=configure))
            stack.enter_context(self._wrappers.guarding(module, "training_step", "optimizer_step", "backward"))
            stack.enter_context(self._following_wrappers())
            keywords = {name: value for name, value in self._keywords.items() if name != "ckpt_path"}
            if self.checkpoint is not None:
                keywords["ckpt_path"] = self.checkpoint
                if self._is_checkpoint_loaded:
                    stack.enter_context(skipping_first_call(self._running.strategy, "load_model_state_dict"))
            result = self._running.fit(module, **keywords)
            if is_quiet and self._guard.is_watching and self._running.should_stop and not self._updates:
                raise UnsupportedTrainer("a hook sets should_stop before the first update: there is nothing to train")
            return result

    def _placing_model(self) -> AbstractContextManager[None]:
        return moving_model(self.module, self.trainer.strategy.root_device)

    def _transforming_on_cpu(self, owner: Any) -> AbstractContextManager[None]:
        """Run ``on_after_batch_transfer`` of training as the dry run did: a GPU rounds and draws differently."""
        hook = owner.on_after_batch_transfer

        @wraps(hook)
        def transform(batch: Any, *args: Any) -> Any:
            if not self.trainer.training:
                return hook(batch, *args)
            with on_cpu():
                transformed = hook(batch, *args)
            return self.library.utilities.move_data_to_device(transformed, self.trainer.strategy.root_device)

        return assigning(owner, on_after_batch_transfer=transform)

    def _prepare_replay(self, stack: ExitStack) -> None:
        """Keep the trainer's side effects, but apart from its batches and its loss, until ``stack`` is closed."""
        trainer = self.trainer
        stack.enter_context(without_scaling(getattr(trainer.precision_plugin, "scaler", None)))
        stack.enter_context(self._following_stops())
        stack.enter_context(surrounding(trainer.fit_loop.epoch_loop.val_loop, "run", self._validating))
        stack.enter_context(surrounding(trainer, "_run_sanity_check", self._checking_sanity))
        stack.enter_context(self._metrics.hiding_updated_metrics())
        stack.enter_context(assigning(self.module, log=partial(log_as_unknown, self.module.log)))
        stack.callback(self._metrics.end_replay, trainer)
        self._surround_callbacks(stack, trainer.callbacks)
        stack.enter_context(surrounding(trainer.fit_loop, "on_run_end", self._part_ends.ending))
        if trainer.strategy.root_device.type != "cpu":
            for owner in (self.module, *self.data):
                if hasattr(owner, "on_after_batch_transfer") and is_users_hook(owner, "on_after_batch_transfer"):
                    stack.enter_context(self._transforming_on_cpu(owner))
        bar = trainer.progress_bar_callback
        if bar is not None and not is_users(type(bar).__module__) and bar.is_enabled:
            # It would stand still while the network trains.
            bar.disable()
            stack.callback(bar.enable)
            stack.enter_context(surrounding(trainer.fit_loop.epoch_loop.val_loop, "run", self._printing_metrics))

    @contextmanager
    def _validating(self) -> Iterator[None]:
        if not self.trainer.sanity_checking:
            self._take_evaluation_draws()
        with self._evaluating():
            yield

    def _list_evaluation_loaders(self, is_first: bool) -> Sequence[EvaluationLoader]:
        validation = self._running.fit_loop.epoch_loop.val_loop
        validation.setup_data()
        if validation.skip:
            return []
        is_started = not is_first or self._has_sanity_check
        return [
            EvaluationLoader(
                loader,
                None if batches == math.inf else batches,
                is_started and getattr(loader, "persistent_workers", False),
            )
            for loader, batches in zip(validation._combined_loader.flattened, validation.max_batches, strict=True)
        ]

    def _digest_metrics(self) -> str:
        roots = [self.module, self.trainer.limit_val_batches, self.trainer.precision]
        return digest_metrics(self.trainer, self.module, roots)

    @contextmanager
    def _following_stops(self) -> Iterator[None]:
        """Send the trainer's validations and checkpoints through `_evaluate` and `_save` in this block."""
        trainer = self.trainer
        validation = trainer.fit_loop.epoch_loop.val_loop
        own_run = validation.run
        own_save = trainer.save_checkpoint

        def list_datasets() -> list[Any]:
            validation.setup_data()
            return [loader.dataset for loader in tree_leaves(trainer.val_dataloaders) if hasattr(loader, "dataset")]

        def run() -> Any:
            return self._part_ends.evaluate(
                own_run, recording_validation(validation), partial(repeat_validation, validation), list_datasets
            )

        def save(filepath: Any, *args: Any, **kwargs: Any) -> None:
            is_last = trainer.should_stop and trainer.fit_loop._can_stop_early
            self._part_ends.save(lambda: own_save(filepath, *args, **kwargs), self.locate_checkpoint(filepath), is_last)
            if self._part_ends.history.is_skipped:
                reserved.add(str(filepath))

        with (
            reserving_names(self.library, trainer) as reserved,
            assigning(validation, run=run),
            assigning(trainer, save_checkpoint=save),
        ):
            yield

    @contextmanager
    def _printing_metrics(self) -> Iterator[None]:
        """Print the metrics that Lightning's progress bar would show after the validation in this block."""
        yield
        trainer = self.trainer
        metrics = [f"{name}={value:.4g}" for name, value in trainer.progress_bar_metrics.items()]
        if metrics and not trainer.sanity_checking:
            print_line(f"Epoch {trainer.current_epoch}: {', '.join(metrics)}", is_prose=False)

    @contextmanager
    def _aligning(self, stage: str) -> Iterator[None]:
        """Begin a ``stage`` of this epoch with the dry run's random numbers, whatever the hooks have drawn."""
        self._streams.align((stage, self._running.current_epoch))
        yield

    @property
    def _has_sanity_check(self) -> bool:
        return bool(self._sanity_steps) and self.checkpoint is None

    def _take_sanity_draws(self) -> None:
        """Advance the generators that validation shares with training. Lightning resets only the global ones."""
        shared = self._list_data_generators()
        if shared and self._has_sanity_check:
            with self._streams.anticipating(shared), self.library.utilities.seed.isolate_rng():
                loaders = self._list_evaluation_loaders(is_first=True)
                limit = None if self._sanity_steps == math.inf else self._sanity_steps
                draw_as_evaluation([EvaluationLoader(evaluated.loader, limit) for evaluated in loaders], shared)

    @contextmanager
    def _checking_sanity(self) -> Iterator[None]:
        """Undo what the sanity check draws from the script's stream. Lightning does so only for the loop's."""
        self._take_sanity_draws()
        with self._streams.of_script(), self.library.utilities.seed.isolate_rng():
            yield

    @property
    def _is_loss_estimated(self) -> bool:
        """Whether the running loop's loss is not that of its batch. The comparison's always is."""
        is_accumulating = self._running.accumulate_grad_batches > 1
        return self._guard.is_watching and (is_accumulating or not self._has_batch_losses)

    def _hide_from_wrapper(self, loss: Tensor, method: str) -> Tensor:
        """Let a wrapper of the module's ``method`` decide nothing by a loss that is not its batch's."""
        return BatchLoss.hide(loss) if self._is_loss_estimated and self._wrappers.is_replaced(method) else loss

    @contextmanager
    def _following_wrappers(self) -> Iterator[None]:
        """Check the methods that hooks have replaced, after the last hook before each batch and while they run."""
        strategy = self._running.strategy
        own_batch_start = strategy.on_train_batch_start
        own_step = strategy.training_step
        own_backward = strategy.precision_plugin.backward
        name = f"{type(self.module).__name__}.training_step"

        def on_train_batch_start(batch: Any, index: int) -> Any:
            self._validate_wrappers(partial(self._run_update, batch, index))
            return own_batch_start(batch, index)

        def training_step(*args: Any, **kwargs: Any) -> Any:
            if not self._wrappers.is_replaced("training_step"):
                return own_step(*args, **kwargs)
            with refusing_unknown_comparisons(name):
                output = own_step(*args, **kwargs)
            loss = reveal_loss(_loss_in(output), name)
            return {**output, "loss": loss} if isinstance(output, Mapping) else loss

        def backward(loss: Tensor, *args: Any, **kwargs: Any) -> None:
            own_backward(self._hide_from_wrapper(loss, "backward"), *args, **kwargs)

        with (
            assigning(strategy, on_train_batch_start=on_train_batch_start, training_step=training_step),
            assigning(strategy.precision_plugin, backward=backward),
        ):
            yield

    def _run_update(self, batch: Any, index: int) -> Tensor:
        """Make one update of a copy of a batch, without hooks and logging, and return its loss."""
        trainer = self._running
        strategy = trainer.strategy
        arguments = trainer.fit_loop.epoch_loop._build_kwargs(OrderedDict(), copy.deepcopy(batch), index)
        losses = []

        def closure() -> Tensor:
            losses.append(_loss_in(strategy.training_step(*arguments.values())))
            strategy.precision_plugin.backward(losses[-1] / trainer.accumulate_grad_batches, self.module, None)
            return losses[-1]

        def step_optimizer(optimizer: Any, closure: Callable[[], Tensor], **kwargs: Any) -> Any:
            return optimizer.step(closure=closure, **kwargs)

        with self._without_logging(), assigning(strategy, optimizer_step=step_optimizer):
            self.module.optimizer_step(trainer.current_epoch, index, strategy._lightning_optimizers[0], closure)
            for scheduler in self._list_schedulers():
                self.module.lr_scheduler_step(scheduler, None)
        return torch.tensor([loss.item() for loss in losses])

    def _surround_batch_end(self, owner: Any, position: int) -> AbstractContextManager[None]:
        """Give ``on_train_batch_end`` only the loss of the step's outputs, which are its argument at a ``position``."""
        hook = owner.on_train_batch_end

        def end_batch(*args: Any) -> None:
            estimated = ["loss"] if self._is_loss_estimated else []
            outputs = IncompleteLogs(args[position], self._output_names, estimated_names=estimated)
            try:
                hook(*args[:position], outputs, *args[position + 1 :])
            finally:
                if outputs.asked_names:
                    raise UnsupportedTrainer(
                        f"{type(owner).__name__}.on_train_batch_end reads the step's output "
                        f"{min(outputs.asked_names)}, but training_step runs in the task, and only its loss comes "
                        "back: remove the hook, or compute its metrics in validation_step"
                    )

        return assigning(owner, on_train_batch_end=end_batch)

    def _surround_backward(self, callback: Any) -> AbstractContextManager[None]:
        """Let ``on_before_backward`` decide nothing by a loss that is not its batch's."""
        hook = callback.on_before_backward

        def begin_backward(trainer: Any, module: Any, loss: Tensor) -> None:
            hook(trainer, module, BatchLoss.hide(loss) if self._is_loss_estimated else loss)

        return assigning(callback, on_before_backward=begin_backward)

    def _copy_created(self) -> dict[str, Any]:
        """Copy the attributes that the module has gained since it was passed."""
        names = vars(self.module).keys() - self._attribute_names - set(dir(type(self.module)))
        return _copy_containers({name: vars(self.module)[name] for name in names})

    def _surround_callbacks(self, stack: ExitStack, callbacks: Sequence[Any]) -> None:
        for callback in callbacks:
            if is_kind(self.library, callback, ["ModelCheckpoint"]):
                stack.enter_context(saving_between_parts(callback, self._part_ends.is_within_part))
            for hook in list_overridden(callback, self.library.Callback, ("on_", "setup")):
                is_users_code = is_users_hook(callback, hook)
                stack.enter_context(self._hooks.surround(callback, hook))
                if is_users_code and hook == "on_train_batch_end":
                    stack.enter_context(self._surround_batch_end(callback, position=2))
                if is_users_code and hook == "on_before_backward":
                    stack.enter_context(self._surround_backward(callback))

    def _configuring(self, stack: ExitStack, is_quiet: bool) -> Callable[[], Any]:
        """Wrap ``configure_optimizers``, so that every run has the same optimizer, from the start of its schedule."""
        users_configure = self.module.configure_optimizers
        passed_callbacks = list(self._running.callbacks)

        def configure_optimizers() -> Any:
            if not is_quiet:
                added = [callback for callback in self.trainer.callbacks if callback not in passed_callbacks]
                self._surround_callbacks(stack, added)  # by configure_callbacks
                self._validate_configuration(users_configure)
            if self._configured is None:
                with refusing_new_parameter_hooks(self.module, "configure_optimizers"):
                    self._configured = users_configure()
                self._configuration = _describe_configuration(self._configured)
            components = tree_leaves(self._configured)
            optimizers = {component for component in components if isinstance(component, torch.optim.Optimizer)}
            if len(optimizers) != 1:
                raise UnsupportedTrainer(f"configure_optimizers must return one optimizer, got {len(optimizers)}")
            if any(isinstance(component, torch.optim.lr_scheduler.ReduceLROnPlateau) for component in components):
                raise UnsupportedTrainer(
                    "ReduceLROnPlateau follows a metric, but learning rates must be known in advance; use a schedule "
                    "such as CosineAnnealingLR"
                )
            if is_quiet:
                stack.enter_context(PythonState([self._configured]).restoring())
            stack.enter_context(self._watching(optimizers.pop(), is_quiet))
            return self._configured

        return configure_optimizers

    def _validate_configuration(self, configure_optimizers: Callable[[], Any]) -> None:
        """Refuse a callback whose ``setup`` would have led to another optimizer than the dry run's."""
        base = self.library.Callback
        users_callbacks = [callback for callback in self.trainer.callbacks if is_users(type(callback).__module__)]
        if any(list_overridden(callback, base, "setup") for callback in users_callbacks):
            with keeping_variables([self.module]):
                configuration = _describe_configuration(configure_optimizers())
            if configuration != self._configuration:
                raise UnsupportedTrainer(
                    "a callback's setup changes what configure_optimizers returns; set the value before the call"
                )

    @contextmanager
    def _quiet(self) -> Iterator[Any]:
        """Yield a copy of the trainer that only trains, in float32 on the CPU. Restore the module afterwards."""
        module = self.module
        library = self.library
        callbacks = self._list_callbacks()
        trainer = self._copy(self.trainer)
        of_loop = [callback for callback in callbacks if is_kind(library, callback, OF_THE_LOOP)]
        trainer.callbacks = [*of_loop, self._build_watcher(callbacks)]
        trainer.loggers = []
        trainer.num_sanity_val_steps = 0
        trainer._run_sanity_check = self._take_sanity_draws
        trainer.ckpt_path = None  # `find_checkpoint` has read it
        # With a minimum length it would not stop early.
        trainer.fit_loop.min_epochs = 0
        trainer.fit_loop.epoch_loop.min_steps = 0
        trainer.profiler = library.profilers.PassThroughProfiler()
        trainer.strategy._root_device = torch.device("cpu")
        trainer.strategy.accelerator = library.accelerators.CPUAccelerator()
        trainer.strategy.precision_plugin = library.plugins.Precision()
        trainer.fit_loop.epoch_loop.val_loop.run = self._note_validation
        data_modules = [data for data in self.data if isinstance(data, library.LightningDataModule)]
        loaders = tree_leaves([data for data in self.data if not isinstance(data, library.LightningDataModule)])
        with ExitStack() as stack:
            stack.enter_context(keeping_variables([module, *list_data_roots(loaders)]))
            if isinstance(module.hparams, dict):
                stack.callback(restore, module.hparams, dict(module.hparams))
            # What a data module's setup() creates stays, since the traced loss may read it.
            trainer.callbacks[-1].on_fit_start = lambda *_: stack.enter_context(keeping_variables(data_modules))
            stack.enter_context(assigning(module, configure_callbacks=list))
            # These cannot affect the training, and often export, prune or freeze the model.
            stack.enter_context(assigning(module, on_train_end=lambda: None, on_fit_end=lambda: None))
            stack.enter_context(self._without_logging(self._metrics.log_in_hook, self._metrics.log_dict_in_hook))
            stack.enter_context(_silencing(library))
            stack.enter_context(_naming_hooks(module))
            stack.enter_context(self._standing_in(trainer))
            yield trainer

    def _standing_in(self, running: Any) -> AbstractContextManager[None]:
        """Show the ``running`` loop also to hooks that use the script's own variable, and not ``self.trainer``."""
        return aliasing(self.trainer, running, NOT_IN_QUIET_RUNS)

    def _note_validation(self) -> None:
        if self._guard.is_mid_update:
            raise UnsupportedTrainer(
                "a validation falls between the batches of one update, where a task cannot end: make "
                "val_check_interval a multiple of accumulate_grad_batches"
            )
        self._note_read()
        self._note_evaluation()

    def _build_watcher(self, callbacks: Sequence[Any]) -> Any:
        """Return a callback that notes where the user's callbacks, or the module's hooks, may read the weights."""
        library = self.library
        periods = [getattr(callback, "_every_n_train_steps", 0) for callback in callbacks]

        def after_batch(trainer: Any, *_: Any) -> None:
            if any(period and trainer.global_step % period == 0 for period in periods):
                self._note_read()

        last_saves: dict[int, int] = {}  # by a checkpoint's period in epochs

        def after_epoch(trainer: Any, _: Any) -> None:
            self._note_optional_stop()
            for saver in list_savers(library, callbacks):
                period = saver.every_n_epochs
                if saver.save_top_k and period and (trainer.current_epoch + 1) % period == 0:
                    last_saves[period] = self._updates

        watcher = library.Callback()
        watcher.on_train_start = lambda trainer, _: self._metrics.begin_quiet_run(trainer)
        watcher.on_train_batch_end = after_batch
        has_reading_callback = any(reads_each_epoch(library, callback) for callback in callbacks)
        if has_reading_callback or list_overridden(self.module, library.LightningModule, "on_train_epoch_end"):
            watcher.on_train_epoch_end = lambda *_: self._note_read()
        elif any(is_kind(library, callback, ["ModelCheckpoint"]) for callback in callbacks):
            watcher.on_train_epoch_end = after_epoch
            watcher.on_train_end = lambda *_: self._note_last_saves(last_saves.values())
        if any(is_users_hook(owner, "on_train_epoch_start") for owner in (*callbacks, self.module)):
            watcher.on_train_epoch_start = lambda *_: self._note_epoch_start()
        return watcher

    @contextmanager
    def _without_logging(self, log: Any = UNLOGGED, log_dict: Any = UNLOGGED) -> Iterator[None]:
        """Replace the module's ``log`` and ``log_dict``, and turn off its metrics of torchmetrics."""
        with ExitStack() as stack:
            stack.enter_context(assigning(self.module, log=log, log_dict=log_dict, print=UNLOGGED))
            stack.enter_context(assigning(type(self.module), logger=UNLOGGED))
            for layer in self.module.modules():
                if any(kind.__module__.startswith("torchmetrics.") for kind in type(layer).__mro__):
                    update = partial(self._skip_update, layer)
                    compute = _leave_uncomputed(layer)
                    stack.enter_context(assigning(layer, forward=update, update=update, compute=compute))
            yield

    def _skip_update(self, metric: Any, /, *_: Any, **__: Any) -> Any:
        if self._guard.is_digesting:
            self._metrics.note_update(metric)
        return _leave_uncomputed(metric)()

    def _stop(self) -> None:
        self._running.should_stop = True

    def _read_counters(self) -> Counters:
        # Any public number of the module may be a counter of the user's.
        of_module = {
            name: value
            for name, value in vars(self.module).items()
            if type(value) in (int, float, bool) and name != "training" and not name.startswith("_")
        }
        of_trainer = {name: getattr(self._running, name) for name in OF_THE_TRAINER}
        return of_module | self._step_arguments | of_trainer

    @contextmanager
    def _at_position(self, counters: Counters) -> Iterator[None]:
        with (
            assigning(type(self._running), **{name: counters[name] for name in OF_THE_TRAINER}),
            assigning(self, _step_arguments={name: counters[name] for name in self._step_arguments}),
        ):
            yield

    def _read_settings(self) -> Settings:
        trainer = self._running
        configs = trainer.lr_scheduler_configs
        return read_schedules(self._list_schedulers()) | {
            "the interval of the schedule": [(config.interval, config.frequency) for config in configs],
            "the optimizer": "the first one" if trainer.optimizers == [self.optimizer] else "another one",
            "gradient_clip_val": trainer.gradient_clip_val,
            "gradient_clip_algorithm": trainer.gradient_clip_algorithm,
            "accumulate_grad_batches": trainer.accumulate_grad_batches,
            "should_stop": trainer.should_stop and trainer.fit_loop._can_stop_early,
        }

    def _expect_updates(self) -> Expected:
        """It is never certain, since the module may stop the training."""
        remaining = self._running.estimated_stepping_batches - self._running.global_step
        return Expected(int(remaining) if 0 < remaining < float("inf") else None)

    def _read_length(self) -> Length:
        trainer = self._running
        epochs = trainer.current_epoch + 1 if trainer.is_last_batch else trainer.current_epoch
        limits = {
            "max_steps": Limit(trainer.global_step + 1, _as_maximum(trainer.max_steps)),
            "max_epochs": Limit(epochs, _as_maximum(trainer.max_epochs)),
        }
        sizes = read_sizes(self._list_loaders()) | {"the number of batches": trainer.num_training_batches}
        return Length(limits, sizes)

    def _list_stepping_methods(self) -> Iterator[Method]:
        yield self.module, "lr_scheduler_step"
        for component in (*tree_leaves(self._configured), *self._running.strategy._lightning_optimizers):
            if hasattr(component, "step"):
                yield component, "step"

    def _list_roots(self) -> list[Any]:
        return [self.module]

    def _list_loaders(self) -> Sequence[Any]:
        loaders = self._running.train_dataloader
        return tree_leaves(self._keywords.get("train_dataloaders") if loaders is None else loaders)

    def _list_schedulers(self) -> Sequence[Any]:
        return [config.scheduler for config in self._running.lr_scheduler_configs]

    def _find_monitored_loss(self) -> str | None:
        return self._metrics.find_monitored_loss(self._list_callbacks(), self._has_batch_losses)

    def _compute_loss_in_loop(self, batch: Any) -> Tensor:
        metrics = self._metrics
        metrics.begin_step()
        with assigning(self.module, _device=torch.device("cpu")), self._without_logging(metrics.log, metrics.log_dict):
            output = self._own_step(batch, *self._step_arguments.values())
        if isinstance(output, Mapping):
            self._output_names.update(output)
        loss = _loss_in(output)
        if isinstance(loss, Tensor):
            metrics.end_step(loss, self._guard.has_read_values)
        return loss

    def _compute_loss(self, batch: Any, counters: Counters) -> Tensor:
        of_loop = (*self._step_arguments, *OF_THE_TRAINER)
        of_module = {name: value for name, value in counters.items() if name not in of_loop}
        attributes = _copy_containers(self._created or {}) | of_module
        with (
            self._at_position(counters),
            self._standing_in(self._running),
            assigning(self.module, **attributes, _trainer=self._running),
            self._without_logging(),
        ):
            return _loss_in(self.module.training_step(batch, *self._step_arguments.values()))


def _build_trainer(library: Any, steps: int | None, epochs: float | None) -> Any:
    """Return a trainer that only trains, for a module that was passed without one."""
    has_one_length = (steps is None) != (epochs is None)
    if not has_one_length or (epochs or 0) % 1:
        raise UnsupportedTrainer("a LightningModule without a Trainer needs either steps or whole epochs")
    if (length := steps or epochs or 0) <= 0:
        raise UnsupportedTrainer(f"`steps` or `epochs` must be positive, got {length}")
    with _silencing(library):
        return library.Trainer(
            max_steps=steps or -1,
            max_epochs=int(epochs or -1),
            accelerator="cpu",
            logger=False,
            enable_checkpointing=False,
            enable_progress_bar=False,
            enable_model_summary=False,
        )


def _as_maximum(limit: int | None) -> float:
    return math.inf if limit is None or limit == -1 else limit


def _loss_in(output: Any) -> Tensor:
    loss: Tensor | None = output.get("loss") if isinstance(output, Mapping) else output
    if loss is None:
        raise UnsupportedTrainer("training_step returns no loss, but a task cannot skip a step")
    return loss


def _copy_containers(attributes: dict[str, Any]) -> dict[str, Any]:
    """Copy the lists and dictionaries among some attributes, since a step may add to them."""
    return cast(dict[str, Any], tree_map(lambda leaf: leaf, attributes))


def _leave_uncomputed(metric: Any) -> Any:
    """Return what stands in for a metric's ``compute``. A collection keeps its names, which may be monitored."""
    if isinstance(metric, torch.nn.ModuleDict):
        return lambda *_, **__: dict.fromkeys(metric.keys(), UNLOGGED)
    return UNLOGGED


def _describe_configuration(configured: Any) -> list[Any]:
    """Describe what ``configure_optimizers`` has just returned."""
    description: list[Any] = []
    for component in tree_leaves(configured):
        if isinstance(component, torch.optim.Optimizer):
            parameters = [list(map(id, group["params"])) for group in component.param_groups]
            description.append((type(component), parameters, read_options(component)))
        else:
            description.append(read_schedules([component]) if hasattr(component, "state_dict") else component)
    return description


@contextmanager
def _naming_hooks(module: Any) -> Iterator[None]:
    """Name the hook of the module that fails in this block, usually for lack of what ``training_step`` collects."""
    try:
        yield
    except SolventError:
        raise
    except Exception as error:
        frames = (frame for frame, _ in traceback.walk_tb(error.__traceback__) if frame.f_locals.get("self") is module)
        hook = next((frame.f_code.co_name for frame in frames), "")
        if not hook.startswith("on_"):
            raise
        raise UnsupportedTrainer(
            f"{type(module).__name__}.{hook} raised {error!r}. training_step runs in the task, so hooks get none of "
            "its outputs: remove the hook, or compute its metrics in validation_step"
        ) from error


@contextmanager
def _silencing(library: Any) -> Iterator[None]:
    """Hide what Lightning and the module print, which the replay prints again."""
    with ExitStack() as stack:
        for log in map(logging.getLogger, (library.__name__, f"{library.__name__}.utilities.rank_zero")):
            stack.callback(log.setLevel, log.level)
            log.setLevel(logging.ERROR)
        stack.enter_context(warnings.catch_warnings(action="ignore"))
        stack.enter_context(redirect_stdout(io.StringIO()))
        yield

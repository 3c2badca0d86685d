"""The loop of Lightning's ``Trainer.fit``."""

from __future__ import annotations

import copy
import io
import logging
import os
import traceback
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, redirect_stdout
from functools import partial
from typing import Any, cast
from unittest import mock

import torch
from torch import Tensor
from torch.utils._pytree import tree_leaves, tree_map

from solvent.ml.capture.frontends.trainers.callers import find_use_of_weights, is_users, is_users_hook
from solvent.ml.capture.frontends.trainers.checkpoints import saving_between_parts, skipping_first_call
from solvent.ml.capture.frontends.trainers.guards.data_guard import list_data_roots
from solvent.ml.capture.frontends.trainers.guards.transcript import Settings, read_options, read_schedules
from solvent.ml.capture.frontends.trainers.guards.unknown_values import BatchLoss, IncompleteLogs
from solvent.ml.capture.frontends.trainers.keywords import name_arguments
from solvent.ml.capture.frontends.trainers.libraries.logged_metrics import LoggedMetrics, log_as_unknown
from solvent.ml.capture.frontends.trainers.loop import Counters, LibraryLoop, Step, UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.metrics import UNLOGGED
from solvent.ml.capture.frontends.trainers.patching import (
    assigning,
    bind_late,
    list_overridden,
    restore,
    surrounding,
    without_scaling,
)
from solvent.ml.capture.frontends.trainers.variables import keeping_variables
from solvent.ml.capture.trace.python_state import PythonState
from solvent.runtime.errors import SolventError

OF_GRADIENTS = ("backward", "on_before_backward", "on_after_backward", "on_before_optimizer_step")
"""The module's hooks that need the gradients, which stay on the worker."""
OF_THE_LOOP = ("GradientAccumulationScheduler",)
"""The callbacks that are part of the loop itself, and so stay in a quiet run."""
REPORTING = ("ProgressBar", "ModelSummary", "LearningRateMonitor", "DeviceStatsMonitor")
"""The classes of callbacks that never read weights."""
DECIDING = ("ModelCheckpoint", "EarlyStopping")
"""Those that read them, or the validation's metrics, at the end of an epoch or of a validation."""
BETWEEN_PARTS = (
    "on_fit_start", "on_train_start", "on_train_epoch_end", "on_train_end", "on_fit_end", "on_exception",
    "on_validation", "on_sanity_check", "on_test", "on_predict", "on_save_checkpoint", "on_load_checkpoint",
)  # fmt: skip
"""How the events begin that do not bear on the steps. Lightning's own callbacks handle the others to change them."""
PRECISIONS = ("32-true", "16-mixed", "bf16-mixed")
DATA = ("train_dataloaders", "val_dataloaders", "datamodule")
"""The arguments of ``fit`` that hold the user's data."""
OF_THE_TRAINER = ("current_epoch", "global_step")


class LightningLoop(LibraryLoop):
    """The loop of ``trainer.fit(module, **keywords)``. Mutable. ``library`` is Lightning, under either name."""

    def __init__(self, library: Any, trainer: Any, module: Any, keywords: Mapping[str, Any]) -> None:
        super().__init__(module)
        self.library, self.trainer, self.module = library, trainer, module
        self._keywords = keywords
        self.data = [keywords[name] for name in DATA if name in keywords]
        self._running, self._place = trainer, dict[str, int]()
        self._configured: Any = None
        self._configuration: list[Any] = []
        self._own_step = bind_late(module, "training_step")
        self._metrics = LoggedMetrics()
        self._output_names: set[str] = set()
        self._attribute_names = frozenset(vars(module))
        self._created: dict[str, Any] | None = None
        """The attributes that hooks have created by the first batch of the dry run. The traced step needs them too."""
        self.seed = int(os.environ.get("PL_GLOBAL_SEED", 0))  # set by seed_everything

    @classmethod
    def of(
        cls, library: Any, given: Sequence[Any], keywords: Mapping[str, Any], steps: int | None, epochs: float | None
    ) -> LightningLoop:
        """Return the loop of ([trainer,] module, *data). Raises `UnsupportedTrainer`."""
        if isinstance(given[0], library.Trainer):
            if steps is not None or epochs is not None:
                raise UnsupportedTrainer("a Trainer has its own length: set max_steps or max_epochs there")
            if not given[1:] or not isinstance(given[1], library.LightningModule):
                raise UnsupportedTrainer("after Lightning's Trainer, pass what fit() takes: the module and its loader")
            return cls(library, given[0], given[1], name_arguments(given[0], "fit", given[2:], keywords, skipped=1))
        if (steps is None) == (epochs is None) or (epochs or 0) % 1:
            raise UnsupportedTrainer("a LightningModule without a Trainer needs either steps or whole epochs")
        with _silencing(library):
            trainer = library.Trainer(
                max_steps=steps or -1, max_epochs=int(epochs or -1), accelerator="cpu", logger=False,
                enable_checkpointing=False, enable_progress_bar=False, enable_model_summary=False,
            )  # fmt: skip
        return cls(library, trainer, given[0], name_arguments(trainer, "fit", given[1:], keywords, skipped=1))

    def validate(self) -> None:
        trainer, module = self.trainer, self.module
        wrong = [
            f"{type(module).__name__}.{name} needs the gradients, which stay on the worker"
            for name in list_overridden(module, self.library.LightningModule, OF_GRADIENTS)
        ]
        if not module.automatic_optimization:
            wrong.append("automatic_optimization=False is not supported: write the step() function of a task file")
        if trainer.precision not in PRECISIONS:
            wrong.append(f"precision={trainer.precision!r} is not supported: use one of {', '.join(PRECISIONS)}")
        if type(trainer.strategy) is not self.library.strategies.SingleDeviceStrategy:
            wrong.append(f"strategy={type(trainer.strategy).__name__} is not supported: set devices=1")
        if not type(trainer.precision_plugin).__module__.startswith(self.library.__name__):
            wrong.append(f"plugins={type(trainer.precision_plugin).__name__} is not supported")
        if trainer.max_steps == -1 and trainer.max_epochs in (None, -1):
            wrong.append("the length of training must be known in advance: set max_epochs or max_steps, not max_time")
        if getattr(trainer, "_val_check_time_interval", None):
            wrong.append("val_check_interval must count batches, not time")
        wrong += filter(None, map(self._find_objection, self._list_callbacks()))
        if wrong:
            raise UnsupportedTrainer("; ".join(wrong))

    def _list_callbacks(self) -> list[Any]:
        own = self.module.configure_callbacks() or []
        return [*self.trainer.callbacks, *(own if isinstance(own, Sequence) else [own])]

    def _is(self, callback: Any, names: Sequence[str]) -> bool:
        return isinstance(callback, tuple(getattr(self.library.callbacks, name) for name in names))

    def _find_objection(self, callback: Any) -> str | None:
        if self._is(callback, ["Timer"]) or getattr(callback, "_train_time_interval", None):
            return "max_time, Timer and train_time_interval are not supported: count steps or epochs"
        hooks = [hook for hook in self._list_step_hooks(callback) if not is_users_hook(callback, hook)]
        if not hooks:
            return find_use_of_weights(callback, self._list_step_hooks(callback))
        return f"the callback {type(callback).__name__} has {', '.join(hooks)}, but steps run on the network: remove it"

    def _list_step_hooks(self, callback: Any) -> list[str]:
        if self._is(callback, (*OF_THE_LOOP, *REPORTING, *DECIDING)):
            return []
        return [hook for hook in list_overridden(callback, self.library.Callback) if not hook.startswith(BETWEEN_PARTS)]

    def list_local(self) -> dict[str, bool]:
        harmless = (*OF_THE_LOOP, *REPORTING, "ModelCheckpoint")
        own = [one for one in self._list_callbacks() if not self._is(one, harmless) or getattr(one, "monitor", None)]
        return {type(one).__name__: self._is(one, DECIDING) or bool(self._list_step_hooks(one)) for one in own}

    def find_checkpoint(self) -> Any:
        # The quiet runs have no ModelCheckpoint, which knows what "last" and "best" are.
        fitting = self.library.trainer.states.TrainerFn.FITTING
        with assigning(self.trainer.state, fn=fitting):
            return self.trainer._checkpoint_connector._select_ckpt_path(
                fitting, self._keywords.get("ckpt_path"), model_provided=True, model_connected=True
            )

    def prepare_undo(self) -> Callable[[], None]:
        trainer = self.trainer
        held = self._copy(vars(trainer), trainer)
        states = [(one, copy.deepcopy(one.state_dict())) for one in trainer.callbacks if self._is(one, DECIDING)]

        def undo() -> None:
            vars(trainer).update(held)
            for callback, state in states:
                callback.load_state_dict(state)

        return undo

    def _copy(self, value: Any, *kept: Any) -> Any:
        """Copy the trainer or its attributes, but not the user's objects in them."""
        module, trainer = self.module, self.trainer
        shared = (module, *module.parameters(), *self.data, *trainer.callbacks, *trainer.loggers, trainer.profiler)
        return copy.deepcopy(value, {id(one): one for one in (*shared, *kept)})

    def _fit(self, step: Step, is_quiet: bool) -> Any:
        module, own = self.module, self.module.training_step

        def training_step(batch: Any, *index: int) -> Tensor:
            self._place = {"batch_idx": index[0]} if index else {}
            if self._created is None and self._guard.is_watching:
                self._created = self._copy_created()
            loss = step(batch, lambda: _loss_in(own(batch, *index)))
            if not is_quiet:
                self._metrics.replay(module, loss.detach(), self._has_batch_losses)
            return loss

        training_step.__wrapped__ = own  # type: ignore[attr-defined]  # Lightning reads its signature
        with ExitStack() as stack:
            self._running = stack.enter_context(self._quiet()) if is_quiet else self.trainer
            if not is_quiet:
                stack.enter_context(without_scaling(getattr(self.trainer.precision_plugin, "scaler", None)))
                stack.enter_context(surrounding(self.trainer.fit_loop.epoch_loop.val_loop, "run", self._evaluating))
                stack.enter_context(surrounding(self.trainer, "_run_sanity_check", self._checking_sanity))
                stack.enter_context(self._metrics.hiding_updated_metrics())
                stack.enter_context(assigning(module, log=partial(log_as_unknown, module.log)))
                stack.callback(self._metrics.end_replay, self.trainer)
                self._surround_callbacks(stack, self.trainer.callbacks)
            if self._guard.is_watching:
                for name in list_overridden(module, self.library.LightningModule):
                    if is_users_hook(module, name):
                        stack.enter_context(self._surround_own_hook(module, name))
            fit_loop = self._running.fit_loop
            stack.enter_context(surrounding(fit_loop, "setup_data", partial(self._aligning, "data")))
            stack.enter_context(surrounding(fit_loop.epoch_loop, "run", partial(self._aligning, "batches")))
            if list_overridden(module, self.library.LightningModule, "on_train_batch_end"):
                stack.enter_context(self._surround_batch_end(module, position=0))
            configure = self._configuring(stack, is_quiet)
            stack.enter_context(assigning(module, training_step=training_step, configure_optimizers=configure))
            keywords = {name: value for name, value in self._keywords.items() if name != "ckpt_path"}
            if self.checkpoint is not None:
                keywords["ckpt_path"] = self.checkpoint
                if self._is_checkpoint_loaded:
                    stack.enter_context(skipping_first_call(self._running.strategy, "load_model_state_dict"))
            result = self._running.fit(module, **keywords)
            if is_quiet and self._guard.is_watching and self._running.should_stop and not self._updates:
                raise UnsupportedTrainer("a hook sets should_stop before the first update: there is nothing to train")
            return result

    @contextmanager
    def _aligning(self, stage: str) -> Iterator[None]:
        """Begin a ``stage`` of this epoch with the dry run's random numbers, whatever the hooks have drawn."""
        self._streams.align((stage, self._running.current_epoch))
        yield

    @contextmanager
    def _checking_sanity(self) -> Iterator[None]:
        """Lightning undoes what its sanity check draws, but it knows only of the loop's stream."""
        with self._streams.of_script(), self.library.utilities.seed.isolate_rng():
            yield

    @property
    def _is_loss_estimated(self) -> bool:
        """Whether the running loop's loss is not that of its batch. The comparison's always is."""
        is_accumulating = self._running.accumulate_grad_batches > 1
        return self._guard.is_watching and (is_accumulating or not self._has_batch_losses)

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
                        f"{min(outputs.asked_names)}, but training_step runs on the network, and only its loss comes "
                        "back: remove the hook, or compute its metrics in validation_step"
                    )

        return assigning(owner, on_train_batch_end=end_batch)

    def _surround_backward(self, callback: Any) -> AbstractContextManager[None]:
        """Let ``on_before_backward`` decide nothing by a loss that is not its batch's."""
        hook = callback.on_before_backward

        def begin_backward(trainer: Any, module: Any, loss: Tensor) -> None:
            hook(trainer, module, BatchLoss.hide(loss.detach()) if self._is_loss_estimated else loss)

        return assigning(callback, on_before_backward=begin_backward)

    def _copy_created(self) -> dict[str, Any]:
        names = vars(self.module).keys() - self._attribute_names - set(dir(type(self.module)))
        return _copy_containers({name: vars(self.module)[name] for name in names})

    def _surround_callbacks(self, stack: ExitStack, callbacks: Sequence[Any]) -> None:
        for callback in callbacks:
            if self._is(callback, ["ModelCheckpoint"]):
                stack.enter_context(saving_between_parts(callback, lambda: self._updates < self._loaded_updates))
            for hook in list_overridden(callback, self.library.Callback, ("on_", "setup")):
                is_own = is_users_hook(callback, hook)
                stack.enter_context(self._surround_hook(callback, hook))
                if is_own and hook == "on_train_batch_end":
                    stack.enter_context(self._surround_batch_end(callback, position=2))
                if is_own and hook == "on_before_backward":
                    stack.enter_context(self._surround_backward(callback))

    def _configuring(self, stack: ExitStack, is_quiet: bool) -> Callable[[], Any]:
        """Wrap ``configure_optimizers``, so that every run has the same optimizer, from the start of its schedule."""
        own = self.module.configure_optimizers
        passed_callbacks = list(self._running.callbacks)

        def configure_optimizers() -> Any:
            if not is_quiet:
                added = [callback for callback in self.trainer.callbacks if callback not in passed_callbacks]
                self._surround_callbacks(stack, added)  # by configure_callbacks
                self._validate_configuration(own)
            if self._configured is None:
                self._configured = own()
                self._configuration = _describe_configuration(self._configured)
            parts = tree_leaves(self._configured)
            optimizers = {one for one in parts if isinstance(one, torch.optim.Optimizer)}
            if len(optimizers) != 1:
                raise UnsupportedTrainer(f"configure_optimizers must return one optimizer, got {len(optimizers)}")
            if any(isinstance(one, torch.optim.lr_scheduler.ReduceLROnPlateau) for one in parts):
                raise UnsupportedTrainer(
                    "ReduceLROnPlateau follows a metric, but learning rates must be known in advance; use a schedule "
                    "such as CosineAnnealingLR"
                )
            if is_quiet:
                stack.enter_context(PythonState([self._configured]).putting_back())
            stack.enter_context(self._watching(optimizers.pop(), is_quiet))
            return self._configured

        return configure_optimizers

    def _validate_configuration(self, configure_optimizers: Callable[[], Any]) -> None:
        """Refuse a callback whose ``setup`` would have led to another optimizer than the dry run's."""
        base = self.library.Callback
        own = [callback for callback in self.trainer.callbacks if is_users(type(callback).__module__)]
        if any(list_overridden(callback, base, "setup") for callback in own):
            with keeping_variables([self.module]):
                configuration = _describe_configuration(configure_optimizers())
            if configuration != self._configuration:
                raise UnsupportedTrainer(
                    "a callback's setup changes what configure_optimizers returns; set the value before the call"
                )

    @contextmanager
    def _quiet(self) -> Iterator[Any]:
        """Yield a copy of the trainer that only trains, in float32 on the CPU. Restore the module afterwards."""
        module, library, callbacks = self.module, self.library, self._list_callbacks()
        trainer = self._copy(self.trainer)
        trainer.callbacks = [*(one for one in callbacks if self._is(one, OF_THE_LOOP)), self._watch(callbacks)]
        trainer.loggers, trainer.num_sanity_val_steps = [], 0
        trainer.ckpt_path = None  # `find_checkpoint` has read it
        trainer.fit_loop.min_epochs = trainer.fit_loop.epoch_loop.min_steps = 0  # or it would not stop early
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
            yield trainer

    def _note_validation(self) -> None:
        if self._guard.is_mid_update:
            raise UnsupportedTrainer(
                "a validation falls between the batches of one update, where a task cannot end: make "
                "val_check_interval a multiple of accumulate_grad_batches"
            )
        self._note_read()

    def _watch(self, callbacks: Sequence[Any]) -> Any:
        """Return a callback that notes where the user's callbacks, or the module's hooks, may read the weights."""
        watcher, base = self.library.Callback(), self.library.LightningModule
        periods = [one._every_n_train_steps for one in callbacks if getattr(one, "_every_n_train_steps", 0)]

        def after_batch(trainer: Any, *_: Any) -> None:
            if any(trainer.global_step % period == 0 for period in periods):
                self._note_read()

        watcher.on_train_batch_end = after_batch
        if any(map(self._reads_epochs, callbacks)) or list_overridden(self.module, base, "on_train_epoch_end"):
            watcher.on_train_epoch_end = lambda *_: self._note_read()
        return watcher

    def _reads_epochs(self, callback: Any) -> bool:
        if self._is(callback, ["ModelCheckpoint"]):  # by default it keeps only the last
            return bool(callback.every_n_epochs) and (callback.monitor is not None or callback.save_top_k not in (0, 1))
        is_known = self._is(callback, (*OF_THE_LOOP, *REPORTING))
        return not is_known and bool(list_overridden(callback, self.library.Callback, "on_train_epoch_end"))

    @contextmanager
    def _without_logging(self, log: Any = UNLOGGED, log_dict: Any = UNLOGGED) -> Iterator[None]:
        """Replace the module's ``log`` and ``log_dict``, and turn off its metrics of torchmetrics."""
        with ExitStack() as stack:
            stack.enter_context(assigning(self.module, log=log, log_dict=log_dict, print=UNLOGGED))
            stack.enter_context(mock.patch.object(type(self.module), "logger", UNLOGGED))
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
        own = {name: one for name, one in vars(self.module).items() if type(one) in (int, float, bool)}
        own = {name: one for name, one in own.items() if name != "training" and not name.startswith("_")}
        return own | self._place | {name: getattr(self._running, name) for name in OF_THE_TRAINER}

    @contextmanager
    def _at_position(self, counters: Counters) -> Iterator[None]:
        with (
            mock.patch.multiple(type(self._running), **{name: counters[name] for name in OF_THE_TRAINER}),
            assigning(self, _place={name: counters[name] for name in self._place}),
        ):
            yield

    def _read_settings(self) -> Settings:
        trainer = self._running
        configs = trainer.lr_scheduler_configs
        return read_schedules(config.scheduler for config in configs) | {
            "the interval of the schedule": [(config.interval, config.frequency) for config in configs],
            "the optimizer": "the first one" if trainer.optimizers == [self.optimizer] else "another one",
            "gradient_clip_val": trainer.gradient_clip_val,
            "gradient_clip_algorithm": trainer.gradient_clip_algorithm,
            "accumulate_grad_batches": trainer.accumulate_grad_batches,
            "should_stop": trainer.should_stop and trainer.fit_loop._can_stop_early,
        }

    def _list_roots(self) -> list[Any]:
        return [self.module]

    def _list_loaders(self) -> Sequence[Any]:
        loaders = self._running.train_dataloader
        return tree_leaves(self._keywords.get("train_dataloaders") if loaders is None else loaders)

    def _find_monitored_loss(self) -> str | None:
        return self._metrics.find_monitored_loss(self._list_callbacks(), self._has_batch_losses)

    def _compute_loss_in_loop(self, batch: Any) -> Tensor:
        metrics = self._metrics
        metrics.begin_step()
        with assigning(self.module, _device=torch.device("cpu")), self._without_logging(metrics.log, metrics.log_dict):
            output = self._own_step(batch, *self._place.values())
        self._output_names.update(output if isinstance(output, Mapping) else ())
        loss = _loss_in(output)
        if isinstance(loss, Tensor):
            metrics.end_step(loss, self._guard.has_read_values)
        return loss

    def _compute_loss(self, batch: Any, counters: Counters) -> Tensor:
        own = {name: one for name, one in counters.items() if name not in (*self._place, *OF_THE_TRAINER)}
        own = _copy_containers(self._created or {}) | own
        with (
            self._at_position(counters),
            assigning(self.module, **own, _trainer=self._running),
            self._without_logging(),
        ):
            return _loss_in(self.module.training_step(batch, *self._place.values()))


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
    for part in tree_leaves(configured):
        if isinstance(part, torch.optim.Optimizer):
            parameters = [list(map(id, group["params"])) for group in part.param_groups]
            description.append((type(part), parameters, read_options(part)))
        else:
            description.append(read_schedules([part]) if hasattr(part, "state_dict") else part)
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
            f"{type(module).__name__}.{hook} raised {error!r}. training_step runs on the network, so hooks get none of "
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

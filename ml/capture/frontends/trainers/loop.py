"""`LibraryLoop`: a library's own training loop, run with something else in place of its loss.

Nothing of the loop is reimplemented. It runs three times:

1. The *dry run* leaves out the arithmetic, callbacks, logging and saving. It observes the batches, the factor of each
   loss, the clipping and the learning rates.
2. The comparison runs its first updates as they are, again without side effects.
3. The *replay* has all side effects, and takes its losses and weights from the network.

A `Guard` watches the dry run and the replay, and refuses any update that is not the task's.
"""

from __future__ import annotations

import math
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn
from torch._subclasses.fake_tensor import is_fake

from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.data_dependent.idle_branches import refuse_idle_branches
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.capture.frontends.trainers.callers import EVALUATED_BATCH, TRAINED_BATCH, is_users, is_users_hook
from solvent.ml.capture.frontends.trainers.checkpoints import loading_only_options
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer as UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.guards.comparisons import (
    handling_conditions,
    untraced,
    warning_of_unknown_comparisons,
)
from solvent.ml.capture.frontends.trainers.guards.data_guard import describe_fields, find_other_field, list_data_roots
from solvent.ml.capture.frontends.trainers.guards.gradient_hooks import keeping_parameter_hooks, make_loss
from solvent.ml.capture.frontends.trainers.guards.guard import Guard
from solvent.ml.capture.frontends.trainers.guards.length_guard import Length
from solvent.ml.capture.frontends.trainers.guards.optimizer_options import (
    Options,
    read_fixed_options,
    validate_optimizer,
    validate_restored_options,
    validate_unchanged_options,
)
from solvent.ml.capture.frontends.trainers.guards.transcript import Settings, read_options, read_schedules
from solvent.ml.capture.frontends.trainers.guards.weight_guard import LoadUpdate, OnStartRead
from solvent.ml.capture.frontends.trainers.guards.wrapper_guard import Method, WrapperGuard
from solvent.ml.capture.frontends.trainers.long_loops import validate_last_update
from solvent.ml.capture.frontends.trainers.nesting import flatten, nest
from solvent.ml.capture.frontends.trainers.patching import surrounding
from solvent.ml.capture.frontends.trainers.random_streams import RandomStreams
from solvent.ml.capture.frontends.trainers.recorded_draws import recording_draws, repeating_draws
from solvent.ml.capture.frontends.trainers.stop_history import Evaluation, KeepPolicy, MetricTables, StopHistory
from solvent.ml.capture.frontends.trainers.variables import HOOK_TABLES, keeping_generators
from solvent.ml.capture.host.garbage import collecting_only_new_objects
from solvent.ml.capture.optim.accumulation import MicroSteps
from solvent.ml.capture.release_0_5 import Quirk
from solvent.ml.capture.trace.program_size import may_be_too_long
from solvent.ml.capture.user_step.devices import computing_on_cpu, on_cpu
from solvent.ml.capture.user_step.side_effects import TraceableSideEffects
from solvent.ml.capture.user_step.unrolling import SequenceLoop, unrolling
from solvent.ml.patching import assigning, restore
from solvent.ml.progress import stage
from solvent.ml.samples.forecast import Expected
from solvent.ml.samples.recording import Recorder, Recording, seeded
from solvent.user_warnings import warn_user

Step = Callable[[Any, Callable[[], Tensor]], Tensor]
"""What stands in for the loss. It gets the batch, and a function that computes the library's own loss of it."""
Advance = Callable[[int], Sequence[float]]
"""Trains up to an update, loads the weights, and returns the loss of each update since the last call."""
BeforeSave = Callable[[Path | None], None]
"""Is told where the library is about to save a checkpoint; None if that leaves this machine."""
Counters = Mapping[str, Any]
"""By name, the values that a loss could read and that change in the course of training, such as the epoch."""
STOPPED = (
    "a callback stopped training after update {asked}, in the middle of a task that trains up to update {trained}: "
    "stop at an evaluation or at the end of an epoch, or set the number of steps"
)


@dataclass
class _Observations:
    """What a dry run has observed besides the batches. Mutable."""

    first_batch: Any = None
    modes: list[bool] = field(default_factory=list)
    """For each layer, whether the loop has it in training mode."""
    counters: list[Counters] = field(default_factory=list)
    """The counters at each batch."""
    clip_norms: set[float | None] = field(default_factory=set)
    clip_norm: float | None = None
    """The norm to which the current update clips its gradients."""
    options: list[Options] = field(default_factory=list)
    """For each parameter group, the options at the first update that no schedule may change."""
    weights: list[float] = field(default_factory=list)
    """For each update, the sum of the factors of its losses."""
    loops: set[SequenceLoop] = field(default_factory=set)
    """The recurrent layers and CTC losses of the current batch."""
    is_cut_short: bool = False
    """Whether the dry run has stopped early, since its loops may be too long for a program."""


class LibraryLoop(ABC):
    """A trainer's loop. Mutable: `record` sets ``optimizer`` and `stops`.

    ``model`` has the tensors of the task, under the user's names.
    """

    model: nn.Module
    optimizer: torch.optim.Optimizer
    stop_setting: str
    """The library's setting that makes the loop stop every few updates, as messages name it."""
    seed = 0
    """The seed of the batches, unless `record` is given one."""
    order_seed: int | None = None
    """The seed of a sampler that starts each call with the same order, if that is not ``seed``."""
    checkpoint: Any = None
    """The checkpoint that each run resumes from. `load_checkpoint` sets it. Updates are counted from there."""
    _is_checkpoint_loaded = False
    _loaded_updates = 0
    """In the replay, the last update of the latest part."""
    _has_batch_losses = True
    """Whether the task's losses are those of single batches. `record` finds that out."""
    monitored_loss: str | None = None
    """The name under which a callback decides by the training loss, which must then be known for every update."""

    def __init__(self, model: nn.Module) -> None:
        self.model = model
        self.label = type(model).__name__
        self.warn_of_difference: Callable[[str], None] = warn_user
        """Is told why the replay may not be the library's own training."""
        self._updates = 0
        """The number of updates that the running loop has made."""
        self._reads: set[int] = set()
        """The updates after which the loop reads the weights, or gets them anyway."""
        self.optional_stops: set[int] = set()
        """The updates after which the loop saves a checkpoint only if a part ends there anyway."""
        self._epoch_starts: set[int] = set()
        """The updates after which an epoch begins with a hook of the user's."""
        self._last_update = 0
        """Of the recorded training; 0 until that is recorded. Later runs add no stops, since they may end early."""
        self._observed = _Observations()
        self._after_update: Callable[[], None] = lambda: None
        self._guard = Guard(model, self._list_roots, self._list_loaders, self._list_schedulers)
        self._streams = RandomStreams()
        self._before_save: BeforeSave = lambda _: None
        self._before_end: Callable[[], None] = lambda: None
        self._history = StopHistory()
        self._is_evaluating = False
        self._wrappers = WrapperGuard(self._list_stepping_methods)
        self._latest_loss = 1.0
        self._warned_hooks: set[str] = set()
        """The hooks of the running loop that have compared an unknown value."""

    @property
    def stops(self) -> tuple[int, ...]:
        """The updates that end a part: the last, and those after which the loop may read or change the weights."""
        return self._list_stops(self._last_update)

    def end_parts_at(self, updates: Iterable[int]) -> None:
        """Add to the `stops` of the latest recording, for a run that has more parts than the loop needs."""
        self._reads.update(updates)

    # -- What each library supplies -----------------------------------------------------------------------------------

    @abstractmethod
    def validate(self) -> None:
        """Raise `UnsupportedTrainer` for an argument or callback that is neither honoured nor harmless."""

    @abstractmethod
    def list_local(self) -> dict[str, bool]:
        """Name what only `replay` honours, each with whether it decides which weights are the result."""

    @abstractmethod
    def may_intervene(self) -> bool:
        """Return whether a callback or hook may stop or change the training, or keep earlier weights than the last."""

    def may_alter_model(self) -> bool:
        """Return whether `replay` may run code of the user's that changes a layer or setting, such as at its end."""
        return True

    @abstractmethod
    def read_keep_policy(self) -> KeepPolicy:
        """Return which checkpoints the trainer keeps. Not for a running loop."""

    @abstractmethod
    def _list_best_checkpoints(self) -> list[Path]:
        """Return the checkpoints that the running loop keeps for their metrics."""

    @abstractmethod
    def find_checkpoint(self) -> Any:
        """Return the checkpoint that the library's own call would resume from, or None."""

    @abstractmethod
    def locate_checkpoint(self, checkpoint: Any) -> Path | None:
        """Return the file or folder of a result of `find_checkpoint`, if it is on this machine."""

    @abstractmethod
    def prepare_undo(self) -> Callable[[], None]:
        """Return a function that resets the trainer's progress to what it is now, for after a `replay` that fails."""

    @abstractmethod
    def _fit(self, step: Step, is_quiet: bool) -> Any:
        """Run the loop with ``step`` as its loss and in `_watching`. A quiet run leaves the trainer as it was."""

    @abstractmethod
    def _stop(self) -> None:
        """Make the running loop end after this update."""

    @abstractmethod
    def _read_counters(self) -> Counters:
        """Return the counters of the running loop; none if the loss is known to read none."""

    @abstractmethod
    def _at_position(self, counters: Counters) -> AbstractContextManager[Any]:
        """Give the running loop the step and the epoch of some counters, in this block."""

    @abstractmethod
    def _compute_loss(self, batch: Any, counters: Counters) -> Tensor:
        """Compute the library's own loss outside of its loop, without logging."""

    @abstractmethod
    def _compute_loss_in_loop(self, batch: Any) -> Tensor:
        """Compute the loss as the running loop would now, without logging. The guard calls this on placeholders."""

    @abstractmethod
    def _read_settings(self) -> Settings:
        """Return the running loop's settings that decide about later updates, such as the state of its schedule."""

    @abstractmethod
    def _read_length(self) -> Length:
        """Return what decides where the running loop ends."""

    @abstractmethod
    def _list_stepping_methods(self) -> Iterable[Method]:
        """Return the methods by which the running loop steps its optimizer and its schedulers."""

    @abstractmethod
    def _list_roots(self) -> list[Any]:
        """Return the objects from which the variables of the user's loss and hooks can be reached."""

    @abstractmethod
    def _list_loaders(self) -> Sequence[Any]:
        """Return the running loop's loaders of training data."""

    @abstractmethod
    def _list_schedulers(self) -> Sequence[Any]:
        """Return the running loop's learning-rate schedulers."""

    def _find_monitored_loss(self) -> str | None:
        """Return the value of ``monitored_loss``, or raise `UnsupportedTrainer` for a metric that is not known."""
        return None

    def _expect_updates(self) -> Expected:
        """Return how many updates the running loop has yet to make."""
        return Expected()

    def _observing(self) -> AbstractContextManager[Any]:
        """Return a context with what else the dry run has to observe or refuse in this library."""
        return nullcontext()

    def _placing_model(self) -> AbstractContextManager[Any]:
        """Return a context that moves the model as the replay would. The guard must see the tensors that result."""
        return nullcontext()

    @contextmanager
    def _watching(self, optimizer: torch.optim.Optimizer, is_quiet: bool) -> Iterator[None]:
        """Count the updates of the loop's optimizer in this block, and restore its options after a quiet run."""
        self.optimizer = optimizer
        validate_optimizer(optimizer)

        def count(*_: Any) -> None:
            if self._wrappers.is_rehearsing:
                self._wrappers.note("the optimizer's step", (read_options(optimizer), self._guard.has_all_gradients))
                return
            self._updates += 1
            self._after_update()

        with ExitStack() as stack:
            if is_quiet:
                for table in (vars(optimizer), *optimizer.param_groups):
                    stack.callback(restore, table, dict(table))
            if self._is_checkpoint_loaded:
                stack.enter_context(loading_only_options(optimizer))
            stack.enter_context(optimizer.register_step_post_hook(count))
            yield

    def _validate_wrappers(self, run_update: Callable[[], Tensor]) -> None:
        """Before a batch: refuse a replaced method that changes the update, unless its part is paid already.

        :param run_update: makes one update by the loop's methods, without hooks, and returns the loss to log.
        """
        wrappers = self._wrappers
        names = wrappers.names
        if not names:
            return
        self._guard.note_users_code()
        if not self._guard.may_rehearse:
            return

        def rehearse() -> None:
            with self._guard.rehearsing(f"the replacement of {names}", self.optimizer, wrappers.list_functions()):
                wrappers.note("the loss", run_update().tolist())
                wrappers.note("the learning rate schedule", read_schedules(self._list_schedulers()))
                wrappers.note("the optimizer's options", read_options(self.optimizer))

        wrappers.validate(rehearse)

    def _take_step(self, step: Step, batch: Any, compute_loss: Callable[[], Tensor]) -> Tensor:
        """Return what ``step`` gives for a batch; in a rehearsal, the latest loss again."""
        if self._wrappers.is_rehearsing:
            self._wrappers.note("the inputs of the loss", describe_fields(flatten(batch)))
            return self._as_loss(self._latest_loss, partial(self._wrappers.note, "the gradient of the loss"))
        with untraced():
            return step(batch, compute_loss)

    def _note_read(self) -> None:
        """Note that the running loop reads the weights now."""
        if not self._last_update:
            self._reads.add(self._updates)

    def _note_optional_stop(self) -> None:
        """Note that the running loop would save the weights now, if it had them."""
        if not self._last_update:
            self.optional_stops.add(self._updates)

    def _note_epoch_start(self) -> None:
        """Note that the running loop begins an epoch with a hook of the user's."""
        if not self._last_update:
            self._epoch_starts.add(self._updates)

    @contextmanager
    def _evaluating(self) -> Iterator[None]:
        """Run an evaluation of the replay. It may share a collator with training, but not its random numbers."""
        data_roots = list_data_roots(self._list_loaders())
        with (
            self._guard.evaluating(),
            self._streams.of_script(),
            keeping_generators(data_roots) as generators,
            self._streams.borrowing(generators),
            self._following_seeds("the evaluation"),
        ):
            yield

    @property
    def _is_at_stop(self) -> bool:
        """Whether the replay has just made the last update of a part."""
        return 0 < self._updates == self._loaded_updates

    def _evaluate(
        self,
        evaluate: Callable[[], Any],
        recording: AbstractContextManager[MetricTables],
        repeat: Callable[[MetricTables], Any],
    ) -> Any:
        """Run the library's evaluation within ``recording``, or ``repeat`` what that has yielded in an earlier call."""
        if self._is_at_stop and self._guard.is_in_hook:
            self._guard.read_stop()
        if not self._is_at_stop or self._guard.is_in_hook or self._is_evaluating:
            return evaluate()
        recalled = self._history.recall_evaluation()
        if recalled is not None:
            with repeating_draws(self._streams.borrowed, recalled.draws):
                return repeat(recalled.tables)

        self._guard.load_skipped()
        with (
            assigning(self, _is_evaluating=True),
            recording as tables,
            recording_draws(self._streams.borrowed) as draws,
        ):
            result = evaluate()
        self._history.note_evaluation(Evaluation(tables, draws))
        return result

    def _save(self, save: Callable[[], None], path: Path | None, is_last: bool, is_uploaded: bool = False) -> None:
        """Let the library save a checkpoint of the replay, unless its stop is skipped.

        :param path: None if it is not on this machine.
        :param is_last: whether the loop ends here, so that the trainer keeps the checkpoint.
        """
        if self._is_at_stop:
            if path is None or self._guard.is_in_hook:
                self._guard.read_stop()
            else:
                if is_last:
                    self._guard.load_skipped()
                self._history.note_checkpoint(path)
            if self._history.is_skipped:
                return
        with self._guard.paused():
            self._before_save(None if is_uploaded else path)
        with self._guard.paused() if self._is_at_stop else nullcontext():
            save()

    @contextmanager
    def _choosing_result(self) -> Iterator[None]:
        """Have the last weights in the model, and the best checkpoints on disk, in this block."""
        if self._is_at_stop:
            self._history.require_written(self._list_best_checkpoints())
            self._guard.load_skipped()
        yield

    @contextmanager
    def _ending(self) -> Iterator[None]:
        """Let the library call the hooks of the end of training in this block, which often export the model."""
        with self._choosing_result(), self._guard.paused():
            self._before_end()
        yield

    def _following_seeds(self, hook: str) -> AbstractContextManager[None]:
        """Have the loop follow a seed that ``hook`` sets in this block.

        A seed before the first update is like one before the call: the batches follow the trainer's own seed.
        """
        return self._streams.following_seeds(hook) if self._updates else nullcontext()

    def _surround_hook(self, callback: Any, hook: str) -> AbstractContextManager[None]:
        """Guard a callback's ``hook`` in this block."""
        name = f"{type(callback).__name__}.{hook}"
        is_users_code = is_users_hook(callback, hook)
        is_of_step = bool(TRAINED_BATCH.search(hook)) and not EVALUATED_BATCH.match(hook)

        @contextmanager
        def calling() -> Iterator[None]:
            with ExitStack() as stack:
                stack.enter_context(self._streams.of_script())
                if is_users_code:
                    self._guard.note_users_code()
                    stack.enter_context(self._wrappers.watching())
                    if not EVALUATED_BATCH.match(hook):
                        stack.enter_context(self._guard.watching_callback(name, is_of_step))
                    stack.enter_context(self._following_seeds(name))
                    stack.enter_context(self._running_hook(name))
                else:  # a library's hook decides by what it compares, also if a hook of the user's calls it
                    stack.enter_context(handling_conditions(None))
                yield

        return surrounding(callback, hook, calling)

    @contextmanager
    def _running_hook(self, name: str) -> Iterator[None]:
        """Let a hook of the user's read the weights and compare unknown values in this block."""

        def warn_once(message: str) -> None:
            if name not in self._warned_hooks:
                self._warned_hooks.add(name)
                self.warn_of_difference(message)

        with self._guard.running_hook(), warning_of_unknown_comparisons(name, warn_once):
            yield

    def _surround_own_hook(self, owner: Any, hook: str) -> AbstractContextManager[None]:
        """Guard a ``hook`` of the module or the trainer in this block. The dry run has seen what it changes."""
        name = f"{type(owner).__name__}.{hook}"
        return surrounding(owner, hook, partial(self._running_hook, name))

    def _run(self, step: Step, after_update: Callable[[], None], is_quiet: bool = True) -> Any:
        """Run the loop once. The guards know this method's frame by its name, which is `callers.ENTRY`."""
        self._updates = 0
        self._latest_loss = 1.0
        self._warned_hooks = set()
        self._after_update = after_update
        with ExitStack() as stack:
            # A GPU's backward pass would run on a thread without the frames and context that the guards read.
            stack.enter_context(torch.autograd.set_multithreading_enabled(False))
            if is_quiet:
                stack.enter_context(_keeping_modes(self.model))
                stack.enter_context(keeping_parameter_hooks(self.model))
                stack.enter_context(seeded(self.seed))  # which restores the script's own stream afterwards
            stack.enter_context(self._streams.of_loop(self.seed, is_quiet))
            return self._fit(step, is_quiet)

    # -- Checkpoints --------------------------------------------------------------------------------------------------

    def load_checkpoint(self, checkpoint: Any) -> dict[str, Any] | None:
        """Have the library load a checkpoint's weights into the model, in a quiet run that ends after one update.

        Returns the ``state_dict`` of the optimizer as the library resumes it, or None if no update is left to train.
        """
        self.validate()
        self.checkpoint = checkpoint
        optimizer_states: list[dict[str, Any]] = []

        def step(*_: Any) -> Tensor:
            optimizer_states.append(self.optimizer.state_dict())
            return self._as_loss(1.0)

        with on_cpu(self.model), torch.enable_grad():
            self._run(step, self._stop)
        self._is_checkpoint_loaded = bool(optimizer_states)
        return optimizer_states[0] if optimizer_states else None

    def finish_without_updates(self) -> Any:
        """Run the library's own call from a checkpoint at the end of the training, and return its result."""

        def refuse(*_: Any) -> Tensor:
            raise UnsupportedTrainer("a callback makes the loop train beyond the checkpoint at its end")

        return self._run(refuse, lambda: None, is_quiet=False)

    # -- The dry run --------------------------------------------------------------------------------------------------

    @collecting_only_new_objects()
    def record(self, seed: int | None = None, order_seed: int | None = None, **settings: Any) -> TrainingConfig:
        """Observe the loop in a dry run, and return the training that it does. The trainer is left as it was.

        :param settings: further fields of `TrainingConfig`.
        :raises UnsupportedTrainer: with the name of what cannot be honoured.
        :raises DataMalformed: if the batches cannot be stored.
        """
        self.validate()
        self.order_seed = order_seed
        if seed is not None:
            self.seed = seed
        with on_cpu(self.model), torch.enable_grad():
            with stage("observing the trainer's loop"):
                recording = self._record(stops_at_long_loops=True)
                if self._observed.is_cut_short:
                    validate_last_update(recording, self.model, self.loss, self.optimizer)
                    recording = self._record()
            if self.checkpoint is None:  # a checkpoint sets the options itself
                validate_restored_options(self.optimizer, self._observed.options, recording)
            self._guard.validate_traced(recording, partial(self.loss, self.model), self._traced_counters)
            if not settings.get("compare", True):  # which has always accepted data that are random without a seed
                self._guard.compares_batches = self._repeats(recording)
        self._observed.weights = [sum(batch.weight for batch in update.batches) for update in recording.updates]
        self._last_update = len(recording.updates)
        if len(self._observed.clip_norms) > 1:
            raise UnsupportedTrainer("the gradient clipping norm changes during training; use one value")
        settings = {"source_file": getattr(sys.modules["__main__"], "__file__", None), **settings}
        (clip_norm,) = self._observed.clip_norms
        config = from_recording(recording, self.model, self.loss, self.optimizer, clip_norm=clip_norm, **settings)
        self.adopt(config)
        return config

    def adopt(self, config: TrainingConfig) -> None:
        """Prepare the replay for the latest recording, as ``config`` arranges it. Raises `UnsupportedTrainer`."""
        arranged = config.arrangement
        assert arranged is not None
        _validate_whole_gradients(self._guard.traced_hooks, arranged.steps)
        has_single_batches = len(arranged.recording.batches) == len(arranged.recording.updates)
        self._has_batch_losses = has_single_batches and not arranged.inexact
        self.monitored_loss = self._find_monitored_loss()

    def _list_stops(self, updates: int) -> tuple[int, ...]:
        epoch_starts = () if Quirk.NO_STOPS_AT_EPOCHS.applies else self._epoch_starts
        return tuple(sorted({updates, *self._reads, *epoch_starts} - {0}))

    def _record(self, stops_at_long_loops: bool = False) -> Recording:
        self._observed = _Observations()
        self._reads = set()
        self.optional_stops = set()
        self._epoch_starts = set()
        self._last_update = 0
        self._guard = Guard(self.model, self._list_roots, self._list_loaders, self._list_schedulers)
        self._streams = RandomStreams()
        self._has_batch_losses = True
        observed = self._observed
        guard = self._guard

        def step(batch: Any, _: Callable[[], Tensor]) -> Tensor:
            counters = self._read_counters()
            if not observed.counters:
                recorder.expect(self._expect_updates())
                observed.first_batch = batch
                observed.modes = [layer.training for layer in self.model.modules()]
                guard.has_users_loss = bool(counters) or _has_users_code(self.model)
            observed.counters.append(counters)
            observed.loops.clear()
            fields = flatten(batch)
            guard.on_batch(fields, self.optimizer, self._read_settings())
            guard.note_length(self._read_length())
            with self._streams.of_script():
                guard.on_loss(fields, self._compute_fields_in_loop, counters)
            return self._as_loss(1.0, partial(end_batch, fields))

        def end_batch(fields: Mapping[str, Any], weight: float) -> None:
            recorder.add(fields, weight)
            guard.on_backward(weight)

        def end_update() -> None:
            recorder.end_update(self.optimizer)
            if not observed.options:
                observed.options = read_fixed_options(self.optimizer)
            validate_unchanged_options(self.optimizer, observed.options)
            guard.on_update(self.optimizer, observed.clip_norm)
            observed.clip_norms.add(observed.clip_norm)
            observed.clip_norm = None
            if observed.is_cut_short:
                self._stop()

        def note_loop(loop: SequenceLoop) -> int:
            observed.loops.add(loop)
            observed.is_cut_short |= stops_at_long_loops and may_be_too_long(observed.loops)
            return loop.length

        with Recorder() as recorder, self._observing(), self._noting_clipping(), unrolling(note_loop):
            with guard.watching_dry_run(lambda: self._list_stops(self._updates)):
                self._run(step, end_update)
            return recorder.finish(self.run_own)

    def _repeats(self, recording: Recording) -> bool:
        """Return whether another quiet run has the recorded batches."""
        batches = iter(recording.batches)
        differences = []

        def step(batch: Any, _: Callable[[], Tensor]) -> Tensor:
            recorded = next(batches, None)
            if recorded is None or find_other_field(flatten(batch), recorded.fields, recording.constants):
                differences.append(self._updates)
                self._stop()
            return self._as_loss(1.0)

        self._run(step, lambda: None)
        return not differences

    def _as_loss(self, value: float, report: Callable[[float], None] = lambda _: None) -> Tensor:
        """Return a number as a loss that reaches no parameter, so that the optimizer's step does nothing.

        :param report: gets the factor that the loop gives the loss.
        """
        return make_loss(value, next(self.model.parameters()).device, report)

    @contextmanager
    def _noting_clipping(self) -> Iterator[None]:
        """Note how the updates in this block clip their gradients. Between updates, a callback may clip its own."""
        with ExitStack() as stack:
            for name, replacement in (("clip_grad_norm_", self._note_clipping), ("clip_grad_value_", _refuse_clipping)):
                clip = partial(self._clip, replacement, getattr(nn.utils, name))
                stack.enter_context(assigning(nn.utils, **{name: clip}))
            yield

    def _clip(self, replacement: Callable[..., Any], original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        clip = replacement if self._guard.is_mid_update else original
        return clip(*args, **kwargs)

    def _note_clipping(self, parameters: Iterable[Tensor], max_norm: float, norm_type: float = 2, **_: Any) -> Tensor:
        self._guard.on_clipping()
        if math.isfinite(max_norm):
            optimized = [parameter for group in self.optimizer.param_groups for parameter in group["params"]]
            trained = _identify_trainable(optimized)
            clipped = _identify_trainable(parameters)
            if trained - clipped:
                raise UnsupportedTrainer(
                    f"gradient clipping (max_grad_norm={max_norm}) leaves out {len(trained - clipped)} of the "
                    f"{len(trained)} tensors that the optimizer trains, as it does with a loss's own weights, and a "
                    "task clips all or none: turn clipping off with max_grad_norm=0"
                )
            if norm_type != 2 or trained != clipped:
                raise UnsupportedTrainer(
                    "gradient clipping (max_grad_norm) must take the 2-norm of exactly the parameters that the "
                    "optimizer trains: freeze the others, or turn clipping off with max_grad_norm=0"
                )
            self._observed.clip_norm = min(float(max_norm), self._observed.clip_norm or math.inf)
        return torch.zeros(())

    # -- The loss -----------------------------------------------------------------------------------------------------

    @property
    def _traced_counters(self) -> Counters:
        """The counters at which the loss is traced: the second batch's, since on the first, code often logs samples."""
        counters = self._observed.counters
        return counters[1] if len(counters) > 1 else counters[0]

    def loss(self, _: nn.Module, fields: Mapping[str, Any]) -> Tensor:
        """Compute the library's own loss of a recorded batch, with each layer in the mode that the loop gives it."""
        is_traced = any(isinstance(value, Tensor) and is_fake(value) for value in fields.values())
        if is_traced:
            _drop_logging_hooks(self.model, [hook for _, hook in self._guard.traced_hooks])
            if self._guard.has_stateful_branch:  # the tracer does not see the variables of a trainer
                refuse_idle_branches()
        with _keeping_modes(self.model), TraceableSideEffects({}) if is_traced else nullcontext():
            for layer, mode in zip(self.model.modules(), self._observed.modes, strict=True):
                layer.training = mode
            batch = nest(fields, self._observed.first_batch)
            with computing_on_cpu(*self._list_roots()):
                return _require_tensor(self._compute_loss(batch, self._traced_counters))

    def _compute_fields_in_loop(self, fields: Mapping[str, Any]) -> Tensor:
        return _require_tensor(self._compute_loss_in_loop(nest(fields, self._observed.first_batch)))

    # -- The user's own loop ------------------------------------------------------------------------------------------

    def run_own(
        self,
        updates: int,
        after_update: Callable[[float], None],
        around: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        """Train the model for the first ``updates`` of the loop itself, and report the loss after each."""
        losses: list[float] = []

        def step(_: Any, compute_loss: Callable[[], Tensor]) -> Tensor:
            # Each batch has its own seed, or dropout would draw from the stream that shuffles the batches.
            batch_seed = self.seed + 1 + self._updates + len(losses) * updates
            with seeded(batch_seed), around():
                loss = compute_loss()
            value = float(loss.detach().sum())
            return _with_weight(loss, lambda weight: losses.append(weight * value))

        def end_update() -> None:
            after_update(sum(losses))
            losses.clear()
            if self._updates >= updates:
                self._stop()

        with torch.enable_grad():
            self._run(step, end_update)

    # -- The replay ---------------------------------------------------------------------------------------------------

    def replay(
        self,
        advance: Advance,
        before_save: BeforeSave = lambda _: None,
        before_end: Callable[[], None] = lambda: None,
        load_update: LoadUpdate | None = None,
        on_start_read: OnStartRead = lambda *_: None,
        history: StopHistory | None = None,
    ) -> Any:
        """Run the loop with its callbacks, logging, evaluation and saving, and return what the library returns.

        ``advance`` is called for each of ``stops`` that the loop reaches, before the updates that lead to it.
        ``before_end`` is called after the last update, before the hooks of the end of training.
        ``load_update`` is called if a hook reads the weights within a part, and then again for the part's end.
        ``on_start_read`` is called if a hook reads them before the first part, when they are still the script's.
        ``history`` says whether ``advance`` has skipped the weights. ``load_update`` is then called if they are needed.

        :raises UnsupportedTrainer: at the first update that is not the task's. If that begins a part, ``advance`` has
            not been called for it.
        """
        losses: list[float] = []
        observed = self._observed
        guard = self._guard
        observed.clip_norm = None
        self._loaded_updates = 0
        self._before_save = before_save
        self._before_end = before_end
        self._history = history or StopHistory()

        def find_stop() -> int:
            return next(stop for stop in self.stops if stop > self._updates)

        def step(batch: Any, _: Callable[[], Tensor]) -> Tensor:
            if self._updates >= len(observed.weights):
                raise UnsupportedTrainer(
                    f"the loop ran {len(observed.weights)} updates in the dry run, and now runs more"
                )
            fields = flatten(batch)
            guard.on_batch(fields, self.optimizer, self._read_settings(), self._streams.seeder)
            begins_part = self._updates == len(losses)
            ends_part = self._updates + 1 == len(losses)
            if not guard.has_users_loss and _has_users_code(self.model):  # a hook that a callback has added
                guard.note_users_code()
            if begins_part:
                weights.validate_values()
                guard.validate_length(self._read_length(), self.stops)
                guard.look_ahead(find_stop(), self._compute_fields_in_loop, observed.counters, self._at_position)
            with self._streams.of_script():
                guard.on_loss(fields, self._compute_fields_in_loop, self._read_counters(), begins_part or ends_part)
                if begins_part:
                    weights.release_state()
                    # This pays for the part, so it comes after every check.
                    with guard.paused():
                        losses.extend(advance(find_stop()))
                    self._loaded_updates = len(losses)
                    weights.begin_part(len(losses), self._history.is_skipped)
            self._latest_loss = losses[self._updates] / observed.weights[self._updates]
            return self._as_loss(self._latest_loss, guard.on_backward)

        def end_update() -> None:
            guard.on_update(self.optimizer, observed.clip_norm)
            observed.clip_norm = None
            if self._updates == len(losses):
                weights.end_part()

        watching = guard.watching_replay(self.optimizer, load_update, on_start_read)
        with self._placing_model(), torch.enable_grad(), self._noting_clipping(), watching as weights:
            weights.on_stop_read = self._history.note_read
            result = self._run(step, end_update, is_quiet=False)
        if self._updates < len(losses):
            raise UnsupportedTrainer(STOPPED.format(asked=self._updates, trained=len(losses)))
        return result


def _has_users_code(model: nn.Module) -> bool:
    """Return whether a step runs a layer or a hook of the user's."""
    functions: list[Any] = []
    for table in HOOK_TABLES:
        functions += getattr(nn.modules.module, f"_global{table}").values()
    read_tables = attrgetter(*HOOK_TABLES)
    for layer in model.modules():
        functions += [type(layer), layer.forward]
        for hooks in filter(None, read_tables(layer)):
            functions += hooks.values()
    modules = {getattr(function, "__module__", None) or "builtins" for function in functions}
    return any(map(is_users, modules))


def _drop_logging_hooks(model: nn.Module, kept: Sequence[Any]) -> None:
    """Take the other gradient hooks off the tracer's copies of the parameters. The guard has found that they log."""
    for parameter in model.parameters():
        if parameter._backward_hooks and is_fake(parameter):
            hooks = parameter._backward_hooks
            restore(hooks, {key: hook for key, hook in hooks.items() if hook in kept})


def _validate_whole_gradients(hooks: Sequence[tuple[str, Any]], steps: MicroSteps | None) -> None:
    """Refuse traced ``hooks`` unless each step has the gradient of a whole update, which the library gives them."""
    if hooks and (steps is None or steps.accumulates or (steps.weights != 1).any()):
        raise UnsupportedTrainer(
            f"{hooks[0][0]} has a hook that changes its gradient, but the task accumulates or scales gradients, so the "
            "hook would get other values: remove it, or train without accumulation on batches of one shape"
        )


def _identify_trainable(parameters: Iterable[Tensor]) -> set[int]:
    listed = list(parameters)  # under the guard, since a generator may be the user's
    with torch._C.DisableTorchFunction():  # the guard would take longer than the rest of the clipping
        return {id(parameter) for parameter in listed if parameter.requires_grad}


def _require_tensor(loss: Any) -> Tensor:
    if not isinstance(loss, Tensor):
        raise UnsupportedTrainer(f"the loss must be a tensor that no logged metric enters, got {loss!r}")
    return loss


def _with_weight(loss: Tensor, report: Callable[[float], None]) -> Tensor:
    """Have the backward pass report the factor that the loop gives a loss, such as 1 / accumulation steps."""
    loss.register_hook(lambda gradient: report(float(gradient.sum())))  # type: ignore[no-untyped-call]
    return loss


def _refuse_clipping(*_: Any, **__: Any) -> None:
    raise UnsupportedTrainer('gradient_clip_algorithm="value" is not supported; clip by "norm"')


@contextmanager
def _keeping_modes(model: nn.Module) -> Iterator[None]:
    modes = [(layer, layer.training) for layer in model.modules()]
    try:
        yield
    finally:
        for layer, mode in modes:
            layer.training = mode

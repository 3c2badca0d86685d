"""`LibraryLoop`: a library's own training loop, run with something else in place of its loss.

Nothing of the loop is reimplemented. It runs three times:

1. The *dry run* leaves out the arithmetic, callbacks, logging and saving. It observes the batches, the factor of each
   loss, the clipping and the learning rates.
2. The comparison runs its first updates as they are, again without side effects.
3. The *replay* has all side effects, and takes its losses and weights from the network.

A `Guard` watches the dry run and the replay, and refuses any update that is not the task's.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn
from torch._subclasses.fake_tensor import is_fake

from solvent.ml.capture.batches.plain_numbers import Numbers, choose_constants, find_numbers
from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.data_dependent.idle_branches import refuse_idle_branches
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.capture.frontends.trainers.checkpoints import loading_only_options
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer as UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.evaluation_draws import draw_as_evaluation
from solvent.ml.capture.frontends.trainers.guards.clipping import Clipping
from solvent.ml.capture.frontends.trainers.guards.comparisons import (
    untraced,
)
from solvent.ml.capture.frontends.trainers.guards.data_guard import describe_fields, find_other_field, list_data_roots
from solvent.ml.capture.frontends.trainers.guards.gradient_hooks import keeping_parameter_hooks, make_loss
from solvent.ml.capture.frontends.trainers.guards.guard import Guard
from solvent.ml.capture.frontends.trainers.guards.hook_guard import HookGuard
from solvent.ml.capture.frontends.trainers.guards.model_hooks import (
    drop_logging_hooks,
    has_users_code,
    validate_whole_gradients,
)
from solvent.ml.capture.frontends.trainers.guards.optimizer_options import (
    Options,
    read_fixed_options,
    validate_optimizer,
    validate_restored_options,
    validate_unchanged_options,
)
from solvent.ml.capture.frontends.trainers.guards.transcript import read_options, read_schedules
from solvent.ml.capture.frontends.trainers.guards.weight_guard import LoadUpdate
from solvent.ml.capture.frontends.trainers.guards.wrapper_guard import WrapperGuard
from solvent.ml.capture.frontends.trainers.library import Counters, Library, Step
from solvent.ml.capture.frontends.trainers.long_loops import validate_last_update
from solvent.ml.capture.frontends.trainers.nesting import flatten, nest
from solvent.ml.capture.frontends.trainers.part_ends import BeforeSave, PartEnds
from solvent.ml.capture.frontends.trainers.random_streams import RandomStreams
from solvent.ml.capture.frontends.trainers.step_reports import Reports, split_by_batch
from solvent.ml.capture.frontends.trainers.stop_history import StopHistory
from solvent.ml.capture.frontends.trainers.stream_positions import find_position
from solvent.ml.capture.frontends.trainers.variables import keeping_generators
from solvent.ml.capture.host.garbage import collecting_only_new_objects
from solvent.ml.capture.trace.program_size import may_be_too_long
from solvent.ml.capture.user_step.devices import computing_on_cpu, on_cpu
from solvent.ml.capture.user_step.parametrizations import without_self_assignment
from solvent.ml.capture.user_step.side_effects import TraceableSideEffects
from solvent.ml.capture.user_step.unrolling import SequenceLoop, unrolling
from solvent.ml.patching import restore
from solvent.ml.progress import stage
from solvent.ml.samples.recording import Recorder, Recording, seeded
from solvent.runtime.errors import SolventError
from solvent.text.user_warnings import warn_user

Advance = Callable[[int], Sequence[float]]
"""Trains up to an update, loads the weights, and returns the loss of each update since the last call."""
ReadReports = Callable[[int], Sequence[Reports]]
"""Returns what each step of an update has reported. The update is counted from 0, and is one of the latest part."""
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
    options: list[Options] = field(default_factory=list)
    """For each parameter group, the options at the first update that no schedule may change."""
    weights: list[float] = field(default_factory=list)
    """For each update, the sum of the factors of its losses."""
    batch_counts: list[int] = field(default_factory=list)
    """For each update, the number of its batches."""
    loops: set[SequenceLoop] = field(default_factory=set)
    """The recurrent layers and CTC losses of the current batch."""
    is_cut_short: bool = False
    """Whether the dry run has stopped early, since its loops may be too long for a program."""


class LibraryLoop(Library):
    """A trainer's loop. Mutable: `record` sets ``optimizer`` and `stops`.

    ``model`` has the tensors of the task, under the user's names.
    """

    model: nn.Module
    optimizer: torch.optim.Optimizer
    loop_name = "trainer.train()"
    """The call that runs the loop, as messages name it."""
    stop_setting: str
    """The library's setting that makes the loop stop every few updates, as messages name it."""
    own_seed: int | None = None
    """The seed that the library has, by default or from the user; None if it has none."""
    seed = 0
    """The seed of the batches, unless `record` is given one."""
    continues_stream = False
    """Whether the library shuffles from wherever the script has left PyTorch's generator."""
    position = 0
    """Where in the seed's stream the batches begin."""
    order_seed: int | None = None
    """The seed of a sampler that starts each call with the same order, if that is not ``seed``."""
    checkpoint: Any = None
    """The checkpoint that each run resumes from. `load_checkpoint` sets it. Updates are counted from there."""
    _hooks: HookGuard
    """Of the running loop."""
    _is_checkpoint_loaded = False
    _has_batch_losses = True
    """Whether the task's losses are those of single batches. `record` finds that out."""
    monitored_loss: str | None = None
    """The name under which a callback decides by the training loss, which must then be known for every update."""

    def __init__(self, model: nn.Module) -> None:
        self.model = model
        self.label = type(model).__name__
        self.report_difference: Callable[[str], None] = warn_user
        """Is told why the replay may not be the library's own training. It may raise."""
        self._updates = 0
        """The number of updates that the running loop has made."""
        self._reads: set[int] = set()
        """The updates after which the loop reads the weights, or gets them anyway."""
        self.optional_stops: set[int] = set()
        """The updates after which the loop saves a checkpoint only if a part ends there anyway."""
        self._epoch_starts: set[int] = set()
        """The updates after which an epoch begins with a hook of the user's."""
        self._evaluations: set[int] = set()
        """The updates after which the dry run would have evaluated."""
        self._drawn_evaluations: set[int] = set()
        """Those whose draws the running loop has taken."""
        self._last_update = 0
        """Of the recorded training; 0 until that is recorded. Later runs add no stops, since they may end early."""
        self._observed = _Observations()
        self._after_update: Callable[[], None] = lambda: None
        self._guard = Guard(model, self._list_roots, self._list_loaders, self._list_schedulers)
        self._streams = RandomStreams()
        self._part_ends = self._build_part_ends()
        self._wrappers = WrapperGuard(self._list_stepping_methods)
        self._latest_loss = 1.0
        self._numbers: Numbers = {}
        """The fields that the loss gets as Python numbers, and not as tensors."""

    @property
    def has_loaded(self) -> bool:
        """Whether the replay has got the result of any update."""
        return self._part_ends.loaded_updates > 0

    def list_objects(self) -> list[Any]:
        """Return the user's objects that a run changes, apart from those that `prepare_undo` covers."""
        return [self.model]

    @property
    def stops(self) -> tuple[int, ...]:
        """The updates that end a part: the last, and those after which the loop may read or change the weights."""
        return self._list_stops(self._last_update)

    def end_parts_at(self, updates: Iterable[int]) -> None:
        """Add to the `stops` of the latest recording, for a run that has more parts than the loop needs."""
        self._reads.update(updates)

    # -- Every run -----------------------------------------------------------------------------------------------------

    def _count_updates(self) -> int:
        return self._updates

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

    def _note_last_saves(self, updates: Iterable[int]) -> None:
        """Note that the checkpoints which the running loop ends with are of these earlier updates."""
        if not self._last_update:
            self._reads.update(updates)

    def _note_epoch_start(self) -> None:
        """Note that the running loop begins an epoch with a hook of the user's."""
        if not self._last_update:
            self._epoch_starts.add(self._updates)

    def _note_evaluation(self) -> None:
        """Note that a quiet run would evaluate now, and take those draws."""
        if not self._last_update:
            self._evaluations.add(self._updates)
        self._take_evaluation_draws()

    def _list_data_generators(self) -> list[torch.Generator]:
        with keeping_generators(list_data_roots(self._list_loaders())) as generators:
            return generators

    def _take_evaluation_draws(self) -> None:
        """Advance the loop's random numbers as the loaders of the evaluation would that the dry run had here."""
        if self._updates not in self._evaluations or self._updates in self._drawn_evaluations:
            return
        loaders = self._list_evaluation_loaders(is_first=not self._drawn_evaluations)
        shared = self._list_data_generators()
        self._drawn_evaluations.add(self._updates)
        with self._streams.anticipating(shared):
            draw_as_evaluation(loaders, shared)

    @contextmanager
    def _evaluating(self) -> Iterator[None]:
        """Run an evaluation of the replay. It may share a collator with training, but not its random numbers."""
        data_roots = list_data_roots(self._list_loaders())
        with (
            self._guard.evaluating(),
            self._streams.of_script(),
            keeping_generators(data_roots) as generators,
            self._streams.borrowing(generators),
            self._hooks.following_seeds("the evaluation"),
        ):
            yield

    def _run(self, step: Step, after_update: Callable[[], None], is_quiet: bool = True) -> Any:
        """Run the loop once. The guards know this method's frame by its name, which is `callers.ENTRY`."""
        self._updates = 0
        self._drawn_evaluations = set()
        self._latest_loss = 1.0
        self._hooks = HookGuard(self._guard, self._wrappers, self._streams, self._count_updates, self.report_difference)
        self._after_update = after_update
        with ExitStack() as stack:
            # A GPU's backward pass would run on a thread without the frames and context that the guards read.
            stack.enter_context(torch.autograd.set_multithreading_enabled(False))
            stack.enter_context(without_self_assignment())
            if is_quiet:
                stack.enter_context(_keeping_training_flags(self.model))
                stack.enter_context(keeping_parameter_hooks(self.model))
                stack.enter_context(seeded(self.seed))  # which restores the script's own stream afterwards
            stack.enter_context(self._streams.of_loop(self.seed, is_quiet, self.position))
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

    def replacing_seed(self, seed: int) -> AbstractContextManager[object]:
        """Return a context in which the library's samplers take this seed for their `own_seed`."""
        return nullcontext()

    def find_position(self, seed: int) -> int:
        """Return where in this seed's stream the library's own call would begin now."""
        return find_position(seed) if self.continues_stream else 0

    def skip_draws(self) -> None:
        """Advance PyTorch's generator as the recorded loop would, for a call that does not replay it."""
        self._streams.advance_script()

    @collecting_only_new_objects()
    def record(
        self, seed: int | None = None, order_seed: int | None = None, position: int = 0, **settings: Any
    ) -> TrainingConfig:
        """Observe the loop in a dry run, and return the training that it does. The trainer is left as it was.

        :param settings: further fields of `TrainingConfig`.
        :raises UnsupportedTrainer: with the name of what cannot be honoured.
        :raises DataMalformed: if the batches cannot be stored.
        """
        self.validate()
        self.order_seed = order_seed
        self.position = position
        if seed is not None:
            self.seed = seed
        self._numbers = {}
        recording = self._observe(settings.get("compare", True))
        if len(self._observed.clip_norms) > 1:
            raise UnsupportedTrainer("the gradient clipping norm changes during training; use one value")
        settings["fix_numbers"] = self._retry_with_numbers
        (clip_norm,) = self._observed.clip_norms
        config = from_recording(
            recording, self.model, self.loss, self.optimizer, clip_norm=clip_norm, loop_name=self.loop_name, **settings
        )
        self.adopt(config)
        return config

    def _retry_with_numbers(self, config: TrainingConfig, refusal: SolventError) -> TrainingConfig:
        """Do `_fix_numbers` for a training that the compiler has refused. Its batches stay, and its loss is `loss`."""
        self._fix_numbers(refusal)
        self._observe(config.compare)  # so that the guard knows the loss that is traced now
        self.adopt(config)
        return config

    def _observe(self, is_compared: bool) -> Recording:
        """Make the dry run, and prepare the guard for the replay."""
        try:
            with on_cpu(self.model), torch.enable_grad(), without_self_assignment():
                with stage("observing the trainer's loop"):
                    recording = self._record(stops_at_long_loops=True)
                    if self._observed.is_cut_short:
                        validate_last_update(recording, self.model, self.loss, self.optimizer)
                        recording = self._record()
                if self.checkpoint is None:  # a checkpoint sets the options itself
                    validate_restored_options(self.optimizer, self._observed.options, recording)
                self._guard.validate_traced(recording, partial(self.loss, self.model), self._traced_counters)
                if not is_compared:  # which has always accepted data that are random without a seed
                    self._guard.compares_batches = self._repeats(recording)
        except UnsupportedTrainer as refusal:
            self._fix_numbers(refusal)
        else:
            self._observed.weights = [sum(batch.weight for batch in update.batches) for update in recording.updates]
            self._observed.batch_counts = [len(update.batches) for update in recording.updates]
            self._last_update = len(recording.updates)
            return recording
        return self._observe(is_compared)

    def _fix_numbers(self, refusal: SolventError) -> None:
        """Give the loss the Python numbers that all batches share, or raise the ``refusal`` if that changes nothing."""
        batches: list[Numbers] = []

        def step(batch: Any, _: Callable[[], Tensor]) -> Tensor:
            batches.append(find_numbers(flatten(batch)))
            return self._as_loss(1.0)

        if find_numbers(flatten(self._observed.first_batch)):
            with on_cpu(self.model), torch.enable_grad():
                self._run(step, lambda: None)
        self._numbers = choose_constants(batches, self._numbers, refusal)

    def adopt(self, config: TrainingConfig) -> None:
        """Prepare the replay for the latest recording, as ``config`` arranges it. Raises `UnsupportedTrainer`."""
        arranged = config.arrangement
        assert arranged is not None
        validate_whole_gradients(self._guard.traced_hooks, arranged.steps)
        has_single_batches = len(arranged.recording.batches) == len(arranged.recording.updates)
        self._has_batch_losses = has_single_batches and not arranged.inexact
        self.monitored_loss = self._find_monitored_loss()

    def _list_unused_parameters(self) -> list[Tensor]:
        """Return the parameters that the library's optimizer holds, although they never get a gradient."""
        return []

    def _list_stops(self, updates: int) -> tuple[int, ...]:
        return tuple(sorted({updates, *self._reads, *self._epoch_starts} - {0}))

    def _record(self, stops_at_long_loops: bool = False) -> Recording:
        self._observed = _Observations()
        self._reads = set()
        self.optional_stops = set()
        self._epoch_starts = set()
        self._evaluations = set()
        self._last_update = 0
        self._guard = Guard(self.model, self._list_roots, self._list_loaders, self._list_schedulers)
        self._streams = RandomStreams()
        self._part_ends = self._build_part_ends()
        self._has_batch_losses = True
        observed = self._observed
        guard = self._guard
        clipping = Clipping(guard, lambda: self.optimizer, self._list_unused_parameters)

        def step(batch: Any, _: Callable[[], Tensor]) -> Tensor:
            counters = self._read_counters()
            if not observed.counters:
                recorder.expect(self._expect_updates())
                observed.first_batch = batch
                observed.modes = [layer.training for layer in self.model.modules()]
                guard.has_users_loss = bool(counters) or has_users_code(self.model)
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
            clip_norm = clipping.end_update()
            guard.on_update(self.optimizer, clip_norm)
            observed.clip_norms.add(clip_norm)
            if observed.is_cut_short:
                self._stop()

        def note_loop(loop: SequenceLoop) -> int:
            observed.loops.add(loop)
            observed.is_cut_short |= stops_at_long_loops and may_be_too_long(observed.loops)
            return loop.length

        with Recorder() as recorder, self._observing(), clipping.watching(), unrolling(note_loop):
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
            drop_logging_hooks(self.model, [hook for _, hook in self._guard.traced_hooks])
            if self._guard.has_stateful_branch:  # the tracer does not see the variables of a trainer
                refuse_idle_branches()
        with _keeping_training_flags(self.model), TraceableSideEffects({}) if is_traced else nullcontext():
            for layer, mode in zip(self.model.modules(), self._observed.modes, strict=True):
                layer.training = mode
            batch = self._nest(fields)
            with computing_on_cpu(*self._list_roots()):
                return _require_tensor(self._compute_loss(batch, self._traced_counters))

    def _compute_fields_in_loop(self, fields: Mapping[str, Any]) -> Tensor:
        return _require_tensor(self._compute_loss_in_loop(self._nest(fields)))

    def _nest(self, fields: Mapping[str, Any]) -> Any:
        return nest({**fields, **self._numbers}, self._observed.first_batch)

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

    def _build_part_ends(self) -> PartEnds:
        return PartEnds(self._guard, self._streams, self._count_updates, self._list_best_checkpoints)

    def replay(
        self,
        advance: Advance,
        before_save: BeforeSave = lambda _: None,
        before_end: Callable[[], None] = lambda: None,
        load_update: LoadUpdate | None = None,
        history: StopHistory | None = None,
        is_stepwise: bool = False,
        read_reports: ReadReports = lambda _: (),
    ) -> Any:
        """Run the loop with its callbacks, logging, evaluation and saving, and return what the library returns.

        ``advance`` is called for each of ``stops`` that the loop reaches, before the updates that lead to it.
        ``before_end`` is called after the last update, before the hooks of the end of training.
        ``load_update`` is called if a hook reads the weights within a part, and then again for the part's end.
        ``history`` says whether ``advance`` has skipped the weights. ``load_update`` is then called if they are needed.
        If ``is_stepwise``, ``advance`` is called before every update instead, and loads only the first one's weights.
        ``load_update`` is then called at the end of each part.
        ``read_reports`` has the metrics that the loop logs besides the loss.

        :raises UnsupportedTrainer: at the first update that is not the task's. If that begins a part, ``advance`` has
            not been called for it.
        """
        losses: list[float] = []
        batch_reports: list[Sequence[Reports]] = []  # of the current update's remaining batches
        observed = self._observed
        guard = self._guard
        clipping = Clipping(guard, lambda: self.optimizer, self._list_unused_parameters)
        part_ends = self._part_ends
        part_ends.loaded_updates = 0
        part_ends.before_save = before_save
        part_ends.before_end = before_end
        part_ends.history = history or StopHistory()
        part_ends.metrics_digest = self._digest_metrics() if part_ends.history.lacks_rows else ""

        def find_stop() -> int:
            return next(stop for stop in self.stops if stop > self._updates)

        def step(batch: Any, _: Callable[[], Tensor]) -> Tensor:
            if self._updates >= len(observed.weights):
                raise UnsupportedTrainer(
                    f"the loop ran {len(observed.weights)} updates in the dry run, and now runs more"
                )
            fields = flatten(batch)
            guard.on_batch(fields, self.optimizer, self._read_settings(), self._streams.seeder)
            begins_part = self._updates == part_ends.loaded_updates
            ends_part = self._updates + 1 == part_ends.loaded_updates
            if not guard.has_users_loss and has_users_code(self.model):  # a hook that a callback has added
                guard.note_users_code()
            if begins_part:
                weights.validate_values()
                guard.validate_length(self._read_length(), self.stops)
                guard.look_ahead(find_stop(), self._compute_fields_in_loop, observed.counters, self._at_position)
            with self._streams.of_script():
                guard.on_loss(fields, self._compute_fields_in_loop, self._read_counters(), begins_part or ends_part)
                if begins_part:
                    weights.release_state()
                if self._updates == len(losses):
                    # This pays for the part, so it comes after every check.
                    with guard.paused():
                        losses.extend(advance(self._updates + 1 if is_stepwise else find_stop()))
                if begins_part:
                    part_ends.loaded_updates = find_stop()
                    held_update = max(self._updates, 1) if is_stepwise else len(losses)
                    weights.begin_part(held_update, part_ends.history.is_skipped)
            if not batch_reports:
                update_reports = read_reports(self._updates)
                batch_reports.extend(split_by_batch(update_reports, observed.batch_counts[self._updates]))
                with guard.paused():
                    self._note_update_reports(update_reports)
            with guard.paused():
                self._note_reports(batch_reports.pop(0))
            self._latest_loss = losses[self._updates] / observed.weights[self._updates]
            return self._as_loss(self._latest_loss, guard.on_backward)

        def end_update() -> None:
            guard.on_update(self.optimizer, clipping.end_update())
            if self._updates == part_ends.loaded_updates:
                weights.end_part()

        watching = guard.watching_replay(self.optimizer, load_update)
        with self._placing_model(), torch.enable_grad(), clipping.watching(), watching as weights:
            weights.on_stop_read = part_ends.history.note_read
            result = self._run(step, end_update, is_quiet=False)
        if self._updates < part_ends.loaded_updates:
            raise UnsupportedTrainer(STOPPED.format(asked=self._updates, trained=part_ends.loaded_updates))
        return result


def _require_tensor(loss: Any) -> Tensor:
    if not isinstance(loss, Tensor):
        raise UnsupportedTrainer(f"the loss must be a tensor that no logged metric enters, got {loss!r}")
    return loss


def _with_weight(loss: Tensor, report: Callable[[float], None]) -> Tensor:
    """Have the backward pass report the factor that the loop gives a loss, such as 1 / accumulation steps."""
    loss.register_hook(lambda gradient: report(float(gradient.sum())))  # type: ignore[no-untyped-call]
    return loss


@contextmanager
def _keeping_training_flags(model: nn.Module) -> Iterator[None]:
    """Restore each layer's ``training`` after this block. `keeping_modes` would also call the model's ``train()``."""
    modes = [(layer, layer.training) for layer in model.modules()]
    try:
        yield
    finally:
        for layer, mode in modes:
            layer.training = mode

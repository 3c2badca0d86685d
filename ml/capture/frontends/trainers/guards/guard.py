"""`Guard`: establishes that a library's loop, as it really runs, does the training that the task does.

It knows of no particular callback or variable. It compares what they could change, in every update:

- the batch, with the recorded one (`data_guard`);
- the computation of the loss, with the traced one (`loss_guard`);
- the order of batches and updates, each loss's factor, the clipping and the optimizer's options (`transcript`),
  what the functions of a schedule will return (`schedule_guard`), and where the loop will end (`length_guard`);
- the weights, the gradients and the optimizer's state, which only the network may change (`weight_guard`).

A front end reports the events of the dry run, and then those of the replay. Any of them may raise `UnsupportedTrainer`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from typing import Any

from torch import nn
from torch.optim import Optimizer

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.guards.caught_refusals import keeping_refusals, raise_caught_refusal
from solvent.ml.capture.frontends.trainers.guards.data_guard import (
    DataGuard,
    describe_shapes,
    has_users_data,
    validate_batch,
)
from solvent.ml.capture.frontends.trainers.guards.length_guard import Length, LengthGuard
from solvent.ml.capture.frontends.trainers.guards.loss_guard import LossGuard
from solvent.ml.capture.frontends.trainers.guards.loss_inputs import LossInputs
from solvent.ml.capture.frontends.trainers.guards.schedule_guard import ScheduleGuard
from solvent.ml.capture.frontends.trainers.guards.step_digest import ComputeLoss, Shapes
from solvent.ml.capture.frontends.trainers.guards.transcript import Settings, Transcript, read_options
from solvent.ml.capture.frontends.trainers.guards.weight_guard import (
    DryRunWeightGuard,
    LoadUpdate,
    ReplayWeightGuard,
    WeightGuard,
)
from solvent.ml.capture.frontends.trainers.patching import silencing
from solvent.ml.capture.frontends.trainers.variables import SavedVariables, dropping_unknown, keeping_variables
from solvent.ml.patching import assigning
from solvent.ml.samples.recording import MicroBatch, Recording, seeded, split_fields

DIGEST_SPACING = 50
"""For how many batches a snapshot of its inputs may stand in for a digest of the loss."""


class Guard:
    """The guard of one recorded training. Mutable.

    :param list_roots: returns the objects from which the variables of the loss can be reached, the loss's owner first.
    :param list_loaders: returns the running loop's loaders of training data.
    :param list_schedulers: returns its learning-rate schedulers.
    """

    def __init__(
        self,
        model: nn.Module,
        list_roots: Callable[[], list[Any]],
        list_loaders: Callable[[], Sequence[Any]],
        list_schedulers: Callable[[], Sequence[Any]],
    ) -> None:
        self.compares_batches = True
        self.has_users_loss = True
        """Whether the loss runs code of the user's. If not, it changes only if other code of the user's runs."""
        self._has_users_code_run = False
        self._has_callback_run = False
        self._loss_inputs: LossInputs | None = None
        """As they were before a digest that was right, and ran no code of the user's."""
        self._batches_since_digest = 0
        self._have_variables_changed = False
        """Whether a callback has changed a variable that the loss may read, since the last part ended."""
        self._model = model
        self._list_loaders = list_loaders
        self._list_roots = list_roots
        self._loss = LossGuard(model, list_roots)
        self._data = DataGuard(list_loaders)
        self._schedule = ScheduleGuard(list_schedulers)
        self._list_schedulers = list_schedulers
        self._length = LengthGuard()
        self._transcript = Transcript()
        self._weights: WeightGuard | None = None
        self._recording: Recording | None = None
        self._first_shapes: Shapes = ()
        self._batch = MicroBatch({})
        self._batches: Iterator[MicroBatch] = iter(())
        """The recorded batches that the replay has yet to see."""
        self._update = 1
        """The number of the current or next update, as messages give it."""

    @property
    def is_watching(self) -> bool:
        """Whether the dry run or the replay is running."""
        return self._weights is not None

    @property
    def is_digesting(self) -> bool:
        """Whether the guard itself is running the step."""
        return self._loss.digester.is_running

    @property
    def has_read_values(self) -> bool:
        """Whether the step that the guard is running has read values, which it does not really have."""
        return self._loss.digester.has_read_values

    @property
    def traced_hooks(self) -> list[tuple[str, Any]]:
        """The parameters' hooks that the task has to run, with the parameters' names. All others only log."""
        return self._loss.digester.traced_hooks

    @property
    def has_stateful_branch(self) -> bool:
        """Whether the loss sets a variable in a branch on a tensor."""
        return self._loss.has_stateful_branch

    @property
    def is_mid_update(self) -> bool:
        """Whether a batch has begun that the optimizer has not stepped for."""
        return self._weights is not None and self._weights.is_mid_update

    @property
    def has_all_gradients(self) -> bool:
        """Whether every trained parameter would have a gradient in the library's own loop."""
        return self._weights is not None and self._weights.has_all_gradients

    @property
    def may_rehearse(self) -> bool:
        """Whether the next batch begins an update that is not paid yet."""
        return self._weights is not None and not (self._weights.is_mid_part or self._weights.is_mid_update)

    @property
    def is_in_hook(self) -> bool:
        """Whether a hook of the user's is running."""
        return self._weights is not None and self._weights.is_in_hook

    # -- The runs -----------------------------------------------------------------------------------------------------

    @contextmanager
    def watching_dry_run(self, list_stops: Callable[[], Collection[int]]) -> Iterator[None]:
        """Watch the dry run, after which ``list_stops`` returns the updates that end a part."""
        weights = DryRunWeightGuard(self._model, self._loss.digester.written)
        with self._watching(weights):
            yield
        weights.validate_uses(list_stops())

    def validate_traced(self, recording: Recording, traced_loss: ComputeLoss, counters: Mapping[str, Any]) -> None:
        """Establish that the loss which will be traced is that of the dry run, which made this ``recording``."""
        self._recording = recording
        self._first_shapes = describe_shapes(recording.batches[0].fields)
        shapes = dict.fromkeys(map(self._choose_shapes, recording.batches))
        self._loss.validate_traced(traced_loss, shapes, recording.constants, counters)

    def _choose_shapes(self, batch: MicroBatch) -> Shapes:
        """The user's own step may count rows, so it gets the shapes of each batch. For a library's, any will do."""
        return describe_shapes(batch.fields) if self.has_users_loss else self._first_shapes

    @contextmanager
    def watching_replay(self, optimizer: Optimizer, load_update: LoadUpdate | None) -> Iterator[ReplayWeightGuard]:
        """Watch the replay. Its front end tells the guard of the weights where each part begins and ends."""
        assert self._recording is not None
        self._batches = iter(self._recording.batches)
        self._transcript.rewind()
        self._loss_inputs = None
        weights = ReplayWeightGuard(self._model, self._loss.digester.written, optimizer, load_update)
        with dropping_unknown(self._list_roots()), self._watching(weights):
            yield weights

    @contextmanager
    def _watching(self, weights: WeightGuard) -> Iterator[None]:
        self._weights = weights
        self._update = 1
        try:
            with keeping_refusals(), weights:
                yield
        finally:
            self._weights = None
            self._loss.digester.release()

    # -- Their events -------------------------------------------------------------------------------------------------

    def on_batch(self, fields: Mapping[str, Any], optimizer: Optimizer, settings: Settings, seeder: str = "") -> None:
        """Check all but the loss of a batch.

        :param settings: those of the loop that decide about later updates.
        :param seeder: the hook that has seeded the global generators, if any has.
        """
        assert self._weights is not None
        raise_caught_refusal()
        self._weights.on_batch(optimizer)
        self._transcribe("a batch", {**read_options(optimizer), **settings})
        if self._recording is None:
            self._schedule.note_positions()
        else:
            self._schedule.validate()
            self._batch = next(self._batches)
            if self.compares_batches:
                self._data.validate()
                validate_batch(fields, self._batch.fields, self._recording.constants, self._update, seeder)

    def note_length(self, length: Length) -> None:
        """Note the loop's length at a batch of the dry run."""
        self._length.add(self._update, length)

    def validate_length(self, length: Length, stops: Collection[int]) -> None:
        """Check the loop's length where a part begins. It may now end earlier, at another of the ``stops``."""
        self._length.validate(self._update, length, stops)

    def on_loss(
        self,
        fields: Mapping[str, Any],
        compute_loss: ComputeLoss,
        counters: Mapping[str, Any],
        is_at_edge: bool = False,
    ) -> None:
        """Check the loss of the batch, as the loop would compute it now.

        A library's own loss is checked where a part begins or ends (``is_at_edge``), and if it may have changed.
        """
        assert self._weights is not None
        self._weights.note_checked_hooks()
        if self._recording is None:
            if self.has_users_loss or self._update == 1:
                arrays, constants = split_fields(fields)
                with self.paused():
                    digest = self._loss.validate(
                        compute_loss, describe_shapes(arrays), constants, counters, self._update, self.has_users_loss
                    )
                self.has_users_loss |= digest.has_users_code  # such as a function in an attribute of the model
            return
        runs_users_code = self.has_users_loss or self._has_users_code_run or bool(self._weights.checked_hooks)
        self._batches_since_digest += 1
        with self.paused():
            is_suspect = not runs_users_code and self._may_inputs_differ()
            self._has_users_code_run = self._has_callback_run = False
            if runs_users_code or is_suspect or is_at_edge:
                inputs = self._take_loss_inputs() if is_suspect else None
                shapes = self._choose_shapes(self._batch)
                digest = self._loss.validate(compute_loss, shapes, self._recording.constants, counters, self._update)
                self._loss_inputs = None if digest.has_users_code else inputs
                self._batches_since_digest = 0
        raise_caught_refusal()

    def _take_loss_inputs(self) -> LossInputs:
        if self._loss_inputs is not None and not self._loss_inputs.is_complete:
            return self._loss_inputs  # another search would fail too
        return LossInputs(self._model, self._list_roots()[0])

    def _may_inputs_differ(self) -> bool:
        """Return whether a callback or the user's data may have changed what a library's own loss reads."""
        if not self._has_callback_run and not has_users_data(self._list_loaders()):
            return False
        if self._loss_inputs is None or self._batches_since_digest >= DIGEST_SPACING:
            return True
        return self._loss_inputs.may_have_changed()

    def look_ahead(
        self,
        until: int,
        compute_loss: ComputeLoss,
        counters: Sequence[Mapping[str, Any]],
        at_position: Callable[[Mapping[str, Any]], AbstractContextManager[Any]],
    ) -> None:
        """Check the losses of the part that begins now and ends at update ``until``, before it is paid.

        The user's loss may read a callback's change only in a later step. Each step is checked again in its turn.

        :param counters: those of every batch of the dry run.
        :param at_position: gives the running loop the position that some counters describe.
        """
        if not self._have_variables_changed:
            return
        self._have_variables_changed = False
        assert self._recording is not None
        updates = enumerate(self._recording.updates[:until], 1)
        batches = [(number, batch) for number, update in updates for batch in update.batches]
        with self.paused(), seeded(0), keeping_variables(self._list_roots()):
            for (update, batch), position in zip(batches, counters, strict=False):
                if update < self._update:
                    continue
                shapes = self._choose_shapes(batch)
                try:
                    with at_position(position):
                        self._loss.validate(compute_loss, shapes, self._recording.constants, position, update)
                except UnsupportedTrainer as refusal:
                    if refusal.__cause__ is None:
                        raise
                    return  # the step itself has raised, for lack of a hook that runs between steps

    def on_clipping(self) -> None:
        """Check a call that clips the gradients, or only takes their norm."""
        assert self._weights is not None
        self._weights.validate_gradient_use("the gradients")

    def on_backward(self, factor: float) -> None:
        """Check a backward pass, which gives the batch's loss this ``factor``."""
        assert self._weights is not None
        self._weights.on_backward()
        self._loss.digester.validate_nodes()
        self._transcribe("a backward pass", {"the factor of the loss": factor})

    def on_update(self, optimizer: Optimizer, clip_norm: float | None) -> None:
        """Check a step of the optimizer."""
        assert self._weights is not None
        self._transcribe("an update", {**read_options(optimizer), "the gradient clipping": clip_norm})
        self._weights.on_update()
        self._update += 1

    def _transcribe(self, event: str, settings: Settings) -> None:
        if self._recording is None:
            self._transcript.add(event, settings)
        else:
            self._transcript.validate(event, settings, self._update)

    # -- What runs between the events ---------------------------------------------------------------------------------

    def paused(self) -> AbstractContextManager[None]:
        """Let this block use the weights anywhere."""
        return self._weights.paused() if self._weights else nullcontext()

    def lend_weights(self, caller: str, refusal: str) -> None:
        """Give the model the weights of the latest update, in the middle of a part. Raises the ``refusal`` if not."""
        assert isinstance(self._weights, ReplayWeightGuard)
        self._weights.lend(caller, refusal)

    def load_skipped(self) -> None:
        """Between two parts: give the model its weights, if they were skipped."""
        assert isinstance(self._weights, ReplayWeightGuard)
        self._weights.load_skipped()

    def read_stop(self) -> None:
        """Do as `load_skipped`, for code that a repeated call has to run again."""
        assert isinstance(self._weights, ReplayWeightGuard)
        self._weights.read_stop()

    def running_hook(self) -> AbstractContextManager[None]:
        """Run a hook of the user's in this block, which may read the weights after any update."""
        return self._weights.running_hook() if self._weights else nullcontext()

    def evaluating(self) -> AbstractContextManager[None]:
        """Run an evaluation in this block. Between two parts it may use the weights, and is not slowed down."""
        if self._weights and self._weights.is_mid_part:
            return nullcontext()
        return self.paused()

    @contextmanager
    def rehearsing(self, caller: str, optimizer: Optimizer, functions: Sequence[Any]) -> Iterator[None]:
        """Run an update in this block that leaves no trace in the loop, the output or the ``functions``' variables."""
        assert self._weights is not None
        roots = [*functions, *self._list_roots(), *self._list_schedulers(), optimizer.param_groups]
        with ExitStack() as stack:
            stack.enter_context(seeded(0))
            stack.enter_context(keeping_variables(roots))
            stack.enter_context(silencing())
            stack.enter_context(self._weights.rehearsing(caller, optimizer))
            yield
            self._loss.digester.validate_nodes()

    def note_users_code(self) -> None:
        """Note that code of the user's runs within the step, so that the next loss has to be digested."""
        self._has_users_code_run = True

    def note_callback(self) -> None:
        """Note that a callback of the user's runs, which may change what the next loss reads."""
        self._has_callback_run = True

    @contextmanager
    def watching_callback(self, hook: str, is_of_step: bool) -> Iterator[None]:
        """Run a hook of one of the user's callbacks in this block. It ``is_of_step`` if every update calls it."""
        with ExitStack() as stack:
            if self._weights is not None and is_of_step:
                stack.enter_context(assigning(self._weights, step_hook=hook))
            if self._weights is not None and not self._weights.is_mid_part:
                stack.enter_context(self._schedule.watching(hook))
                if self.compares_batches:
                    stack.enter_context(self._data.watching(hook))
                if self.has_users_loss and not self._have_variables_changed:
                    stack.enter_context(self._noting_changes())
            yield

    @contextmanager
    def _noting_changes(self) -> Iterator[None]:
        with self.paused():
            before = SavedVariables(self._list_roots())
        yield
        with self.paused():
            self._have_variables_changed |= before.has_changed()

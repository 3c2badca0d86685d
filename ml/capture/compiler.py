"""The compiler's driver: checks, traces, hashes and compares a `TrainingConfig`, and writes its bundle."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import cast

import numpy as np
import torch

from solvent.ml.capture.batches.arrangement import BatchObjective
from solvent.ml.capture.batches.fixed_shape import describe_batches, describe_shards
from solvent.ml.capture.batches.split_step import fits, split_step, unroll_roughly
from solvent.ml.capture.builder import UnsupportedOperator, WrittenParameter
from solvent.ml.capture.companions import fix_companions
from solvent.ml.capture.config import CustomStep, Supervised, TrainingConfig
from solvent.ml.capture.devices import on_cpu as on_cpu
from solvent.ml.capture.frame_stack import with_large_frame_stack
from solvent.ml.capture.frontends.library_versions import naming_untested_versions
from solvent.ml.capture.garbage import collecting_only_new_objects
from solvent.ml.capture.guesses import list_guesses
from solvent.ml.capture.half_weights import Halves, build_start, choose_halves, formats_of
from solvent.ml.capture.hyperparameters import describe_hyperparameters
from solvent.ml.capture.init.base_models import find_repository
from solvent.ml.capture.init.initializers import find_scalar_bounds
from solvent.ml.capture.lowering.empty_batches import lowering_for
from solvent.ml.capture.optim.accumulation import MicroSteps, without_accumulation
from solvent.ml.capture.optim.schedules import SchedulerClock, learning_rates, read_schedule
from solvent.ml.capture.passes.early_loss import with_early_loss
from solvent.ml.capture.passes.features import extract_features_locally
from solvent.ml.capture.passes.int8 import check_int8, describe_saving, with_int8
from solvent.ml.capture.passes.local_layers import RemoteTraining
from solvent.ml.capture.passes.quick_gelu import with_quick_gelu
from solvent.ml.capture.passes.secret_map import map_samples, require_fresh
from solvent.ml.capture.passes.unpadding import unpad_program
from solvent.ml.capture.release_0_5 import Quirk, is_compiling_as_0_5, note_fault, withholding_faults
from solvent.ml.capture.reloading import check_reloading
from solvent.ml.capture.saving import describe_format, describe_unsaved_training
from solvent.ml.capture.task import NO_EVALUATION, CapturedTask, capture_task
from solvent.ml.capture.threads import using_idle_cores
from solvent.ml.capture.trace.custom_step import capture_loop, evaluation_program
from solvent.ml.capture.trace.program_size import ProgramTooLarge
from solvent.ml.capture.user_step.eager import Trainable, Training, restoring_state
from solvent.ml.capture.user_step.eager_step import Loop, as_loop
from solvent.ml.capture.user_step.float32_models import as_float32
from solvent.ml.capture.user_step.objective import ObjectiveError, find_objective
from solvent.ml.capture.user_step.step_arguments import find_built_objects
from solvent.ml.capture.user_step.wrappers import disabling_wrappers, unwrap
from solvent.ml.capture.validate.checkpointing import Blocks, describe_checkpointing
from solvent.ml.capture.validate.coercion import fit_data, types_of
from solvent.ml.capture.validate.comparison import Compared, DifferentTraining, compare_training, comparing_once
from solvent.ml.capture.validate.known_differences import describe_difference, describe_replaced_step
from solvent.ml.capture.validate.model_checks import describe_dropped, find_suspicious_settings, validate_built
from solvent.ml.capture.validate.reference_loop import compare_recording
from solvent.ml.capture.validate.reference_step import ReferenceStep
from solvent.ml.capture.validate.samples import check_samples
from solvent.ml.capture.validate.short_batches import describe_shorter, list_shorter
from solvent.ml.progress import stage
from solvent.ml.samples.sample_fields import describe_even_split
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.bundle import (
    COMPANIONS,
    Bundle,
    BundleRecord,
    ModelTensor,
    ProgramForms,
    hash_weights,
    list_held_out_rows,
    narrow_record,
    save_bundle,
    save_comparison,
    save_data_note,
    save_format,
    save_forms,
    save_hyperparameters,
    save_local_tensors,
    save_repository,
    save_scalar_bounds,
)
from solvent.ml.training.column_names import save_column_names
from solvent.ml.training.datasets.data import Dataset, data_root_of
from solvent.ml.training.hashing import note_root
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.updates import RECORDED, WEIGHT
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.ml.training.weights.weight_cache import cache_state
from solvent.runtime import codec
from solvent.runtime.codec import encode
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Program

NOT_COMPARED = "The program was not compared with PyTorch, because a cache outside the model holds traced tensors."
ON_META = "The model is on the meta device: it was not compared with PyTorch, and all its weights count as uploaded."
STAY_HALF = "Frozen weights stay as they are stored, in exact mode on networks with runtime version 4."
NO_SHARDS = (
    "shards draw their own batches, so they cannot train on those of a loader or a trainer in order: pass the dataset, "
    "or a DataLoader with shuffle=True and no collate_fn"
)
WRITES_WEIGHTS = (
    "the optimizer has hooks, or the model writes into its parameters, so gradients cannot be accumulated: remove "
    "that, or use one batch for each update and drop_last=True"
)

Captured = tuple[Trainable, CapturedTask, Dataset, Dataset]
"""A training in PyTorch, its programs, and the fields of the training and the test data that it uses."""


@naming_untested_versions()
@collecting_only_new_objects()
@with_large_frame_stack
def compile_task(
    config: TrainingConfig,
    folder: Path,
    shards: int = 1,
    *,
    caches_weights: bool = False,
    may_compare: Callable[[BundleRecord], bool] = lambda _: True,
) -> Bundle:
    """Compile a training into ``folder``, optionally as one of several ``shards`` that split each batch.

    The user's objects keep their state and dtypes. A model on the meta device gives a bundle that can only be priced.
    Raises `SolventError`.

    :param caches_weights: write large weights into this machine's cache of weights, and only list them in the folder.
    :param may_compare: is asked before the comparison. If it says no, the bundle has the cheapest form of the program,
        which nothing has confirmed, so it may only be priced.
    """
    batch_size = -(-config.batch_size // shards)
    evaluation_batch = config.evaluation_batch or min(batch_size, len(config.test) or batch_size)
    trainer = config.trainer
    padding, batches = describe_batches(config.arrangement, config.train)
    if config.arrangement and shards > 1:
        if isinstance(trainer, Supervised) and isinstance(trainer.loss, BatchObjective):
            raise TaskFileError(NO_SHARDS)
        batches = describe_shards(config.arrangement)
        config = replace(config, arrangement=None, given=None)
    with ExitStack() as stack:
        objects = trainer.objects if isinstance(trainer, CustomStep) else (trainer.model, trainer.optimizer)
        stack.enter_context(on_cpu(objects, getattr(trainer, "loss", None)))
        seen = stack.enter_context(disabling_wrappers())
        stack.enter_context(using_idle_cores())
        stack.enter_context(torch.enable_grad())  # as Lightning's `fit` does, whatever the script has set
        has_weights = stack.enter_context(as_float32(objects, seen))
        capture = _Capture(config, batch_size, evaluation_batch if has_weights else NO_EVALUATION, has_weights)
        stack.callback(capture.put_back)
        checkpointed = Blocks(torch.nn.Module())  # only to count them
        with checkpointed.watching():
            training, captured, train, test = (
                capture.supervised(trainer) if isinstance(trainer, Supervised) else capture.custom_step(trainer)
            )
        with stage("checking the program"):
            captured = with_quick_gelu(captured) if config.quick_gelu else captured
            step, init, _ = captured.check()
            require_fresh(init, capture.home)
            halves = choose_halves(captured, training.tensors, seen.halves)
            final = with_int8(captured) if config.int8 else captured
            unpadded = capture.unpad(captured, train, test)
            traced_forms = _encode_forms(final.train, unpadded)
            # The last pass: the others must see the traced order, to give the programs of earlier releases.
            captured = replace(captured, train=_order_nodes(captured.train))
            final = replace(final, train=_order_nodes(final.train)) if config.int8 else captured
            unpadded = _order_nodes(unpadded) if unpadded else None
        record = build_record(final, train, test, capture.batch_size, len(captured.scalars), evaluation_batch)
        forms = _encode_forms(final.train, unpadded)
        cheapest = narrow_record(codec.replace(record, train=forms.unpadded), formats_of(halves))
        scalars = captured.scalars.astype("<f4").tobytes()
        start = build_start(captured, training.tensors, halves) if has_weights else {}
        if caches_weights:  # hash once, for both the cache and the comparison's key
            start = {name: note_root(start[name].view(), root) for name, root in hash_weights(start).items()}
        compared = Compared(0, "" if has_weights else ON_META)
        if config.compare and has_weights and not may_compare(cheapest):
            compared = Compared(0, is_unpadded=True)
        elif config.compare and has_weights:
            compare = partial(capture.compare, captured, unpadded, training, train, halves)
            # What passes the comparison of 0.5.0 must not be cached as passing today's.
            cached_for = None if is_compiling_as_0_5() else config.source_file
            compared = comparing_once(cheapest, scalars, start, cached_for, compare)
        record = narrow_record(record, formats_of(halves)) if unpadded and not compared.is_unpadded else cheapest
        if unpadded and compared.is_unpadded:
            padding, batches = describe_batches(config.arrangement, config.train, skips_padding=True)
        differences = [
            describe_difference(config, uses_int8=final.train != captured.train),
            describe_replaced_step(config, training),
        ]
        if checkpointed.count and has_weights:
            differences.append(describe_checkpointing(training, train.take(slice(capture.batch_size))))
        difference = " ".join(filter(None, differences))
        guesses = list(list_guesses(config, training))
        notes = [
            batches,
            *find_suspicious_settings(training, train, config.arrangement.recording if config.arrangement else None),
            *(guess.note for guess in guesses),
            capture.dropped,
            describe_saving(captured, final) if config.int8 else "",
            compared.note,
        ]
    notes += [seen.note, STAY_HALF if halves else "", *(rest.note for rest in capture.local[-1:])]
    with stage("writing the compiled task"):
        names = captured.model_tensors.values()
        untouched = find_untouched(step)
        updated = {name for state, name in captured.model_tensors.items() if state not in untouched}
        model_format = describe_format(training.model, names, updated)
        model_format = fix_companions(training.model, config.processor, names, model_format, folder / COMPANIONS)
        model_format, warning = check_reloading(training.model, config.processor, model_format, folder / COMPANIONS)
        notes += [warning, describe_unsaved_training(model_format, updated)]
        record = save_format(folder, record, model_format)
        save_hyperparameters(folder, describe_hyperparameters(config, training) if shards == 1 else {})
        save_forms(folder, forms, traced_forms)
        save_bundle(folder, record, train.fields, test.fields, scalars, cache_state(start) if caches_weights else start)
        if capture.local:
            save_local_tensors(folder, capture.home)
        assumption = " and ".join(guess.assumption for guess in guesses)
        save_comparison(folder, compared.steps, " ".join(filter(None, notes)), padding, difference, assumption)
        save_repository(folder, find_repository(objects))
        save_scalar_bounds(folder, find_scalar_bounds(training.model, updated))
        save_data_note(folder, config.train.note)
        save_column_names(folder, config.train.names)
    return Bundle(folder, record)


def _order_nodes(train: Program) -> Program:
    return train if Quirk.KEEPS_TRACED_ORDER.applies else with_early_loss(train)


def _encode_forms(padded: Program, unpadded: Program | None) -> ProgramForms:
    encoded = encode(padded)
    return ProgramForms(encoded, encode(unpadded) if unpadded else encoded)


@dataclass
class _Capture:
    """One capture of a training, with the batch sizes of its programs. Mutable."""

    config: TrainingConfig
    batch_size: int
    evaluation_batch: int
    has_weights: bool = True
    takes_samples: bool = False
    """Whether PyTorch has accepted some whole samples."""
    dropped: str = ""
    """A note on the fields that the training does not use."""
    local: list[RemoteTraining] = field(default_factory=list)
    """Mutable: one entry for each part of the model that was taken out to run locally."""

    @property
    def home(self) -> Tensors:
        """Return all tensors that stay local."""
        return {name: tensor for rest in self.local for name, tensor in rest.home.items()}

    def put_back(self) -> None:
        """Restore the layers that were removed from the user's model."""
        for rest in reversed(self.local):
            rest.put_back()

    def supervised(self, trainer: Supervised) -> Captured:
        """Capture the standard step."""
        config, model, loss, optimizer = self.config, unwrap(trainer.model), trainer.loss, trainer.optimizer
        validate_built((model, loss, optimizer))

        def begin(data: Dataset) -> Training:
            objective = find_objective(model, loss, list(data.fields), config.preprocess, types_of(data))
            return Training(model, objective, optimizer, config.clip_norm)

        with stage("checking the samples"):
            train, test = fit_data(begin, config.train, config.test, self.batch_size)
            training = begin(train)
            objective = training.objective
            train, test = train.select(objective.fields), test.select(objective.fields)
            self.dropped = describe_dropped(config, objective.fields)
            self.takes_samples = self.has_weights and check_samples(training, train, self.batch_size)
        if config.features is not None:
            self.local.append(
                extract_features_locally(model, objective.loss, objective, (train, test), config.features)
            )
            objective, train, test = self.local[-1].objective, self.local[-1].train, self.local[-1].test
        if config.mapped:
            with stage("mapping the samples"):
                self.local.append(map_samples(model, objective.loss, objective, (train, test)))
            objective, train, test = self.local[-1].objective, self.local[-1].train, self.local[-1].test
        with stage("reading the schedule"):
            rates, momenta = learning_rates(config.learning_rates, config.steps), config.momenta
            if trainer.schedulers:
                with restoring_state(training):
                    rates, momenta = read_schedule(trainer.schedulers, optimizer, config.steps, config.interval)
            if trainer.schedulers and not Quirk.NO_SCHEDULER_CLOCK.applies:
                training = replace(training, clock=SchedulerClock(trainer.schedulers, config.interval))
        with stage("tracing"):
            return self._trace(replace(training, objective=objective, rates=rates, momenta=momenta), train, test)

    def _trace(self, training: Training, train: Dataset, test: Dataset) -> Captured:
        """Trace it as a custom step if the optimizer has hooks, or the model writes into its parameters."""
        objective, optimizer = training.objective, training.optimizer
        steps = self.config.arrangement.steps if self.config.arrangement else None
        evaluation_batch = NO_EVALUATION if isinstance(objective, BatchObjective) else self.evaluation_batch
        captured, written = None, None
        try:
            # The faults of the standard step count only if it is the one that is used.
            with withholding_faults() as faults:
                captured = self._capture(training, train, self.batch_size, evaluation_batch, steps)
        except WrittenParameter as error:  # which a step may do
            written = error
        if captured and not optimizer._optimizer_step_pre_hooks and not optimizer._optimizer_step_post_hooks:
            for fault in faults:
                note_fault(fault)
            return training, captured, train, test
        if steps is not None and WEIGHT in steps.spread({}):
            raise TaskFileError(WRITES_WEIGHTS)
        loop = as_loop(training, train.fields, self.config.steps)
        try:
            stepped = self._trace_loop(loop, train)
        except UnsupportedOperator as error:
            is_about_operator = error.operator.startswith("aten.")  # and so has nothing to do with the write
            raise (error if is_about_operator else written or error) from None
        return loop, replace(stepped, evaluation=captured.evaluation) if captured else stepped, train, test

    def _capture(
        self, training: Training, train: Dataset, batch_size: int, evaluation_batch: int, steps: MicroSteps | None
    ) -> CapturedTask:
        with restoring_state(training), self._lowering_for(train):
            return capture_task(
                training.model,
                training.objective,
                training.optimizer,
                train.layout,
                batch_size=batch_size,
                steps=self.config.steps,
                learning_rates=training.rates,
                initial=self.config.initial,
                evaluation_batch=evaluation_batch,
                clip_norm=training.clip_norm,
                momenta=training.momenta,
                micro_steps=steps,
            )

    def _lowering_for(self, train: Dataset) -> AbstractContextManager[None]:
        arranged = self.config.arrangement
        return lowering_for(train, arranged.order if arranged and len(arranged.order) == len(train) else None)

    def custom_step(self, trainer: CustomStep) -> Captured:
        """Capture a step that the user wrote."""
        config, step = self.config, trainer.step
        validate_built(trainer.objects)
        built = find_built_objects(
            trainer.objects, step, list(config.train.fields), config.preprocess, types_of(config.train)
        )
        train, test = config.train.select(built.fields), config.test.select(built.fields)
        self.dropped = describe_dropped(config, built.fields)
        first = {name: array[: self.batch_size] for name, array in train.fields.items()}
        with stage("checking the samples"):
            try:
                loop = Loop(built, step).follow(first, config.steps, config.interval)
            except SolventError:
                raise
            except Exception as error:
                hint = describe_even_split(config.train.fields) if self.dropped else ""
                raise TaskFileError(
                    f"step({', '.join(built.describe_arguments())}) raised an error{hint}:\n"
                    + describe_error(error, Path(step.__code__.co_filename))
                ) from error
            self.takes_samples = self.has_weights and check_samples(loop, train, self.batch_size)
        with stage("tracing"):
            return self._trace_step(loop, train, test)

    def _trace_step(self, loop: Loop, train: Dataset, test: Dataset) -> Captured:
        """Trace a step as it is written, unless it accumulates gradients over more parts than a program can hold."""
        config, pass_count = self.config, loop.backward_passes
        if (training := split_step(loop, train, self.batch_size)) is None:
            return loop, self._trace_loop(loop, train), train, test
        size = self.batch_size // pass_count
        steps = MicroSteps.of([[1] * pass_count] * config.steps, bool(config.arrangement))
        split = self._capture(training, train, size, NO_EVALUATION, steps)
        if fits(unroll_roughly(split.train, pass_count)):
            with suppress(ProgramTooLarge):
                whole = self._trace_loop(loop, train)
                if fits(whole.train):
                    return loop, whole, train, test
        self.batch_size = size
        with restoring_state(loop):
            evaluation = evaluation_program(loop, train.layout, self.evaluation_batch)
        return training, replace(split, evaluation=evaluation), train, test

    def unpad(self, captured: CapturedTask, train: Dataset, test: Dataset) -> Program | None:
        """Return the training program without padding, if any. Only a recording's batches are known beforehand."""
        arranged = self.config.arrangement
        # int8 quantizes blocks of tokens together, so it would round the remaining ones differently.
        if arranged is None or self.config.int8 or isinstance(self.config.trainer, CustomStep):
            return None

        def read_batches() -> Iterator[Tensors]:
            for rows in arranged.order.reshape(-1, self.batch_size):
                yield {name: array[rows] for name, array in train.fields.items()}
            for rows in list_held_out_rows(len(test), self.batch_size):
                yield {name: array[rows] for name, array in test.fields.items()}

        return unpad_program(captured.train, read_batches)

    def compare(
        self, captured: CapturedTask, unpadded: Program | None, training: Trainable, train: Dataset, halves: Halves
    ) -> Compared:
        """Compare the float32 program with PyTorch, and the int8 program, if there is one, with it.

        The ``unpadded`` program comes first. Only the user's own loop can confirm it: other batches may not fit.
        """
        if unpadded is not None:
            with suppress(DifferentTraining):  # the padded program's comparison reports it, if it differs too
                own = compare_recording(self.config, captured, training, train, halves, unpadded)
                if own.steps:
                    return own
        steps, note, _ = self._compare_float32(captured, training, train, halves)
        error = check_int8(captured, training, train, halves) if self.config.int8 else ""
        return Compared(steps, f"{note} {error}".strip())

    def _compare_float32(self, captured: CapturedTask, training: Trainable, train: Dataset, halves: Halves) -> Compared:
        """Compare the program with the user's own loop, or else on single batches of the stored samples."""
        if self.config.arrangement is None or isinstance(self.config.trainer, CustomStep):
            return self._compare_batches(captured, training, train, halves)
        own = compare_recording(self.config, captured, training, train, halves)
        if own.steps:
            return own
        stored = self._compare_batches(captured, training, train, halves)
        return Compared(stored.steps, f"{own.note} {stored.note}".strip())

    def _compare_batches(self, captured: CapturedTask, training: Trainable, train: Dataset, halves: Halves) -> Compared:
        """Compare the program with PyTorch, or the same model's program for a shorter batch if memory requires it."""
        shorter = list_shorter(check_program(captured.train), train, self.batch_size) if self.takes_samples else ()
        note, reference_step = "", ReferenceStep.of(self.config, training)
        for rows, short in shorter:
            again = _Capture(self.config, rows, NO_EVALUATION)
            with suppress(UnsupportedOperator, ObjectiveError), stage("tracing a shorter batch"):  # or it needs all
                if isinstance(training, Training):
                    training, captured, _, _ = again._trace(training, short, short)
                else:
                    captured = again._trace_loop(cast(Loop, training), short)
                captured = with_quick_gelu(captured) if self.config.quick_gelu else captured
                captured = replace(captured, train=_order_nodes(captured.train))
                note, train = describe_shorter(rows, short, self.batch_size, train), short
                reference_step = reference_step and reference_step.cut_to(short)
                break
        captured = replace(captured, scalars=without_accumulation(captured.scalar_names, captured.scalars))
        steps = compare_training(captured, training, train, halves, reference_step)
        return Compared(steps, note if steps else NOT_COMPARED)

    def _trace_loop(self, loop: Loop, train: Dataset) -> CapturedTask:
        with restoring_state(loop), self._lowering_for(train):
            captured = capture_loop(
                loop,
                train.layout,
                batch_size=self.batch_size,
                steps=self.config.steps,
                initial=self.config.initial,
                evaluation_batch=self.evaluation_batch,
            )
        if self.config.arrangement is None:
            return captured
        scalars = np.pad(captured.scalars, ((0, 0), (0, 1)))
        return replace(captured, scalar_names=(*captured.scalar_names, RECORDED), scalars=scalars)


def build_record(
    captured: CapturedTask, train: Dataset, test: Dataset, batch_size: int, steps: int, evaluation_batch: int
) -> BundleRecord:
    """Hash the samples, and assemble a bundle's record."""
    with stage("hashing the data", len(train), "samples") as advance:
        data_root = data_root_of(train.fields, train.layout, advance)
    return BundleRecord(
        train=encode(captured.train),
        init=encode(captured.init),
        evaluation=encode(captured.evaluation),
        evaluation_batch=evaluation_batch,
        data_root=data_root,
        samples=len(train),
        test_samples=len(test),
        fields=train.layout,
        batch_size=batch_size,
        steps=steps,
        scalar_names=captured.scalar_names,
        model_tensors=tuple(ModelTensor(state, name) for state, name in sorted(captured.model_tensors.items())),
    )


def describe_error(error: BaseException, path: Path) -> str:
    """Format an exception of the user's code as a traceback that starts in the user's file."""
    trace = error.__traceback__
    while trace is not None and Path(trace.tb_frame.f_code.co_filename) != path:
        trace = trace.tb_next
    return "".join(traceback.format_exception(type(error), error, trace, chain=False)).rstrip()

"""Stage 5 of the compiler: run a few steps of the programs, and compare them with PyTorch's."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from solvent.ml.capture.batches.short_batches import describe_shorter, list_shorter
from solvent.ml.capture.config import CustomStep
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.capture.optim.accumulation import without_accumulation
from solvent.ml.capture.passes.int8 import check_int8
from solvent.ml.capture.stages.compilation import Compilation
from solvent.ml.capture.stages.passes import FOR_BUNDLE_ONLY, PASSES
from solvent.ml.capture.stages.trace import trace_whole_step
from solvent.ml.capture.trace.half_weights import formats_of
from solvent.ml.capture.trace.standard_step import NO_EVALUATION, CapturedTask
from solvent.ml.capture.user_step.objective import ObjectiveError
from solvent.ml.capture.validate.comparison import Compared, DifferentTraining, compare_training
from solvent.ml.capture.validate.diagnosis import UNKNOWN_CAUSE
from solvent.ml.capture.validate.reference_loop import compare_recording
from solvent.ml.capture.validate.reference_step import ReferenceStep
from solvent.ml.progress import stage
from solvent.ml.training.bundle import (
    BundleRecord,
    narrow_record,
)
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.differences import Difference, Kind
from solvent.runtime import codec
from solvent.runtime.vm.check import check_program

SAMPLED_BATCHES = 8
"""The batches of a shape from which the samples for its comparison are taken."""
NOT_COMPARED = "The program was not compared with PyTorch, because a cache outside the model holds traced tensors."
IN_INSTALLED_PACKAGE = "This training may differ from PyTorch's. In an installed package, {}."
ON_META = "The model is on the meta device: it was not compared with PyTorch, and all its weights count as uploaded."


def compare_with_pytorch(compilation: Compilation, may_compare: Callable[[BundleRecord], bool]) -> None:
    """Compare the programs with PyTorch, and choose the one that the bundle gets. Raises `DifferentTraining`."""
    config = compilation.config
    cheapest = _choose_record(compilation, compilation.forms.unpadded)
    if not compilation.has_weights:
        compared = Compared(0, ON_META)
    elif not config.compare:
        compared = Compared(0)
    elif not may_compare(cheapest):
        compared = Compared(0, is_unpadded=True)
    else:
        try:
            compared = _compare_forms(compilation)
        except DifferentTraining as error:
            if UNKNOWN_CAUSE in str(error) and (cause := _find_installed_cause(compilation)):
                error.args = (str(error).replace(UNKNOWN_CAUSE, cause),)
            raise
        if compared.steps and (cause := _find_installed_cause(compilation)):
            text = IN_INSTALLED_PACKAGE.format(cause)
            compilation.refusals.append(Difference(Kind.STEP, text))
            compared = compared._replace(steps=0, note=f"{text} {compared.note}".strip())

    compilation.compared = compared
    is_unconfirmed = compilation.can_skip_padding and not compared.is_unpadded
    compilation.record = _choose_record(compilation, compilation.forms.padded) if is_unconfirmed else cheapest


def _find_installed_cause(compilation: Compilation) -> str | None:
    first_batch = compilation.train.take(slice(compilation.batch_size))
    return compilation.installed_state.find_cause(compilation.training, first_batch)


def _choose_record(compilation: Compilation, train: bytes) -> BundleRecord:
    return narrow_record(codec.replace(compilation.record, train=train), formats_of(compilation.halves))


def _compare_forms(compilation: Compilation) -> Compared:
    """Compare the float32 programs with PyTorch, and the int8 programs, if there are any, with those.

    The unpadded programs come first. Only the user's own loop can confirm them: other batches may not fit.
    """
    if compilation.can_skip_padding:
        with suppress(DifferentTraining):  # the padded programs' comparison reports it, if they differ too
            loop_comparison = _compare_own_loop(compilation, compilation.cheapest)
            if loop_comparison.steps and not loop_comparison.missed:
                return loop_comparison
    compared = _compare_float32(compilation)
    int8_notes = []
    for own in compilation.by_shape:
        if own.int8 is not None:
            int8_notes.append(check_int8(own.captured, own.training, _take_own_samples(own), compilation.halves))
    int8_note = next(filter(None, int8_notes), "")
    return compared._replace(note=f"{compared.note} {int8_note}".strip())


def _compare_float32(compilation: Compilation) -> Compared:
    """Compare the programs with the user's own loop, and any that it does not reach on single stored batches."""
    config = compilation.config
    by_shape = compilation.by_shape
    loop_comparison = Compared(0)
    if config.arrangement is not None and not isinstance(config.trainer, CustomStep):
        loop_comparison = _compare_own_loop(compilation)
    missed = loop_comparison.missed if loop_comparison.steps else range(len(by_shape))
    comparisons = [_compare_batches(compilation, by_shape[index]) for index in missed]
    if loop_comparison.steps and all(compared.steps for compared in comparisons):
        return loop_comparison._replace(note=next((compared.note for compared in comparisons if compared.note), ""))
    weakest = min(comparisons, key=lambda compared: compared.steps)
    return Compared(weakest.steps, f"{loop_comparison.note} {weakest.note}".strip())


def _compare_own_loop(compilation: Compilation, unpadded: CapturedTask | None = None) -> Compared:
    return compare_recording(
        compilation.config, compilation.float32, compilation.training, compilation.train, compilation.halves, unpadded
    )


def _take_own_samples(compilation: Compilation) -> Dataset:
    """Return samples for a compilation's step. Those of another shape's batches would be cut, or extended."""
    order = compilation.step_order
    if compilation.shape is None or order is None:
        return compilation.train
    return compilation.step_samples.take(order[: SAMPLED_BATCHES * compilation.step_rows])


def _compare_batches(compilation: Compilation, own: Compilation) -> Compared:
    """Compare the program of one shape with PyTorch, or one for a shorter batch if memory requires it."""
    train = _take_own_samples(own)
    size = own.step_rows
    shorter = list_shorter(check_program(own.captured.train), train, size) if compilation.takes_samples else ()
    reference_step = ReferenceStep.of(compilation.config, own.training)
    tested = own
    tested_samples = train
    note = ""
    for rows, samples in shorter:
        # A model that needs the whole batch cannot be traced with a shorter one.
        with suppress(UnsupportedOperator, ObjectiveError), stage("tracing a shorter batch"):
            tested = _compile_shorter(own, rows, samples)
            tested_samples = samples
            note = describe_shorter(rows, samples, size, train)
            reference_step = reference_step and reference_step.cut_to(samples)
            break
    scalars = without_accumulation(tested.captured.scalar_names, tested.captured.scalars)
    captured = replace(tested.captured, scalars=scalars)
    steps = compare_training(captured, tested.training, tested_samples, compilation.halves, reference_step)
    return Compared(steps, note if steps else NOT_COMPARED)


def _compile_shorter(compilation: Compilation, rows: int, samples: Dataset) -> Compilation:
    """Trace the training again for batches of so many ``rows`` of the ``samples``, and rewrite it in the same way."""
    shorter = replace(compilation, batch_size=rows, shape=None, evaluation_batch=NO_EVALUATION, train=samples)
    shorter.skippable = compilation.skippable
    shorter.training = compilation.training
    trace_whole_step(shorter)
    for run_pass in PASSES:
        if run_pass not in FOR_BUNDLE_ONLY:
            run_pass(shorter)
    return shorter

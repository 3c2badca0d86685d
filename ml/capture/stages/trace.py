"""Stage 2 of the compiler: trace the user's step, and lower it to programs.

A `Training` is the standard step: one loss, one backward pass, one optimizer. A `Loop` is any other. This stage may
turn either into the other, and then replaces `Compilation.training`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import cast

import numpy as np
from torch import nn

from solvent.ml.capture.batches.arrangement import Arrangement, BatchObjective
from solvent.ml.capture.batches.split_step import fits, split_step, unroll_roughly
from solvent.ml.capture.batches.step_shapes import build_order
from solvent.ml.capture.graph.builder import UnsupportedOperator, WrittenParameter
from solvent.ml.capture.init.initializers import locate_fresh
from solvent.ml.capture.lowering.empty_batches import lowering_for
from solvent.ml.capture.optim.accumulation import MicroSteps
from solvent.ml.capture.stages.compilation import Compilation
from solvent.ml.capture.trace.custom_step import capture_loop, evaluation_program
from solvent.ml.capture.trace.program_size import ProgramTooLarge, Shortened, validate_size
from solvent.ml.capture.trace.standard_step import NO_EVALUATION, CapturedTask, capture_task
from solvent.ml.capture.user_step.eager import Training, restoring_state
from solvent.ml.capture.user_step.eager_step import Loop, as_loop
from solvent.ml.capture.validate.checkpointing import Blocks
from solvent.ml.capture.validate.outside_averages import AVERAGES_OUTSIDE, find_outside_average
from solvent.ml.progress import stage
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.updates import RECORDED, WEIGHT
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.check import check_program

SHORTENING = 8
"""A step that is too large is measured again with samples this many times shorter."""
WRITES_WEIGHTS = (
    "the optimizer has hooks, or the model writes into its parameters, so gradients cannot be accumulated: remove "
    "that, or use one batch for each update and drop_last=True"
)
STATE_BY_SHAPE = (
    "the step keeps other tensors, or updates them in another way, for some shapes of its batches: let it do the same "
    "for all, or give all batches one shape"
)


@contextmanager
def noting_checkpointing(compilation: Compilation) -> Iterator[None]:
    """Run checkpointed blocks as plain calls in this block, and note whether there are any."""
    blocks = Blocks(nn.Module())  # only to count them
    with blocks.watching():
        yield
    compilation.uses_checkpointing = blocks.count > 0


def trace_step(compilation: Compilation) -> None:
    """Trace the training, for each shape of its batches.

    A custom step with more micro-batches than a program can hold becomes a step for each, if it has one shape.
    """
    with stage("tracing"):
        training = compilation.training
        arranged = compilation.config.arrangement
        if arranged and len(arranged.shapes) > 1:
            _trace_shapes(compilation, arranged)
        elif isinstance(training, Loop) and (split := split_step(training, compilation.train, compilation.batch_size)):
            _trace_accumulation(compilation, training, split)
            _validate_size(compilation)
        else:
            trace_whole_step(compilation)
            _validate_size(compilation)
        if not compilation.config.reinitialize:
            compilation.fresh = locate_fresh(training.model).keys() - dict(compilation.config.initial or {}).keys()


def trace_whole_step(compilation: Compilation) -> None:
    """Trace the training for exactly the compilation's shape."""
    training = compilation.training
    if isinstance(training, Training):
        _trace_standard_step(compilation, training)
    else:
        compilation.captured = _capture_loop(compilation, cast(Loop, training))


def _trace_shapes(compilation: Compilation, arranged: Arrangement) -> None:
    """Trace the training for each shape of its batches, so that all programs have one state."""
    training = compilation.training
    compilation.program_order = build_order(arranged.shape_of_step)
    compilation.shape = arranged.shapes[0]
    for shape in arranged.shapes[1:]:
        compilation.others.append(replace(compilation, shape=shape, evaluation_batch=NO_EVALUATION))

    def trace_all(skippable: frozenset[str]) -> None:
        for own in compilation.by_shape:
            own.training = training
            own.skippable = skippable
            with _naming_shape(own):
                trace_whole_step(own)
            _validate_size(own)  # before the next trace, which may take long

    trace_all(frozenset())
    if skippable := _find_skippable(compilation):
        trace_all(skippable)
    if len({_describe_state(own.captured) for own in compilation.by_shape}) > 1:
        raise TaskFileError(STATE_BY_SHAPE)


@contextmanager
def _naming_shape(compilation: Compilation) -> Iterator[None]:
    """Say in an error of this block for which batches the step was traced."""
    try:
        yield
    except UnsupportedOperator as error:
        rows = compilation.step_rows
        shapes = (f"{field.name} {[rows, *field.shape]}" for field in compilation.step_samples.layout)
        error.args = (f"{error} (in the step for batches of {', '.join(shapes)})",)
        raise


def _find_skippable(compilation: Compilation) -> frozenset[str]:
    """Return the parameters that some steps do not update; none if the programs of all shapes agree on them.

    PyTorch counts the updates of such a parameter, so all programs must.
    """
    trained = {name for name, tensor in compilation.training.tensors.items() if tensor.requires_grad}
    conditional = {own.captured.conditional for own in compilation.by_shape}
    untouched = set[frozenset[str]]()
    for own in compilation.by_shape:
        names = find_untouched(check_program(own.captured.train))
        untouched.add(frozenset(name for name in trained if f"model.{name}" in names))
    if len(conditional) == len(untouched) == 1:
        return frozenset()
    return frozenset.union(*conditional, *untouched) - frozenset.intersection(*untouched)


def _describe_state(captured: CapturedTask) -> tuple[object, ...]:
    return captured.scalar_names, *(source for source in captured.train.inputs if source.kind == "state")


def _validate_size(compilation: Compilation) -> None:
    validate_size(compilation.captured.train, compilation.captured.init, partial(_trace_shortened, compilation))


def _trace_shortened(compilation: Compilation) -> Shortened | None:
    """Trace the training with its longest fields cut along their first axis; None if the model does not take that."""
    fields = compilation.step_samples.fields
    whole_length = max((array.shape[1] for array in fields.values() if array.ndim > 1), default=0)
    length = whole_length // SHORTENING
    if length < 2:
        return None
    cut = {name: array[:, :length] for name, array in fields.items() if array.shape[1:2] == (whole_length,)}
    samples = replace(compilation.train, fields={**fields, **cut})
    shorter = replace(
        compilation, batch_size=compilation.step_rows, shape=None, evaluation_batch=NO_EVALUATION, train=samples
    )
    shorter.training = compilation.training
    try:
        with stage("measuring the program"):
            trace_whole_step(shorter)
    except SolventError:
        return None
    return Shortened(shorter.captured.train, shorter.captured.init, length, whole_length)


def _trace_standard_step(compilation: Compilation, training: Training) -> None:
    """Trace it as a custom step if the optimizer has hooks, or the model writes into its parameters."""
    config = compilation.config
    steps = config.arrangement.steps if config.arrangement else None
    has_outputs = not isinstance(training.objective, BatchObjective)
    evaluation_batch = _get_evaluation_batch(compilation) if has_outputs else NO_EVALUATION
    standard = None
    written = None
    try:
        standard = _capture_standard(compilation, training, compilation.step_rows, evaluation_batch, steps)
    except WrittenParameter as error:  # which a custom step may do
        written = error
    optimizer = training.optimizer
    if standard and not optimizer._optimizer_step_pre_hooks and not optimizer._optimizer_step_post_hooks:
        compilation.captured = standard
        return

    if steps is not None and WEIGHT in steps.spread({}):
        raise TaskFileError(WRITES_WEIGHTS)
    if compilation.has_weights:
        with restoring_state(training):
            average = find_outside_average(optimizer, training.tensors.values())
        if average is not None:
            raise UnsupportedOperator("a hook", "the optimizer's step", AVERAGES_OUTSIDE.format(name=average))
    loop = as_loop(training, compilation.train.fields, config.steps)
    try:
        custom = _capture_loop(compilation, loop)
    except UnsupportedOperator as error:
        is_about_operator = error.operator.startswith("aten.")  # and so has nothing to do with the write
        raise (error if is_about_operator else written or error) from None
    compilation.training = loop
    compilation.captured = replace(custom, evaluation=standard.evaluation) if standard else custom


def _trace_accumulation(compilation: Compilation, loop: Loop, micro_step: Training) -> None:
    """Trace a custom step that accumulates gradients as it is written, if that fits, or else its ``micro_step``."""
    config = compilation.config
    micro_batches = loop.backward_passes
    micro_batch_size = compilation.batch_size // micro_batches
    steps = MicroSteps.of([[1] * micro_batches] * config.steps, bool(config.arrangement))
    split = _capture_standard(compilation, micro_step, micro_batch_size, NO_EVALUATION, steps)
    if fits(unroll_roughly(split.train, micro_batches)):
        with suppress(ProgramTooLarge):
            whole = _capture_loop(compilation, loop)
            if fits(whole.train):
                compilation.captured = whole
                return

    with restoring_state(loop):
        evaluation = evaluation_program(loop, compilation.train.layout, _get_evaluation_batch(compilation))
    compilation.batch_size = micro_batch_size
    compilation.training = micro_step
    compilation.captured = replace(split, evaluation=evaluation)


def _capture_standard(
    compilation: Compilation, training: Training, batch_size: int, evaluation_batch: int, steps: MicroSteps | None
) -> CapturedTask:
    with restoring_state(training), _lowering_for_samples(compilation):
        return capture_task(
            training.model,
            training.objective,
            training.optimizer,
            compilation.step_samples.layout,
            batch_size=batch_size,
            steps=compilation.config.steps,
            learning_rates=training.rates,
            initial=compilation.config.initial,
            evaluation_batch=evaluation_batch,
            clip_norm=training.clip_norm,
            momenta=training.momenta,
            micro_steps=steps,
            has_reports=compilation.config.has_reports,
            reinitialize=compilation.config.reinitialize,
            skippable=compilation.skippable,
        )


def _capture_loop(compilation: Compilation, loop: Loop) -> CapturedTask:
    config = compilation.config
    with restoring_state(loop), _lowering_for_samples(compilation):
        captured = capture_loop(
            loop,
            compilation.step_samples.layout,
            batch_size=compilation.step_rows,
            steps=config.steps,
            initial=config.initial,
            reinitialize=config.reinitialize,
            evaluation_batch=_get_evaluation_batch(compilation),
            skippable=compilation.skippable,
        )
    if config.arrangement is None:
        return captured
    scalars = np.pad(captured.scalars, ((0, 0), (0, 1)))
    return replace(captured, scalar_names=(*captured.scalar_names, RECORDED), scalars=scalars)


def _get_evaluation_batch(compilation: Compilation) -> int:
    """A model without weights is only priced. An evaluation program reads whole samples, which a step may not."""
    cuts_samples = compilation.shape is not None and bool(compilation.shape.lengths)
    return compilation.evaluation_batch if compilation.has_weights and not cuts_samples else NO_EVALUATION


def _lowering_for_samples(compilation: Compilation) -> AbstractContextManager[None]:
    return lowering_for(compilation.step_samples, compilation.step_order)

"""Compiling a live training's program for one loss and one shape of its batches, before any further batch is known.

It runs the compiler's stages, but none that looks at the data: the program must be right for any batch. The caller
compares its steps with PyTorch's.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.backend.inputs.embedded_tensors import upload_numbers
from solvent.ml.backend.objects.optimizer_state import without_state
from solvent.ml.capture.batches.arrangement import BatchObjective
from solvent.ml.capture.config import Supervised, TrainingConfig
from solvent.ml.capture.frontends.library_versions import naming_untested_versions
from solvent.ml.capture.host.frame_stack import with_large_frame_stack
from solvent.ml.capture.host.garbage import collecting_only_new_objects
from solvent.ml.capture.init.initializers import locate_fresh
from solvent.ml.capture.optim.accumulation import MicroSteps
from solvent.ml.capture.optim.initial_state import ParameterState, using_optimizer_state
from solvent.ml.capture.optim.optimizers import read_optimizer
from solvent.ml.capture.passes.reports import with_reports
from solvent.ml.capture.stages.compilation import Compilation
from solvent.ml.capture.stages.hash import hash_task
from solvent.ml.capture.stages.passes import run_passes
from solvent.ml.capture.stages.prepare import preparing
from solvent.ml.capture.stages.trace import noting_checkpointing
from solvent.ml.capture.stages.write import write_bundle
from solvent.ml.capture.trace.half_weights import formats_of
from solvent.ml.capture.trace.standard_step import NO_EVALUATION, CapturedTask, capture_task
from solvent.ml.capture.user_step.eager import Training, restoring_state
from solvent.ml.capture.user_step.objective import Argument
from solvent.ml.capture.validate.comparison import Compared
from solvent.ml.capture.validate.model_checks import validate_built
from solvent.ml.live.layout import Cut, cut_fields
from solvent.ml.live.mirrors import MODEL
from solvent.ml.live.plan import LiveProgram
from solvent.ml.live.rewiring import rename_state
from solvent.ml.live.scalars import MADE_UP_UPDATES, ScalarSource, make_up_momenta, make_up_rates
from solvent.ml.live.terms import LiveBatch, LiveSetup, StepRefused
from solvent.ml.training.bundle import Bundle, narrow_record
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.datasets.dtypes import type_in_torch
from solvent.ml.training.precision.half_programs import Formats, narrow_program
from solvent.ml.training.tensors import DTYPES
from solvent.ml.training.updates import ACCUMULATED
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.ml.turns import taking_turn
from solvent.runtime.codec import encode
from solvent.runtime.vm.check import check_program

HOLDER = "_solvent_kept"
"""With a number, the name under which a model has a tensor of `LiveSetup.kept` while it is traced."""


@dataclass(frozen=True)
class Variant:
    """What a program depends on, besides its batch and the optimizer's options."""

    accumulates: bool
    has_scheduled_momentum: bool
    skippable: frozenset[str]
    """The parameters that count their own updates, since some may skip them."""
    carried: Mapping[str, ParameterState]
    """The optimizer's state at the start. For a skippable parameter, the updates that its counter starts with."""


class Compiled(NamedTuple):
    """A program, with what its steps and later compilations need."""

    program: LiveProgram
    scalars: ScalarSource
    trained: frozenset[str]
    always_updated: frozenset[str]
    """The trained parameters that each of its updates changes."""
    conditional: frozenset[str]
    """Those that it may or may not change."""


@taking_turn()
@naming_untested_versions()
@collecting_only_new_objects()
@with_large_frame_stack
def compile_first(setup: LiveSetup, batch: LiveBatch, variant: Variant, folder: Path) -> tuple[Compiled, Bundle]:
    """Compile a program, and write a bundle with the first weights and the model's files into ``folder``."""
    with torch.random.fork_rng(devices=[]):  # the trial load of the model's files draws weights
        with _tracing(setup, batch, variant) as compilation:
            formats = formats_of(compilation.halves)
            compiled = _describe(compilation, batch, variant, formats)
            compilation.fresh = set(locate_fresh(setup.model))
            hash_task(compilation, caches_weights=False)
        compilation.record = narrow_record(compilation.record, formats)
        compilation.compared = Compared(0)
        compilation.notes = []
        compilation.summary = compilation.difference = compilation.assumption = ""
        bundle = write_bundle(compilation, folder, caches_weights=False)
    if compilation.refusals:
        raise StepRefused(compilation.refusals[0].text)
    return compiled, upload_numbers(bundle) if setup.may_show_rows else bundle


@taking_turn()
@naming_untested_versions()
@collecting_only_new_objects()
@with_large_frame_stack
def compile_further(setup: LiveSetup, batch: LiveBatch, variant: Variant, formats: Formats) -> Compiled:
    """Compile a program that reads the weights in half precision which the first one does."""
    with _tracing(setup, batch, variant) as compilation:
        return _describe(compilation, batch, variant, formats)


@contextmanager
def _tracing(setup: LiveSetup, batch: LiveBatch, variant: Variant) -> Iterator[Compilation]:
    """Trace a step and run the passes. The user's objects are traceable in this block, and unchanged afterwards."""
    model = setup.model
    optimizer = setup.optimizer
    cuts = cut_fields(batch.fields)
    example = Dataset({cut.name: np.zeros((1, *cut.shape), DTYPES[cut.dtype]) for cut in cuts})
    objective = _build_objective(setup, batch, cuts)
    config = TrainingConfig(
        trainer=Supervised(model, objective, optimizer),
        train=example,
        test=example.take(slice(0)),
        steps=MADE_UP_UPDATES,
        batch_size=1,
        clip_norm=batch.clip_norm,
        processor=setup.processor,
        has_reports=setup.has_reports,
    )
    rates = make_up_rates(optimizer)
    momenta = make_up_momenta(optimizer) if variant.has_scheduled_momentum else None
    with without_state(optimizer), using_optimizer_state(variant.carried), preparing(config, 1) as compilation:
        validate_built((model, optimizer))
        training = compilation.training = Training(model, objective, optimizer, batch.clip_norm, rates, momenta)
        with restoring_state(training), noting_checkpointing(compilation), _holding(model, setup.kept):
            captured = capture_task(
                model,
                objective,
                optimizer,
                example.layout,
                batch_size=1,
                steps=MADE_UP_UPDATES,
                learning_rates=rates,
                evaluation_batch=NO_EVALUATION,
                clip_norm=batch.clip_norm,
                momenta=momenta,
                micro_steps=MicroSteps.of([[1.0] * (1 + variant.accumulates)] * MADE_UP_UPDATES),
                has_reports=setup.has_reports,
                reinitialize=False,
                skippable=variant.skippable,
            )
        names = {f"{MODEL}{HOLDER}{index}": name for index, name in enumerate(setup.kept)}
        captured = _rename(captured, names)
        compilation.captured = replace(captured, reporting=None)
        run_passes(compilation)
        if captured.reporting is not None:  # the caller needs them, whatever they cost
            traced = check_program(captured.reporting)
            compilation.rewrite_training(lambda step: with_reports(check_program(step), traced, math.inf))
        yield compilation


def _build_objective(setup: LiveSetup, batch: LiveBatch, cuts: tuple[Cut, ...]) -> BatchObjective:
    modes = [(module, module.training) for module in setup.model.modules()]

    def compute_loss(model: nn.Module, fields: dict[str, Tensor]) -> Tensor:
        for module, mode in modes:  # the tracer has switched to training
            module.training = mode
        kept = {name: model.get_buffer(f"{HOLDER}{index}") for index, name in enumerate(setup.kept)}
        return batch.loss(model, fields | kept)

    types = {cut.name: getattr(torch, kind) for cut in cuts if (kind := type_in_torch(np.dtype(cut.own_dtype)))}
    arguments = tuple(Argument(cut.name, cut.name) for cut in cuts)
    return BatchObjective(compute_loss, arguments, (), types=types, is_whole=True)


@contextmanager
def _holding(model: nn.Module, kept: Mapping[str, Tensor]) -> Iterator[None]:
    """Let the tracer take further tensors for buffers of the model in this block."""
    for index, tensor in enumerate(kept.values()):
        own = tensor.detach().cpu()
        model._buffers[f"{HOLDER}{index}"] = own.float() if own.is_floating_point() else own
    try:
        yield
    finally:
        for index in range(len(kept)):
            del model._buffers[f"{HOLDER}{index}"]


def _rename(captured: CapturedTask, names: Mapping[str, str]) -> CapturedTask:
    return replace(
        captured,
        train=rename_state(captured.train, names),
        init=rename_state(captured.init, names),
        reporting=captured.reporting and rename_state(captured.reporting, names),
        brought={names.get(name, name): array for name, array in captured.brought.items()},
        model_tensors={state: name for state, name in captured.model_tensors.items() if state not in names},
    )


def _describe(compilation: Compilation, batch: LiveBatch, variant: Variant, formats: Formats) -> Compiled:
    captured = compilation.captured
    training = compilation.training
    assert isinstance(training, Training)
    optimizer = training.optimizer
    counted = captured.conditional | variant.skippable
    settings = read_optimizer(
        optimizer, training.model, batch.clip_norm, MADE_UP_UPDATES, training.rates, training.momenta, counted
    )
    checked = check_program(captured.train)
    untouched = find_untouched(checked)
    if written := sorted(formats.keys() - untouched):
        raise StepRefused(f"this step changes {written[0]}, which earlier steps have kept in half precision")

    accumulators = {name: 0.0 for name, _, _ in checked.state if name.startswith(ACCUMULATED)}
    program = LiveProgram(
        code=encode(narrow_program(checked, formats) if formats else captured.train),
        cuts=cut_fields(batch.fields),
        constants=accumulators | settings.counters(),
        skippable=tuple(sorted(variant.skippable)),
    )
    always_updated = frozenset(name for name in settings.trained if MODEL + name not in untouched) - counted
    return Compiled(program, ScalarSource(optimizer, settings), frozenset(settings.trained), always_updated, counted)

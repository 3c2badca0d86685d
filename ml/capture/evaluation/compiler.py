"""The compiler's driver for an evaluation: traces and checks an `EvaluationConfig`, and writes an ordinary bundle."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
from torch import Tensor, nn

from solvent.formats.evaluation_format import KEEP, MAX_SEGMENTS, MIN_STEPS, count_steps
from solvent.formats.model_format import ModelFormat
from solvent.ml.capture.evaluation.checks import check_step
from solvent.ml.capture.evaluation.config import CannotEvaluate, EvaluationConfig, as_evaluated
from solvent.ml.capture.evaluation.lengths import LengthPlan, keeps_bits, trace_lengths
from solvent.ml.capture.evaluation.programs import build_init, build_task_step, list_tensors
from solvent.ml.capture.host.frame_stack import with_large_frame_stack
from solvent.ml.capture.host.garbage import collecting_only_new_objects
from solvent.ml.capture.model_folder.fresh_tensors import list_fresh_tensors
from solvent.ml.capture.stages.hash import build_record
from solvent.ml.capture.stages.write import write_model_files, write_provenance
from solvent.ml.capture.trace.half_weights import build_start, choose_halves, formats_of
from solvent.ml.capture.trace.standard_step import CapturedTask, _as_kept, no_evaluation
from solvent.ml.progress import stage
from solvent.ml.training.bundle import (
    Bundle,
    BundleRecord,
    ComparisonRecord,
    narrow_record,
    save_bundle,
    save_comparison,
    save_format,
)
from solvent.ml.training.updates import RECORDED

AGREES = "The program agrees with PyTorch on {} rows, and gives the same bits in another batch."
DEFAULT_SEGMENTS = 10
"""A full audit replays everything, so more segments would only add checkpoints."""


def choose_interval(config: EvaluationConfig, requested: int | None = None) -> int:
    """Return the steps of a segment, so that none has a single step. Raises `CannotEvaluate` for too many segments."""
    steps = count_steps(len(config.rows), config.batch_size)
    interval = max(requested or -(-steps // DEFAULT_SEGMENTS), MIN_STEPS)
    if steps > interval * MAX_SEGMENTS:
        raise CannotEvaluate(
            f"an evaluation has at most {MAX_SEGMENTS} segments, so for {steps:,} steps `checkpoint_interval` must be "
            f"at least {-(-steps // MAX_SEGMENTS):,}"
        )
    while steps % interval == 1:
        interval += 1
    return min(interval, steps)


@collecting_only_new_objects()
@with_large_frame_stack
def compile_evaluation(
    config: EvaluationConfig,
    folder: Path,
    interval: int,
    compare: bool = True,
    may_compare: Callable[[BundleRecord], bool] = lambda _: True,
    trusts_lengths: bool = False,
) -> Bundle:
    """Compile an evaluation whose task has this checkpoint ``interval``. The model is not changed.

    :param may_compare: is asked before the comparison. If it says no, the bundle may only be priced.
    :param trusts_lengths: whether programs for several lengths are kept without `keeps_bits`. A certified score has
        them already, and the reader's model may not have its weights.
    :raises SolventError: if the model cannot be traced, or a check of `check_step` fails.
    """
    data = config.rows.data
    no_rows = data.take(slice(0))
    # Prepare.
    with as_evaluated(config.model) as wrappers:
        # Trace. Of a training's passes, only the choice of half-precision weights applies.
        tensors = list_tensors(config.model)
        plan = trace_lengths(config)
        captured = _build_task(config, tensors, interval, plan)
        halves = choose_halves(captured, tensors, wrappers.halves)
        start = build_start(captured, tensors, halves)
        if plan and not trusts_lengths and not keeps_bits(config, plan, start, formats_of(halves)):
            plan = None
            captured = _build_task(config, tensors, interval, plan)

        # Hash.
        record = build_record(captured, data, no_rows, config.batch_size, len(captured.scalars), config.batch_size)
        record = narrow_record(record, formats_of(halves))

        # Compare.
        agreement = ""
        if compare and may_compare(record):
            compared_rows = check_step(config, captured.train, start, formats_of(halves), plan)
            agreement = AGREES.format(compared_rows)

    # Write.
    with stage("writing the compiled task"):
        folder.mkdir(parents=True, exist_ok=True)
        model_format, warning = save_model_files(config.model, config.processor, folder)
        record = save_format(folder, record, model_format)
        save_bundle(folder, record, data.fields, no_rows.fields, captured.scalars.tobytes(), start)
        note = f"{agreement} {warning}".strip()
        save_comparison(folder, ComparisonRecord(note=note, shows_lengths=bool(captured.others)))
        write_provenance(folder, config.model, list_fresh_tensors(config.model))
    return Bundle(folder, record)


def _build_task(
    config: EvaluationConfig, tensors: Mapping[str, Tensor], interval: int, plan: LengthPlan | None
) -> CapturedTask:
    """Return the task whose step scores one batch. Without a ``plan``, its one program is traced here."""
    steps = count_steps(len(config.rows.data), config.batch_size)
    scalars = np.zeros((steps, 2), "<f4")
    scalars[:, 0] = [done % interval != 0 and done != steps for done in range(1, steps + 1)]
    if plan:
        step, *others = plan.list_task_programs()
    else:
        with stage("tracing"):
            step, others = build_task_step(config), []
    names = {f"model.{name}": name for name in sorted(tensors)}
    weights = {state_name: _as_kept(name, tensors[name]) for state_name, name in names.items()}
    # A recording's order does not depend on the task's seed, so every batch size settles in the same state.
    task = CapturedTask(step, build_init(config), no_evaluation(), (KEEP, RECORDED), scalars, names, weights)
    return replace(task, others=tuple(others), order=plan.order) if plan else task


def save_model_files(model: nn.Module, processor: Any, folder: Path) -> tuple[ModelFormat | None, str]:
    """Write a model's companions into a bundle's ``folder``. Return how the model is saved, and a warning.

    That is for a model without a certificate of its training.
    """
    return write_model_files(model, processor, folder, sorted(list_tensors(model)))

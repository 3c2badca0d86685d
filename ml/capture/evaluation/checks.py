"""Checking an evaluation's step before it is paid: two batch sizes give the same bits, and PyTorch agrees."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.formats.evaluation_format import COLUMNS, KEEP, TABLE_PREFIX, TOKENS
from solvent.ml.capture.evaluation.binding import CannotEvaluate, predict
from solvent.ml.capture.evaluation.config import EvaluationConfig
from solvent.ml.capture.evaluation.lengths import LengthPlan, cut_rows
from solvent.ml.capture.evaluation.programs import build_step, list_batches
from solvent.ml.capture.evaluation.reference import Results, compare_rows
from solvent.ml.capture.user_step.eager import as_tensors
from solvent.ml.capture.user_step.objective import IGNORED
from solvent.ml.exact.backend import DTYPES
from solvent.ml.exact.executor import Executor
from solvent.ml.progress import stage
from solvent.ml.training.job import standalone_job
from solvent.ml.training.precision.half_programs import Formats, narrow_program
from solvent.ml.training.tensors import Tensors
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Program

COMPARED_ROWS = 8


def check_step(
    config: EvaluationConfig, step: Program, weights: Tensors, halves: Formats, plan: LengthPlan | None = None
) -> int:
    """Run a step on a few rows, and return how many were compared. Call it within `as_evaluated`.

    :param plan: the task's programs, if it has several that pass `keeps_bits`. The shortest that holds the rows then
        runs in place of ``step``.
    :raises CannotEvaluate: if the results depend on the batch, or differ from PyTorch's.
    """
    size = config.batch_size
    other_size = 3 if size == 2 else 2
    rows = _choose_rows(config, max(size, other_size))
    cut = config
    if plan:
        shortest = plan.find_shortest(rows)
        step = plan.list_task_programs()[shortest]
        cut = cut_rows(config, plan.lengths[shortest])
    with stage("tracing another batch size"):
        other_step = build_step(cut, other_size, other_size)
    with stage("comparing with PyTorch"):
        results = _run_step(config, step, weights, halves, rows[:size])
        other_rows = rows[:other_size][::-1]
        other_results = _run_step(cut, other_step, weights, halves, other_rows)
        for row in results.keys() & other_results.keys():
            if any(results[row][name].tobytes() != other_results[row][name].tobytes() for name in results[row]):
                raise CannotEvaluate(
                    f"the model's results depend on the batch: row {row:,} has other results among {size:,} rows than "
                    f"among {other_size}. {_find_mixing(config, rows[:size], other_rows, row)}"
                )
        compared = list((results | other_results).items())[:COMPARED_ROWS]
        differences = compare_rows(config, compared).differences
    for row, difference in differences.items():
        cause = "The model's results may depend on the batch."
        if any(lengths[row] < lengths.max() for lengths in config.rows.lengths.values()):
            cause = (
                "That row is padded on the right in the task, and the model may read the padding: give it an "
                "attention_mask, or pad the rows yourself."
            )
        raise CannotEvaluate(f"the program differs from PyTorch in row {row:,}: {difference}. {cause}")
    return len(compared)


def _choose_rows(config: EvaluationConfig, count: int) -> list[int]:
    """Return the rows of the task's batch that has the most padded row, and those that follow. That row is first."""
    batches = list_batches(config)
    # A text without a target has the same results whatever the model computes.
    is_empty = config.scorer == TOKENS and (config.rows.data.fields[config.target] == IGNORED).all(axis=1)
    padded = (np.where(is_empty, lengths.max() + 1, lengths) for lengths in config.rows.lengths.values())
    shortest = next((int(lengths.argmin()) for lengths in padded), batches[0, 0])
    step, place = np.argwhere(batches == shortest)[0]
    batches[step] = np.roll(batches[step], -place)
    rows: list[int] = np.resize(np.roll(batches, -step, axis=0), count).tolist()
    return rows


def _run_step(
    config: EvaluationConfig, step: Program, weights: Tensors, halves: Formats, rows: Sequence[int]
) -> dict[int, Results]:
    """Return the results of one batch by row, computed with the workers' kernels."""
    program = check_program(narrow_program(check_program(step), halves) if halves else step)
    state = {name: np.zeros(kind.shape, DTYPES[kind.dtype]) for name, _, kind in program.state if name not in weights}
    batch = config.rows.data.take(np.array(rows)).fields
    end = Executor(program).run_step(state | weights, standalone_job(program, (KEEP,)), 0, batch, [1.0]).state
    columns = COLUMNS[config.scorer]
    return {row: {name: end[TABLE_PREFIX + name][place].copy() for name in columns} for place, row in enumerate(rows)}


def _find_mixing(config: EvaluationConfig, batch: Sequence[int], other_batch: Sequence[int], row: int) -> str:
    """Name the first layer whose output for a row depends on the other rows."""
    outputs = _record_layers(config, batch, row)
    other_outputs = _record_layers(config, other_batch, row)
    for name, output in outputs.items():
        other = other_outputs.get(name, output)
        if output.shape == other.shape and torch.allclose(output, other, rtol=1e-3, atol=1e-5, equal_nan=True):
            continue
        layer = config.model.get_submodule(name)
        if isinstance(layer, nn.modules.batchnorm._BatchNorm):
            return f"The layer {name} normalizes by the batch's statistics: give it track_running_stats=True."
        place = f"the layer {name} ({type(layer).__name__}), or in the code before it" if name else "forward()"
        return f"Rows are first mixed in {place}: compute each row by itself in evaluation mode."
    return "The difference is small, so an operation may round differently for another number of rows."


def _record_layers(config: EvaluationConfig, batch: Sequence[int], row: int) -> dict[str, Tensor]:
    """Return what each layer outputs for one row of a batch, in the order in which the layers finish."""
    outputs: dict[str, Tensor] = {}

    def record(name: str, _layer: nn.Module, _inputs: Any, output: Any) -> None:
        if isinstance(output, Tensor) and output.shape[:1] == (len(batch),):
            outputs.setdefault(name, output[batch.index(row)].clone())

    with ExitStack() as stack, torch.no_grad():
        for name, layer in config.model.named_modules():
            stack.enter_context(layer.register_forward_hook(partial(record, name)))
        fields = as_tensors(config.rows.data.take(np.array(batch)).fields)
        last = predict(config.model, config.objective, fields, config.output)
    record("", config.model, (), last)
    return outputs

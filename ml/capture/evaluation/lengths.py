"""Step programs for several lengths, so that a batch of short texts does not pay for the longest row of all.

The rows, their order and the tables are those of one program, and so are all checkpoints. The choice reads only the
stored rows, so the same data root gives the same programs, whoever padded the rows.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from solvent.formats.evaluation_format import KEEP, TOKENS
from solvent.ml.capture.batches.packing import build_gas
from solvent.ml.capture.batches.row_lengths import choose_lengths
from solvent.ml.capture.batches.step_shapes import StepShape, build_order
from solvent.ml.capture.evaluation.config import EvaluationConfig
from solvent.ml.capture.evaluation.programs import TOP_LOGITS, build_step, list_batches
from solvent.ml.capture.passes.joining import with_one_interface
from solvent.ml.capture.user_step.objective import IGNORED
from solvent.ml.exact.backend import DTYPES
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.progress import stage
from solvent.ml.samples.sample_fields import Array
from solvent.ml.training.job import standalone_job
from solvent.ml.training.precision.half_programs import Formats, narrow_program
from solvent.ml.training.program_limit import get_program_limit
from solvent.ml.training.tensors import Tensors
from solvent.runtime import codec
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.plan import MAX_ORDER, StepPrograms
from solvent.runtime.vm.program import Program

SAMPLED_STEPS = 100
"""How many steps stand for all when lengths are compared."""
TRACES_PER_TRAINING = 3
"""How many programs of a score are compiled in the time of one that trains."""


class LengthPlan(NamedTuple):
    """A program for each of several lengths, the longest first. They also report `TOP_LOGITS`."""

    programs: tuple[Program, ...]
    lengths: tuple[int, ...]
    program_of_step: Array
    row_lengths: Array

    @property
    def order(self) -> bytes:
        """The order of a `StepPlan`."""
        return build_order(self.program_of_step)

    def list_task_programs(self) -> list[Program]:
        """Return the programs as a task has them. The first is the one that it would have without the others."""
        return [
            codec.replace(program, metrics=tuple(entry for entry in program.metrics if entry.name != TOP_LOGITS))
            for program in self.programs
        ]

    def find_shortest(self, rows: Sequence[int]) -> int:
        """Return the index of the shortest program that holds these rows."""
        needed = self.row_lengths[rows].max()
        return max(index for index, length in enumerate(self.lengths) if length >= needed)


def trace_lengths(config: EvaluationConfig) -> LengthPlan | None:
    """Return programs for several lengths, if they are allowed and cheaper than one. Call it within `as_evaluated`."""
    if config.scorer != TOKENS or get_program_limit().max_lengths == 1:
        return None
    batches = list_batches(config)
    if len(batches) > MAX_ORDER:
        return None
    row_lengths = _measure_rows(config)
    needed = row_lengths[batches].max(axis=1)
    # One step runs at the stored length, so that every plan has the program of a task without one.
    needed[needed.argmax()] = config.rows.data.fields[config.target].shape[1]
    try:
        ascending = np.array(_choose(config, needed))
    except (ZeroDivisionError, TypeError):  # no gas is estimated without parameters, or for sizes that are no numbers
        return None
    used, position_of_step = np.unique(ascending[np.searchsorted(ascending, needed)], return_inverse=True)
    if len(used) == 1:
        return None

    lengths = tuple(reversed(used.tolist()))
    programs = []
    with stage("tracing", len(used), "lengths") as advance:
        for length in lengths:
            try:
                cut = cut_rows(config, length)
                programs.append(build_step(cut, len(cut.rows), config.batch_size, reports_logits=True))
            except Exception:  # whatever a model raises that takes only one length
                return None
            advance(len(programs))
    stored = {field.name: (config.batch_size, *field.shape) for field in config.rows.data.layout}
    return LengthPlan(with_one_interface(programs, stored), lengths, len(used) - 1 - position_of_step, row_lengths)


def _list_sequences(config: EvaluationConfig) -> dict[str, Array]:
    """Return the fields that have a value for each target."""
    fields = config.rows.data.fields
    return {name: array for name, array in fields.items() if array.shape == fields[config.target].shape}


def _measure_rows(config: EvaluationConfig) -> Array:
    """Return each row's length without its padding: no target, and in each other field the commonest last value."""
    sequences = _list_sequences(config)
    is_used = sequences.pop(config.target) != IGNORED
    for array in sequences.values():
        values, counts = np.unique(array[:, -1], return_counts=True)
        is_used |= array != values[counts.argmax()]
    is_used[:, 0] = True
    lengths: Array = is_used.shape[1] - is_used[:, ::-1].argmax(axis=1)
    return lengths


def _choose(config: EvaluationConfig, needed: Array) -> tuple[int, ...]:
    """Return ascending lengths for steps that have ``needed`` so many positions."""
    row_gas, program_gas = build_gas(config.model)
    tracing_gas = program_gas(0) // TRACES_PER_TRAINING
    stride = -(-len(needed) // SAMPLED_STEPS)
    sampled = np.sort(needed)[stride // 2 :: stride].tolist()

    def gas(length: int) -> int:
        return row_gas(length) * config.batch_size * len(needed) // len(sampled)

    def fixed_gas(length: int) -> int:
        return tracing_gas + 2 * config.batch_size * row_gas(length)  # `keeps_bits` runs two steps

    groups = [[length] for length in sampled]
    return choose_lengths(groups, int(needed.max()), gas, fixed_gas, get_program_limit().max_lengths)


def cut_rows(config: EvaluationConfig, length: int) -> EvaluationConfig:
    """Return the evaluation of each row's first positions."""
    shape = StepShape(config.batch_size, dict.fromkeys(_list_sequences(config), (length,)))
    return replace(config, rows=replace(config.rows, data=shape.cut(config.rows.data)))


def keeps_bits(config: EvaluationConfig, plan: LengthPlan, weights: Tensors, halves: Formats) -> bool:
    """Return whether each program gives its longest batch the same bits as the next longer program does.

    It does not if the model reads its padding or the rows' length, or sums in an order that depends on that length.
    """
    narrowed = (narrow_program(check_program(program), halves) if halves else program for program in plan.programs)
    steps = StepPrograms(tuple(map(check_program, narrowed)), bytes(range(len(plan.programs))))
    state = steps.first.state
    zeros = {name: np.zeros(kind.shape, DTYPES[kind.dtype]) for name, _, kind in state if name not in weights}
    executor = StepExecutor(steps)
    executor.load(zeros | weights)
    job = standalone_job(steps, (KEEP,))
    batches = list_batches(config)

    def run(program: int, rows: Array) -> list[bytes]:
        metrics = executor.advance(job, program, config.rows.data.take(rows).fields, [1.0])
        logits = [own[:length] for own, length in zip(metrics[TOP_LOGITS], plan.row_lengths[rows], strict=True)]
        return [array.tobytes() for array in (metrics["loss"], *logits)]

    with stage("comparing the lengths"):
        for program in reversed(range(1, len(plan.programs))):
            own_batches = batches[plan.program_of_step == program]
            rows = own_batches[plan.row_lengths[own_batches].max(axis=1).argmax()]
            if run(program, rows) != run(program - 1, rows):
                return False
    return True

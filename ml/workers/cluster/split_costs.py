"""Whether spreading a task's steps over machines gains time, and how much memory it takes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from solvent.ml.exact.executor import Executor
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.training.replay import StepRunner
from solvent.ml.workers.cluster.split import (
    ONE_STEP_PER_UPDATE,
    CannotSpread,
    Split,
    count_bytes,
    join_gradient_programs,
    split_steps,
)
from solvent.ml.workers.cluster.updater import Updater
from solvent.runtime.pallets.tasks.footprints import BUFFER_BYTES, LAUNCH_BYTES, NODE_BYTES
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.gas import step_time
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.schedule import Schedule, compute_schedule

MIN_STEP_SECONDS = 0.5
"""The shortest step that is spread. A call through Dask and the storage takes some hundredths of a second."""
BYTES_PER_SECOND = 10**8
"""The assumed speed of the shared storage: that of a link of 1 Gbit/s."""
GRADIENT_COPIES = 2
"""The copies of a step's gradients beside an executor's buffers: as tensors, and in one buffer."""


@dataclass(frozen=True)
class PreparedSplit:
    """A split step, ready to run. Its executors have allocated nothing yet."""

    splits: Sequence[Split]
    updater: Updater
    gradient_executor: StepExecutor
    machine_memory: int
    """The most bytes that a machine takes for the gradients of one step."""
    own_memory: int
    """The most bytes that the solver's process takes for the updater."""
    own_load: float
    """The share of time in which the solver's process is busy with the task, at the pace of one machine."""


def prepare_split(runner: StepRunner, steps: range, speed: float, own_speed: float) -> PreparedSplit:
    """Split a runner's ``steps`` for machines of ``speed`` operations per second. Raises `CannotSpread`.

    :param own_speed: that of one thread of the solver's process.
    """
    splits = split_steps(runner.steps)
    updater = Updater(splits, runner)
    ends = np.flatnonzero(updater.is_update[steps.start : steps.stop - 1]) + 1
    update_lengths = np.diff([0, *ends, len(steps)])
    if update_lengths.max() == 1:
        raise CannotSpread(ONE_STEP_PER_UPDATE)
    programs = join_gradient_programs(splits, runner.steps.order)
    mean_operations = programs.count_operations(steps.start, len(steps)) / len(steps)
    largest = max(splits, key=lambda split: count_bytes(split.gradients))
    own_load = require_gain(largest, mean_operations, update_lengths, speed, own_speed)
    executor = _open_gradient_executor(programs, runner.executor)
    buffers = count_bytes(largest.weights) + GRADIENT_COPIES * count_bytes(largest.gradients) + BUFFER_BYTES
    return PreparedSplit(
        splits=splits,
        updater=updater,
        gradient_executor=executor,
        machine_memory=_measure(executor.executors) + buffers,
        own_memory=sum(_measure([one]) for one in updater.executors.values()) + buffers,
        own_load=own_load,
    )


def require_gain(split: Split, operations: float, update_lengths: np.ndarray, speed: float, own_speed: float) -> float:
    """Raise `CannotSpread` unless two machines would be faster than one, and return `PreparedSplit.own_load`.

    :param operations: the mean of those that the gradients of a step take.
    :param update_lengths: the number of steps in each update.
    """
    step_seconds = operations / speed
    if step_seconds < MIN_STEP_SECONDS:
        raise CannotSpread(
            f"the gradients of a step take about {step_seconds:.2g} s, and spreading gains from {MIN_STEP_SECONDS} s; "
            "larger micro-batches take longer"
        )
    gradient_bytes = count_bytes(split.gradients)
    transfer_seconds = gradient_bytes / BYTES_PER_SECOND
    # The machines write gradients while the solver reads and accumulates earlier ones, so the slower side counts.
    machines_seconds = np.ceil(update_lengths / 2) * (step_seconds + transfer_seconds)
    solver_seconds = update_lengths * (transfer_seconds + step_time(split.accumulate) / own_speed)
    # Nothing overlaps with reading the last gradients, the optimizer, and writing and reading the new weights.
    weights_seconds = 2 * count_bytes(split.weights) / BYTES_PER_SECOND
    serial_seconds = transfer_seconds + step_time(split.update) / own_speed + weights_seconds
    spread_seconds = np.maximum(machines_seconds, solver_seconds).mean() + serial_seconds
    alone_seconds = update_lengths.mean() * (operations + split.update.gas) / speed
    if spread_seconds >= alone_seconds:
        raise CannotSpread(
            f"an update takes about {alone_seconds:,.1f} s on one machine, and {spread_seconds:,.1f} s on two, which "
            f"move {gradient_bytes / 1e6:,.1f} MB of gradients in each step"
        )
    return float((solver_seconds.mean() + serial_seconds) / alone_seconds)


def _open_gradient_executor(programs: StepPrograms, whole: StepExecutor) -> StepExecutor:
    """Return an executor that keeps its activations if that takes no more memory than the ``whole`` steps do."""
    sizes = [executor.schedule.size for executor in whole.executors if executor.schedule is not None]
    if not sizes:
        return StepExecutor(programs, recompute=False)
    return StepExecutor(programs, recompute=[_fit_schedule(one, max(sizes)) or False for one in programs.programs])


def _fit_schedule(program: CheckedProgram, size: int) -> Schedule | None:
    keeping = compute_schedule(program, kept_bytes=program.value_bytes)
    return keeping if keeping is not None and keeping.size <= size else compute_schedule(program)


def _measure(executors: Sequence[Executor]) -> int:
    """Return the bytes of the buffers that these executors share, and of their bookkeeping."""
    placements = [executor.compute_placement() for executor in executors]
    launches = sum(len(placement.schedule) for placement in placements)
    nodes = sum(len(executor.checked.program.nodes) for executor in executors)
    return max(placement.size for placement in placements) + LAUNCH_BYTES * launches + NODE_BYTES * nodes

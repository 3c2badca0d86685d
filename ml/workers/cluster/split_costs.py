"""Whether spreading a task's steps over machines gains time, and how much memory it takes."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from solvent.ml.exact.executor import Executor
from solvent.ml.training.replay import StepRunner
from solvent.ml.workers.cluster.split import ONE_STEP_PER_UPDATE, CannotSpread, Split, count_bytes, split_step
from solvent.ml.workers.cluster.updater import Updater
from solvent.runtime.pallets.tasks.footprints import BUFFER_BYTES, LAUNCH_BYTES, NODE_BYTES
from solvent.runtime.vm.gas import step_time
from solvent.runtime.vm.schedule import compute_schedule

MIN_STEP_SECONDS = 0.5
"""The shortest step that is spread. A call through Dask and the storage takes some hundredths of a second."""
BYTES_PER_SECOND = 10**8
"""The assumed speed of the shared storage: that of a link of 1 Gbit/s."""
GRADIENT_COPIES = 2
"""The copies of a step's gradients beside an executor's buffers: as tensors, and in one buffer."""


@dataclass(frozen=True)
class PreparedSplit:
    """A split step, ready to run. Its executors have allocated nothing yet."""

    split: Split
    updater: Updater
    gradient_executor: Executor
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
    split = split_step(runner.steps.first)
    updater = Updater(split, runner)
    ends = np.flatnonzero(updater.is_update[steps.start : steps.stop - 1]) + 1
    update_lengths = np.diff([0, *ends, len(steps)])
    if update_lengths.max() == 1:
        raise CannotSpread(ONE_STEP_PER_UPDATE)
    own_load = require_gain(split, update_lengths, speed, own_speed)
    executor = _open_gradient_executor(split, runner.executor.at(0))
    buffers = count_bytes(split.weights) + GRADIENT_COPIES * count_bytes(split.gradients) + BUFFER_BYTES
    return PreparedSplit(
        split=split,
        updater=updater,
        gradient_executor=executor,
        machine_memory=_measure(executor) + buffers,
        own_memory=_measure(updater.accumulate) + _measure(updater.update) + buffers,
        own_load=own_load,
    )


def require_gain(split: Split, update_lengths: np.ndarray, speed: float, own_speed: float) -> float:
    """Raise `CannotSpread` unless two machines would be faster than one, and return `PreparedSplit.own_load`.

    :param update_lengths: the number of steps in each update.
    """
    step_seconds = split.compute_gradients.gas / speed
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
    alone_seconds = update_lengths.mean() * (split.compute_gradients.gas + split.update.gas) / speed
    if spread_seconds >= alone_seconds:
        raise CannotSpread(
            f"an update takes about {alone_seconds:,.1f} s on one machine, and {spread_seconds:,.1f} s on two, which "
            f"move {gradient_bytes / 1e6:,.1f} MB of gradients in each step"
        )
    return float((solver_seconds.mean() + serial_seconds) / alone_seconds)


def _open_gradient_executor(split: Split, whole: Executor) -> Executor:
    """Return an executor that keeps its activations if that takes no more memory than the ``whole`` step does."""
    program = split.compute_gradients
    if whole.schedule is None:
        return Executor(program, recompute=False)
    schedule = compute_schedule(program, kept_bytes=program.value_bytes)
    if schedule is None or schedule.size > whole.schedule.size:
        schedule = compute_schedule(program)
    return Executor(program, recompute=schedule or False)


def _measure(executor: Executor) -> int:
    """Return the bytes of an executor's buffers and bookkeeping."""
    placement = executor.compute_placement()
    return placement.size + LAUNCH_BYTES * len(placement.schedule) + NODE_BYTES * len(executor.checked.program.nodes)

"""An upper bound on the time that a task's disputes take from the short clocks of runtime version 7.

The chain counts scalar operations, and divides them by the task's speed. A player also interprets, hashes and runs
Python for every step, and a higher speed makes none of that faster. What does not fit into the time for a replay comes
out of the player's clock.

The constants exceed what games took on one AMD EPYC vCPU. An operation of a recipe took 9 to 25 microseconds, and 29
with a schedule. In both replays together, a tiny step took 0.06 ms, and an epoch of a tiny dataset 0.5 ms.

The bound counts all of a step's operations, so it does not rely on the executor's shortcuts. It does assume that an
operation's time does not depend on its operands, which is untrue of subnormals and NaN.
"""

from __future__ import annotations

from typing import NamedTuple

from solvent.ml.dispute.costs import DATA_PAGES, DISPUTES, Workload, count_batch_bytes, count_longest_recipe
from solvent.ml.exact.speed import MARGIN
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.dispute.bounds import INTERPRETED_OPERATION
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.gas import BYTE_OVERHEAD, step_time
from solvent.runtime.vm.schedule import require_schedule

OPENINGS = 5
"""The most moves of a game that open a value. With a schedule, each takes a replay."""

# Seconds of work that holds the GIL.
OPERATION_SECONDS = 30e-6
GATHER_SECONDS = 10e-6
"""More for each operation with a schedule, whose operands are gathered first."""
STEP_SECONDS = 100e-6
TENSOR_SECONDS = 30e-6
"""For each tensor that is copied or hashed, whatever its size."""
EPOCH_SECONDS = 1e-3
ROW_SECONDS = 1e-6
SAMPLE_SECONDS = 0.2e-6
"""For each sample of the dataset, when an epoch begins."""
LEAF_SECONDS = 2e-6
SETUP_SECONDS = 200e-6
"""For each node, when an executor builds its instructions and places its buffers."""

# Seconds of work that does not.
HASH_SECONDS = 0.8e-9
"""For each byte that is copied and hashed."""
DISK_SECONDS = 10e-9
"""For each byte that is written and read again. It is an assumption: 200 MB/s."""

TILE_ROWS = 8
TILE_COLUMNS = 16
MATRIX_OPERATIONS = 3000
"""A matmul kernel computes whole tiles, and takes as long as so many operations to begin a matrix."""
SLOWEST_KERNELS = 1e10
"""Operations per second of a matmul kernel on whole tiles."""


class Overrun(NamedTuple):
    """The ``seconds`` that `DISPUTES` disputes can take from a clock, and the largest ``cause`` with its remedy."""

    seconds: float
    cause: str


class _Work(NamedTuple):
    """Seconds of work with and without the GIL, the seconds that the chain allows for it and for the kernels, and the
    operations that the chain counts as ``overhead``."""

    python: float
    native: float = 0.0
    allowed: float = 0.0
    overhead: int = 0

    def compute_overrun(self, overhead_speed: float) -> float:
        spare = self.allowed / 2  # the kernels get the other half
        spare += self.overhead / overhead_speed
        in_one_task = DISPUTES * (self.python + self.native - spare)
        in_many_tasks = DISPUTES * self.python + self.native - spare
        return max(in_one_task, in_many_tasks, 0.0)


def compute_overrun(workload: Workload, speed: float, overhead_speed: float, table_bytes: int = 0) -> Overrun:
    """Bound the time that disputes take beyond the chain's replay times, at ``speed`` operations per second.

    :param overhead_speed: the operations per second at which the chain adds time for hashing and interpreting.
    :param table_bytes: the size of the task's scalar table.
    """
    (program,) = workload.programs
    operations = count_longest_recipe(program)
    operation_seconds = OPERATION_SECONDS + (GATHER_SECONDS if workload.recompute else 0)
    interpreted = INTERPRETED_OPERATION * operations
    trace = _Work(operation_seconds * operations, allowed=interpreted / speed, overhead=interpreted)

    state_tensors = len(program.state)
    untouched = find_untouched(program)
    changing_bytes = sum(kind.bytes for name, _, kind in program.state if name not in untouched)
    replay = _measure_replay(workload, workload.steps, speed)
    segment = _Work(
        replay.python + workload.steps * TENSOR_SECONDS * state_tensors,
        replay.native + workload.steps * HASH_SECONDS * changing_bytes,
        replay.allowed,
        replay.overhead,
    )
    replays = segment.compute_overrun(overhead_speed)
    if workload.recompute:
        replays += OPENINGS * replay.compute_overrun(overhead_speed)

    # The challenger chooses the step, and an early one gets little time.
    steps = (_measure_step(workload, number, speed) for number in (1, workload.steps))
    step = max(work.compute_overrun(overhead_speed) for work in steps)
    openings = _measure_openings(workload, table_bytes).compute_overrun(overhead_speed)
    nodes = len(program.program.nodes)
    setup = _Work(SETUP_SECONDS * nodes).compute_overrun(overhead_speed)

    causes = {
        f"one element takes {operations:,} operations, so split that sum": trace.compute_overrun(overhead_speed),
        f"a segment has {workload.steps:,} steps, so use more checkpoints or a lower minimum speed": replays,
        f"a step has {program.value_bytes:,} bytes of values, so use a smaller batch or a lower minimum speed": step,
        "its tensors or samples take long to open, so use smaller ones": openings,
        f"a step has {nodes:,} nodes, so use fewer layers or shorter sequences": setup,
    }
    return Overrun(sum(causes.values()), max(causes, key=causes.__getitem__))


def _measure_replay(workload: Workload, steps: int, speed: float) -> _Work:
    """Return the work of so many steps, without hashing."""
    (program,) = workload.programs
    sources = [source for source in program.program.inputs if source.kind != "state"]
    python = steps * (STEP_SECONDS + TENSOR_SECONDS * (len(sources) + len(program.program.metrics)))
    batch_bytes = count_batch_bytes(program)
    if batch_bytes:
        data = workload.data
        rows = steps * data.batch_size
        epochs = 1 + rows / data.sample_count
        python += ROW_SECONDS * rows + epochs * (EPOCH_SECONDS + SAMPLE_SECONDS * data.sample_count)
    padding = _count_padding(program) / max(SLOWEST_KERNELS, MARGIN * speed)
    native = steps * (padding + HASH_SECONDS * batch_bytes)
    overhead = steps * (step_time(program) - program.gas)
    return _Work(python, native, steps * step_time(program, workload.recompute) / speed, overhead)


def _measure_step(workload: Workload, number: int, speed: float) -> _Work:
    """Return the work for the roots of the values of step ``number``."""
    (program,) = workload.programs
    replay = _measure_replay(workload, number, speed)
    launches = require_schedule(program).launches if workload.recompute else 0
    return _Work(
        replay.python + TENSOR_SECONDS * (2 * len(program.values) + launches),
        replay.native + HASH_SECONDS * program.value_bytes,
        replay.allowed + BYTE_OVERHEAD * program.value_bytes / speed,
        replay.overhead + BYTE_OVERHEAD * program.value_bytes,
    )


def _measure_openings(workload: Workload, table_bytes: int) -> _Work:
    """Return the work for the trees of tensors, states and samples. No time of the chain's is counted for it."""
    (program,) = workload.programs
    data = workload.data
    state_bytes = sum(kind.bytes for _, _, kind in (*program.start_state, *program.state))
    hashed_bytes = 2 * (state_bytes + max(kind.bytes for kind in program.values)) + table_bytes
    python = TENSOR_SECONDS * OPENINGS * len(program.values)
    if count_batch_bytes(program):
        samples = 2 + data.sample_count // DATA_PAGES
        hashed_bytes += samples * sum(tensor_bytes(field.dtype, field.shape) for field in data.fields)
        python += LEAF_SECONDS * samples * len(data.fields)
    stored_bytes = 0 if workload.recompute else program.value_bytes
    return _Work(python, HASH_SECONDS * hashed_bytes + DISK_SECONDS * stored_bytes)


def _count_padding(program: CheckedProgram) -> int:
    """Return the operations of a step that narrow matmuls take besides those that the chain counts."""
    padding = 0
    for index, node in enumerate(program.program.nodes):
        if node.op == "batch_matmul":
            first, second, rows, columns, inner = node.attributes[:5]
            matrices = first * second
        elif node.op == "matmul":
            rows, columns = program.values[program.value_of(index, 0)].shape
            inner = program.values[node.inputs[0]].elements // rows
            matrices = 1
        else:
            continue
        tiled = (rows + -rows % TILE_ROWS) * (columns + -columns % TILE_COLUMNS)
        padding += matrices * (MATRIX_OPERATIONS + (tiled - rows * columns) * inner)
    return padding

"""Backend speed, measured in the scalar operations by which the chain counts time."""

from __future__ import annotations

import math
import time

from solvent.ml.exact.backend import Backend
from solvent.ml.exact.executor import Executor
from solvent.runtime.commitments import EMPTY_STATE_ROOT, tensor_root
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.gas import step_time
from solvent.runtime.vm.job import DataSource, Job
from solvent.runtime.vm.program import Input, Named, Node, Program

SIZE, LAYERS = 256, 8
GPU_ROWS = 4096
"""The rows of the sample's activations on a GPU, so that each matmul fills it. A CPU gets `SIZE` rows."""
LOW, HIGH = 0xBD124925, 0x3D124925
"""Bits of the f32 bounds of the weights, -1/28 and 1/28."""
SHORTEST_SECONDS = 0.3
MARGIN = 4
"""The ratio of the measured speed to the promised one."""


def sample_program(rows: int = GPU_ROWS) -> CheckedProgram:
    """Build a typical workload: matmuls, each followed by an element-wise function."""
    weights = Node("uniform", (0, LOW, HIGH, SIZE, SIZE), (0,))
    activations = Node("uniform", (1, LOW, HIGH, rows, SIZE), (0,))
    nodes = [weights, activations]
    for last in range(2, 2 + 2 * LAYERS, 2):
        nodes += [Node("matmul", (0, 0), (last, 1)), Node("exp", (), (last + 1,))]
    end = (Named("x", len(nodes)),)
    return check_program(Program(1, (Input("key", "key", "u32", (2,)),), tuple(nodes), end, ()))


def measure_speed(backend: Backend) -> float:
    """Measure scalar operations per second. The first step also checks the backend's bits.

    On a CPU, time in which other processes ran is left out, up to `MARGIN`: a promise stays within what was achieved.
    """
    is_gpu = backend.name.startswith("cuda")
    program = sample_program(GPU_ROWS if is_gpu else SIZE)
    nothing = DataSource(bytes(32), 0, (), bytes(32), 0)
    job = Job(program.root, EMPTY_STATE_ROOT, 0, 1, 7, nothing, (), tensor_root(b""), 0, 0)
    executor = Executor(program, backend=backend)
    executor.load({})
    executor.advance(job, 0, {}, ())
    began, used, steps = time.perf_counter(), time.process_time(), 0
    while (spent := time.perf_counter() - began) < SHORTEST_SECONDS or not steps:
        executor.advance(job, 0, {}, ())
        steps += 1
    if is_gpu:
        executor.state()  # launches return at once, and a download waits until they have run
        spent = time.perf_counter() - began
    else:
        spent = min(spent, max(time.process_time() - used, spent / MARGIN))
    return step_time(program) * steps / spent


def promise_speed(measured: float) -> int:
    """Return the operations per second that a worker can safely promise: a quarter of those measured, since real steps
    are less efficient. It is rounded down to a power of two of GFLOP/s, so that it seldom changes with a restart."""
    gflops = measured / MARGIN / 1e9
    return int(math.ldexp(1e9, math.floor(math.log2(gflops)))) if gflops else 0

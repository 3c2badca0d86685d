"""Comparing a step that takes shortcuts with one that computes every value, and programs that nearly allow them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import numpy as np

from solvent.ml.exact.executor import Executor
from solvent.ml.exact.kernels import CpuBackend
from solvent.ml.exact.numpy.backend import NumpyBackend
from solvent.ml.exact.shortcuts import append_fast_step
from solvent.runtime.codec import replace
from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.program import Named, Node, Program
from solvent.runtime.vm.schedule import compute_schedule
from tests.ml.exact import kernel_cases


def list_fast_kernels(checked: CheckedProgram, block_elements: int = 1, threads: int = 1) -> list[str]:
    placement = Executor(checked, recompute=compute_schedule(checked, block_elements) or False).compute_placement()
    instructions, step = append_fast_step(placement, threads)
    return [instructions[index].op for index in step]


def assert_same_results(
    checked: CheckedProgram,
    state: Mapping[str, np.ndarray],
    block_elements: int = 1,
    threads: int = 1,
    backends: int | None = None,
) -> dict[str, np.ndarray]:
    """Return the plain step's results, which each instruction set gives with a schedule too, also in used buffers."""
    step = (state, kernel_cases.job_of(checked), 0, {}, ())
    plain = Executor(checked, recompute=False).run_step(*step, keep_values=True)
    wanted = plain.metrics | plain.state
    for backend in kernel_cases.BACKENDS[:backends]:
        if isinstance(backend, NumpyBackend):
            continue  # it takes no shortcuts
        threaded = CpuBackend(threads, backend.name) if isinstance(backend, CpuBackend) else backend
        executor = Executor(checked, backend=threaded, recompute=compute_schedule(checked, block_elements) or False)
        for _ in range(2 if backend is kernel_cases.BACKENDS[0] else 1):
            fast = executor.run_step(*step)
            found = fast.metrics | fast.state
            assert [name for name in wanted if found[name].tobytes() != wanted[name].tobytes()] == [], backend.name
    return wanted


def list_near_misses(program: Program) -> Iterator[CheckedProgram]:
    """Yield the valid programs that differ in one operator, operand or attribute, or that have one more result."""
    checked = check_program(program)
    changed = [replace(program, metrics=(*program.metrics, Named("z", value))) for value in range(len(checked.values))]
    for index, node in enumerate(program.nodes):
        for other in dict.fromkeys(_vary(node, checked.node_starts[index])):
            if other != node:
                changed.append(replace(program, nodes=_with(program.nodes, index, other)))
    for other in changed:
        try:
            yield check_program(other)
        except ProgramError:
            continue


def _vary(node: Node, values: int) -> Iterator[Node]:
    yield replace(node, inputs=node.inputs[::-1])
    for op in ("add", "sub", "mul", "div", "less", "less_equal"):
        yield replace(node, op=op)
    for position in range(len(node.inputs)):
        for value in range(values):
            yield replace(node, inputs=_with(node.inputs, position, value))
    for position, number in enumerate(node.attributes):
        others = (0, 1, number - 1, number + 1, *([number ^ 1 << 31] if len(node.attributes) <= 2 else ()))
        for other in others:
            yield replace(node, attributes=_with(node.attributes, position, other))


def _with(items: tuple, position: int, item: object) -> tuple:
    return (*items[:position], item, *items[position + 1 :])

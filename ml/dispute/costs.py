"""An upper bound on the memory that the disputes of a task take, from its programs and sizes alone."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from solvent.ml.exact.instructions import build_instruction
from solvent.ml.exact.masks import leave_out_masked
from solvent.ml.exact.placement import place_compactly
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.instructions import GROUP
from solvent.runtime.vm.job import DataSource
from solvent.runtime.vm.operators import OPERATORS

DISPUTES = 8
"""The bound holds for so many simultaneous disputes about a task."""
DATA_PAGES = 512
"""Opening a sample hashes at most this fraction of the dataset."""
ORDER_BYTES = 4
"""For each sample: the coins of an epoch's shuffle."""
GATHERED_BYTES = 96
"""For each operation of a recipe, with a schedule: the addresses and the bits of its operands."""
VALUE_BYTES = 2048
"""For each value that is stored: its array, its buffers and its kernel's plan."""
FIXED_BYTES = 4 << 20
GAME_BYTES = 1 << 18
"""What is in memory of each dispute, besides the positions of its pages."""


@dataclass(frozen=True)
class Workload:
    """What a claim can be about: at most ``steps`` steps, each of one of these programs."""

    programs: Sequence[CheckedProgram]
    steps: int
    data: DataSource
    recompute: bool = False

    @property
    def value_bytes(self) -> int:
        """The bytes of all values of the largest step."""
        return max(program.value_bytes for program in self.programs)


def compute_overhead(workloads: Sequence[Workload]) -> int:
    """Bound the bytes that `DISPUTES` disputes take beyond the task's footprint.

    :param workloads: the training's first, and then the others of the task.
    """
    training = workloads[0]
    programs = [program for workload in workloads for program in workload.programs]
    operations = max(map(count_longest_recipe, programs))
    # A page of 256 records takes a few hundred bytes for its position and its root.
    game = GAME_BYTES + 4 * (training.steps + operations // GROUP) + training.value_bytes // 4096
    overhead = FIXED_BYTES + DISPUTES * game
    for workload in workloads:
        if batch_bytes := count_batch_bytes(workload.programs[0]):
            data = workload.data
            page_bytes = 128 * (1 + data.sample_count // DATA_PAGES) * len(data.fields)
            overhead += ORDER_BYTES * data.sample_count + 8 * data.batch_size + batch_bytes + page_bytes
    if training.recompute:
        return overhead + GATHERED_BYTES * operations
    overhead += VALUE_BYTES * sum(len(program.values) for program in programs)
    # Of the footprint's three copies of the values, a dispute takes two. The third is for all programs' buffers.
    buffers = sum(max(map(_measure_buffers, workload.programs)) for workload in workloads)
    return overhead + max(buffers - max(workload.value_bytes for workload in workloads), 0)


def count_longest_recipe(program: CheckedProgram) -> int:
    """Return the operations of a program's longest recipe, rounded up to whole groups."""
    groups = 1
    for node in dict.fromkeys(program.alike):
        application = program.application(node)
        operator = OPERATORS[program.program.nodes[node].op]
        groups = max(groups, *(operator.groups(application, output) for output in range(len(application.outputs))))
    return GROUP * groups


def count_batch_bytes(program: CheckedProgram) -> int:
    """Return the bytes of the samples that one step reads."""
    inputs = enumerate(program.program.inputs)
    return sum(program.values[value].bytes for value, source in inputs if source.kind == "batch")


def _measure_buffers(program: CheckedProgram) -> int:
    """Return the bytes of an executor's buffers without a schedule."""
    instructions = [build_instruction(program, node) for node in range(len(program.program.nodes))]
    return place_compactly(program, leave_out_masked(program, instructions)).size

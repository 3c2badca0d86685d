"""What a stranger's task takes to run. Finding out takes time by its bytes, never by the sizes that it states."""

from __future__ import annotations

from collections.abc import Container
from pathlib import Path

from solvent.certificates.statement import SCALARS_FILE
from solvent.certificates.validation import SCALAR_BYTES
from solvent.formats.step_programs import find_largest
from solvent.ml.exact.instructions import build_instruction
from solvent.ml.exact.loss_loops import SPARE_BYTES
from solvent.ml.exact.placement import place_compactly
from solvent.ml.training.saved_models.input_files import list_input_files
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.runtime.pallets.tasks.footprints import LAUNCH_BYTES
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.schedule import find_read_only, prefers_recomputation, require_schedule

INDEX_BYTES = 8
"""The size of a sample's number in a batch."""
COMPARABLE_FACTOR = 4
"""How many times the cost of the reader's own program another compiler's version of it may have."""
SMALL_OPERATIONS = 10**9
SMALL_BYTES = 2**27
"""A program within these two is run beside any other."""
SMALL_STEPS = 2**18
"""The steps whose learning rates the compiler computes in about a second."""
OF_THE_BATCH = "num_items_in_batch"
"""The field of a recording that says something of its whole batch."""


def count_rows(program: CheckedProgram) -> int:
    """Return the samples that one step reads."""
    return next((source.shape[0] for source in program.program.inputs if source.kind == "batch"), 0)


def count_read_rows(program: CheckedProgram, batch_size: int) -> int:
    """Return how many of a batch's first rows a step program may read. That of a short batch slices them out."""
    sources = enumerate(program.program.inputs)
    batches = {value for value, source in sources if source.kind == "batch" and source.name != OF_THE_BATCH}
    most = 0
    for node in program.program.nodes:
        for value in batches.intersection(node.inputs):
            if node.op != "strided":
                return batch_size
            offset, *rest = node.attributes
            shape, strides = rest[: len(rest) // 2], rest[len(rest) // 2 :]
            last = offset + sum((size - 1) * max(stride, 0) for size, stride in zip(shape, strides, strict=True))
            most = max(most, last * batch_size // program.values[value].elements + 1)
    return most or batch_size


def measure_memory(program: CheckedProgram, state_copies: int) -> int:
    """Return the peak bytes of running a program, while so many copies of the tensors that it changes are kept."""
    untouched = find_untouched(program)
    changing = sum(kind.bytes for name, _, kind in program.state if name not in untouched)
    inputs = enumerate(program.program.inputs)
    batch = sum(program.values[value].bytes for value, source in inputs if source.kind == "batch")
    # Each metric is a copy, even if all of them name one value.
    metrics = sum(program.values[metric.value].bytes for metric in program.program.metrics)
    return _measure_executor(program) + state_copies * changing + batch + INDEX_BYTES * count_rows(program) + metrics


def measure_lent(program: CheckedProgram, computed: Container[str]) -> int:
    """Return the bytes of `measure_memory` that stay in their files: the tensors that a program only reads.

    :param computed: The tensors that an earlier program has computed, and so are in no file.
    """
    read_only = set(find_read_only(program))
    return sum(kind.bytes for name, value, kind in program.start_state if value in read_only and name not in computed)


def _measure_executor(program: CheckedProgram) -> int:
    if prefers_recomputation(program):
        # `Executor.compute_placement` would unroll the loops, whose lengths are only numbers in the program.
        schedule = require_schedule(program)
        return schedule.size + SPARE_BYTES + LAUNCH_BYTES * schedule.launches
    instructions = [build_instruction(program, node) for node in range(len(program.program.nodes))]
    return place_compactly(program, instructions).size


def is_comparable(certified_programs: bytes, own_programs: bytes) -> bool:
    """Return whether a certificate's programs cost about as much as the reader's, so that they may run unannounced.

    Both are in their stored form. The most expensive step of each counts.
    """
    theirs = check_steps(certified_programs)
    own = check_steps(own_programs)
    has_operations = find_largest(theirs).gas <= max(COMPARABLE_FACTOR * find_largest(own).gas, SMALL_OPERATIONS)
    return has_operations and _measure_peak(theirs) <= max(COMPARABLE_FACTOR * _measure_peak(own), SMALL_BYTES)


def _measure_peak(steps: StepPrograms) -> int:
    return max(measure_memory(program, 1) for program in steps.programs)


def count_backed_steps(folder: Path) -> int:
    """Return the most steps that a folder may have the reader's file compiled for. Each takes time and memory."""
    tables = [folder / name for name in (SCALARS_FILE, *list_input_files(folder, "scalars"))]
    return max(SMALL_STEPS, sum(table.stat().st_size for table in tables if table.is_file()) // SCALAR_BYTES)

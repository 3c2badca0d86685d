"""The fast step of a GPU: a wide schedule's step with fewer and cheaper kernels, and the same results.

It leaves out values that only a trace reads. So a trace runs the schedule's own instructions, in the same memory.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from solvent.ml.exact.backend import Instruction, Shortcut
from solvent.ml.exact.joined_maps import join_maps
from solvent.ml.exact.loss_loops import join_loss_loops
from solvent.ml.exact.masks import find_masked
from solvent.ml.exact.scheduling import Unrolled, unroll
from solvent.ml.exact.shortcuts import take_shortcuts, update_in_place
from solvent.ml.exact.wide_loops import WideSchedule
from solvent.runtime.vm.check import CheckedProgram


def unroll_for_gpu(checked: CheckedProgram, schedule: WideSchedule, instructions: Sequence[Instruction]) -> Unrolled:
    """Return a schedule's instructions with one shortcut, the fast step, given the instructions of the whole nodes."""
    unrolled = unroll(checked, schedule, instructions, is_for_gpu=True)
    join_loss_loops(checked, schedule, unrolled)
    placement = unrolled.placement
    program = checked.program
    leaving = program.metrics if checked.continues else (*program.state, *program.metrics)
    results = {schedule.results[entry.value] for entry in leaving}
    step = take_shortcuts(placement)
    step = _skip_masked_scores(checked, unrolled, step, find_masked(checked, instructions))
    step = update_in_place(step, placement.committed)
    step = join_maps(step, placement.offset, {*range(len(program.inputs)), *results})
    placement.shortcuts = [Shortcut(placement.setup, len(placement.schedule), step)]
    return unrolled


def _skip_masked_scores(
    checked: CheckedProgram, unrolled: Unrolled, step: Sequence[Instruction], masked: Collection[int]
) -> list[Instruction]:
    """Mark the matmuls of the ``masked`` values, where they compute whole matrices and so know the diagonal."""
    pieces = (piece for stage in unrolled.stages for piece in stage.makes if piece.value in masked)
    rows = {piece.buffer: checked.values[piece.value].shape[-2] for piece in pieces}
    return [
        replace(instruction, scalars=(0, 1))
        if instruction.op == "batch_matmul" and rows.get(instruction.outputs[0]) == instruction.sizes[2]
        else instruction
        for instruction in step
    ]

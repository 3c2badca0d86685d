"""A shortcut for state tensors of which a step changes few rows or columns, such as a score's tables or a KV cache.

The fast step writes only those, where the state lies, if the next state is one of these::

    add(old, scatter_rows(rows, index))
    select(condition, rows, old)         with a condition that is broadcast

Both also touch the other elements: they make NaN canonical, and the sum turns -0 into +0. But doing that again changes
nothing. So a kernel passes over the whole tensor unless it is *settled*: the same kernel wrote it last
(``ml/exact/csrc/row_updates.h``). The machine knows that, and says so in the instruction's first scalar.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from math import prod

from solvent.ml.exact.backend import Instruction, Placement
from solvent.ml.exact.instructions import op_code
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.schedule import Schedule

KERNELS = ("add_rows", "select_rows")
SELECT_CODE = (4, 0, 1, 3, 1, op_code(Opcode.SELECT_F32), 3, 0, 1, 2)
"""The `Instruction.code` of a map that only selects. A ``select`` whose operands differ in shape becomes one."""


def find_row_updates(checked: CheckedProgram, placement: Placement, schedule: Schedule | None) -> dict[int, int]:
    """Return a placement's `Placement.row_updates`."""
    updates = _find_candidates(checked)
    if schedule is None:  # the new value may have aliases, which would not follow it to another place
        return {old: new for old, new in updates.items() if placement.offset[old] == placement.offset[new]}
    metrics = {schedule.results[entry.value] for entry in checked.program.metrics}
    return {old: schedule.results[new] for old, new in updates.items() if schedule.results[new] not in metrics}


def _find_candidates(checked: CheckedProgram) -> dict[int, int]:
    """Return the old and the new value of each state tensor that is computed in one of the two ways."""
    program = checked.program
    if not checked.continues:
        return {}
    uses = Counter(value for node in program.nodes for value in node.inputs)
    uses.update(entry.value for entry in (*program.state, *program.metrics))
    makers = dict(zip(checked.node_starts, program.nodes, strict=True))
    updates = {}
    for (_, old, kind), (_, new, _) in zip(checked.start_state, checked.state, strict=True):
        node = makers.get(new)
        if node is None or kind.dtype != "f32" or node.inputs.count(old) != 1:
            continue
        if node.op in ("select", "map") and node.inputs[2:] == (old,):
            updates[old] = new
        elif node.op == "add":
            (term,) = set(node.inputs) - {old}
            is_scattered = term in makers and makers[term].op == "scatter_rows"
            if is_scattered and uses[term] == 1 and checked.values[term] == kind:
                updates[old] = new
    return updates


def update_rows_in_place(step: list[Instruction], updates: Mapping[int, int]) -> list[Instruction]:
    """Return a step in which each of the ``updates`` is in place, unless a later instruction reads the old value."""
    if not updates:
        return step
    last_reader = {buffer: index for index, instruction in enumerate(step) for buffer in instruction.inputs}
    fast = dict(enumerate(step))
    moved: dict[int, int] = {}
    for old, new in updates.items():
        index = last_reader.get(old)
        if index is None or step[index].outputs != (new,) or step[index].starts:
            continue
        if kernel := _build_select_rows(step[index], old):
            fast[index], moved[new] = kernel, old
        elif index > 0 and (kernel := _build_add_rows(step[index - 1], step[index], old)):
            fast[index], moved[new] = kernel, old
            del fast[index - 1]
    return [_read_moved(instruction, moved) for instruction in fast.values() if not _is_commit(instruction, moved)]


def _build_select_rows(select: Instruction, old: int) -> Instruction | None:
    """Return the kernel for a map that selects by a broadcast condition. One condition for all would select no part."""
    if select.op != "map" or select.code != SELECT_CODE or len(select.sizes) < 2 or 0 not in select.strides[0]:
        return None
    work = 2 * prod(select.sizes[:-1])
    return Instruction("select_rows", select.sizes, select.inputs[:2], (old,), strides=select.strides[:2], work=work)


def _build_add_rows(scatter: Instruction, add: Instruction, old: int) -> Instruction | None:
    """Return the kernel for a scatter and its sum. Any instruction between them could overwrite the operands."""
    if scatter.op != "scatter_rows" or add.op != "add" or scatter.outputs[0] not in add.inputs or old in scatter.inputs:
        return None
    places, columns, _ = scatter.sizes
    return Instruction("add_rows", scatter.sizes, scatter.inputs, (old, *scatter.outputs), work=places * columns)


def _is_commit(instruction: Instruction, moved: Mapping[int, int]) -> bool:
    """Return whether an instruction copies a new state tensor to where it now is already."""
    return instruction.op == "move_byte" and moved.get(instruction.inputs[0]) == instruction.outputs[0]


def _read_moved(instruction: Instruction, moved: Mapping[int, int]) -> Instruction:
    if moved.keys().isdisjoint(instruction.inputs):
        return instruction
    return replace(instruction, inputs=tuple(moved.get(buffer, buffer) for buffer in instruction.inputs))

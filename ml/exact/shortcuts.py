"""The *fast step*: a placement's step with its shortcuts. A machine runs it when no value on the way is wanted."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace

from solvent.ml.exact.backend import Instruction, Placement
from solvent.ml.exact.row_updates import update_rows_in_place


def append_fast_step(placement: Placement, threads: int = 1) -> tuple[list[Instruction], range]:
    """Return the schedule, followed by the fast step if that differs from the plain one, and the fast step's range."""
    fast = take_shortcuts(placement, threads)
    if not placement.is_for_gpu:
        fast = update_rows_in_place(_leave_out_widening(placement, fast), placement.row_updates)
        fast = update_in_place(fast, placement.committed)
    # A task reserves bookkeeping for each call and node, which has no room for a second copy of long plain loops.
    has_room = len(fast) <= len(placement.schedule) // 2 + len(placement.offset)
    may_be_traced_whole = len(placement.step) == 1
    if may_be_traced_whole or not has_room or fast == placement.schedule[placement.setup :]:
        return placement.schedule, placement.step
    both = [*placement.schedule, *fast]
    return both, range(len(placement.schedule), len(both))


def take_shortcuts(placement: Placement, threads: int = 1) -> list[Instruction]:
    """Return the instructions of a step with the placement's shortcuts."""
    fast: list[Instruction] = []
    done = placement.setup
    for shortcut in sorted(placement.shortcuts, key=lambda shortcut: shortcut.first):
        if shortcut.most_threads is None or threads <= shortcut.most_threads:
            fast += [*placement.schedule[done : shortcut.first], *shortcut.instructions]
            done = shortcut.last
    return fast + placement.schedule[done:]


def update_in_place(step: Sequence[Instruction], committed: Collection[int]) -> list[Instruction]:
    """Write each new state tensor straight over the old one, and leave out its copy, if nothing else needs either."""
    reads = Counter(buffer for instruction in step for buffer in instruction.inputs if buffer in committed)
    makers: dict[int, int] = {}
    last_read: dict[int, int] = {}
    done: list[Instruction] = []
    for instruction in step:
        if instruction.op == "move_byte" and reads[instruction.inputs[0]] == 1:
            (new,), (old,) = instruction.inputs, instruction.outputs
            is_old_dead = new in makers and last_read.get(old, -1) <= makers[new]
            if is_old_dead and (maker := _redirect(done[makers[new]], new, old)):
                done[makers[new]] = maker
                continue
        makers |= dict.fromkeys(instruction.outputs, len(done))
        last_read |= dict.fromkeys(instruction.inputs, len(done))
        done.append(instruction)
    return done


def _redirect(maker: Instruction, new: int, old: int) -> Instruction | None:
    """Return an instruction that writes to the buffer ``old`` in place of ``new``, unless that would spoil an input."""
    if maker.starts:  # a block of a loop writes only a part
        return None
    output = maker.outputs.index(new)
    if any((output, position) not in maker.in_place for position, buffer in enumerate(maker.inputs) if buffer == old):
        return None
    return replace(maker, outputs=tuple(old if buffer == new else buffer for buffer in maker.outputs))


def _leave_out_widening(placement: Placement, step: list[Instruction]) -> list[Instruction]:
    """Let matmuls read frozen bfloat16 weights in place, where nothing else needs them widened."""
    halves = {
        instruction.outputs[0]: instruction.inputs[0]
        for instruction in step
        if instruction.op == "widen_bf16"
        and instruction.outputs[0] in placement.inner
        and placement.offset[instruction.inputs[0]] < placement.read_only
    }
    for instruction in step:
        for position, buffer in enumerate(instruction.inputs):
            if buffer in halves and not (position == 1 and _takes_bfloat16(instruction)):
                del halves[buffer]
    return [_read_halves(instruction, halves) for instruction in step if instruction.outputs[0] not in halves]


def _takes_bfloat16(instruction: Instruction) -> bool:
    """Return whether the second input may be bfloat16, which the third scalar then says."""
    if instruction.op == "batch_matmul":
        # Many small matrices are faster in float32. But single rows that share B become one matrix (``matmul.h``).
        batch = zip(instruction.sizes[:2], instruction.strides[1][:2], strict=True)
        return all(size == 1 or (stride == 0 and instruction.sizes[2] == 1) for size, stride in batch)
    return instruction.op in ("matmul", "guard_labels")


def _read_halves(instruction: Instruction, halves: dict[int, int]) -> Instruction:
    if halves.keys().isdisjoint(instruction.inputs):
        return instruction
    first, second, *others = instruction.inputs
    scalars = (*instruction.scalars, 0, 0)[:2]
    return replace(instruction, inputs=(first, halves[second], *others), scalars=(*scalars, 1))

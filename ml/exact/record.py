"""The C record of a placed instruction, ``struct solvent_instruction``, shared by the CPU and GPU backends."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np

from solvent.ml.exact.backend import Array, Instruction
from solvent.ml.exact.instructions import NUMBERS


def fill_record(ffi: Any, record: Any, instruction: Instruction, addresses: Sequence[int]) -> None:
    """Fill a zeroed record. Its ``code`` is left to the caller."""
    record.op = NUMBERS[instruction.op]
    record.rank = len(instruction.sizes)
    record.work = instruction.work
    record.inputs, record.outputs = len(instruction.inputs), len(instruction.outputs)
    for index, offset in enumerate(instruction.offsets):
        record.offset[index] = offset
    for index, size in enumerate(instruction.sizes):
        record.size[index] = size
    for index, bits in enumerate(instruction.scalars):
        record.scalar[index] = bits
    for side, strides in enumerate(instruction.strides):
        for index, stride in enumerate(strides):
            record.stride[side][index] = stride
    pointers = getattr(record, "in")  # a keyword in Python
    inputs = len(instruction.inputs)
    for index, (value, start) in enumerate(instruction.list_places()):
        side, slot = (pointers, index) if index < inputs else (record.out, index - inputs)
        side[slot] = ffi.cast("void *", addresses[value] + start)


def code_words(instruction: Instruction) -> Array:
    """Return the code of an instruction as i32."""
    return np.array(instruction.code, dtype=np.uint32).view(np.int32)

"""Reading a program's inputs and outputs. A certificate may have two million nodes, which most checks do not need."""

from __future__ import annotations

import gc

from solvent.runtime.codec import replace
from solvent.runtime.vm.check import decode_program
from solvent.runtime.vm.program import Program


def decode_interface(data: bytes) -> Program:
    """Decode a program, and return it without its nodes. Raises `ProgramError`."""
    # Records have no cycles, and searching the nodes for some takes three times as long as decoding them.
    was_collecting = gc.isenabled()
    if was_collecting:
        gc.disable()
    try:
        return replace(decode_program(data), nodes=())
    finally:
        if was_collecting:
            gc.enable()

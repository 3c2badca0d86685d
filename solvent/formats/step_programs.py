"""A task's step programs as one byte string, as bundles and certified folders store them.

One program is stored as its own encoding. Several are a `PackedPlan`, which no reader can mistake for a program.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.errors import CodecError, ProgramError
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.plan import MAX_ORDER, MAX_PROGRAMS, StepPrograms, join_programs
from solvent.runtime.vm.program import MAX_EXACT_PROGRAM_BYTES, Program

MAX_PACKED_BYTES = MAX_PROGRAMS * MAX_EXACT_PROGRAM_BYTES + 2 * MAX_ORDER


class PackedPlan(Record):
    """A `StepPlan` with its programs' encodings in place of their roots."""

    programs: tuple[bytes, ...]
    order: bytes


_PREFIX = encode(PackedPlan((), b"")).removesuffix(encode(()) + encode(b""))


def pack_steps(programs: Sequence[bytes], order: bytes) -> bytes:
    """Return the stored form of encoded programs in this order. Equal ones are merged, and unused ones left out."""
    used = list(dict.fromkeys(programs[index] for index in sorted(set(order))))
    if len(used) == 1:
        return used[0]
    positions = {index: used.index(programs[index]) for index in set(order)}
    return encode(PackedPlan(tuple(used), bytes(positions[index] for index in order)))


def unpack_steps(data: bytes) -> PackedPlan:
    """Undo `pack_steps`, without checking the programs. Raises `ProgramError`."""
    if not data.startswith(_PREFIX):
        return PackedPlan((data,), b"\0")
    try:
        packed: PackedPlan = decode(data, PackedPlan, max_bytes=MAX_PACKED_BYTES)
    except CodecError as error:
        raise ProgramError(f"not a plan of step programs: {error}") from None
    if not 2 <= len(packed.programs) <= MAX_PROGRAMS:
        raise ProgramError(f"a plan has 2 to {MAX_PROGRAMS} programs, not {len(packed.programs)}")
    return packed


def check_steps(data: bytes) -> StepPrograms:
    """Return the checked programs behind their stored form. Raises `ProgramError`."""
    packed = unpack_steps(data)
    programs = tuple(check_bytes(program) for program in packed.programs)
    return StepPrograms(programs) if len(programs) == 1 else join_programs(programs, packed.order)


def map_steps(data: bytes, rewrite: Callable[[CheckedProgram], Program]) -> bytes:
    """Return the stored form in which each program is rewritten."""
    steps = check_steps(data)
    return pack_steps([encode(rewrite(program)) for program in steps.programs], steps.order)

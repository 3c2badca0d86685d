"""A task's step programs as one byte string, as bundles and certified folders store them.

One program is stored as its own encoding. Several are a `PackedPlan`, which no reader can mistake for a program.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache

from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.errors import CodecError, ProgramError
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.plan import MAX_ORDER, MAX_PROGRAMS, StepPlan, StepPrograms, compute_plan_root, join_programs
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


def is_plan(data: bytes) -> bool:
    """Return whether a stored form has several programs."""
    return data.startswith(_PREFIX)


def unpack_steps(data: bytes) -> PackedPlan:
    """Undo `pack_steps`, without checking the programs. Raises `ProgramError`."""
    if not is_plan(data):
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
    return _check_plan(data) if is_plan(data) else StepPrograms((check_bytes(data),))


@lru_cache(maxsize=2)  # eight large programs overflow the cache of `check_bytes`, and would evict each other in turn
def _check_plan(data: bytes) -> StepPrograms:
    packed = unpack_steps(data)
    return join_programs([check_bytes(program) for program in packed.programs], packed.order)


def hash_steps(data: bytes) -> bytes:
    """Return `StepPrograms.root` of a stored form, without the cost of checking it. Raises `ProgramError`."""
    packed = unpack_steps(data)
    roots = tuple(hash_tagged(b"solvent:program", program) for program in packed.programs)
    return compute_plan_root(StepPlan(roots, packed.order)) if is_plan(data) else roots[0]


def cut_steps(data: bytes, steps: range) -> bytes:
    """Return the stored form whose steps from 0 on run the programs of these global ``steps``."""
    packed = unpack_steps(data)
    period = len(packed.order)
    return pack_steps(packed.programs, bytes(packed.order[step % period] for step in steps[:period]))


def map_steps(data: bytes, rewrite: Callable[[CheckedProgram], Program]) -> bytes:
    """Return the stored form in which each program is rewritten."""
    steps = check_steps(data)
    return pack_steps([encode(rewrite(program)) for program in steps.programs], steps.order)


def find_largest(steps: StepPrograms) -> CheckedProgram:
    """Return the program with the most gas."""
    return max(steps.programs, key=lambda program: program.gas)

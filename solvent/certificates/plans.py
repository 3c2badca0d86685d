"""Step plans in a certificate: how its evidence lists them, and whether two tasks run the same programs.

The evidence has each program once, and each plan as a further entry. The parts of a training have other orders, and
would otherwise each repeat the programs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any

from solvent.certificates.evidence import InvalidCertificate
from solvent.formats.step_programs import describe_steps
from solvent.runtime.codec import decode, encode
from solvent.runtime.errors import CodecError, ProgramError, SolventError
from solvent.runtime.pallets import tasks
from solvent.runtime.vm.check import hash_program
from solvent.runtime.vm.plan import StepPlan, compute_plan_root, unpack_steps, validate_plan

_PREFIX = encode(StepPlan((), b"")).removesuffix(encode(()) + encode(b""))
PROGRAM_ROOM = 28 * 2**20
"""The bytes of programs for which a certificate has room. One task has fewer, but a long lineage may have more."""


class LineageTooLarge(SolventError):
    """The programs of a task and of those that it continues do not fit in a certificate."""


def encodes_plan(entry: bytes) -> bool:
    """Return whether an entry of the evidence's ``programs`` is a plan."""
    return entry.startswith(_PREFIX)


def decode_plan(entry: bytes) -> StepPlan:
    """Return the plan in an entry of the evidence. Raises `InvalidCertificate` unless it is well formed."""
    try:
        plan: StepPlan = decode(entry, StepPlan)
        validate_plan(plan)
    except (CodecError, ProgramError) as error:
        raise InvalidCertificate(f"a step plan in the certificate is malformed: {error}") from None
    return plan


def hash_entry(entry: bytes) -> bytes:
    """Return the root by which a spec or a plan names an entry of the evidence."""
    if encodes_plan(entry):
        with suppress(CodecError):  # a damaged plan gets a root that nothing names
            return compute_plan_root(decode(entry, StepPlan))
    return hash_program(entry)


def read_entry(read: Callable[..., Any], root: bytes) -> bytes | None:
    """Return the program or the plan with this root, if the chain has it. ``read`` is as `Client.read`."""
    program: bytes | None = read(tasks.PROGRAMS, root)
    if program is not None:
        return program
    plan = read(tasks.PLANS, root)
    return None if plan is None else encode(plan)


def split_programs(stored: Iterable[bytes]) -> tuple[bytes, ...]:
    """Return the entries of the evidence for programs in their stored form. An empty one stands for none."""
    return tuple(dict.fromkeys(entry for data in stored if data for entry in _split(data)))


def require_room(stored: Iterable[bytes], remedy: str) -> None:
    """Raise `LineageTooLarge` unless a certificate can have these programs, given as for `split_programs`."""
    size = sum(map(len, split_programs(stored)))
    if size > PROGRAM_ROOM:
        raise LineageTooLarge(
            f"the programs of this task and of the trainings that it continues have {size:,} bytes, and a certificate "
            f"has room for {PROGRAM_ROOM:,}. {remedy}"
        )


def _split(stored: bytes) -> Iterator[bytes]:
    programs = unpack_steps(stored).programs
    if len(programs) > 1:
        yield encode(describe_steps(stored))
    yield from programs


def find_other_step(plan: StepPlan, steps: range, other: StepPlan, other_first: int) -> int | None:
    """Return the first of these global ``steps`` that runs another program than ``other`` does; None if none does.

    :param other_first: The step of ``other`` that corresponds to the first of them.
    """
    # Two periodic sequences that agree for the sum of their periods agree for ever (Fine and Wilf, 1965).
    length = min(steps.stop - steps.start, len(plan.order) + len(other.order))
    roots = [*plan.programs, *other.programs]
    own = _unroll(plan, roots, steps.start, length)
    others = _unroll(other, roots, other_first, length)
    if own == others:
        return None
    differing_bits = (int.from_bytes(own) ^ int.from_bytes(others)).bit_length()
    return steps.start + length - 1 - (differing_bits - 1) // 8


def _unroll(plan: StepPlan, roots: list[bytes], first_step: int, length: int) -> bytes:
    """Return the programs of ``length`` steps, each as its first index in ``roots``."""
    start = first_step % len(plan.order)
    repeated = plan.order * ((start + length) // len(plan.order) + 1)
    indices = bytes(map(roots.index, plan.programs))
    return repeated[start : start + length].translate(indices.ljust(256))

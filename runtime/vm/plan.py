"""Step plans: several programs over one state, and the order that says which of them each step runs.

A program has one shape. A plan lets a task's batches have several, such as an epoch's short last batch. Its root stands
where a program's would, in `Job.program` and `TaskSpec.program`. A task of one program has no plan.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import accumulate, pairwise

from solvent.runtime.codec import Hash, Record, decode, encode
from solvent.runtime.errors import CodecError, ProgramError
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.operator_base import require
from solvent.runtime.vm.program import MAX_EXACT_PROGRAM_BYTES

MAX_PROGRAMS = 8
MAX_ORDER = 256 * 1024
"""The longest order, in steps. A longer training repeats its order."""
MAX_PACKED_BYTES = MAX_PROGRAMS * MAX_EXACT_PROGRAM_BYTES + 2 * MAX_ORDER


class StepPlan(Record):
    """Which program each step runs: global step t runs ``programs[order[t % len(order)]]``."""

    programs: tuple[Hash, ...]
    """The roots of 2 to `MAX_PROGRAMS` different programs."""
    order: bytes
    """One index into ``programs`` for each step. It uses every program."""


class PackedPlan(Record):
    """A `StepPlan` with its programs' encodings in place of their roots. No reader can mistake it for a program."""

    programs: tuple[bytes, ...]
    """The encoded programs."""
    order: bytes
    """The plan's order."""


_PACKED_PREFIX = encode(PackedPlan(programs=(), order=b"")).removesuffix(encode(()) + encode(b""))


def is_plan(data: bytes) -> bool:
    """Return whether bytes are meant as a `PackedPlan`, and not as one program."""
    return data.startswith(_PACKED_PREFIX)


def unpack_steps(data: bytes) -> PackedPlan:
    """Return the programs and the order in an encoded program or `PackedPlan`, unchecked. Raises `ProgramError`."""
    if not is_plan(data):
        return PackedPlan(programs=(data,), order=b"\0")
    try:
        packed: PackedPlan = decode(data, PackedPlan, max_bytes=MAX_PACKED_BYTES)
    except CodecError as error:
        raise ProgramError(f"not a plan of step programs: {error}") from None
    count = len(packed.programs)
    require(2 <= count <= MAX_PROGRAMS, f"a plan has 2 to {MAX_PROGRAMS} programs, not {count}")
    return packed


def compute_plan_root(plan: StepPlan) -> bytes:
    """Return the tagged hash of a plan's encoding, which identifies it."""
    return hash_tagged(b"solvent:plan", encode(plan))


def validate_plan(plan: StepPlan) -> None:
    """Raise `ProgramError` unless a plan is well formed. Its programs are not read."""
    count = len(plan.programs)
    require(2 <= count <= MAX_PROGRAMS, f"a plan has 2 to {MAX_PROGRAMS} programs, not {count}")
    require(len(set(plan.programs)) == count, "a plan names one program twice")
    require(len(plan.order) <= MAX_ORDER, f"the plan's order has {len(plan.order):,} steps, more than {MAX_ORDER:,}")
    require(set(plan.order) == set(range(count)), f"the plan's order must use each of its {count} programs, no other")


def count_runs(order: bytes, program: int, first_step: int, steps: int) -> int:
    """Count how many of the ``steps`` global steps from ``first_step`` on run the program with this index."""
    first_cycle, start = divmod(first_step, len(order))
    last_cycle, end = divmod(first_step + steps, len(order))
    if first_cycle == last_cycle:
        return order.count(program, start, end)
    whole_cycles = (last_cycle - first_cycle - 1) * order.count(program)
    return order.count(program, start) + whole_cycles + order.count(program, 0, end)


def sum_between(order: bytes, costs: Sequence[int], bounds: Sequence[int]) -> list[int]:
    """Return the cost of the global steps from each of ``bounds`` to the next, given a step's cost in each program."""
    totals = list(accumulate(map(costs.__getitem__, order), initial=0))
    before = [step // len(order) * totals[-1] + totals[step % len(order)] for step in bounds]
    return [end - start for start, end in pairwise(before)]


def describe_interface(program: CheckedProgram) -> tuple[object, ...]:
    """Return what the programs of a plan must share: inputs, state, metrics, and the tensors that pass unchanged.

    Workers do not hash an unchanged tensor again, so one that only some programs change would get a stale root.
    """
    state = tuple((name, kind, value if value < len(program.inputs) else -1) for name, value, kind in program.state)
    metrics = tuple((metric.name, program.values[metric.value]) for metric in program.metrics)
    return program.inputs, state, metrics


def hash_interface(program: CheckedProgram) -> bytes:
    """Return the tagged hash of `describe_interface`."""
    return hash_tagged(b"solvent:shared", encode(describe_interface(program)))


def require_one_interface(interfaces: Sequence[object]) -> None:
    """Raise `ProgramError` unless the interfaces of a plan's programs, or their hashes, are all equal."""
    for index, interface in enumerate(interfaces):
        require(
            interface == interfaces[0],
            f"program {index} of the plan differs from program 0 in its inputs, state, metrics or unchanged tensors",
        )


@dataclass(frozen=True)
class StepPrograms:
    """The checked programs of a task's steps: one, or those of a plan. `join_programs` builds one with a plan."""

    programs: tuple[CheckedProgram, ...]
    order: bytes = b"\0"

    @property
    def first(self) -> CheckedProgram:
        """A program that stands for all in what they share (`describe_interface`). Not so in nodes, gas or memory."""
        return self.programs[0]

    @property
    def plan(self) -> StepPlan | None:
        """The plan; None if there is only one program."""
        if len(self.programs) == 1:
            return None
        return StepPlan(programs=tuple(program.root for program in self.programs), order=self.order)

    @cached_property
    def root(self) -> bytes:
        """What a job or a spec names as its program."""
        plan = self.plan
        return self.first.root if plan is None else compute_plan_root(plan)

    def index_at(self, step: int) -> int:
        """Return the index of the program that a global step runs."""
        return self.order[step % len(self.order)]

    def at(self, step: int) -> CheckedProgram:
        """Return the program that a global step runs."""
        return self.programs[self.index_at(step)]

    def count_operations(self, first_step: int, steps: int) -> int:
        """Count the scalar operations of the ``steps`` global steps from ``first_step`` on."""
        return sum(
            program.gas * count_runs(self.order, index, first_step, steps)
            for index, program in enumerate(self.programs)
        )


def join_programs(programs: Sequence[CheckedProgram], order: bytes) -> StepPrograms:
    """Return the step programs of a plan. Raises `ProgramError` unless it is well formed, and they share one state."""
    validate_plan(StepPlan(programs=tuple(program.root for program in programs), order=order))
    require_one_interface([describe_interface(program) for program in programs])
    return StepPrograms(tuple(programs), order)

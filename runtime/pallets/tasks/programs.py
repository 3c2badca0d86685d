"""Programs of tasks: validation, caching, storage and weight.

A program is checked once, when it is submitted. That costs a little per byte, and much per distinct node
(`solvent.runtime.vm.check`). Later calls read what they need through its index (`solvent.runtime.vm.index`).

A call pays for that through its ``load`` (`weigh_program`), or cheap failing calls could fill a block. Hooks count it
once per program and block. A program from before runtime version 7 has no index, so its first reader pays for a check.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

from solvent.runtime.codec import encode
from solvent.runtime.commitments import state_tree
from solvent.runtime.errors import ProgramError
from solvent.runtime.pallet import Context
from solvent.runtime.pallets.tasks.storage import (
    DISTINCT,
    FACTS,
    INDEXES,
    PLANS,
    PROGRAMS,
    RECOMPUTATION,
    SUMMARIES,
    UnknownTask,
)
from solvent.runtime.state import Map, State
from solvent.runtime.vm.check import (
    CheckedProgram,
    Summary,
    bound_distinct,
    bound_records,
    check_encoded,
    looks_deep,
    require_distinct,
)
from solvent.runtime.vm.index import IndexedProgram, ProgramView, build_index, measure_index
from solvent.runtime.vm.plan import StepPlan, StepPrograms, is_plan, join_programs, unpack_steps
from solvent.runtime.vm.program import MAX_EXACT_PROGRAM_BYTES, MAX_NODES, Node, Program
from solvent.runtime.weights import CALLS

CACHE_CAPACITY = 4 * MAX_EXACT_PROGRAM_BYTES
"""The cache's size, in bytes of encoded programs. It holds more than one block can submit."""
MAX_INDEX_BYTES = 5 * 1024 * 1024
"""The longest index, so that a warp sync can transfer it. Only a block of many seconds could pay for a longer one."""

SHORTEST_NODE = len(encode(Node(op="", attributes=(), inputs=())))
"""The size of the shortest encoded node, in bytes."""
SHORT_RECORD = 24
"""The weight of a byte is that of programs whose records have at most this many. Further bytes, such as those of
tensors' names, take less than an eighth of it."""


def state_root_of(program: ProgramView, roots: Sequence[bytes]) -> bytes:
    """Return the root of a state of the training, given the roots of its tensors in the order of their names."""
    named = zip(program.state, roots, strict=True)
    return state_tree((name, kind.dtype, kind.shape, root) for (name, _, kind), root in named).root


class ProgramCache:
    """A least-recently-used cache of checked programs by their canonical bytes. Checking is a pure function."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._kept: dict[bytes, CheckedProgram] = {}
        self._bytes = 0

    def check(self, data: bytes, most_distinct: int = MAX_NODES) -> CheckedProgram:
        """Return the checked program behind canonical bytes, as `check_encoded` gives it. Raises `ProgramError`."""
        found = self._kept.pop(data, None)
        if found is None:
            found = check_encoded(data, most_distinct)
            self._bytes += len(data)
        self._kept[data] = found
        while self._bytes > self._limit:
            oldest = next(iter(self._kept))
            del self._kept[oldest]
            self._bytes -= len(oldest)
        # Also on a cache hit: whether a call fails must not depend on what a node has cached.
        require_distinct(found.distinct_nodes, most_distinct)
        return found

    def clear(self) -> None:
        """Empty the cache, as a restart does."""
        self._kept.clear()
        self._bytes = 0

    @property
    def size(self) -> int:
        """The encoded size of all cached programs, in bytes."""
        return self._bytes


CACHE = ProgramCache(CACHE_CAPACITY)


def check_bytes(data: bytes, most_distinct: int = MAX_NODES) -> CheckedProgram:
    """Return the checked program behind its canonical bytes. Raises `ProgramError`, also where it has more than
    ``most_distinct`` distinct nodes."""
    return CACHE.check(data, most_distinct)


def check_steps(data: bytes) -> StepPrograms:
    """Return the checked programs behind an encoded program or `PackedPlan`. Raises `ProgramError`."""
    return _check_plan(data) if is_plan(data) else StepPrograms((check_bytes(data),))


@lru_cache(maxsize=2)  # eight large programs overflow the cache of `check_bytes`, and would evict each other in turn
def _check_plan(data: bytes) -> StepPrograms:
    packed = unpack_steps(data)
    return join_programs([check_bytes(program) for program in packed.programs], packed.order)


def check_weight(length: int, distinct: int | None = None) -> int:
    """Return the nanoseconds of checking a program of ``length`` bytes; without ``distinct`` nodes, the worst case."""
    if distinct is None:
        distinct = length // SHORTEST_NODE
    return CALLS["tasks.submit.byte"] * length + CALLS["tasks.submit.node"] * distinct


def count_weighed_bytes(data: bytes) -> int:
    """Return the weighed length of an encoded program: bytes beyond `SHORT_RECORD` a record count an eighth."""
    cheap_bytes = max(len(data) - SHORT_RECORD * bound_records(data), 0)
    return len(data) - cheap_bytes + cheap_bytes // 8


def weigh_schedules(programs: Sequence[bytes]) -> int:
    """Return the nanoseconds of computing the schedules of encoded programs."""
    data = b"".join(programs)
    softmaxes = data.count(b"softmax")
    return CALLS["tasks.schedule.node"] * bound_distinct(data) + CALLS["tasks.schedule.softmax"] * softmaxes


def require_indexable(checked: CheckedProgram) -> None:
    """Raise `ProgramError` if a program's index would be too long to store."""
    size = measure_index(checked.summary)
    if size > MAX_INDEX_BYTES:
        raise ProgramError(
            f"the program's index has {size:,} bytes, more than {MAX_INDEX_BYTES:,}: use fewer different shapes"
        )


def check_submitted(data: bytes, most_distinct: int, recompute: bool) -> CheckedProgram:
    """Return the checked program behind the bytes of a call, if it can be stored. Raises `ProgramError`.

    :param recompute: whether its schedule will be computed.
    """
    if len(data) > MAX_EXACT_PROGRAM_BYTES:
        raise ProgramError(f"a program has more than {MAX_EXACT_PROGRAM_BYTES} bytes")
    checked = check_bytes(data, min(most_distinct, MAX_NODES))
    require_indexable(checked)
    if recompute and looks_deep(data) and not checked.is_deep:  # nobody has paid for its schedule
        raise ProgramError("the program's attributes spell the tags of further records: change them")
    return checked


def put_program(state: State, data: bytes) -> CheckedProgram:
    """Check and store a program, with its summary and its index."""
    checked = check_bytes(data)
    PROGRAMS.put(state, checked.root, data)
    DISTINCT.put(state, checked.root, checked.distinct_nodes)  # earlier workers compute fees from it
    _put_index(state, checked)
    return checked


def _put_index(state: State, checked: CheckedProgram) -> None:
    SUMMARIES.put(state, checked.root, checked.summary)
    INDEXES.put(state, checked.root, build_index(checked))


def drop_program(state: State, root: bytes) -> None:
    """Delete a program or a plan that no task uses."""
    for per_program in (PROGRAMS, SUMMARIES, INDEXES, DISTINCT, RECOMPUTATION, FACTS, PLANS):
        per_program.delete(state, root)


def store_derived_program(ctx: Context, program: Program) -> bytes:
    """Store a program that is derived from a task's, and return its root. The running call pays for the check."""
    return put_program(ctx.state, encode(program)).root


def first_program(state: State, root: bytes) -> bytes:
    """Return the root of a plan's first program, which has the state of them all. Any other root is returned as is."""
    plan = PLANS.get(state, root)
    return root if plan is None else plan.programs[0]


def weigh_plan(plan: StepPlan) -> int:
    """Return the nanoseconds of loading a plan, and of counting its programs' steps in a dispute."""
    return CALLS["tasks.plan"] + CALLS["tasks.plan.step"] * len(plan.order)


def weigh_program(state: State, program: bytes) -> int:
    """Return the nanoseconds of opening the stored program with this root, or that plan and its first; else 0."""
    if (plan := PLANS.get(state, program)) is not None:
        return weigh_plan(plan) + weigh_program(state, plan.programs[0])
    summary = SUMMARIES.get(state, program)
    return weigh_check(state, program) if summary is None else weigh_reading(summary)


def weigh_check(state: State, program: bytes) -> int:
    """Return the nanoseconds of checking the stored program with this root; 0 if there is none."""
    data = PROGRAMS.get(state, program)
    return 0 if data is None else check_weight(len(data), DISTINCT.get(state, program) or bound_distinct(data))


def weigh_reading(summary: Summary) -> int:
    """Return the nanoseconds of loading a program and its index from the database."""
    return CALLS["tasks.program.byte"] * (summary.encoded_bytes + measure_index(summary))


def weigh_tensors(state: State, program: bytes) -> int:
    """Return what a call adds to `weigh_program` if it goes through the tensors of that program's state.

    Without an index that is nothing, since the check covers it.
    """
    summary = SUMMARIES.get(state, first_program(state, program))
    return 0 if summary is None else CALLS["tasks.program.tensor"] * summary.tensors


def find_program(state: State, root: bytes) -> ProgramView | None:
    """Return a view of the stored program with this root, if there is one. One that has no index is checked."""
    summary = SUMMARIES.get(state, root)
    if summary is None:
        data = PROGRAMS.get(state, root)
        return None if data is None else check_bytes(data)
    encoded = _view_entry(state, PROGRAMS, root, summary.encoded_bytes)
    return IndexedProgram(root, summary, encoded, _view_entry(state, INDEXES, root, measure_index(summary)))


def _view_entry(state: State, entries: Map[bytes, bytes], root: bytes, length: int) -> memoryview:
    """Return a stored byte string of known length. `Map.get` would copy its megabytes twice for each reader."""
    stored = state.get(entries.key(root))
    assert stored is not None
    return memoryview(stored)[-length:]


def checked_program(ctx: Context, program: bytes) -> ProgramView:
    """Return a view of a stored program, and index it if it is from before runtime version 7. Raises `UnknownTask`.

    Its first use in a block is charged, unless the running call has paid for it.
    """
    view = find_program(ctx.state, program)
    if view is None:
        raise UnknownTask(f"no task names program {program.hex()}")
    if not ctx.is_weighed and program not in ctx.programs:
        ctx.programs.add(program)
        ctx.consume(weigh_program(ctx.state, program))
    if isinstance(view, CheckedProgram):
        _put_index(ctx.state, view)
    return view

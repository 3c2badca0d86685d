"""Programs of tasks: validation, caching, storage and weight.

A node may not have a program cached, so its check always counts: a little per byte, and much per distinct node
(`solvent.runtime.vm.check`). A call about a program pays for the check through its ``load`` (`weigh_program`), or cheap
failing calls could fill a block. Hooks count it once per program and block.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.codec import encode
from solvent.runtime.commitments import state_tree
from solvent.runtime.pallet import Context
from solvent.runtime.pallets.tasks.storage import DISTINCT, PROGRAMS, RECOMPUTATION, UnknownTask
from solvent.runtime.state import State
from solvent.runtime.vm.check import CheckedProgram, bound_distinct, check_encoded, require_distinct
from solvent.runtime.vm.program import MAX_EXACT_NODES, Input, Named, Node, Program
from solvent.runtime.weights import CALLS

CACHE_BYTES = 2 * 1024 * 1024
"""Half of the cache's size, in bytes of encoded programs. The cache holds more than one block can check."""

SHORTEST_NODE = len(encode(Node(op="", attributes=(), inputs=())))
"""The size of the shortest encoded node, in bytes."""
SHORT_RECORD = 24
"""The weight of a byte is that of programs whose records have at most this many. Further bytes, such as those of
tensors' names, take less than an eighth of it."""
_TAGS = (encode(Input(kind="", name="", dtype="", shape=()))[1:6], encode(Named(name="", value=0))[1:6])
"""The bytes that mark an encoded `Input` or `Named`, by which these are counted without decoding."""


def state_root_of(program: CheckedProgram, roots: Sequence[bytes]) -> bytes:
    """Return the root of a state of the training, given the roots of its tensors in the order of their names."""
    named = zip(program.state, roots, strict=True)
    return state_tree((name, kind.dtype, kind.shape, root) for (name, _, kind), root in named).root


class ProgramCache:
    """A least-recently-used cache of checked programs by their canonical bytes. Checking is a pure function."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._kept: dict[bytes, CheckedProgram] = {}
        self._bytes = 0

    def check(self, data: bytes, most_distinct: int = MAX_EXACT_NODES) -> CheckedProgram:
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


CACHE = ProgramCache(2 * CACHE_BYTES)


def check_bytes(data: bytes, most_distinct: int = MAX_EXACT_NODES) -> CheckedProgram:
    """Return the checked program behind its canonical bytes. Raises `ProgramError`, also where it has more than
    ``most_distinct`` distinct nodes."""
    return CACHE.check(data, most_distinct)


def check_weight(length: int, distinct: int | None = None) -> int:
    """Return the nanoseconds of checking a program of ``length`` bytes; without ``distinct`` nodes, the worst case."""
    if distinct is None:
        distinct = length // SHORTEST_NODE
    return CALLS["tasks.submit.byte"] * length + CALLS["tasks.submit.node"] * distinct


def weigh_schedules(programs: Sequence[bytes]) -> int:
    """Return nanoseconds of computing the schedules of encoded programs, less what their check leaves unused."""
    data = b"".join(programs)
    nodes = bound_distinct(data)
    records = nodes + sum(map(data.count, _TAGS))
    cheap_bytes = max(len(data) - SHORT_RECORD * records, 0)
    unused = CALLS["tasks.submit.byte"] * cheap_bytes * 7 // 8
    needed = CALLS["tasks.schedule.node"] * nodes + CALLS["tasks.schedule.softmax"] * data.count(b"softmax")
    return max(needed - unused, 0)


def put_program(state: State, data: bytes) -> CheckedProgram:
    """Check and store a program, with the number of its distinct nodes, which later checks are weighed by."""
    checked = check_bytes(data)
    PROGRAMS.put(state, checked.root, data)
    DISTINCT.put(state, checked.root, checked.distinct_nodes)
    return checked


def drop_program(state: State, root: bytes) -> None:
    """Delete a program that no task uses."""
    PROGRAMS.delete(state, root)
    DISTINCT.delete(state, root)
    RECOMPUTATION.delete(state, root)


def store_derived_program(ctx: Context, program: Program) -> bytes:
    """Store a program that is derived from a task's, and return its root. The running call pays for the check."""
    return put_program(ctx.state, encode(program)).root


def weigh_program(state: State, program: bytes) -> int:
    """Return the nanoseconds of checking the stored program with this root; 0 if there is none."""
    data = PROGRAMS.get(state, program)
    return 0 if data is None else check_weight(len(data), DISTINCT.get(state, program) or bound_distinct(data))


def checked_program(ctx: Context, program: bytes) -> CheckedProgram:
    """Return a stored program, checked. Its first use in a block is charged, unless the running call has paid for it.
    Raises `UnknownTask`."""
    data = PROGRAMS.get(ctx.state, program)
    if data is None:
        raise UnknownTask(f"no task names program {program.hex()}")
    if not ctx.is_weighed and program not in ctx.programs:
        ctx.programs.add(program)
        ctx.consume(weigh_program(ctx.state, program))
    return check_bytes(data)

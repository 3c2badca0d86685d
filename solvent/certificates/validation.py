"""Validating a certificate's tasks as the chain does, before any of their numbers drives a loop or an allocation.

A storage proof shows only that a block has a record. A publisher that runs its own chain can sign any record, and
nobody has checked that of a local training.

A certificate does not say under which runtime version a task was submitted. Each version has accepted all that those
before it did, so today's checks serve for all. Their cost follows the certificate's bytes, never a number in it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from graphlib import CycleError, TopologicalSorter
from hashlib import sha256

from solvent.certificates.evidence import MAX_QUOTED, AnyEvidence, InvalidCertificate, NotChecked, require, show_hash
from solvent.certificates.records import Certified, SettledTask, list_bases, verify_evidence
from solvent.runtime import codec
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.errors import CodecError, InvalidBlock, ProgramError, SolventError
from solvent.runtime.hashing import HASH_BYTES
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.proofs.lineage import MAXIMUM_ORIGINS
from solvent.runtime.pallets.tasks.calls import MAXIMUM_SPEC_BYTES
from solvent.runtime.pallets.tasks.pricing import MAXIMUM_AMOUNT, field_bytes
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.spec import validate_options
from solvent.runtime.parameters import DEV
from solvent.runtime.vm.check import (
    DEEP,
    PROGRAM_VERSION,
    CheckedProgram,
    TooManyDistinct,
    bound_distinct,
    check_job,
    decode_program,
)
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.plan import hash_interface
from solvent.runtime.vm.program import (
    INPUT_KINDS,
    MAX_EXACT_INPUTS,
    MAX_EXACT_PROGRAM_BYTES,
    MAX_NODES,
    MAX_PROGRAM_BYTES,
)

CEILINGS = {
    "maximum_steps": 2**32 - 1,  # a step's number is a Philox counter
    "maximum_segments": codec.MAX_BYTES // HASH_BYTES,  # a longer proof cannot be read from the state
    "maximum_audits": codec.MAX_BYTES // HASH_BYTES,
    "maximum_verifiers": 2**32 - 1,
    "maximum_blob_fields": MAXIMUM_SPEC_BYTES,
    "maximum_tolerance": 2**32 - 1,
    "maximum_training_blocks": MAXIMUM_AMOUNT,
}
"""The limits of a spec that a genesis sets, each with the most that a settled task can have on any chain."""
LOCAL_LIMITS = codec.replace(DEV.market, minimum_training_blocks=0, **CEILINGS)
"""The limits of a task that ran without a chain."""
SCALAR_BYTES = 4
DEEP_DISTINCT = MAX_NODES // 2
"""The most distinct nodes that are checked in a program beyond `MAX_NODES` or `MAX_PROGRAM_BYTES`. So none takes
longer than the costliest within those. A block of a preset chain admits fewer."""


class ProgramBudget:
    """The time for checking programs that are not about to run, by the runtime's weights. Mutable.

    It suffices for any one program of a preset chain. A folder's certificate and all its scores share one budget.
    """

    def __init__(self) -> None:
        self._programs = 1
        self._nanoseconds = tasks.check_weight(MAX_PROGRAM_BYTES, MAX_NODES)

    def admit_plan(self, programs: int) -> None:
        """Let it suffice for so many programs, as a plan has. Only a folder's longest plan counts."""
        further = max(programs - self._programs, 0)
        self._programs += further
        self._nanoseconds += further * tasks.check_weight(MAX_PROGRAM_BYTES, MAX_NODES)

    def check(self, data: bytes) -> CheckedProgram | None:
        """Check a program; return None if that could take longer than the time left."""
        most = tasks.check_weight(len(data), _limit_distinct(data))
        if most > self._nanoseconds and len(data) <= MAX_EXACT_PROGRAM_BYTES:  # a longer one fails at once
            return None
        self._nanoseconds -= most  # a check that fails has taken time too
        checked = check_untrusted(data)
        self._nanoseconds += most - tasks.check_weight(len(data), checked.distinct_nodes)
        return checked


def verify_tasks(evidence: AnyEvidence, budget: ProgramBudget | None = None) -> Certified:
    """Do as `verify_evidence` for a stranger's evidence, whose tasks must be ones that its chain can have settled.

    :raises InvalidCertificate: A proof is invalid, or a record is malformed or out of bounds.
    :raises NotChecked: A program may be that of a later runtime, or is too costly to check.
    """
    try:
        certified = verify_evidence(evidence)
    except (CodecError, InvalidBlock) as error:
        raise InvalidCertificate(f"a record or a header in the certificate is malformed: {error}") from None
    market = _widen_limits(certified.chain.markets) if certified.chain else LOCAL_LIMITS
    lineage = certified.lineage.values()
    for task in lineage:
        with _naming(task):
            _validate_spec(task, market)
            has_plan = task.spec.program in certified.plans
            require(task.spec.mode == tasks.EXACT or not has_plan, "several step programs need exact mode")
            _validate_settlement(task)
            _validate_origins(task)
            require(tasks.compute_task_id(task.spec) == task.id, "its id is not the hash of its spec")
    _validate_order(certified.lineage)
    budget = budget or ProgramBudget()
    for plan in certified.plans.values():
        budget.admit_plan(len(plan.programs))
    validate_programs(certified, lineage, budget)
    return certified


def validate_programs(
    certified: Certified,
    lineage: Collection[SettledTask],
    budget: ProgramBudget | None = None,
    on_checked: Callable[[int], object] = lambda _: None,
) -> None:
    """Check the programs that a certificate has of some tasks. Raises as `verify_tasks`.

    Call it without a budget before running one. It goes program by program, not task by task: thousands of tasks can
    share more programs than fit into memory, and each is checked only once.

    :param on_checked: Called with the number of programs that are done.
    """
    users: dict[bytes, list[SettledTask]] = {}
    for task in lineage:
        for root in certified.list_programs(task.spec):
            if root in certified.programs:
                users.setdefault(root, []).append(task)
    check = budget.check if budget else check_untrusted
    layouts: dict[bytes, bytes] = {}
    interfaces: dict[bytes, bytes] = {}
    for done, (root, sharing) in enumerate(users.items(), 1):
        with _naming(sharing[0]):
            program = check(certified.programs[root])
        if program is not None:
            training = [task for task in sharing if root in certified.get_plan(task.spec).programs]
            _validate_training(program, training)
            _validate_interface(program, [task for task in training if task.spec.program != root], interfaces)
            _validate_init(program, [task for task in sharing if task.spec.init_program == root])
            _validate_layout(program, sharing, layouts)
        on_checked(done)


def _validate_training(program: CheckedProgram, users: Sequence[SettledTask]) -> None:
    for task in users:
        spec = codec.replace(task.spec, program=program.root)  # each program of a plan must fit it as if it were alone
        with _naming(task):
            if task is users[0]:
                tasks.validate_programs(spec, program, None)
            else:  # of that function's checks, only this one depends on the spec
                job = tasks.segment_job(spec, (bytes(HASH_BYTES),) * 2, 1)
                check_job(program, codec.replace(job, steps=spec.steps))


def _validate_interface(program: CheckedProgram, users: Sequence[SettledTask], interfaces: dict[bytes, bytes]) -> None:
    """The programs of a plan must share their interface. ``interfaces`` keeps the first one's hash for each plan."""
    if not users:
        return
    interface = hash_interface(program)
    for task in users:
        with _naming(task):
            is_same = interfaces.setdefault(task.spec.program, interface) == interface
            require(is_same, "its step programs differ in their inputs, state, metrics or unchanged tensors")


def _validate_init(program: CheckedProgram, users: Sequence[SettledTask]) -> None:
    kinds = {source.kind for source in program.program.inputs}
    for task in users:
        allowed = ("key",) if task.spec.start == EMPTY_STATE_ROOT else ("key", "state")
        with _naming(task):
            require(kinds.issubset(allowed), f"the init program may read {' and '.join(allowed)} only")
            check_job(program, tasks.segment_job(task.spec, (), 0))


def _validate_layout(program: CheckedProgram, users: Sequence[SettledTask], layouts: dict[bytes, bytes]) -> None:
    """All programs of a task must leave the same tensors. ``layouts`` keeps the first one's hash for each task."""
    layout = sha256(codec.encode([(name, *tensor) for name, _, tensor in program.state])).digest()
    for task in users:
        with _naming(task):
            is_same = layouts.setdefault(task.id, layout) == layout
            require(is_same, "the init program leaves another state than the training program reads")


def _widen_limits(markets: Sequence[MarketParameters]) -> MarketParameters:
    """Return limits that admit a task of any of these markets: a runtime upgrade may have changed them since."""
    maxima = {name: min(max(getattr(market, name) for market in markets), most) for name, most in CEILINGS.items()}
    shortest = min(market.minimum_training_blocks for market in markets)
    return codec.replace(markets[0], minimum_training_blocks=shortest, **maxima)


@contextmanager
def _naming(task: SettledTask) -> Iterator[None]:
    try:
        yield
    except NotChecked:
        raise
    except SolventError as error:
        cause = str(error)[: 2 * MAX_QUOTED]  # the runtime repeats names and shapes of any length
        fault = "is invalid" if task.is_local else "is not one that its chain accepts"
        raise InvalidCertificate(f"task {show_hash(task.id)} {fault}: {cause}") from None


def _validate_spec(task: SettledTask, market: MarketParameters) -> None:
    spec = task.spec
    size = len(codec.encode(spec))
    require(size <= MAXIMUM_SPEC_BYTES, f"a spec of {size:,} bytes: at most {MAXIMUM_SPEC_BYTES:,}")
    tasks.validate_bounds(spec, market)
    require(spec.mode == tasks.EXACT or not task.is_deep, f"{DEEP.name} needs exact mode")
    validate_options(spec, tasks.Options(base_url=task.base_url))
    # No worker can have held larger arrays. NumPy refuses such a shape even for a table without columns.
    table_bytes = SCALAR_BYTES * spec.scalar_rows * max(len(spec.scalar_names), 1)
    require(table_bytes <= MAXIMUM_AMOUNT, f"{spec.scalar_rows:,} rows of scalars take 2^63 bytes or more")
    require(sum(field_bytes(spec)) <= MAXIMUM_AMOUNT, f"{spec.data.sample_count:,} samples take 2^63 bytes or more")


def _validate_settlement(task: SettledTask) -> None:
    hashes = {} if task.is_local else {"final root": task.on_chain.final_root, "solver": task.on_chain.solver}
    for name, value in hashes.items():
        require(len(value) == HASH_BYTES, f"a {name} of {len(value):,} bytes: it must have {HASH_BYTES}")
    if task.checkpoints is not None:
        needed = tasks.segment_count(task.spec)
        require(len(task.checkpoints) == needed, f"{len(task.checkpoints):,} checkpoint roots: it needs {needed:,}")
    segments = task.segments
    for replay in task.replays or ():
        passed = replay.segments
        require(len(passed) <= len(segments), f"an audit of {len(passed):,} segments: it has {len(segments):,}")
        is_known = all(segment in segments for segment in passed)
        require(is_known, f"an audit of other segments than {segments[0]} to {segments[-1]:,}")


def _validate_origins(task: SettledTask) -> None:
    """Each origin gives the start state's tensors at some indices, which are above those of the origins before it."""
    require(len(task.origins) <= MAXIMUM_ORIGINS, f"{len(task.origins):,} origins: at most {MAXIMUM_ORIGINS}")
    previous = -1
    for origin in task.origins:
        require(
            origin.last < MAX_EXACT_INPUTS,
            f"an origin gives tensor {origin.last:,}: a start has at most {MAX_EXACT_INPUTS:,}",
        )
        require(
            1 <= origin.tensors <= origin.last - previous,
            f"an origin gives {origin.tensors:,} tensors with the indices {previous + 1:,} to {origin.last:,}",
        )
        previous = origin.last


def _validate_order(lineage: Mapping[bytes, SettledTask]) -> None:
    bases = {task.id: [base for base, _ in list_bases(task.spec, task.origins)] for task in lineage.values()}
    try:
        TopologicalSorter(bases).prepare()
    except CycleError as error:
        _, cycle = error.args
        raise InvalidCertificate(f"task {show_hash(cycle[0])} starts from its own result") from None


def _limit_distinct(data: bytes) -> int:
    """Return the most distinct nodes that a check of a program goes through."""
    nodes = bound_distinct(data)
    is_long = nodes > MAX_NODES or len(data) > MAX_PROGRAM_BYTES
    return min(nodes, DEEP_DISTINCT) if is_long else nodes


def check_untrusted(data: bytes) -> CheckedProgram:
    """Check a certificate's program in bounded time.

    :raises ProgramError: It is invalid.
    :raises NotChecked: It may be that of a later runtime, or has too many distinct nodes.
    """
    try:
        return check_bytes(data, _limit_distinct(data))
    except TooManyDistinct:
        raise NotChecked(f"a deep program has more than {DEEP_DISTINCT:,} distinct nodes, too many to check") from None
    except ProgramError:
        program = decode_program(data)
        has_known_inputs = all(source.kind in INPUT_KINDS for source in program.inputs)
        has_known_operators = all(node.op in OPERATORS for node in program.nodes)
        if program.version <= PROGRAM_VERSION and has_known_inputs and has_known_operators:
            raise
    raise NotChecked("a program has an unknown version, input or operator; a later release of Solvent may read it")

"""The worst-case task for weight benchmarks: every bounded field of its records is near its bound.

Long names in the spec, 1,024 segments, 64 audits on the board, hundreds of reviewers, full rosters, workers with 64
jobs. Weights are measured on it.
"""

from __future__ import annotations

from functools import cache
from struct import pack
from typing import Any

from solvent.bench.weights.weighing import FINALIZED, NUMBER, World, account, give_held
from solvent.ml.dispute.reference import Inputs
from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import EMPTY_STATE_ROOT, state_tree, tensor_root
from solvent.runtime.pallets import proofs, system, tasks, workers
from solvent.runtime.pallets.tasks.programs import put_program
from solvent.runtime.pallets.tasks.tolerance import audit_work, derive_programs
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.job import DataSource, Field, Job
from solvent.runtime.vm.program import Input, Named, Node, Program

SUBMITTER, SOLVER, CHALLENGER = account(1), account(2), account(3)
FIRST_REVIEWER, FIRST_VERIFIER, FIRST_OTHER = 100, 1_000, 2_000
ROSTER_SIZE = 1_024
COLUMNS = 600
"""Terms of the longest sums of the program."""
SMALL_NODES = 100
"""The nodes of the programs of tasks whose own size does not matter."""
INTERVAL, SEGMENTS = 3, 1_023
BOND = 100_000 * TOKEN
LOCK = 1_000 * TOKEN
BOARD = 64
LIMITS = workers.Limits(2**62, 2**62)
"""The limits that every worker declares. They exclude it from no draw."""
LEASE = workers.Lease(block=1, renewed=1, due=2**40, expires=2**41, interval=100, has_lapsed=False)
"""Every worker's lease. A new job changes it, and is watched."""
REQUIRED_VERSION = 2
"""The runtime version that tasks need, so that each draw checks the workers' versions."""
SECRET, MANIFEST = hash_tagged(b"bench:secret", b""), hash_tagged(b"bench:manifest", b"")
WITNESS, OTHER = bytes([1]) * 32, bytes([2]) * 32
ONE, MINUS_ONE, SCALE = 0x3F800000, 0xBF800000, 0x3A800000


@cache
def wide_program(nodes: int, padding: Node | None = None) -> Program:
    """A step over one row of weights that goes through long sums, and ``nodes`` more nodes that all reach the state."""
    inputs = (Input("state", "w", "f32", (1, COLUMNS)),)
    body = [
        Node("matmul", (0, 1), (0, 0)),  # value 1: f32[1, 1]
        Node("log_softmax", (), (0,)),  # values 2, 3, 4: maximum, log total, f32[1, COLUMNS]
        Node("fill", (SCALE, 1, 1), ()),  # value 5: keeps the numbers small
        Node("mul", (), (1, 5)),  # value 6: f32[1, 1]
        Node("sub", (), (4, 6)),  # value 7: f32[1, COLUMNS]
    ]
    last = 6
    for number in range(nodes):
        body.append(padding or Node("neg", (), (last,)))
        last = last if padding else 8 + number
    body += [Node("sub", (), (7, last)), Node("mul", (), (8 + nodes, 5))]
    return Program(1, inputs, tuple(body), (Named("w", 9 + nodes),), ())


@cache
def init_program() -> Program:
    key = (Input("key", "key", "u32", (2,)),)
    return Program(1, key, (Node("uniform", (0, MINUS_ONE, ONE, 1, COLUMNS), (0,)),), (Named("w", 1),), ())


@cache
def checked(program: Program) -> CheckedProgram:
    return check_program(program)


def fat_source() -> DataSource:
    """Return a data source with the most fields and the longest names."""
    fields = tuple(Field(f"{number:02}" + "x" * 254, "f32", (1,) * 8) for number in range(64))
    return DataSource(hash_tagged(b"bench:data", b""), 60_000, fields, bytes(32), 64)


def fat_spec(program: Program, salt: int = 0, segments: int = SEGMENTS) -> tasks.TaskSpec:
    return tasks.TaskSpec(
        salt=salt.to_bytes(32, "big"),
        program=checked(program).root,
        init_program=checked(init_program()).root,
        base=b"",
        start=EMPTY_STATE_ROOT,
        first_step=0,
        seed=5,
        data=fat_source(),
        data_blob=bytes(32),
        scalar_names=tuple(f"{number:02}" + "y" * 254 for number in range(64)),
        scalars_root=tensor_root(b""),
        scalars_blob=bytes(32),
        scalar_rows=INTERVAL * segments,
        steps=INTERVAL * segments,
        checkpoint_interval=INTERVAL,
        mode="exact",
        precision="",
        tau_max=0,
        audits=min(64, segments),
        verifiers=8,
        price_limit=1,
        training_blocks=50_000,
    )


def submission(program: Program, salt: int = 0) -> tasks.Submit:
    return tasks.Submit(encode(fat_spec(program, salt)), encode(program), encode(init_program()), ())


def weights_bytes() -> bytes:
    """The start state: numbers with full mantissas, none of which vanishes in a sum."""
    return pack(f"<{COLUMNS}f", *[((k * 7919) % 997 - 498) / 173 for k in range(COLUMNS)])


def fat_job(program: Program) -> tuple[Job, Inputs]:
    """The first training segment of the task, and what it reads."""
    data = weights_bytes()
    start = state_tree([("w", "f32", (1, COLUMNS), tensor_root(data))]).root
    job = replace(tasks.segment_job(fat_spec(program), (bytes(32), bytes(32)), 1), start=start)
    return job, Inputs({"w": data}, (), b"")


# --- records on chain


def verifier(number: int) -> bytes:
    return account(FIRST_VERIFIER + number)


def put_worker(state: State, who: bytes, role: str, jobs: tuple[bytes, ...] = (), bond: int = BOND) -> None:
    """Store a worker whose bond backs those jobs."""
    for job in jobs:
        workers.LOCKS.put(state, (who, job), workers.Lock(role, LOCK))
    locked = LOCK * len(jobs)
    record = workers.Worker(who, role, 1, 64, bond, locked, 1, jobs, 1, 0, 0)
    workers.WORKERS.put(state, (who, role), record)
    workers.LEASES.put(state, (who, role), LEASE)
    workers.STAKES[role].update(state, 0, who, bond, 1)
    give_held(state, who, BOND, {workers.bond_reason(role): bond})


def other_jobs(count: int) -> tuple[bytes, ...]:
    return tuple(hash_tagged(b"bench:job", bytes([number])) for number in range(count))


def fill_rosters(state: State, size: int = ROSTER_SIZE - 1, roles: tuple[str, ...] = workers.ROLES) -> None:
    """Fill the rosters with workers that hold many jobs and could take one more."""
    for role in roles:
        first = FIRST_OTHER if role == workers.SOLVER else FIRST_OTHER + ROSTER_SIZE
        members = tuple(account(first + number) for number in range(size))
        workers.ROSTER.put(state, role, members)
        for who in members:
            workers.WORKERS.put(
                state, (who, role), workers.Worker(who, role, 1, 64, BOND, 63 * LOCK, 1, other_jobs(63), 0, 0, 0)
            )
            workers.KNOWLEDGE.put(state, (who, role), workers.Knowledge(REQUIRED_VERSION, 1))
            workers.LEASES.put(state, (who, role), LEASE)
            workers.LIMITS.put(state, (who, role), LIMITS)
            workers.STAKES[role].update(state, 0, who, BOND, 1)


def fat_task(spec: tasks.TaskSpec, status: str, estimate: tasks.Estimate) -> tasks.Task:
    """Return a task with a long history: earlier attempts, their reviewers, and all their payments and slashes."""
    reviewers = tuple(account(FIRST_REVIEWER + number) for number in range(5 * BOARD))
    past = tuple(tasks.Payment(reviewer, "audit_repaid", 10**9) for reviewer in reviewers)
    return tasks.Task(
        submitter=SUBMITTER,
        spec=spec,
        estimate=replace(estimate, solver_lock=LOCK, verifier_lock=LOCK),
        status=status,
        attempt=1,
        turn=1,
        solver=b"" if status == "pooled" else SOLVER,
        price=0 if status == "pooled" else 1,
        since=NUMBER - 10,
        pooled=FINALIZED - 100,
        deadline=FINALIZED + 10_000,
        excluded=reviewers[:4],
        reviewers=reviewers,
        escrow=estimate.escrow,
        final_root=b"",
        payments=past[:100],
        slashes=past,
    )


def put_task(
    state: State,
    program: Program,
    status: str,
    salt: int = 0,
    segments: int = SEGMENTS,
    init: Program | None = None,
    **changes: Any,
) -> bytes:
    """Store a task of that status with its programs, escrow and solver; returns its id. ``changes`` are to its spec."""
    init, market = init or init_program(), system.parameters(state).market
    spec = replace(fat_spec(program, salt, segments), init_program=checked(init).root, **changes)
    name, named = tasks.compute_task_id(spec), {spec.program: encode(program), spec.init_program: encode(init)}
    if status == "pooled":
        tasks.storage.DRAWABLE.put(state, name, ())
    derived = derive_programs(spec, checked(program), market.noise_replays)
    if derived is not None:
        tasks.AUDIT_PROGRAMS.put(state, name, derived.roots)
        named |= {derived.roots.perturbed: derived.perturbed, derived.roots.distance: derived.distance}
    work = audit_work(derived, market.noise_replays)
    task = fat_task(spec, status, tasks.estimate(spec, checked(program), checked(init), market, work))
    tasks.TASKS.put(state, name, task)
    tasks.NEEDS.put(state, name, REQUIRED_VERSION)
    tasks.FOOTPRINTS.put(state, name, tasks.compute_footprint(spec, (checked(program), checked(init))))
    for data in named.values():
        put_program(state, data)
    give_held(state, SUBMITTER, BOND, {tasks.escrow_reason(name): task.escrow})
    if task.solver:
        solver = workers.WORKERS.get(state, (SOLVER, workers.SOLVER))
        jobs = solver.jobs if solver else other_jobs(40)
        put_worker(state, SOLVER, workers.SOLVER, (*jobs, name))
    return name


def put_board(state: State, task_id: bytes, phase: str, statuses: tuple[str, ...]) -> None:
    """Store a proof of the task and a full board: these statuses last, replaced audits before them."""
    spec = tasks.require_task(state, task_id).spec
    roots = tuple(hash_tagged(b"bench:root", bytes([number % 256])) for number in range(tasks.segment_count(spec)))
    proofs.PROOFS.put(state, task_id, proofs.Proof(task_id, 1, SOLVER, roots, (), MANIFEST, NUMBER - 50))
    padded = ("replaced",) * (BOARD - len(statuses)) + statuses
    audits = tuple(_audit(task_id, number, status) for number, status in enumerate(padded))
    for audit in audits:
        if audit.status != "replaced":
            put_worker(state, audit.verifier, workers.VERIFIER, (*other_jobs(40), task_id))
    window = FINALIZED + 100 if phase == "window" else 0
    proofs.AUDITS.put(state, task_id, proofs.Board(1, phase, audits, NUMBER - 10, FINALIZED - 50, window, 0, 0, 0, ()))


def put_audited(
    world: World, salt: int, phase: str, statuses: tuple[str, ...], program: Program | None = None, **changes: Any
) -> bytes:
    """Commit a task under audit with that board; returns its id. ``changes`` are those of `put_task`."""
    task_ids = list[bytes]()
    chosen = program or wide_program(SMALL_NODES)
    world.write(lambda state: task_ids.append(put_task(state, chosen, "auditing", salt, **changes)))
    world.write(lambda state: put_board(state, task_ids[0], phase, statuses))
    return task_ids[0]


def change_board(state: State, task_id: bytes, **changes: Any) -> None:
    """Change fields of a stored board."""
    board = proofs.AUDITS.get(state, task_id)
    assert board is not None
    proofs.AUDITS.put(state, task_id, replace(board, **changes))


def _audit(task_id: bytes, number: int, status: str) -> proofs.Audit:
    who = verifier(number)
    commitment = proofs.draw_commitment(SECRET, who, task_id)
    drawn = status in ("passed", "failed", "replaced", "called")
    segments = tuple(range(65)) if drawn else ()
    failed = (1,) if status == "failed" else ()
    deadline = 0 if status in ("passed", "replaced") else FINALIZED + 100
    return proofs.Audit(
        verifier=who,
        status=status,
        commitment=commitment,
        accepted=NUMBER - 20,
        beacon=bytes(32),
        secret=SECRET if drawn else b"",
        segments=segments,
        failed=failed,
        gas=1,
        deadline=deadline,
        forcing=proofs.forcing_commitment(SECRET, who, task_id),
        seals=tuple(sorted(proofs.witness_seal(witness, SECRET, who, task_id) for witness in (WITNESS, OTHER))),
        sealed=NUMBER - 15,
        decider=bytes(32),
        witness=WITNESS if status == "passed" else b"",
        jackpot=0,
        proven=status == "passed",
        required=(),
        reported=(),
    )

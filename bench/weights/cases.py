"""The list of weight benchmarks: the worst case of every call and hook, by table entry. Moves are in `disputes`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from solvent.bench.weights import fat_task as fat
from solvent.bench.weights.blobs import availability
from solvent.bench.weights.consensus import consensus
from solvent.bench.weights.disputes import moves
from solvent.bench.weights.governance import governing
from solvent.bench.weights.groups import grouping
from solvent.bench.weights.large_programs import SOFTMAXES, of_activations, of_loops, of_setup, submissions
from solvent.bench.weights.lineage import lineages
from solvent.bench.weights.plans import planning
from solvent.bench.weights.presence import coming_and_going
from solvent.bench.weights.profiles import profiling
from solvent.bench.weights.proxies import proxying
from solvent.bench.weights.reports import reporting
from solvent.bench.weights.shares import full_audits
from solvent.bench.weights.sortition import drawing
from solvent.bench.weights.weighing import (
    FINALIZED,
    NUMBER,
    Action,
    Case,
    World,
    account,
    call,
    give_held,
    schedule_alone,
)
from solvent.bench.weights.witnesses import witnesses
from solvent.runtime.block import IMMORTAL, Call, sign_extrinsic
from solvent.runtime.codec import encode, replace
from solvent.runtime.crypto import public_key
from solvent.runtime.executive import apply_extrinsic
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, disputes, jackpot, proofs, system, tasks, timestamp, workers
from solvent.runtime.pallets.disputes.open_disputes import join
from solvent.runtime.pallets.proofs.lost_disputes import MAXIMUM_WINNERS
from solvent.runtime.pallets.proofs.storage import SEARCHES
from solvent.runtime.pallets.tasks.locations import MAXIMUM_LOCATIONS, MAXIMUM_URL
from solvent.runtime.pallets.tasks.names import MAXIMUM_NAME
from solvent.runtime.pallets.tasks.programs import CACHE
from solvent.runtime.pallets.tasks.storage import LOOKS, RETRIES, TURNS, Look, Turn
from solvent.runtime.pallets.workers.storage import MAXIMUM_CHUNKS
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.schedule import compute_schedule

LONG_REMARK = 64 * 1024


# --- extrinsics as such


def signed(number: int, data: bytes) -> bytes:
    """Return a signed remark of an account that the world knows (see `put_signers`)."""
    secret_key = hash_tagged(b"bench:signer", bytes([number]))
    remark = Call("system", "remark", encode(system.Remark(data)))
    return encode(sign_extrinsic(secret_key, remark, 7, 1, IMMORTAL, bytes(32), bytes(32), system.SPEC_VERSION))


def put_signers(world: World) -> None:
    for number in range(2):
        who = public_key(hash_tagged(b"bench:signer", bytes([number])))
        world.write(lambda state, who=who: give_held(state, who, 10**6 * TOKEN, {}))  # type: ignore[misc]
        world.write(lambda state, who=who: system.NONCES.put(state, who, 7))  # type: ignore[misc]


def extrinsics(world: World) -> Iterator[Case]:
    """``extrinsic.empty`` and ``extrinsic.long``: whole extrinsics with nothing to do, the second with 64 KiB."""
    put_signers(world)
    for number, (name, data) in enumerate((("extrinsic.empty", b""), ("extrinsic.long", b"r" * LONG_REMARK))):
        raw = signed(number, data)
        yield Case(name, lambda ctx, raw=raw: apply_extrinsic(ctx, raw))  # type: ignore[misc]


# --- system, timestamp, balances


def simple(world: World) -> Iterator[Case]:
    rich, poor, fresh = account(10), account(11), hash_tagged(b"bench:fresh", b"")
    yield Case("system.remark", call(rich, system.Remark(b"r")))
    world.write(lambda state: timestamp.NOW.put(state, 1))
    yield Case("timestamp.set", lambda ctx: timestamp.set(ctx, timestamp.Set(10**12)))
    amount = 10**6 * TOKEN - 1
    yield Case("balances.transfer", call(rich, balances.Transfer(fresh, amount)))
    yield Case("balances.transfer_keep_alive", call(rich, balances.TransferKeepAlive(fresh, TOKEN)))
    yield Case("balances.transfer_all", call(poor, balances.TransferAll(fresh, False)))


# --- workers


def market_workers(world: World) -> Iterator[Case]:
    """Yield the workers pallet's cases: long rosters, workers with 64 jobs, and sixteen waiting withdrawals."""
    newcomer, busy, leaving, gone = (account(number) for number in range(20, 24))
    chunks = tuple(workers.Chunk(TOKEN, number) for number in range(1, MAXIMUM_CHUNKS + 1))
    world.write(fat.fill_rosters)

    def prepare(state: object) -> None:
        fat.put_worker(state, busy, "solver", fat.other_jobs(64))  # type: ignore[arg-type]
        fat.put_worker(state, leaving, "solver")  # type: ignore[arg-type]
        fat.put_worker(state, gone, "solver", bond=0)  # type: ignore[arg-type]

    world.write(prepare)
    world.write(lambda state: workers.UNBONDING.put(state, (leaving, "solver"), chunks[1:]))
    world.write(lambda state: workers.UNBONDING.put(state, (gone, "solver"), chunks))
    holds = {workers.bond_reason("solver"): 16 * TOKEN}
    world.write(lambda state: give_held(state, gone, TOKEN, holds))
    world.write(lambda state: workers.KNOWLEDGE.put(state, (gone, "solver"), workers.Knowledge(2, 1)))
    world.write(lambda state: workers.LIMITS.put(state, (gone, "solver"), fat.LIMITS))
    members = (*(account(fat.FIRST_OTHER + number) for number in range(fat.ROSTER_SIZE - 2)), leaving)
    yield Case("workers.register", call(newcomer, workers.Register("solver", fat.BOND, 1, 64)))
    world.write(lambda state: workers.ROSTER.put(state, "solver", members))
    yield Case("workers.set_ask", call(busy, workers.SetAsk("solver", 2, 64)))
    yield Case("workers.declare", call(busy, workers.Declare("solver", 2)))
    yield Case("workers.set_limits", call(busy, workers.SetLimits("solver", 2**40, 2**40)))
    yield Case("workers.set_terms", call(busy, workers.SetTerms("solver", 2**40, True)))
    yield Case("workers.take_tolerant", call(busy, workers.TakeTolerant("solver", True)))
    yield Case("workers.bond_more", call(busy, workers.BondMore("solver", TOKEN)))
    yield Case("workers.unbond", call(leaving, workers.Unbond("solver", fat.BOND)))
    yield Case("workers.withdraw", call(gone, workers.Withdraw("solver")))


# --- tasks


def market_tasks(world: World) -> Iterator[Case]:
    """Yield the tasks pallet's cases: long names and a long history. ``tasks.submit.*`` have larger programs."""
    world.write(lambda state: give_held(state, account(30), 10**9 * TOKEN, {}))
    small = fat.wide_program(fat.SMALL_NODES)
    world.write(lambda state: system.RUNTIME_VERSION.put(state, system.RULES_VERSION))  # for deep programs
    world.write(system.admit_deep_programs)
    for name, unit, units, args in submissions(small):
        yield Case(name, call(account(30), args), CACHE.clear, unit=unit, units=units)
    deep, setup, loops = map(check_program, (of_activations(), of_setup(), of_loops()))
    yield Case("tasks.schedule.node", lambda _: compute_schedule(deep), repeats=len(deep.program.nodes))
    yield Case("tasks.schedule.node", lambda _: compute_schedule(setup), repeats=len(setup.program.nodes))
    yield Case("tasks.schedule.softmax", lambda _: compute_schedule(loops), repeats=SOFTMAXES)
    names = dict[str, bytes]()
    for salt, status in enumerate(("assigned", "training", "pooled"), 1):
        names[status] = _write_task(world, small, status, salt)
    yield Case("tasks.accept", call(fat.SOLVER, tasks.Accept(names["assigned"])))
    yield Case("tasks.decline", call(fat.SOLVER, tasks.Decline(names["assigned"])))
    yield Case("tasks.heartbeat", call(fat.SOLVER, tasks.Heartbeat(names["training"], 5, 7)))
    yield Case("tasks.attach_losses", call(fat.SOLVER, tasks.AttachLosses(names["training"], bytes(32))))
    yield Case("tasks.cancel", call(fat.SUBMITTER, tasks.Cancel(names["assigned"])))
    world.write(lambda state: _let_deadline_pass(state, names["assigned"]))
    yield Case("tasks.deadline", due_turn(names["assigned"]))
    yield Case("tasks.look", draw_without_candidates)
    yield Case("tasks.deadline.draw", due_turn(names["pooled"]))
    yield Case("system.stale", stale_turn(names["pooled"]))
    urls = (tasks.Location(bytes(32), "u" * MAXIMUM_URL),) * MAXIMUM_LOCATIONS
    yield Case("tasks.locate", call(fat.SUBMITTER, tasks.Locate(names["training"], urls)))
    yield Case("tasks.name", call(fat.SUBMITTER, tasks.Name(names["training"], "n" * MAXIMUM_NAME)))


def _let_deadline_pass(state: State, task_id: bytes) -> None:
    tasks.TASKS.put(state, task_id, replace(tasks.require_task(state, task_id), deadline=FINALIZED))


def draw_without_candidates(ctx: Context) -> None:
    """Run the hook with a task that no worker takes."""
    schedule_alone(ctx, LOOKS, Look(bytes(32), 1, workers.SOLVER, 1, 0, 2**40))
    ctx.lowest_asks[workers.SOLVER] = 10
    tasks.process_looks(ctx)
    assert LOOKS.pending(ctx.state)


def stale_turn(task_id: bytes) -> Action:
    """Return the action of the tasks pallet's hook with a stale deadline."""

    def run(ctx: Context) -> None:
        schedule_alone(ctx, TURNS, Turn(task_id, 0))
        assert all(tasks.require_task(ctx.state, item.task) for item in TURNS.drain(ctx, 1, 1))

    return run


def due_turn(task_id: bytes) -> Action:
    """Return the action of the tasks pallet's hook with one task due."""

    def run(ctx: Context) -> None:
        schedule_alone(ctx, TURNS, Turn(task_id, 1))
        RETRIES.cursor.put(ctx.state, TURNS.cursor.get(ctx.state))  # else the hook goes through all blocks before
        tasks.process_turns(ctx)
        assert tasks.require_task(ctx.state, task_id).turn > 1

    return run


# --- proofs


def market_proofs(world: World) -> Iterator[Case]:
    """Yield the proofs pallet's cases: boards with 64 audits of 64 segments, and proofs with 1,024 checkpoints."""
    small = fat.wide_program(fat.SMALL_NODES)
    for name, segments in (("proofs.register", 64), ("proofs.register.long", fat.SEGMENTS)):
        task_id = _write_task(world, small, "training", 100 + segments, segments)
        roots = tuple(hash_tagged(b"bench:root", number.to_bytes(4, "big")) for number in range(segments + 1))
        registering = call(fat.SOLVER, proofs.RegisterProof(task_id, roots, (), fat.MANIFEST))
        yield Case(name, registering, unit="proofs.register.checkpoint", units=len(roots))
    audited = fat.put_audited(world, 50, "auditing", ("passed",) * 7 + ("drawn",))
    last = fat.verifier(fat.BOARD - 1)
    commitment = proofs.draw_commitment(fat.SECRET, last, audited)
    yield Case("proofs.accept_audit", call(last, proofs.AcceptAudit(audited, commitment, bytes(32))))
    yield Case("proofs.decline", call(last, proofs.Decline(audited)))
    opened = fat.put_audited(world, 51, "auditing", ("passed",) * 7 + ("opened",))
    verdict = proofs.SubmitVerdict(opened, fat.SECRET, (), (fat.WITNESS, fat.OTHER))
    yield Case("proofs.submit_verdict", call(last, verdict))
    called = fat.put_audited(world, 55, "auditing", ("passed",) * 7 + ("called",))
    yield Case("proofs.open_witness", call(last, proofs.OpenWitness(called, fat.WITNESS, fat.SECRET)))
    window = fat.put_audited(world, 52, "window", ("passed",) * 8)
    yield Case("proofs.deadline", due_appointment(window, "window"), unit="proofs.deadline_audit", units=8)
    single = fat.put_audited(world, 57, "window", ("passed",), verifiers=1)
    yield Case("proofs.deadline.single", due_appointment(single, "window"), unit="proofs.deadline_audit", units=1)
    for salt, status in ((58, "accepted"), (59, "sealed")):
        waiting = fat.put_audited(world, salt, "auditing", ("passed",) * 7 + (status,))
        yield Case(f"proofs.beacon.{status}", due_appointment(waiting, status))
    silent = fat.put_audited(world, 53, "auditing", ("passed",) * 7 + ("opened",))
    yield Case("proofs.deadline.silent", due_appointment(silent, "opened"), unit="proofs.deadline_audit", units=8)
    searching = fat.put_audited(world, 54, "searching", ())
    yield Case("proofs.beacon.draw", due_appointment(searching, "searching"), unit="proofs.beacon_verifier", units=8)
    doomed = fat.put_audited(world, 56, "hearing", ("passed",) * 8)
    loss = proofs.Loss(tuple(map(account, range(MAXIMUM_WINNERS))), tuple(range(fat.SEGMENTS)), (), 0)
    world.write(lambda state: proofs.LOSSES.put(state, proofs.LossKey(doomed, 1, fat.SOLVER), loss))
    yield Case("proofs.ending", due_appointment(doomed, "quiet"))


def due_appointment(task_id: bytes, status: str) -> Action:
    """Return the action of the proofs pallet's hook with one appointment due."""

    def run(ctx: Context) -> None:
        board = proofs.AUDITS.get(ctx.state, task_id)
        assert board is not None
        audits = tuple(audit if audit.status != status else _overdue(audit) for audit in board.audits)
        kept = audits[:56] if status == "searching" else audits
        changed = replace(board, audits=kept, since=NUMBER - 10, window=min(board.window, FINALIZED))
        proofs.AUDITS.put(ctx.state, task_id, changed)
        index = NUMBER - 10 if status == "searching" else fat.BOARD - 1
        schedule_alone(ctx, proofs.APPOINTMENTS, proofs.Appointment(task_id, 1, index, status))
        SEARCHES.cursor.put(ctx.state, proofs.APPOINTMENTS.cursor.get(ctx.state))  # as in `due_turn`
        before = len(ctx.events)
        proofs.process_appointments(ctx)
        assert len(ctx.events) > before, f"nothing happened to an audit that is {status}"

    return run


def _overdue(audit: proofs.Audit) -> proofs.Audit:
    return replace(audit, deadline=FINALIZED)


def opening(world: World) -> Iterator[Case]:
    """Yield the cases that open a dispute about a task with 64 others open."""
    passed = ("passed",) * 8
    open_name, name = (fat.put_audited(world, salt, phase, passed) for salt, phase in ((60, "window"), (62, "hearing")))
    for number in range(10**6, 10**6 + 64):
        world.write(lambda state, number=number: join(state, name, number))  # type: ignore[misc]
    committed = disputes.commitment_of(name, 5, fat.SECRET, fat.CHALLENGER)
    yield Case("disputes.commit", call(fat.CHALLENGER, disputes.Commit(open_name, committed)))
    failing = fat.put_audited(world, 61, "auditing", ("passed",) * 7 + ("failed",))
    yield Case("disputes.open", call(fat.verifier(fat.BOARD - 1), disputes.Open(failing, 1)))
    short = fat.verifier(fat.BOARD - 1)
    world.write(lambda state: give_held(state, short, TOKEN, {}))
    yield Case("disputes.open.from_reserve", call(short, disputes.Open(failing, 1)))
    world.write(lambda state: give_held(state, short, 10**6 * TOKEN, {}))

    world.write(lambda state: proofs.DISPUTES.put(state, proofs.DisputeKey(name, 6, fat.CHALLENGER, False), 1))
    yield Case("jackpot.contest_pass", call(fat.CHALLENGER, jackpot.ContestPass(name, fat.verifier(fat.BOARD - 1), 6)))

    def prepare(state: State) -> None:
        board = proofs.AUDITS.get(state, name)
        assert board is not None
        proofs.AUDITS.put(state, name, replace(board, commitments=1))
        disputes.COMMITMENTS.put(state, 7, disputes.Commitment(name, 1, fat.CHALLENGER, committed, TOKEN))
        give_held(state, fat.CHALLENGER, 10**6 * TOKEN, {disputes.commitment_reason(7): TOKEN})

    world.write(prepare)
    yield Case("disputes.reveal", call(fat.CHALLENGER, disputes.Reveal(7, 5, fat.SECRET)))


GROUPS = (
    extrinsics,
    simple,
    market_workers,
    market_tasks,
    market_proofs,
    opening,
    moves,
    witnesses,
    reporting,
    profiling,
    availability,
    governing,
    consensus,
    lineages,
    full_audits,
    grouping,
    drawing,
    proxying,
    coming_and_going,
    planning,
)
"""The groups of cases, in order. Each starts from the state that the previous one left."""


def all_cases(world: World, only: str = "") -> Iterator[Case]:
    """Yield the cases whose names begin with ``only``. Each group prepares the world when its turn comes."""
    for group in GROUPS:
        for case in group(world):
            if case.name.startswith(only):
                yield case


def _write_task(world: World, *arguments: Any) -> bytes:
    """Commit the task that `fat.put_task` makes of the arguments, and return its id."""
    task_ids: list[bytes] = []
    world.write(lambda state: task_ids.append(fat.put_task(state, *arguments)))
    return task_ids[0]

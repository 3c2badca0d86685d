"""Worst cases of the blobs pallet: nearly full rosters, placements of thousands of blobs, and the longest paths."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from solvent.bench.weights import fat_task as fat
from solvent.bench.weights.groups import MEMBERS, key_boxes
from solvent.bench.weights.reports import FEW, LAST, MANY, put_reporter, roots_of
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
from solvent.ml.privacy.demanded_states import seal_tensor, show_part
from solvent.runtime.blob_parameters import LIVE_AVAILABILITY
from solvent.runtime.codec import Record, replace
from solvent.runtime.commitments import CHUNK_BYTES, chunk_leaf, tensor_root
from solvent.runtime.crypto import public_key
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs, disputes, groups, proofs, system, tasks
from solvent.runtime.pallets.blobs.challenges import process_answers
from solvent.runtime.pallets.blobs.placements import process_dues
from solvent.runtime.pallets.blobs.storage import ANSWERS, CHALLENGED, DUES, POOL, Due, Fallback
from solvent.runtime.pallets.disputes.deliveries import process_demands
from solvent.runtime.pallets.disputes.storage import (
    DEMAND_DUES,
    DEMANDS,
    ROUND_ENDS,
    SEALED,
    Demand,
    DemandDue,
    DemandKey,
    Sealed,
)
from solvent.runtime.pallets.proofs.storage import PLACED_STATES
from solvent.runtime.pallets.session.storage import Member
from solvent.runtime.parameters import TESTNET, TOKEN
from solvent.runtime.state import State
from solvent.runtime.trees import depth_of, hash_pair, hash_tagged
from solvent.runtime.vm.program import MAX_EXACT_INPUTS, Input, Named, Node, Program

FIRST_HOLDER = 10_000
HOLDERS = LIVE_AVAILABILITY.maximum_holders - 1
SEATS = 7
"""The most that two committees of five leave: two signed in the first, which was not enough."""
VALIDATORS = tuple(
    Member(account(FIRST_HOLDER + number), account(FIRST_HOLDER + HOLDERS - number), TOKEN)
    for number in range(TESTNET.consensus.maximum_validators)
)
CHUNKS = LIVE_AVAILABILITY.maximum_bytes // CHUNK_BYTES
CHUNK = b"c" * CHUNK_BYTES
PATH = tuple(hash_tagged(b"bench:path", bytes([height])) for height in range(depth_of(CHUNKS)))


def availability(world: World) -> Iterator[Case]:
    """Yield the cases of data availability, which this turns on. It ends with full rosters."""
    world.write(lambda state: system.PARAMETERS.put(state, replace(system.parameters(state), blobs=LIVE_AVAILABILITY)))
    world.write(lambda state: put_holders(state, LIVE_AVAILABILITY.receipts))
    yield from demands(world)
    waiting = list[bytes]()
    program = fat.wide_program(fat.SMALL_NODES)
    world.write(lambda state: waiting.append(fat.put_task(state, program, "pooled", 150)))
    placing = call(fat.SUBMITTER, tasks.PlaceData(waiting[0], 10**9))
    world.write(lambda state: put_holders(state, HOLDERS))
    yield Case("tasks.place_data", placing)
    yield Case("tasks.place_unhosted", call(fat.SUBMITTER, tasks.PlaceUnhosted(waiting[0], 10**9, ())))
    registering = call(fat.CHALLENGER, blobs.RegisterHolder(fat.BOND + 1))
    yield Case("blobs.register_holder", registering)
    world.write(lambda state: put_holders(state, HOLDERS + 1))
    yield Case("blobs.register_holder.full", registering, unit="blobs.holder", units=HOLDERS + 1)
    yield Case("blobs.leave_holder", call(holder(5), blobs.LeaveHolder()))
    yield from placements(world)
    yield from validators(world)
    yield model_release(world)
    yield from polls(world)


def holder(number: int) -> bytes:
    return account(FIRST_HOLDER + number)


def put_holders(state: State, count: int) -> None:
    """Store a number of holders that are free to take a seat."""
    members = tuple(holder(number) for number in range(count))
    for who in members:
        if not blobs.HOLDERS.contains(state, who):
            blobs.HOLDERS.put(state, who, blobs.Holder(who, fat.BOND, 0, 0, 1, False, 0, 0))
            give_held(state, who, TOKEN, {blobs.HOLDER_REASON: fat.BOND})
            POOL.update(state, 0, who, fat.BOND)
    blobs.ROSTER.put(state, members)


# --- placements


def placements(world: World) -> Iterator[Case]:
    """Yield the cases of placements with the most blobs, whose holders all leave with this seat."""
    placed, asked = hash_tagged(b"bench:placed", b""), hash_tagged(b"bench:asked", b"")
    world.write(lambda state: put_placement(state, placed, "placed", True, FINALIZED))
    world.write(lambda state: put_placement(state, asked, "placing", False, FINALIZED + 9))
    yield Case("blobs.sign_receipt", call(holder(SEATS - 1), blobs.SignReceipt(asked)))
    key = blobs.ChallengeKey(placed, holder(0), MAX_EXACT_INPUTS - 1, CHUNKS - 1)
    yield Case("blobs.challenge_chunk", call(fat.CHALLENGER, blobs.ChallengeChunk(*fields_of(key))))
    world.write(lambda state: put_challenge(state, key, FINALIZED + 9))
    answer = blobs.PostChunk(key.placement, key.item, key.chunk, CHUNK, PATH)
    yield Case("blobs.post_chunk", call(key.holder, answer))
    world.write(lambda state: put_challenge(state, key, FINALIZED))
    yield Case("blobs.deadline.refused", fall_due(process_answers, ANSWERS, key))
    world.write(lambda state: put_placement(state, asked, "placing", False, FINALIZED))
    yield Case("blobs.deadline", fall_due(process_dues, DUES, Due(asked, "placing", blobs.COMMITTEES)))
    yield Case("blobs.deadline.release", release(placed))
    drawing = hash_tagged(b"bench:drawing", b"")
    world.write(lambda state: put_placement(state, drawing, "drawing", True, 0))
    draw = fall_due(process_dues, DUES, Due(drawing, "drawing", blobs.COMMITTEES))
    yield Case("blobs.deadline.draw", draw)


def validators(world: World) -> Iterator[Case]:
    """Yield the cases of a state that the most validators hold. The last one's session key signs."""
    name = hash_tagged(b"bench:validators", b"")
    world.write(lambda state: ask_validators(state, name))
    signing = call(VALIDATORS[-1].key, blobs.SignReceipt(name))
    yield Case("blobs.sign_receipt.validators", signing, unit="blobs.holder", units=len(VALIDATORS))
    yield Case("blobs.report_missing", call(VALIDATORS[-1].key, blobs.ReportMissing(name)))


def ask_validators(state: State, name: bytes) -> None:
    """Store a placement that the most validators are asked for. All but the last have reported it missing."""
    seats = tuple(blobs.Seat(member.account, False) for member in VALIDATORS)
    blobs.PLACEMENTS.put(state, name, blobs.Placement(fat.SUBMITTER, "placing", 2, 0, FINALIZED + 9, seats, 0, 0, 0))
    blobs.FALLBACKS.put(state, name, Fallback(VALIDATORS, tuple(member.account for member in VALIDATORS[:-1])))
    system.CLOCK.put(state, FINALIZED)


def release(name: bytes) -> Action:
    """Return the action that releases a placement whose holders are paid, and leave."""

    def run(ctx: Context) -> None:
        blobs.release_all(ctx, (name,))
        assert not blobs.PLACEMENTS.contains(ctx.state, name)

    return run


def fields_of(key: blobs.ChallengeKey) -> tuple[bytes, bytes, int, int]:
    return key.placement, key.holder, key.item, key.chunk


def put_placement(state: State, name: bytes, status: str, signed: bool, deadline: int) -> None:
    """Store a placement whose seats are the first holders', who leave with their last seat."""
    seats = tuple(blobs.Seat(holder(number), signed) for number in range(SEATS))
    lock, pay = LIVE_AVAILABILITY.lock, LIVE_AVAILABILITY.price
    pot = blobs.COMMITTEES * LIVE_AVAILABILITY.committee * pay
    record = blobs.Placement(fat.SUBMITTER, status, blobs.COMMITTEES, NUMBER - 10, deadline, seats, pot, pay, lock)
    blobs.PLACEMENTS.put(state, name, record)
    root = chunk_leaf(CHUNK)
    for height, sibling in enumerate(PATH):
        root = hash_pair(sibling, root) if (CHUNKS - 1) >> height & 1 else hash_pair(root, sibling)
    items = (blobs.Item(root, LIVE_AVAILABILITY.maximum_bytes),) * MAX_EXACT_INPUTS
    blobs.ITEMS.put(state, name, items)
    give_held(state, fat.SUBMITTER, fat.BOND, {blobs.pot_reason(name): pot})
    for seat in seats:
        blobs.HOLDERS.put(state, seat.holder, blobs.Holder(seat.holder, fat.BOND, lock, 1, 1, True, 0, 0))
        POOL.update(state, 0, seat.holder, 0)


def put_challenge(state: State, key: blobs.ChallengeKey, deadline: int) -> None:
    """Store the last of the most challenges that one placement may have open."""
    bond = LIVE_AVAILABILITY.challenge_bond
    blobs.CHALLENGES.put(state, key, blobs.Challenge(fat.CHALLENGER, bond, deadline))
    CHALLENGED.put(state, key.placement, LIVE_AVAILABILITY.maximum_challenges)
    give_held(state, fat.CHALLENGER, 10**6 * TOKEN, {blobs.challenge_reason(key): bond})


# --- demands


def demands(world: World) -> Iterator[Case]:
    """Yield the cases in which a verifier demands its last segment's start state, of a task with a thousand placed
    states, and the solver places it or does not."""
    demanded, segment = put_reporter(world, 160, FEW)
    old = DemandKey(demanded, segment)
    world.write(lambda state: put_demand(state, old, attempt=0))
    yield Case("disputes.demand_state", call(LAST, disputes.DemandState(demanded, segment, fat.SECRET)))
    for name, tensors in (("disputes.place_state", FEW), ("disputes.place_state.wide", MANY)):
        task, segment = put_reporter(world, 161 + tensors, tensors)
        key = DemandKey(task, segment)
        world.write(lambda state, key=key: put_demand(state, key, attempt=1))  # type: ignore[misc]
        placing = call(fat.SOLVER, disputes.PlaceState(task, segment, roots_of(b"start", tensors)))
        yield Case(name, placing, unit="disputes.place_state.tensor", units=tensors)
    world.write(lambda state: put_demand(state, key, attempt=1, deadline=FINALIZED))
    yield Case("disputes.timeout.withheld", fall_due(process_demands, DEMAND_DUES, DemandDue(key, bytes(32))))
    world.write(lambda state: put_demand(state, key, attempt=1))
    world.write(lambda state: put_readers(state, task))
    roots = roots_of(b"start", MANY)
    placing = call(fat.SOLVER, disputes.PlaceSealed(task, segment, roots, roots, public_key(fat.SECRET)))
    yield Case("disputes.place_state.sealed", placing, unit="disputes.place_state.tensor", units=MANY)
    yield from rejection(world)


def polls(world: World) -> Iterator[Case]:
    """Yield the cases of checking a demanded state that the most validators have yet to decide on."""
    task, segment = put_reporter(world, 165, FEW)
    key, name = DemandKey(task, segment), bytes(32)

    def poll(ctx: Context) -> None:
        schedule_alone(ctx, DEMAND_DUES, DemandDue(key, name))
        process_demands(ctx)
        assert ROUND_ENDS.get(ctx.state, name) == FINALIZED + 9

    world.write(lambda state: ask_validators(state, name))
    world.write(lambda state: put_demand(state, key, attempt=1, answered=True, deadline=FINALIZED))
    for case, count in (("system.stale.poll.wide", MAX_EXACT_INPUTS), ("system.stale.poll", 1)):
        items = (blobs.Item(name, LIVE_AVAILABILITY.maximum_bytes // count),) * count
        world.write(lambda state, items=items: blobs.ITEMS.put(state, name, items))  # type: ignore[misc]
        yield Case(case, poll, unit="disputes.poll.blob", units=count)
    world.write(lambda state: ROUND_ENDS.put(state, name, FINALIZED - 9))
    yield Case("disputes.timeout.stalled", poll)


def model_release(world: World) -> Case:
    """Return the case of releasing an awaited model with the most seats, which begins the search for verifiers."""
    task = fat.put_audited(world, 164, "searching", ())
    placement = hash_pair(task, task)

    def prepare(state: State) -> None:
        put_placement(state, placement, blobs.PLACED, signed=True, deadline=0)
        kept = tasks.KeptModel(placement, tasks.ModelStatus.AWAITED, FINALIZED + 100, ())
        tasks.KEPT_MODELS.put(state, task, kept)

    world.write(prepare)
    proof = proofs.PROOFS.get(world.context().state, task)
    assert proof is not None
    return Case("disputes.release_model", call(fat.SUBMITTER, disputes.ReleaseModel(task, proof.checkpoints[-1])))


def rejection(world: World) -> Iterator[Case]:
    """Yield the case in which a reader proves with two parts that a tensor is wrong."""
    shape, placement = (1, 2 * CHUNK_BYTES // 4), bytes(32)
    program = Program(1, (Input("state", "w", "f32", shape),), (Node("neg", (), (0,)),), (Named("w", 1),), ())
    drawn = Node("uniform", (0, fat.MINUS_ONE, fat.ONE, *shape), (0,))
    init = Program(1, (Input("key", "key", "u32", (2,)),), (drawn,), (Named("w", 1),), ())
    task = fat.put_audited(world, 163, "auditing", ("opened",), program, init=init)
    encrypted = seal_tensor(fat.SECRET, placement, 0, bytes(2 * CHUNK_BYTES))
    wrong = bytes(CHUNK_BYTES) + encrypted[CHUNK_BYTES:]

    def prepare(state: State) -> None:
        put_readers(state, task)
        put_demand(state, DemandKey(task, 1), attempt=1, answered=True)
        SEALED.put(state, placement, Sealed(roots_of(b"start", FEW), public_key(fat.SECRET)))
        blobs.ITEMS.put(state, placement, (blobs.Item(tensor_root(wrong), len(wrong)),))

    world.write(prepare)
    parts = show_part(fat.SECRET, placement, 0, wrong, 2 * CHUNK_BYTES, 0)
    yield Case("disputes.reject_state", call(LAST, disputes.RejectState(task, 1, 0, 0, parts)))


def put_readers(state: State, task: bytes) -> None:
    """Store the maximum number of readers, including the last verifier."""
    boxes = (*key_boxes(len(MEMBERS) - 1, filling=0), groups.SealedKeys(LAST, bytes(groups.MAXIMUM_BOX)))
    groups.READERS.put(state, task, groups.Readers(fat.SUBMITTER, "", boxes, (), (public_key(fat.SECRET),)))


def put_demand(
    state: State, key: DemandKey, attempt: int, answered: bool = False, deadline: int = FINALIZED + 100
) -> None:
    """Store an open demand of the last verifier."""
    DEMANDS.put(state, key, Demand(attempt, 0, LAST, True, bytes(32), deadline, answered, True))
    if attempt:
        proofs.DISPUTES.put(state, proofs.DisputeKey(key.task, key.segment, LAST, is_demand=True), attempt)
    PLACED_STATES.put(state, key.task, (bytes(32),) * (fat.SEGMENTS - 1))
    fat.change_board(state, key.task, disputes=attempt)
    give_held(state, fat.SOLVER, 10**6 * TOKEN, {})


def fall_due(hook: Callable[[Context], None], queue: DeadlineQueue[Any], item: Record) -> Action:
    """Return the action of the queue's hook with one item due."""

    def run(ctx: Context) -> None:
        schedule_alone(ctx, queue, item)
        before = len(ctx.events)
        hook(ctx)
        assert len(ctx.events) > before, f"nothing came of {item}"

    return run

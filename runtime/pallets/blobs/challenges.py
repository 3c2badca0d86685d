"""Chunk challenges: a holder must post any chunk that it signed for on chain, or be slashed.

A holder that posts the chunk gets half of the challenger's bond, and the chunk is on chain for everybody to read. The
treasury gets the other half: answers can pause the clock, so challenging one's own holder must cost more than fees.

A holder that does not answer loses what its seat locked: half of it to the challenger, so that challenging one's own
holder loses the other half. If the blobs are lost by that, the other half first pays for placing them again. A
validator loses only its seat. Open challenges of one placement are bounded.
"""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, encode
from solvent.runtime.commitments import chunk_count, chunk_leaf
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, system, transaction_payment, treasury
from solvent.runtime.pallets.blobs.holders import draw_weight, slash_seat
from solvent.runtime.pallets.blobs.placements import drop_seat, status
from solvent.runtime.pallets.blobs.storage import (
    ANSWERS,
    CHALLENGED,
    CHALLENGES,
    DEFAULTERS,
    DRAWING,
    DUES,
    HOLDER_REASON,
    HOLDERS,
    ITEMS,
    LOST,
    OPEN,
    PALLET,
    PLACEMENTS,
    PLACING,
    POOL,
    ROSTER,
    Challenge,
    ChallengeKey,
    ChunkChallenged,
    ChunkPosted,
    ChunkRefused,
    Item,
    NoSuchChunk,
    NotHeld,
    Placement,
    Seat,
    TooManyChallenges,
    UnknownChallenge,
    UnknownPlacement,
    WrongChunk,
    default_reason,
    parameters,
    pot_reason,
)
from solvent.runtime.pallets.blobs.validators import asked_validators, seat_owner
from solvent.runtime.state import State
from solvent.runtime.trees import hash_tagged, verify_path
from solvent.runtime.weights import CALLS

MAXIMUM_CHUNK_BYTES = 4096
PATH_BYTES = 1024
"""More than the Merkle path of any chunk takes."""


class ChallengeChunk(Record):
    """Ask a holder for a chunk of a blob that it signed a receipt for."""

    placement: Hash
    """The placement's id."""
    holder: AccountId
    """The holder or validator that signed for it."""
    item: U32
    """The blob's index in the placement."""
    chunk: U63
    """The chunk's index in the blob."""


class PostChunk(Record):
    """The chunk that was asked for, and its path to the blob's root."""

    placement: Hash
    """The placement's id."""
    item: U32
    """The blob's index in the placement."""
    chunk: U63
    """The chunk's index in the blob."""
    data: bytes
    """The chunk's bytes."""
    path: tuple[Hash, ...]
    """The Merkle path from the chunk to the blob's root."""


def challenge_reason(key: ChallengeKey) -> bytes:
    """Return the hold reason of a challenge's bond."""
    return b"chunk:" + hash_tagged(b"solvent:askchunk", encode(key))


@PALLET.call(weight=CALLS["blobs.challenge_chunk"])
def challenge_chunk(ctx: Context, origin: AccountId, args: ChallengeChunk) -> None:
    """Ask for a chunk, with a bond, and pay the fee of the answer."""
    config = parameters(ctx.state)
    placement = PLACEMENTS.get(ctx.state, args.placement)
    if placement is None or placement.status not in OPEN:
        raise UnknownPlacement(f"placement {args.placement.hex()} is not open")
    if Seat(holder=args.holder, signed=True) not in placement.seats or args.holder == origin:
        raise NotHeld("that account signed no receipt for the placement, or is the challenger")
    _require_chunk(ctx.state, args.placement, args.item, args.chunk)
    key = ChallengeKey(placement=args.placement, holder=args.holder, item=args.item, chunk=args.chunk)
    count = CHALLENGED.get(ctx.state, args.placement) or 0
    if CHALLENGES.contains(ctx.state, key) or count >= config.maximum_challenges:
        raise TooManyChallenges(f"{count} chunks are challenged; at most {config.maximum_challenges}, each once")
    # The answer is free for the holder, so whoever causes it pays (`solvent.runtime.duties`).
    fee = transaction_payment.compute_duty_fee(ctx.state, MAXIMUM_CHUNK_BYTES + PATH_BYTES, CALLS["blobs.post_chunk"])
    transaction_payment.prepay(ctx, origin, args.placement, fee)
    balances.hold(ctx, origin, challenge_reason(key), config.challenge_bond)
    deadline = ctx.clock + config.challenge_blocks
    CHALLENGES.put(ctx.state, key, Challenge(challenger=origin, bond=config.challenge_bond, deadline=deadline))
    CHALLENGED.put(ctx.state, args.placement, count + 1)
    ANSWERS.schedule(ctx.state, deadline, key)
    ctx.deposit(
        ChunkChallenged(
            placement=key.placement,
            holder=key.holder,
            item=key.item,
            chunk=key.chunk,
            challenger=origin,
            deadline=deadline,
        )
    )


def _require_chunk(state: State, placement: bytes, item: int, chunk: int) -> Item:
    """Return the item that contains the chunk. Raises `NoSuchChunk`."""
    items = ITEMS.get(state, placement) or ()
    if item >= len(items) or chunk >= chunk_count(items[item].size):
        raise NoSuchChunk(f"chunk {chunk} of item {item}; the placement has {len(items)} items")
    return items[item]


def _key_of(state: State, origin: bytes, args: PostChunk) -> ChallengeKey:
    """Return the key of the challenge that a signer answers."""
    return ChallengeKey(
        placement=args.placement, holder=seat_owner(state, args.placement, origin), item=args.item, chunk=args.chunk
    )


def _is_challenged(state: State, origin: bytes, args: PostChunk) -> bool:
    """Return whether the signer is challenged for the chunk, so that its answer is free and operational."""
    return CHALLENGES.contains(state, _key_of(state, origin, args))


def _require_answer(state: State, key: ChallengeKey, args: PostChunk, clock: int) -> Challenge:
    """Return the challenge that the chunk answers. Raises `UnknownChallenge`, `NoSuchChunk` or `WrongChunk`."""
    challenge = CHALLENGES.get(state, key)
    if challenge is None or clock >= challenge.deadline:
        raise UnknownChallenge("nobody asks this chunk of this account, or its time is over")
    item = _require_chunk(state, args.placement, args.item, args.chunk)
    length = min(MAXIMUM_CHUNK_BYTES, item.size - args.chunk * MAXIMUM_CHUNK_BYTES)
    if len(args.data) != length:
        raise WrongChunk(f"{len(args.data)} bytes; the chunk has {length}")
    if not verify_path(item.root, chunk_count(item.size), args.chunk, chunk_leaf(args.data), args.path):
        raise WrongChunk(f"the bytes do not lead to root {item.root.hex()}")
    return challenge


@PALLET.call(weight=CALLS["blobs.post_chunk"], operational=_is_challenged, free=_is_challenged)
def post_chunk(ctx: Context, origin: AccountId, args: PostChunk) -> None:
    """Answer a challenge, and earn half of the challenger's bond."""
    key = _key_of(ctx.state, origin, args)
    challenge = _require_answer(ctx.state, key, args, ctx.clock)
    reward = challenge.bond // 2
    balances.move_held(ctx, challenge.challenger, challenge_reason(key), treasury.ACCOUNT, challenge.bond - reward)
    balances.move_held(ctx, challenge.challenger, challenge_reason(key), key.holder, reward)
    _delete_challenge(ctx, key)
    ctx.deposit(ChunkPosted(placement=key.placement, holder=key.holder, item=key.item, chunk=key.chunk, bond=reward))


@PALLET.on_initialize
def process_answers(ctx: Context) -> None:
    """Slash holders that missed a challenge's deadline, unless the placement was released meanwhile."""
    config = parameters(ctx.state)
    for key in ANSWERS.drain(ctx, config.deadlines_per_block, config.deadline_weight):
        ctx.consume(CALLS["system.stale"])
        challenge = CHALLENGES.get(ctx.state, key)
        if challenge is None or challenge.deadline > ctx.clock:
            continue
        ctx.consume(CALLS["blobs.deadline"])
        balances.release(ctx, challenge.challenger, challenge_reason(key), challenge.bond)
        _delete_challenge(ctx, key)
        placement = PLACEMENTS.get(ctx.state, key.placement)
        if placement is None or Seat(holder=key.holder, signed=True) not in placement.seats:
            continue
        drop_seat(ctx, key.placement, placement, key.holder)
        # A validator's seat locks nothing, so there is nothing to slash.
        reward = 0 if asked_validators(ctx.state, key.placement) else _slash(ctx, key, placement, challenge.challenger)
        ctx.deposit(
            ChunkRefused(
                placement=key.placement,
                holder=key.holder,
                item=key.item,
                chunk=key.chunk,
                challenger=challenge.challenger,
                slashed=placement.lock,
                reward=reward,
            )
        )


def _slash(ctx: Context, key: ChallengeKey, before: Placement, challenger: bytes) -> int:
    """Slash a seat that was dropped, and return the challenger's reward. If the blobs are lost by that, keep the pot of
    another placement out of the treasury's half."""
    kept = 0
    if before.status != LOST and status(ctx.state, key.placement) == LOST:
        kept = min(before.pot, before.lock // 2)
        balances.move_hold(ctx, key.holder, HOLDER_REASON, default_reason(key.placement), kept)
        DEFAULTERS.put(ctx.state, key.placement, key.holder)
    return slash_seat(ctx, key.holder, before.lock, challenger, kept)


def _delete_challenge(ctx: Context, key: ChallengeKey) -> None:
    """Delete a challenge, and lower its placement's count of open ones."""
    CHALLENGES.delete(ctx.state, key)
    still_open = (CHALLENGED.get(ctx.state, key.placement) or 0) - 1
    if still_open:
        CHALLENGED.put(ctx.state, key.placement, still_open)
    else:
        CHALLENGED.delete(ctx.state, key.placement)


@PALLET.check
def check(state: State) -> None:
    """Check that seats add up to holders' locks, that bonds and pots are held, and that no deadline was missed."""
    now = system.CLOCK.get(state)
    locks: dict[bytes, int] = {}
    seats: dict[bytes, int] = {}
    waiting = {(due.placement, due.status, due.committees) for _, due in DUES.pending(state)}
    behind = any(block <= now for block, _ in (*DUES.pending(state), *ANSWERS.pending(state)))
    for placement_id, placement in PLACEMENTS.items(state):
        if not asked_validators(state, placement_id):
            for seat in placement.seats:
                locks[seat.holder] = locks.get(seat.holder, 0) + placement.lock
                seats[seat.holder] = seats.get(seat.holder, 0) + 1
        is_open = placement.status in OPEN
        if balances.held(state, placement.payer, pot_reason(placement_id)) != (placement.pot if is_open else 0):
            raise InvariantBroken(f"the pot of {placement} is not what is held")
        if (
            placement.status in (DRAWING, PLACING)
            and (placement_id, placement.status, placement.committees) not in waiting
        ):
            raise InvariantBroken(f"{placement} waits for nothing")
        if placement.status == PLACING and placement.deadline <= now and not behind:
            raise InvariantBroken(f"{placement} has outlived its deadline")
    for account, holder in HOLDERS.items(state):
        if (holder.locked, holder.seats) != (locks.pop(account, 0), seats.pop(account, 0)):
            raise InvariantBroken(f"{holder} does not add up to its seats")
        if holder.locked > holder.bond or balances.held(state, account, HOLDER_REASON) != holder.bond:
            raise InvariantBroken(f"the bond of {holder} is not what is held")
        if account not in ROSTER.get(state):
            raise InvariantBroken(f"{holder} is not on the roster")
    if locks or len(ROSTER.get(state)) != sum(1 for _ in HOLDERS.keys(state)):
        raise InvariantBroken("somebody has a seat, or is on the roster, without being registered")
    POOL.check(state, [(0, account, draw_weight(holder)) for account, holder in HOLDERS.items(state)])
    _check_challenges(state, now, behind)


def _check_challenges(state: State, now: int, behind: bool) -> None:
    counts: dict[bytes, int] = {}
    for key, challenge in CHALLENGES.items(state):
        counts[key.placement] = counts.get(key.placement, 0) + 1
        if balances.held(state, challenge.challenger, challenge_reason(key)) != challenge.bond:
            raise InvariantBroken(f"the bond of {challenge} is not held")
        if challenge.deadline <= now and not behind:
            raise InvariantBroken(f"{challenge} has outlived its deadline")
    if counts != dict(CHALLENGED.items(state)):
        raise InvariantBroken("open challenges are wrongly counted")

"""Worst cases of validators' calls: the largest set, a full list of candidates, and stakes with many withdrawals."""

from __future__ import annotations

from collections.abc import Iterator

from solvent.bench.weights import fat_task as fat
from solvent.bench.weights.weighing import FINALIZED, NUMBER, Case, World, account, call, give_held
from solvent.runtime.block import Header, Seal, Slot, seal_message
from solvent.runtime.codec import replace
from solvent.runtime.crypto import public_key, sign
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, nonces, offences, randomness, session, staking, system
from solvent.runtime.pallets.session.members import commit_members
from solvent.runtime.pallets.session.rotation import begin_block
from solvent.runtime.pallets.staking.presence import record_presence, seat_members
from solvent.runtime.pallets.staking.rewards import AUTHORS, pay_rewards
from solvent.runtime.pallets.staking.storage import Turn
from solvent.runtime.parameters import MAINNET, TOKEN
from solvent.runtime.state import State
from solvent.runtime.trees import hash_tagged

LIMITS = MAINNET.consensus
MEMBERS, CANDIDATES = LIMITS.maximum_validators, LIMITS.maximum_candidates
FIRST_VALIDATOR = 20_000
STAKE = 2 * LIMITS.minimum_stake
FIRST_SESSION, CURRENT_SESSION = 39, 40
"""Two sessions: the first had one member, the second has the largest set."""
ERA = 5
OUTPUT = bytes([1]) * session.VRF_OUTPUT_BYTES


def consensus(world: World) -> Iterator[Case]:
    """Yield the cases of consensus, which turn sessions on."""
    world.write(put_sessions)
    yield Case("system.note_finalized", lambda ctx: system.note_finalized(ctx, system.NoteFinalized(FINALIZED)))
    yield Case("session.note_rules", lambda ctx: session.note_rules(ctx, session.NoteRules(system.RULES_VERSION)))
    yield Case("randomness.gather", gather)
    yield from keys_and_stakes(world)
    yield from equivocations(world)
    yield from presence(world)
    yield Case("staking.elect.candidate", elect, repeats=CANDIDATES)
    world.write(put_authors)
    yield Case("staking.reward.author", reward, repeats=MEMBERS)
    world.write(lambda state: session.ELECTED.put(state, True))
    yield Case("session.rotate.member", rotate, repeats=MEMBERS)
    world.write(replace_members)
    yield Case("staking.presence.member", lambda ctx: seat_members(ctx.state), repeats=MEMBERS)


def validator(number: int) -> bytes:
    return account(FIRST_VALIDATOR + number)


def secret_key_of(number: int) -> bytes:
    return hash_tagged(b"bench:session", number.to_bytes(4, "big"))


def members(first: int, count: int) -> tuple[session.Member, ...]:
    return tuple(
        session.Member(validator(number), public_key(secret_key_of(number)), STAKE)
        for number in range(first, first + count)
    )


def put_sessions(state: State) -> None:
    """Store the last session of an era, whose candidates have the most withdrawals."""
    system.PARAMETERS.put(state, MAINNET)
    chunks = tuple(staking.Chunk(TOKEN, ERA + number) for number in range(1, staking.MAXIMUM_CHUNKS + 1))
    for number in range(CANDIDATES + 1):
        who = validator(number)
        session.KEYS.put(state, who, session.Keys(session.NO_KEY, public_key(secret_key_of(number)), 0))
        session.KEY_OWNERS.put(state, public_key(secret_key_of(number)), who)
        stake = STAKE + number // CANDIDATES  # the last one is no candidate yet, and has more than the others
        staking.LEDGERS.put(state, who, staking.Ledger(stake, chunks, 0))
        give_held(state, who, 10 * STAKE, {staking.REASON: STAKE + staking.MAXIMUM_CHUNKS * TOKEN})
    staking.CANDIDATES.put(state, tuple(map(validator, range(CANDIDATES))))
    first = CURRENT_SESSION + 1 - LIMITS.era_sessions
    for index, present in ((FIRST_SESSION, members(0, 1)), (CURRENT_SESSION, members(0, MEMBERS))):
        fields = (index, index - 1, index, ERA, first, index, index, NUMBER, *commit_members(present))
        session.SESSIONS.put(state, index, session.Session(*fields))
        session.MEMBERS.put(state, present)
    session.INDEX.put(state, CURRENT_SESSION)
    session.OLDEST.put(state, FIRST_SESSION)
    session.QUEUED.put(state, members(MEMBERS, MEMBERS))
    session.SLOT.put(state, CURRENT_SESSION * LIMITS.epoch_slots)
    session.CHANGED.put(state, 1)
    seat_members(state)


def keys_and_stakes(world: World) -> Iterator[Case]:
    """Yield the cases of keys and stakes, for the last candidate and for one more account that wants to be one."""
    last, newcomer = validator(CANDIDATES - 1), validator(CANDIDATES)
    genesis = list[bytes]()
    world.write(lambda state: genesis.append(system.GENESIS_HASH.get(state)))
    fresh = secret_key_of(CANDIDATES + 1)
    possession = sign(fresh, session.possession_message(genesis[0], last))
    world.write(lambda state: put_used_keys(state, last))
    yield Case("session.set_keys", call(last, session.SetKeys(public_key(fresh), possession)))
    yield Case("session.purge_keys", call(last, session.PurgeKeys()))
    yield Case("staking.bond", call(fat.CHALLENGER, staking.Bond(STAKE)))
    yield Case("staking.bond_more", call(last, staking.BondMore(STAKE)))
    yield Case("staking.validate", call(newcomer, staking.Validate()))
    yield Case("staking.chill", call(last, staking.Chill()))

    def free(state: State) -> None:
        ledger = staking.LEDGERS.get(state, last)
        assert ledger is not None
        staking.LEDGERS.put(state, last, replace(ledger, chunks=ledger.chunks[1:]))
        over = tuple(replace(chunk, release=ERA) for chunk in ledger.chunks)
        staking.LEDGERS.put(state, newcomer, replace(ledger, stake=0, chunks=over))

    world.write(free)
    yield Case("staking.unbond", call(last, staking.Unbond(STAKE)))
    yield Case("staking.withdraw", call(newcomer, staking.Withdraw()))


def put_used_keys(state: State, owner: bytes) -> None:
    """Give a validator two session keys whose nonces must be pruned, on a chain that has pruned others."""
    old = public_key(secret_key_of(CANDIDATES + 2))
    keys = session.KEYS.get(state, owner)
    assert keys is not None
    session.KEYS.put(state, owner, replace(keys, old=old))
    session.KEY_OWNERS.put(state, old, owner)
    nonces.FIRST.put(state, 1)
    for key in (old, keys.key):
        system.NONCES.put(state, key, 1)


def equivocations(world: World) -> Iterator[Case]:
    """Yield the cases of two headers for one slot: by a session's only member, and by the last of all offenders."""
    earlier = tuple(offences.Offender(validator(number), STAKE, 0) for number in range(MEMBERS - 1))
    world.write(lambda state: offences.OFFENDERS.put(state, CURRENT_SESSION, earlier))
    for name, index, count in (
        ("offences.report_equivocation", FIRST_SESSION, 1),
        ("offences.report_equivocation.all", CURRENT_SESSION, MEMBERS),
    ):
        signer, slot = secret_key_of(count - 1), index * LIMITS.epoch_slots
        evidence = offences.HeaderEquivocation(*(seal(signer, slot, number) for number in range(2)))
        ownership = session.build_ownership(index, members(0, count), public_key(signer))
        report = call(fat.CHALLENGER, offences.ReportEquivocation(evidence, ownership))
        counted = 1 << len(ownership.path)
        yield Case(name, report, unit="offences.report_equivocation.offender", units=counted)


def seal(signer: bytes, slot: int, number: int) -> Header:
    """A sealed header on a chain without a genesis hash."""
    bare = Header(bytes(32), number, bytes(32), bytes(32), (Slot(slot, public_key(signer)),))
    return replace(bare, digest=(*bare.digest, Seal(sign(signer, seal_message(bare, bytes(32))))))


def gather(ctx: Context) -> None:
    """Run the first block of a session."""
    ctx.output = OUTPUT
    randomness.gather(ctx)


def presence(world: World) -> Iterator[Case]:
    """Yield the cases of a member's report and of its block, when every seat has expired."""
    world.write(expire_seats)
    yield Case("staking.report_presence", call(public_key(secret_key_of(MEMBERS - 1)), staking.ReportPresence()))
    yield Case("staking.presence.block", follow_missed_turn)


def expire_seats(state: State) -> None:
    """Let all seats expire. Just enough other candidates are left to fill the set, and the rest are absent."""
    for number in range(CANDIDATES):
        staking.PRESENCE.put(state, validator(number), staking.Presence(1, 1, 1, 10**6 + number, 10**6))
    for number in range(MEMBERS + MEMBERS // 3, CANDIDATES):
        staking.ABSENT.put(state, validator(number), staking.Absence(ERA, number))
    staking.NEXT_TURN.put(state, Turn(session.SLOT.get(state) + 1, validator(0)))


def follow_missed_turn(ctx: Context) -> None:
    """Run both hooks of presence in the last slot of a session."""
    ctx.slot = (CURRENT_SESSION + 1) * LIMITS.epoch_slots - 1
    ctx.author = validator(1)
    record_presence(ctx)
    randomness.draw_next_turn(ctx)
    assert staking.NEXT_TURN.get(ctx.state) is not None


def replace_members(state: State) -> None:
    """Replace all members, of which none is still a candidate."""
    session.MEMBERS.put(state, members(MEMBERS, MEMBERS))
    staking.CANDIDATES.put(state, tuple(map(validator, range(MEMBERS, MEMBERS + CANDIDATES))))


def elect(ctx: Context) -> None:
    staking.hold_election(ctx)
    assert session.ELECTED.get(ctx.state)


def put_authors(state: State) -> None:
    """Make every member the author of blocks that tasks have paid for."""
    AUTHORS.put(state, tuple(map(validator, range(MEMBERS))))
    for number in range(MEMBERS):
        staking.EARNINGS.put(state, validator(number), staking.Earnings(10**6, 1 + number, STAKE, STAKE))
    give_held(state, balances.TREASURY, STAKE, {staking.REWARD_REASON: STAKE})


def reward(ctx: Context) -> None:
    pay_rewards(ctx)
    assert len(ctx.events) == MEMBERS


def rotate(ctx: Context) -> None:
    """Run the first block of an era in which every member changes."""
    ctx.slot, ctx.output, ctx.author = (
        (CURRENT_SESSION + 1) * LIMITS.epoch_slots,
        OUTPUT,
        public_key(secret_key_of(MEMBERS)),
    )
    begin_block(ctx)
    assert session.INDEX.get(ctx.state) == CURRENT_SESSION + 1

"""Session rotation: the hook that starts sessions, the genesis session, and the invariants."""

from __future__ import annotations

from typing import Any

from solvent.runtime import crypto
from solvent.runtime.block import NextAuthorities
from solvent.runtime.crypto import from_ss58
from solvent.runtime.errors import InvalidBlock
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import system
from solvent.runtime.pallets.session.members import (
    authorities_of,
    commit_members,
    current,
    epoch_of,
    is_punishable,
    may_change,
    put_members,
    refresh,
    upcoming,
)
from solvent.runtime.pallets.session.storage import (
    CHANGED,
    ELECTED,
    INDEX,
    KEY_OWNERS,
    KEYS,
    MEMBERS,
    NO_KEY,
    OLDEST,
    PALLET,
    PRUNED_AT_ONCE,
    QUEUED,
    SESSIONS,
    SLOT,
    VRF_OUTPUT_BYTES,
    Keys,
    Member,
    Session,
    SessionStarted,
)
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


@PALLET.on_initialize
def begin_block(ctx: Context) -> None:
    """Start a session if the slot's epoch is new, and change ``ctx.author`` from the session key to its account.

    Raises `InvalidBlock` for a slot that is not after the parent's, a digest without VRF output, or an author outside
    the set.
    """
    state = ctx.state
    if system.has_one_author(state):
        return
    if ctx.slot <= SLOT.get(state):
        raise InvalidBlock(f"slot {ctx.slot} does not come after the parent's slot {SLOT.get(state)}")
    if len(ctx.output) != VRF_OUTPUT_BYTES:
        raise InvalidBlock(f"the digest has a VRF output of {len(ctx.output)} bytes, not {VRF_OUTPUT_BYTES}")
    SLOT.put(state, ctx.slot)
    if epoch_of(state, ctx.slot) > current(state).epoch:
        _rotate(ctx)
    owner = next((member.account for member in MEMBERS.get(state) if member.key == ctx.author), None)
    if owner is None:
        raise InvalidBlock(f"{crypto.to_ss58(ctx.author)} is not a session key of the active validator set")
    ctx.author = owner


def _rotate(ctx: Context) -> None:
    """Start the next session: with the queued members if the set may change, otherwise with the current ones."""
    state = ctx.state
    previous = current(ctx.state)
    members = upcoming(state)
    elected = may_change(state) and ELECTED.get(state)
    # An election makes a new set even of the same members, so that a set's votes belong to one era.
    changed = elected or members != MEMBERS.get(state)
    index = previous.index + 1
    count, total, root = commit_members(members)
    session = Session(
        index=index,
        after_epoch=previous.epoch,
        epoch=epoch_of(state, ctx.slot),
        era=previous.era + int(elected),
        era_first=index if elected else previous.era_first,
        set_id=previous.set_id + int(changed),
        set_first=index if changed else previous.set_first,
        started=ctx.number,
        count=count,
        total=total,
        root=root,
    )
    INDEX.put(state, index)
    SESSIONS.put(state, index, session)
    if elected:
        ELECTED.put(state, False)
    if changed:
        put_members(state, members)
        CHANGED.put(state, ctx.number)
        ctx.logs.append(NextAuthorities(set_id=session.set_id, authorities=authorities_of(members)))
    QUEUED.put(state, refresh(state, QUEUED.get(state)))
    _prune(state)
    ctx.consume(CALLS["session.rotate.member"] * len(members))
    ctx.deposit(
        SessionStarted(index=index, epoch=session.epoch, era=session.era, set_id=session.set_id, members=len(members))
    )


def _prune(state: State) -> None:
    """Delete the oldest sessions whose offences can no longer be reported."""
    oldest = OLDEST.get(state)
    for index in range(oldest, oldest + PRUNED_AT_ONCE):
        session = SESSIONS.get(state, index)
        if session is None or is_punishable(state, session):
            break
        SESSIONS.delete(state, index)
        OLDEST.put(state, index + 1)


@PALLET.genesis
def build(state: State, config: dict[str, Any]) -> None:
    """Store the members of session 0. Each authority is an object with an account, its session key and its stake."""
    if system.has_one_author(state):
        return
    members = tuple(parse_authority(item) for item in config["authorities"])
    for member in members:
        if KEYS.contains(state, member.account) or KEY_OWNERS.contains(state, member.key):
            raise ValueError(f"the authority {crypto.to_ss58(member.account)} or its session key appears twice")
        KEYS.put(state, member.account, Keys(old=NO_KEY, key=member.key, effective=0))
        KEY_OWNERS.put(state, member.key, member.account)
    count, total, root = commit_members(members)
    genesis_session = Session(
        index=0,
        after_epoch=0,
        epoch=0,
        era=0,
        era_first=0,
        set_id=0,
        set_first=0,
        started=0,
        count=count,
        total=total,
        root=root,
    )
    SESSIONS.put(state, 0, genesis_session)
    put_members(state, members)
    QUEUED.put(state, members)


def parse_authority(item: Any) -> Member:
    """Return an authority of the genesis file. Raises `ValueError` or `KeyFormatError`."""
    if not isinstance(item, dict) or sorted(item) != ["account", "session_key", "stake"]:
        raise ValueError("an authority must be an object with exactly the fields account, session_key and stake")
    stake = item["stake"]
    if not isinstance(stake, str) or not stake.isdecimal() or not 0 < int(stake) < 2**63:
        raise ValueError(f"the stake of {item['account']} must be a positive decimal string of units, not {stake!r}")
    member = Member(account=from_ss58(item["account"]), key=from_ss58(item["session_key"]), weight=int(stake))
    if member.key == NO_KEY:
        raise ValueError(f"the session key of {item['account']} is all zeros; generate a real key")
    return member


@PALLET.check
def check(state: State) -> None:
    """Check that the members match their session, that each key has one owner, and that no session is missing."""
    if system.has_one_author(state):
        if SESSIONS.contains(state, 0) or MEMBERS.get(state):
            raise InvariantBroken("a network with one author has sessions")
        return
    session = current(state)
    members = MEMBERS.get(state)
    if (session.count, session.total, session.root) != commit_members(members):
        raise InvariantBroken(f"the members are not those of {session}")
    for group in (members, QUEUED.get(state)):
        if not group or len({member.key for member in group}) != len(group):
            raise InvariantBroken("a set is empty, or two of its members share a key")
    owned = {key: account for account, keys in KEYS.items(state) for key in (keys.old, keys.key) if key != NO_KEY}
    if owned != dict(KEY_OWNERS.items(state)):
        raise InvariantBroken("a session key has another owner than the account that announced it")
    if sorted(SESSIONS.keys(state)) != list(range(OLDEST.get(state), session.index + 1)):
        raise InvariantBroken(f"sessions are missing between {OLDEST.get(state)} and {session.index}")

"""Queries of the session pallet: validator sets, their keys, and key ownership proofs."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.block import Authority
from solvent.runtime.codec import encode
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import system
from solvent.runtime.pallets.session.storage import (
    CHANGED,
    ELECTED,
    INDEX,
    KEYS,
    MEMBERS,
    NO_KEY,
    OLDEST,
    QUEUED,
    SESSIONS,
    Disabled,
    FalseOwnership,
    KeyOwnership,
    Member,
    NoSessions,
    Session,
    UnknownSession,
)
from solvent.runtime.state import State
from solvent.runtime.trees import Tree, hash_tagged, verify_path


def require_sessions(state: State) -> None:
    """Raise `NoSessions` where one author makes every block."""
    if system.has_one_author(state):
        raise NoSessions("this chain has one block author and no validators")


def epoch_of(state: State, slot: int) -> int:
    """Return the epoch that a slot lies in."""
    return slot // system.parameters(state).consensus.epoch_slots


def current(state: State) -> Session:
    """Return the session of the last block."""
    session = SESSIONS.get(state, INDEX.get(state))
    if session is None:
        raise NoSessions("this chain has one block author and no validators")
    return session


def has_begun(ctx: Context) -> bool:
    """Return whether this block is the first of its session."""
    return not system.has_one_author(ctx.state) and current(ctx.state).started == ctx.number


def may_change(state: State) -> bool:
    """Return whether the next session may have other members: the change before must be final."""
    return CHANGED.get(state) <= system.FINALIZED.get(state)


def upcoming(state: State) -> tuple[Member, ...]:
    """Return the members of the next session, if it began with the next block."""
    return QUEUED.get(state) if may_change(state) else MEMBERS.get(state)


def is_current(state: State, slot: int) -> bool:
    """Return whether a block of that slot, on top of the block whose state this is, belongs to the same session."""
    return epoch_of(state, slot) <= current(state).epoch


def members_for(state: State, slot: int) -> tuple[Member, ...]:
    """Return the members for a block in ``slot`` on top of this state, even after skipped epochs."""
    return MEMBERS.get(state) if is_current(state, slot) else upcoming(state)


def authorities_for(state: State, slot: int) -> tuple[Authority, ...]:
    """Return the authorities for a block in ``slot`` on top of this state, even after skipped epochs."""
    return authorities_of(members_for(state, slot))


def authorities_of(members: Sequence[Member]) -> tuple[Authority, ...]:
    """Return the members' session keys and weights."""
    return tuple(Authority(key=member.key, weight=member.weight) for member in members)


def key_at(state: State, account: bytes, index: int) -> bytes | None:
    """Return the session key that an account has set for session ``index``, or None."""
    keys = KEYS.get(state, account)
    if keys is None:
        return None
    if keys.effective <= index:
        return keys.key
    return keys.old if keys.old != NO_KEY else None


def refresh(state: State, members: Sequence[Member]) -> tuple[Member, ...]:
    """Return the members with their keys for the next session, dropping those without one, unless none would remain."""
    next_index = INDEX.get(state) + 1
    fresh = []
    for member in members:
        key = key_at(state, member.account, next_index)
        if key is not None:
            fresh.append(Member(account=member.account, key=key, weight=member.weight))
    return tuple(fresh or members)


def is_election_due(state: State) -> bool:
    """Return whether this is the last planned session of the era, and the next set is still to be elected."""
    session = current(state)
    due_session = session.era_first + system.parameters(state).consensus.era_sessions
    return session.index + 1 >= due_session and not ELECTED.get(state)


def announce(state: State, members: tuple[Member, ...]) -> None:
    """Queue an elected set: a new era begins with it at the next boundary at which the set may change."""
    QUEUED.put(state, members)
    ELECTED.put(state, True)


def disable(ctx: Context, account: bytes) -> None:
    """Leave a member out of the coming sessions until it is elected again, as long as anyone else is left."""
    queued = QUEUED.get(ctx.state)
    remaining = tuple(member for member in queued if member.account != account)
    if remaining and remaining != queued:
        QUEUED.put(ctx.state, remaining)
        ctx.deposit(Disabled(account=account))


def punishable_slots(state: State) -> int:
    """Return the planned slots from an era's start until its offences can no longer be reported (`is_punishable`).

    For an offence late in the era, up to one era less is left.
    """
    consensus = system.parameters(state).consensus
    return consensus.epoch_slots * consensus.era_sessions * max(consensus.unbonding_eras - 1, 0)


def is_punishable(state: State, session: Session) -> bool:
    """Return whether offences of a session can still be reported.

    The window is one era shorter than unbonding. A validator can unbond right after its election, in the era before it
    serves, and that stake must still be there to slash.
    """
    window = system.parameters(state).consensus.unbonding_eras - 1
    return current(state).era < session.era + window


def validate_ownership(state: State, proof: KeyOwnership) -> Session:
    """Return the punishable session that a proof leads to. Raises `UnknownSession` or `FalseOwnership`."""
    session = SESSIONS.get(state, proof.session)
    if session is None or not is_punishable(state, session):
        raise UnknownSession(
            f"session {proof.session} is outside the slashable range {OLDEST.get(state)} to {INDEX.get(state)}"
        )
    if not verify_path(session.root, session.count, proof.position, leaf_of(proof.member), proof.path):
        raise FalseOwnership(
            f"the Merkle path does not prove this validator at position {proof.position} of session {proof.session}"
        )
    return session


def build_ownership(index: int, members: Sequence[Member], key: bytes) -> KeyOwnership:
    """Return the proof that ``key`` belongs to one of the ``members`` of session ``index``. Raises `ValueError`."""
    position = [member.key for member in members].index(key)
    path = Tree([leaf_of(member) for member in members]).path(position)
    return KeyOwnership(session=index, position=position, member=members[position], path=path)


def leaf_of(member: Member) -> bytes:
    """Return a member's leaf in its session's Merkle tree."""
    return hash_tagged(b"solvent:member", encode(member))


def commit_members(members: Sequence[Member]) -> tuple[int, int, bytes]:
    """Return the number, total weight and Merkle root of members."""
    total = sum(member.weight for member in members)
    return len(members), total, Tree([leaf_of(member) for member in members]).root


def put_members(state: State, members: tuple[Member, ...]) -> None:
    """Store the active validator set, and its session keys as the authorities."""
    MEMBERS.put(state, members)
    system.AUTHORITIES.put(state, tuple(member.key for member in members))

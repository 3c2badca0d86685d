"""Validators' presence: elections skip a member that has been silent for long, until its node reports back.

Every member is the secondary author of equally many slots, whatever its stake. So one that is switched off leaves slots
empty, and its weight is missing from every finality vote.

- A member's seat *expires* `silence_blocks` after it was seated or last seen. Each of its blocks renews it.
- So does `report_presence`, shortly before the expiry. Rivals can keep a member's blocks off the chain by building on
  their parents, but any author can include that call.
- An election marks members with expired seats as *absent*, within a budget, unless the set needs them as its reserve
  (`mark_absent`). They are not slashed.
- An absent validator stays a candidate. After `report_presence`, the next election considers it again.

Expiry counts `system.CLOCK`, which stands still without finality. So a minority cannot remove the others on its fork.
Nothing here emits an event, since released workers fail on unknown ones.
"""

from __future__ import annotations

from collections.abc import Container, Sequence

from solvent.runtime import lottery
from solvent.runtime.codec import AccountId, Record, replace
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import session, system
from solvent.runtime.pallets.staking.storage import (
    ABSENT,
    CANDIDATES,
    NEXT_TURN,
    PALLET,
    PRESENCE,
    SEATED,
    Absence,
    NoReportDue,
    Presence,
    Turn,
    parameters,
)
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

SHORTEST_SILENCE = 900
"""The fewest blocks after which a seat expires."""
SILENCE_PER_MEMBER = 30
"""The blocks for each member after which a seat expires in a large set, where turns are rare."""
NOTICE_BLOCKS = 450
"""So many blocks before its seat expires, a member may report its presence."""
LAG_LIMIT = 64
"""With more unfinalized blocks than this, nodes leave slots empty on purpose, so no block is due."""
NEVER_SEEN = Presence(seen_block=0, seen_slot=0, expires=0, due=0, authored=0)

# --- calls


class ReportPresence(Record):
    """Keep or regain a validator's seat. Its node sends this by itself, signed with the session key."""


def _is_due(state: State, origin: bytes, args: ReportPresence) -> bool:
    account = validator_of(state, origin)
    return account is not None and is_report_due(state, account)


@PALLET.call(weight=CALLS["staking.report_presence"], operational=_is_due, free=_is_due)
def report_presence(ctx: Context, origin: AccountId, args: ReportPresence) -> None:
    """Report that the node of an absent validator, or of one whose seat expires soon, is online."""
    account = validator_of(ctx.state, origin)
    if account is None:
        raise NoReportDue("the signer is no validator's session key for the next session; sign with that key")
    if not is_report_due(ctx.state, account):
        raise NoReportDue(f"this validator is not absent, and has no seat that expires within {NOTICE_BLOCKS} blocks")
    _note_seen(ctx, account)


# --- hooks


@PALLET.on_initialize
def record_presence(ctx: Context) -> None:
    """Seat the members of a new set, count the last turn, and renew the seat of this block's author."""
    if system.has_one_author(ctx.state):
        return
    ctx.consume(CALLS["staking.presence.block"])  # with `note_next_turn`, which runs when the block is already full
    if session.CHANGED.get(ctx.state) == ctx.number:
        members = max(len(SEATED.get(ctx.state)), len(session.MEMBERS.get(ctx.state)))
        ctx.consume(CALLS["staking.presence.member"] * members)
        seat_members(ctx.state)
    _count_turn(ctx)
    _note_seen(ctx, ctx.author)


@PALLET.on_upgrade(7)
def seat_members(state: State) -> None:
    """Start the seats of new members, and prune the records of former ones that are no candidates."""
    before = SEATED.get(state)
    accounts = tuple(member.account for member in session.MEMBERS.get(state))
    if accounts == before:
        return
    expires = system.NUMBER.get(state) + silence_blocks(len(accounts))
    for account in accounts:
        if account not in before:
            PRESENCE.put(state, account, replace(_presence_of(state, account), expires=expires))
    kept = {*accounts, *CANDIDATES.get(state)}
    for account in before:
        if account not in kept:
            PRESENCE.delete(state, account)
    SEATED.put(state, accounts)


def _count_turn(ctx: Context) -> None:
    """Count the turn after the parent block as taken or missed, unless a primary author has won that slot."""
    turn = NEXT_TURN.get(ctx.state)
    if turn is None:
        return
    presence = PRESENCE.get(ctx.state, turn.account)
    is_filled = ctx.slot == turn.slot
    if presence is None or (is_filled and ctx.author != turn.account):
        return
    counted = replace(presence, due=presence.due + 1, authored=presence.authored + int(is_filled))
    PRESENCE.put(ctx.state, turn.account, counted)


def _note_seen(ctx: Context, account: bytes) -> None:
    """Renew a validator's seat, and end its absence. The expiry is fixed now, so a shrinking set cannot advance it."""
    state = ctx.state
    expires = ctx.number + silence_blocks(session.current(state).count)
    seen = replace(_presence_of(state, account), seen_block=ctx.number, seen_slot=ctx.slot, expires=expires)
    PRESENCE.put(state, account, seen)
    if is_absent(state, account):
        ABSENT.delete(state, account)


def _presence_of(state: State, account: bytes) -> Presence:
    return PRESENCE.get(state, account) or NEVER_SEEN


# --- functions for elections, other pallets and nodes


def note_next_turn(ctx: Context, randomness: bytes) -> None:
    """Store whose block is due in the next slot, given that slot's epoch randomness.

    Only the slot right after a block counts. That bounds the work, and a network that was off for a weekend has missed
    one turn instead of a hundred thousand.
    """
    state = ctx.state
    if ctx.number - system.FINALIZED.get(state) > LAG_LIMIT:
        NEXT_TURN.delete(state)
        return
    slot = ctx.slot + 1
    member = lottery.secondary_author(randomness, slot, session.members_for(state, slot))
    NEXT_TURN.put(state, Turn(slot=slot, account=member.account))


def mark_absent(ctx: Context, standing: Container[bytes]) -> None:
    """Mark the members with expired seats as absent, earliest expiry first. Only those ``standing`` for election count.

    Each removal raises the share of everybody else, an attacker's too. So the weight removed within ``unbonding_eras``
    stays under a third of itself plus the weight that remains. A validator that has returned no longer counts as
    removed, or it could use up this budget by leaving again and again. Nor does one that is no longer a candidate,
    which would have lost its seat even if it had been present.
    """
    state = ctx.state
    members = [member for member in session.MEMBERS.get(state) if member.account in standing]
    members = [member for member in members if not is_absent(state, member.account)]
    expiries = {member.account: _presence_of(state, member.account).expires for member in members}
    expired = [member for member in members if expiries[member.account] <= ctx.clock]
    if not expired:
        return
    era = session.current(state).era
    removed = _weight_removed_after(state, era - parameters(state).unbonding_eras)
    total = removed + sum(member.weight for member in members)
    for member in sorted(expired, key=lambda one: (expiries[one.account], one.weight, one.account)):
        others = [other for other in members if other.account != member.account]
        if 3 * (removed + member.weight) < total and not _is_reserve(member.weight, [one.weight for one in others]):
            removed += member.weight
            members = others
            ABSENT.put(state, member.account, Absence(era=era, weight=member.weight))


def _is_reserve(weight: int, others: Sequence[int]) -> bool:
    """Return whether the ``others`` could lose one of their own only with the vote of a member of this ``weight``.

    Without finality nobody is elected, so a removed member could not come back to restore it.
    """
    remaining = sum(others)
    return any(remaining <= 3 * lost < remaining + weight for lost in others)


def _weight_removed_after(state: State, era: int) -> int:
    absences = (ABSENT.get(state, account) for account in CANDIDATES.get(state))
    return sum(absence.weight for absence in absences if absence is not None and absence.era > era)


def prune_candidate(state: State, account: bytes) -> None:
    """Prune the records of a former candidate. A member's presence stays until it leaves the set."""
    ABSENT.delete(state, account)
    if account not in SEATED.get(state):
        PRESENCE.delete(state, account)


def silence_blocks(members: int) -> int:
    """Return the blocks after which a seat expires, in a set of so many members."""
    return max(SHORTEST_SILENCE, SILENCE_PER_MEMBER * members)


def is_absent(state: State, account: bytes) -> bool:
    """Return whether elections skip a candidate until its node reports back."""
    return ABSENT.contains(state, account)


def is_report_due(state: State, account: bytes) -> bool:
    """Return whether a validator is absent, or its seat expires soon. It is false before runtime version 7."""
    if is_absent(state, account):
        return True
    expires_soon = _presence_of(state, account).expires <= system.NUMBER.get(state) + NOTICE_BLOCKS
    return expires_soon and account in SEATED.get(state)


def validator_of(state: State, key: bytes) -> bytes | None:
    """Return the account that an election would now seat with this session key, or None.

    A retired or a future key must not bring a validator back: its node could not sign with the key that is seated.
    """
    account = session.KEY_OWNERS.get(state, key)
    if account is None or session.key_at(state, account, session.INDEX.get(state) + 1) != key:
        return None
    return account


@PALLET.check
def check_presence(state: State) -> None:
    """Check that all members are seated, and that only members and candidates have records."""
    seated = SEATED.get(state)
    candidates = CANDIDATES.get(state)
    # Nobody is seated before the migration.
    if seated and seated != tuple(member.account for member in session.MEMBERS.get(state)):
        raise InvariantBroken("the seated accounts are not the members of the session")
    if not all(PRESENCE.contains(state, account) for account in (*seated, *ABSENT.keys(state))):
        raise InvariantBroken("a member or an absent validator has no record of its presence")
    if any(account not in candidates for account in ABSENT.keys(state)):
        raise InvariantBroken("an absent validator is no candidate")
    for account, presence in PRESENCE.items(state):
        if account not in seated and account not in candidates:
            raise InvariantBroken(f"{presence} is kept for an account that is neither member nor candidate")
        if presence.authored > presence.due or presence.seen_block > system.NUMBER.get(state):
            raise InvariantBroken(f"{presence} has more blocks than were due, or one of the future")

"""Council motions: proposing, voting, and the majority that each action needs."""

from __future__ import annotations

from solvent.runtime.codec import U63, AccountId, Record, replace
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import democracy, governance, payments
from solvent.runtime.pallets.council.storage import (
    DUES,
    MAXIMUM_MOTIONS,
    MEMBERS,
    MOTION_COUNT,
    MOTIONS,
    MOTIONS_OF_ONE,
    PALLET,
    SEATS,
    Action,
    ApprovePayment,
    Due,
    Motion,
    MotionEnded,
    Moved,
    NotAMember,
    NotUrgent,
    PutToVote,
    Spoken,
    TooManyMotions,
    UnknownMotion,
)
from solvent.runtime.pallets.governance.bounds import GOVERNANCE
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


class Move(Record):
    """Propose a council motion. The proposer counts as an aye."""

    action: Action
    """What is executed if the motion is carried."""


class Speak(Record):
    """Vote aye or nay on a council motion, replacing any earlier vote."""

    motion: U63
    """The motion's number."""
    aye: bool
    """Whether the vote is in favour."""


@PALLET.call(weight=CALLS["council.move"])
def move(ctx: Context, origin: AccountId, args: Move) -> None:
    """Propose a council motion. The caller must be a council member."""
    _require_member(ctx.state, origin)
    if isinstance(args.action, PutToVote):
        if args.action.urgent and _widens_power(args.action.decision):
            raise NotUrgent(
                "payments and governance parameters need the full voting period; submit the motion without urgency"
            )
        democracy.require_possible(ctx, args.action.decision)
    else:
        request = payments.require_request(ctx.state, args.action.request)
        if isinstance(args.action, ApprovePayment):
            payments.require_budget(ctx, request.payment)
        payments.pin_request(ctx.state, args.action.request)
    _make_room(ctx, origin)
    number = MOTION_COUNT.get(ctx.state)
    end = ctx.clock + governance.parameters(ctx.state).motion_blocks
    MOTION_COUNT.put(ctx.state, number + 1)
    motion = Motion(action=args.action, mover=origin, ayes=(origin,), nays=(), end=end)
    MOTIONS.put(ctx.state, number, motion)
    DUES.schedule(ctx.state, end, Due(motion=number))
    ctx.deposit(Moved(motion=number, mover=origin, end=end))
    _close_if_decided(ctx, number, motion)


@PALLET.call(weight=CALLS["council.speak"])
def speak(ctx: Context, origin: AccountId, args: Speak) -> None:
    """Vote on a council motion. The caller must be a council member."""
    _require_member(ctx.state, origin)
    motion = MOTIONS.get(ctx.state, args.motion)
    if motion is None:
        raise UnknownMotion(f"motion {args.motion} is not open")
    ayes = tuple(voter for voter in motion.ayes if voter != origin)
    nays = tuple(voter for voter in motion.nays if voter != origin)
    if args.aye:
        ayes = (*ayes, origin)
    else:
        nays = (*nays, origin)
    changed = replace(motion, ayes=ayes, nays=nays)
    MOTIONS.put(ctx.state, args.motion, changed)
    ctx.deposit(Spoken(motion=args.motion, member=origin, aye=args.aye))
    _close_if_decided(ctx, args.motion, changed)


def _widens_power(decision: democracy.Decision) -> bool:
    """Return whether a decision could get around the council's budget or its election.

    A payment could, and so could a change of the spend period, the term, the seats or another governance parameter.
    Voters must approve those as they would a public proposal.
    """
    is_governance = isinstance(decision, democracy.SetParameters) and decision.group == GOVERNANCE
    return is_governance or isinstance(decision, payments.Pay)


def _make_room(ctx: Context, mover: bytes) -> None:
    """Ensure that a member can add a motion, displacing one if the list is full. Raises `TooManyMotions`.

    A former member's motion gives way, or else one of the member with the most, so that no minority can block the
    council.
    """
    motions = dict(MOTIONS.items(ctx.state))
    members = MEMBERS.get(ctx.state)
    movers = [motion.mover for motion in motions.values()]
    own_motions = movers.count(mover)
    if own_motions < MOTIONS_OF_ONE and len(motions) < MAXIMUM_MOTIONS:
        return
    counts = {one: movers.count(one) if one in members else MAXIMUM_MOTIONS for one in movers}
    # Among the motions of the movers with the most, the one with the fewest ayes gives way, and then the newest.
    number = max(motions, key=lambda one: (counts[motions[one].mover], -len(motions[one].ayes), one))
    if own_motions >= MOTIONS_OF_ONE or counts[motions[number].mover] <= own_motions + 1:
        raise TooManyMotions(
            f"{len(movers)} motions are open, {own_motions} of them from this member; wait until some are closed"
        )
    _end_motion(ctx, number, motions[number], "dropped")


def _end_motion(ctx: Context, number: int, motion: Motion, how: str) -> None:
    """Remove a motion, and unpin the treasury request that it names."""
    MOTIONS.delete(ctx.state, number)
    if not isinstance(motion.action, PutToVote):
        payments.unpin_request(ctx.state, motion.action.request)
    ayes = sum(member in motion.ayes for member in MEMBERS.get(ctx.state))
    ctx.deposit(MotionEnded(motion=number, how=how, ayes=ayes, seats=SEATS.get(ctx.state)))


def _require_member(state: State, account: bytes) -> None:
    if account not in MEMBERS.get(state):
        count = len(MEMBERS.get(state))
        raise NotAMember(
            f"this account is not one of the {count} council members" if count else "the council has no members yet"
        )


@PALLET.on_initialize
def close_motions(ctx: Context) -> None:
    """End the motions whose time is over."""
    for due in DUES.drain(ctx, MAXIMUM_MOTIONS, MAXIMUM_MOTIONS * CALLS["council.due"]):
        motion = MOTIONS.get(ctx.state, due.motion)
        if motion is not None:
            ctx.consume(CALLS["council.due"])
            _close_if_decided(ctx, due.motion, motion, is_over=True)


def needed_ayes(action: Action, seats: int) -> int:
    """Return the ayes that carry a motion: three fifths of the seats for a payment, otherwise more than half."""
    if isinstance(action, ApprovePayment):
        return max(-(-3 * seats // 5), 1)
    return seats // 2 + 1


def _close_if_decided(ctx: Context, number: int, motion: Motion, is_over: bool = False) -> None:
    """Close a motion as soon as its result is certain. Votes of former members do not count.

    A `PutToVote` with a simple majority waits for the remaining votes, because unanimity changes its threshold.
    """
    members = MEMBERS.get(ctx.state)
    seats = SEATS.get(ctx.state)
    action = motion.action
    ayes = sum(member in motion.ayes for member in members)
    nays = sum(member in motion.nays for member in members)
    is_carried = ayes >= needed_ayes(action, seats)
    is_urgent = isinstance(action, PutToVote) and action.urgent and 3 * ayes >= 2 * seats
    is_lost = seats - nays < needed_ayes(action, seats)
    is_certain = is_lost or (is_carried and (is_urgent or not isinstance(action, PutToVote)))
    all_voted = all(member in motion.ayes or member in motion.nays for member in members)
    if not (is_certain or is_over or all_voted):
        return
    how = "dropped"
    if is_carried:
        try:
            with ctx.transaction():
                _execute_action(ctx, action, is_unanimous=ayes == seats, is_urgent=is_urgent)
            how = "carried"
        except DispatchError as error:
            how = error.code
    _end_motion(ctx, number, motion, how)


def _execute_action(ctx: Context, action: Action, is_unanimous: bool, is_urgent: bool) -> None:
    """Execute the action of a carried motion."""
    if isinstance(action, PutToVote):
        democracy.require_possible(ctx, action.decision)
        threshold = democracy.OBJECT if is_unanimous and not is_urgent else democracy.MAJORITY
        if _widens_power(action.decision):
            threshold = democracy.APPROVE
            is_urgent = False
        democracy.begin_referendum(ctx, action.decision, threshold, "council", is_urgent)
    elif isinstance(action, ApprovePayment):
        payments.approve_request(ctx, action.request)
    else:
        payments.reject_request(ctx, action.request)


def _named_requests(state: State) -> list[int]:
    return [motion.action.request for _, motion in MOTIONS.items(state) if not isinstance(motion.action, PutToVote)]


@PALLET.on_upgrade(4)
def pin_requests(state: State) -> None:
    """Pin the requests that open motions name."""
    for request in _named_requests(state):
        payments.pin_request(state, request)


@PALLET.check
def check_motions(state: State) -> None:
    """Check that every motion has a deadline, and that a request is pinned once for each motion that names it."""
    if sorted(_named_requests(state)) != sorted(payments.PINNED.get(state)):
        raise InvariantBroken("the pinned requests are not those that motions name")
    pending = {due.motion for _, due in DUES.pending(state)}
    if not pending.issuperset(MOTIONS.keys(state)):
        raise InvariantBroken("a motion has no scheduled end")

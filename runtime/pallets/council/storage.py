"""Records, storage, events and errors of the council pallet."""

from __future__ import annotations

from typing import Annotated

from solvent.runtime.codec import U32, U63, AccountId, Bounds, Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets.democracy import Decision
from solvent.runtime.state import Map, Value

PALLET = Pallet("council")

MAXIMUM_NAMES = 16
"""Accounts that one ballot names."""
MAXIMUM_CANDIDATES = 64
"""If the list is full, a candidate with more support replaces the one with the least."""
MAXIMUM_MOTIONS = 16
"""In a full list, a motion of the member with the most gives way."""
MOTIONS_OF_ONE = 4
"""Most open motions of one member, so that no member can block the others."""

Names = Annotated[tuple[AccountId, ...], Bounds(max_length=MAXIMUM_NAMES)]


class Ballot(Record):
    """An account's vote for the council."""

    names: Names
    """The accounts that it supports."""
    amount: U63
    """The units that are split equally among them."""


class PutToVote(Record):
    """Council action: start a referendum on a decision.

    If more than half of the council approves, the referendum needs a simple majority. If all approve and it is not
    fast-tracked, it passes unless a supermajority is against. A payment or a change of governance parameters always
    needs the full voting period, and the threshold of a public proposal.
    """

    decision: Decision
    """What the referendum would decide."""
    urgent: bool
    """Whether to fast-track the referendum, which takes two thirds of the seats."""


class ApprovePayment(Record):
    """Council action: approve a treasury request. It needs three fifths, and must fit the council's budget."""

    request: U63
    """The treasury request's number."""


class RejectPayment(Record):
    """Council action: reject a treasury request and slash its bond. It needs more than half."""

    request: U63
    """The treasury request's number."""


Action = PutToVote | ApprovePayment | RejectPayment


class Motion(Record):
    """An open council motion."""

    action: Action
    """What is executed if it is carried."""
    mover: AccountId
    """The member that proposed it."""
    ayes: tuple[AccountId, ...]
    """Who voted for it. Only current members count."""
    nays: tuple[AccountId, ...]
    """Who voted against it. Only current members count."""
    end: U63
    """The clock height at which voting closes."""


class Due(Record):
    """Deadline: the voting period of a motion ends."""

    motion: U63
    """The motion's number."""


# --- storage

MEMBERS: Value[tuple[bytes, ...]] = PALLET.value("members", tuple[AccountId, ...], ())
"""The council, those with the most support first."""
SEATS = PALLET.value("seats", U32, 0)
"""Seats of the current council. Majorities count all seats, filled or not, so that a few members of an underfilled
council cannot decide alone."""
TERM_END = PALLET.value("term_end", U63, 0)
"""The clock height of the next election."""
CANDIDATES: Value[tuple[bytes, ...]] = PALLET.value("candidates", tuple[AccountId, ...], ())
"""Everybody who stands for the next council, members included."""
RUNNERS_UP: Value[tuple[bytes, ...]] = PALLET.value("runners_up", tuple[AccountId, ...], ())
"""Runners-up, in the order of the last election, so that changing a ballot afterwards wins no second seat."""
BALLOTS: Map[bytes, Ballot] = PALLET.map("ballots", AccountId, Ballot)
"""Voter -> its ballot."""
FIRST_ELECTION: Map[bytes, int] = PALLET.map("first_election", AccountId, U63)
"""For each ballot, the clock height of the first election in which it counts."""
SUPPORT: Map[bytes, int] = PALLET.map("support", AccountId, U63)
"""What all ballots together give an account, whether it stands or not."""
MOTION_COUNT = PALLET.value("motion_count", U63, 0)
"""The next motion's number."""
MOTIONS: Map[int, Motion] = PALLET.map("motions", U63, Motion)
"""Number -> an open motion."""
DUES: DeadlineQueue[Due] = DeadlineQueue(PALLET, "dues", Due)
"""The ends of motions' voting periods."""

# --- events


@PALLET.event
class Stood(Record):
    """An account became a council candidate."""

    account: AccountId
    """The new candidate."""


@PALLET.event
class Retired(Record):
    """An account stopped being a candidate, and left its council seat if it had one."""

    account: AccountId
    """The former candidate or member."""


@PALLET.event
class BallotCast(Record):
    """An account cast, replaced or withdrew its ballot."""

    voter: AccountId
    """The account that voted."""
    names: U63
    """The number of accounts that the ballot names; 0 if it was withdrawn."""
    amount: U63
    """The units split among them."""


@PALLET.event
class CouncilElected(Record):
    """A council was elected."""

    members: tuple[AccountId, ...]
    """The members, those with the most support first."""
    until: U63
    """The clock height of the next election."""


@PALLET.event
class GapFilled(Record):
    """The first runner-up took the seat of a member who left."""

    left: AccountId
    """The member that left."""
    account: AccountId
    """The new member."""


@PALLET.event
class Moved(Record):
    """A member proposed a motion."""

    motion: U63
    """The motion's number."""
    mover: AccountId
    """The member that proposed it."""
    end: U63
    """The clock height at which voting closes."""


@PALLET.event
class Spoken(Record):
    """A member voted on a motion."""

    motion: U63
    """The motion's number."""
    member: AccountId
    """The member that voted."""
    aye: bool
    """Whether the vote is in favour."""


@PALLET.event
class MotionEnded(Record):
    """A motion was closed."""

    motion: U63
    """The motion's number."""
    how: str
    """``carried``, ``dropped``, or the code of the error that its action raised."""
    ayes: U63
    """The number of current members that voted for it."""
    seats: U63
    """The council's seats, filled or not."""


# --- errors


@PALLET.error
class AlreadyStanding(DispatchError):
    """The account is already a council candidate."""


@PALLET.error
class NotStanding(DispatchError):
    """The account is not a council candidate."""


@PALLET.error
class TooLittleSupport(DispatchError):
    """The candidate list is full, and no candidate has less support than this account."""


@PALLET.error
class BadBallot(DispatchError):
    """A ballot needs distinct names and a positive amount, or neither."""


@PALLET.error
class NotAMember(DispatchError):
    """Only council members may make this call."""


@PALLET.error
class NotUrgent(DispatchError):
    """A payment or a change of governance parameters cannot be fast-tracked."""


@PALLET.error
class UnknownMotion(DispatchError):
    """The motion does not exist or is closed."""


@PALLET.error
class TooManyMotions(DispatchError):
    """Too many motions are open, in total or from this member."""

"""Storage, events and errors of the council pallet.

Anybody *stands* for it. A *ballot* names up to sixteen accounts and splits the tokens that it locks equally among them.
At the end of a term the candidates with the most support take the seats, and the next ones are the *runners-up*, who
fill gaps. Tokens that counted in an election stay locked for the term. A member *moves* to put a decision to the vote,
or to approve or reject a payment; motions end as soon as the council has decided.
"""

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
    """An account's vote for the council: the candidates, and the units split among them."""

    names: Names
    amount: U63


class PutToVote(Record):
    """Council action: start a referendum on a decision.

    If more than half of the council approves, the referendum needs a simple majority. If all approve, it passes unless
    a supermajority is against. Two thirds can fast-track it (``urgent``). A payment or a change of governance
    parameters always needs the full voting period and a simple majority.
    """

    decision: Decision
    urgent: bool


class ApprovePayment(Record):
    """Council action: approve a treasury request. It needs three fifths, and must fit the council's budget."""

    request: U63


class RejectPayment(Record):
    """Council action: reject a treasury request and slash its bond. It needs more than half."""

    request: U63


Action = PutToVote | ApprovePayment | RejectPayment


class Motion(Record):
    """An open council motion and its votes. Voting closes at clock height ``end``."""

    action: Action
    mover: AccountId
    ayes: tuple[AccountId, ...]
    nays: tuple[AccountId, ...]
    end: U63


class Due(Record):
    """Deadline: the voting period of a motion ends."""

    motion: U63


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
FIRST_ELECTION: Map[bytes, int] = PALLET.map("first_election", AccountId, U63)
"""For each ballot, the clock height of the first election in which it counts."""
SUPPORT: Map[bytes, int] = PALLET.map("support", AccountId, U63)
"""What all ballots together give an account, whether it stands or not."""
MOTION_COUNT = PALLET.value("motion_count", U63, 0)
MOTIONS: Map[int, Motion] = PALLET.map("motions", U63, Motion)
DUES: DeadlineQueue[Due] = DeadlineQueue(PALLET, "dues", Due)

# --- events


@PALLET.event
class Stood(Record):
    """An account became a council candidate."""

    account: AccountId


@PALLET.event
class Retired(Record):
    """An account stopped being a candidate, and left its council seat if it had one."""

    account: AccountId


@PALLET.event
class BallotCast(Record):
    """An account cast a ballot that splits ``amount`` units among ``names`` candidates."""

    voter: AccountId
    names: U63
    amount: U63


@PALLET.event
class CouncilElected(Record):
    """A council was elected. Its term ends at clock height ``until``."""

    members: tuple[AccountId, ...]
    until: U63


@PALLET.event
class GapFilled(Record):
    """The first runner-up took the seat of a member who left."""

    left: AccountId
    account: AccountId


@PALLET.event
class Moved(Record):
    """A member proposed a motion. Voting closes at clock height ``end``."""

    motion: U63
    mover: AccountId
    end: U63


@PALLET.event
class Spoken(Record):
    """A member voted on a motion."""

    motion: U63
    member: AccountId
    aye: bool


@PALLET.event
class MotionEnded(Record):
    """A motion was closed. ``how`` is ``carried``, ``dropped``, or the code of the error that its action raised."""

    motion: U63
    how: str
    ayes: U63
    seats: U63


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

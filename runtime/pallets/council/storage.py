"""Council: people elected to look after the network between referenda.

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
"""The one with the least support makes room for one who has more."""
MAXIMUM_MOTIONS = 16
"""In a full list, a motion of the member with the most gives way."""
MOTIONS_OF_ONE = 4
"""Motions of one member that wait at the same time: nobody keeps the others from deciding on something else."""

Names = Annotated[tuple[AccountId, ...], Bounds(max_length=MAXIMUM_NAMES)]


class Ballot(Record):
    """Whom an account wants in the council, and the tokens that it splits among them."""

    names: Names
    amount: U63


class PutToVote(Record):
    """Have a referendum about a decision. More than half of the council makes that a simple majority's, all of it one
    that only a majority against can stop. Two thirds may make it ``urgent``. A payment or a change of governance
    parameters always takes the full time and a simple majority."""

    decision: Decision
    urgent: bool


class ApprovePayment(Record):
    """Let the treasury pay what somebody has asked for. It takes three fifths, and must fit the council's budget."""

    request: U63


class RejectPayment(Record):
    """Turn a request for a payment down, and keep its bond. It takes more than half."""

    request: U63


Action = PutToVote | ApprovePayment | RejectPayment


class Motion(Record):
    """What a member wants the council to do, and who is for and against it, until clock height ``end``."""

    action: Action
    mover: AccountId
    ayes: tuple[AccountId, ...]
    nays: tuple[AccountId, ...]
    end: U63


class Due(Record):
    """The time of a motion is over."""

    motion: U63


# --- storage

MEMBERS: Value[tuple[bytes, ...]] = PALLET.value("members", tuple[AccountId, ...], ())
"""The council, those with the most support first."""
SEATS = PALLET.value("seats", U32, 0)
"""The seats of the council in office. Majorities are counted of all of them, taken or not, so that the few members of
a council that hardly anybody stands for decide nothing alone."""
TERM_END = PALLET.value("term_end", U63, 0)
"""The clock height of the next election."""
CANDIDATES: Value[tuple[bytes, ...]] = PALLET.value("candidates", tuple[AccountId, ...], ())
"""Everybody who stands for the next council, members included."""
RUNNERS_UP: Value[tuple[bytes, ...]] = PALLET.value("runners_up", tuple[AccountId, ...], ())
"""Who fills gaps, in the order of the last election: a ballot that is changed afterwards wins no second seat."""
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
    """An account stands for the council."""

    account: AccountId


@PALLET.event
class Retired(Record):
    """An account stands no more, and has left its seat if it had one."""

    account: AccountId


@PALLET.event
class BallotCast(Record):
    """An account splits ``amount`` among so many names."""

    voter: AccountId
    names: U63
    amount: U63


@PALLET.event
class CouncilElected(Record):
    """These are in office until clock height ``until``."""

    members: tuple[AccountId, ...]
    until: U63


@PALLET.event
class GapFilled(Record):
    """The first runner-up took the seat of one who left."""

    left: AccountId
    account: AccountId


@PALLET.event
class Moved(Record):
    """A member wants the council to decide until ``end``."""

    motion: U63
    mover: AccountId
    end: U63


@PALLET.event
class Spoken(Record):
    """A member is for or against a motion."""

    motion: U63
    member: AccountId
    aye: bool


@PALLET.event
class MotionEnded(Record):
    """What became of a motion: ``carried``, ``dropped``, or the code of the error that it ended with."""

    motion: U63
    how: str
    ayes: U63
    seats: U63


# --- errors


@PALLET.error
class AlreadyStanding(DispatchError):
    """The account stands for the council already."""


@PALLET.error
class NotStanding(DispatchError):
    """The account does not stand for the council."""


@PALLET.error
class TooLittleSupport(DispatchError):
    """As many candidates as the chain allows stand, none with less support."""


@PALLET.error
class BadBallot(DispatchError):
    """The ballot names an account twice, or names some and gives them nothing."""


@PALLET.error
class NotAMember(DispatchError):
    """Only members of the council may do this."""


@PALLET.error
class NotUrgent(DispatchError):
    """A payment or a change of governance parameters cannot be fast-tracked."""


@PALLET.error
class UnknownMotion(DispatchError):
    """There is no motion of that number, or it is over."""


@PALLET.error
class TooManyMotions(DispatchError):
    """As many motions as the chain allows wait for the council, or as many of this member's."""

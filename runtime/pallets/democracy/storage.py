"""Records, storage, events and errors of the democracy pallet."""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.codec import U8, U63, AccountId, Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets.democracy.decisions import Decision
from solvent.runtime.pallets.democracy.threshold import NOTHING, Stakes
from solvent.runtime.state import Map, Value

PALLET = Pallet("democracy")

MAXIMUM_PROPOSALS = 32
"""The most queued proposals. In a full queue, a better-backed proposal replaces the least backed."""
MAXIMUM_BACKERS = 64
"""The most deposits behind one proposal."""
MAXIMUM_REFERENDA = 16
"""Most referenda that run at the same time."""
MAXIMUM_OF_COUNCIL = 12
"""The council cannot start a referendum while this many run, so that it cannot crowd out public proposals."""


class ReferendumStatus(StrEnum):
    """Status of a referendum. A failed one passed, but could not be enacted."""

    VOTING = "voting"
    PASSED = "passed"
    REJECTED = "rejected"
    ENACTED = "enacted"
    FAILED = "failed"
    CANCELLED = "cancelled"


VOTING, PASSED, REJECTED, ENACTED, FAILED, CANCELLED = map(str, ReferendumStatus)
"""The statuses as plain strings, which is what records hold."""
CARRIED = (PASSED, ENACTED, FAILED)
"""The statuses of a referendum that the ayes have won."""


class Proposal(Record):
    """A queued public proposal."""

    decision: Decision
    """What the referendum would decide."""
    deposit: U63
    """The units of each deposit."""
    backers: tuple[AccountId, ...]
    """One account for each deposit, the proposer first. An account may appear more than once."""


class Referendum(Record):
    """A referendum and its tally."""

    decision: Decision
    """What is enacted if it passes."""
    threshold: str
    """The rule that decides the result: ``approve``, ``majority`` or ``object``."""
    origin: str
    """Who started it: ``public`` or ``council``."""
    status: str
    """A `ReferendumStatus`."""
    begun: U63
    """The clock height at which voting opened."""
    end: U63
    """The clock height at which voting closes."""
    delay: U63
    """The clock blocks from ``end`` until enactment."""
    period: U63
    """The clock blocks of which conviction locks are multiples."""
    ayes: Stakes
    """The units in favour, by conviction."""
    nays: Stakes
    """The units against, by conviction."""
    electorate: U63
    """The total issuance when it was closed or cancelled; 0 before."""


class Cast(Record):
    """One account's vote."""

    referendum: U63
    """The referendum's number."""
    aye: bool
    """Whether the vote is in favour."""
    conviction: U8
    """The conviction, from 0 to 6."""
    amount: U63
    """The account's own units in the vote."""


class Voter(Record):
    """An account's votes or its delegation, and what others have delegated to it."""

    votes: tuple[Cast, ...]
    """Its votes. Those in finished referenda stay until `votes.settle` removes them."""
    delegate: bytes
    """The account that it delegates to; empty if none."""
    conviction: U8
    """The conviction of that delegation."""
    amount: U63
    """The units of that delegation."""
    trusted: Stakes
    """The units that others have delegated to it, by conviction."""


NOBODY = Voter(votes=(), delegate=b"", conviction=0, amount=0, trusted=NOTHING)
"""The record of an account without votes or delegations. It is not stored."""


class Due(Record):
    """Deadline: close a referendum's vote, or enact its decision."""

    referendum: U63
    """The referendum's number."""
    status: str
    """``voting`` to close, or ``passed`` to enact. If the referendum has another status by then, nothing happens."""


# --- storage

PROPOSAL_COUNT = PALLET.value("proposal_count", U63, 0)
"""The next proposal's number."""
PROPOSALS: Map[int, Proposal] = PALLET.map("proposals", U63, Proposal)
"""Number -> a queued proposal."""
WAITING: Value[tuple[int, ...]] = PALLET.value("waiting", tuple[U63, ...], ())
"""Numbers of the proposals that wait to be put to the vote."""
NEXT_LAUNCH = PALLET.value("next_launch", U63, 0)
"""The clock height at which the next public proposal is put to the vote."""
REFERENDUM_COUNT = PALLET.value("referendum_count", U63, 0)
"""The next referendum's number."""
FIRST_WITH_QUORUM = PALLET.value("first_with_quorum", U63, 0)
"""The number of the first referendum that needs the quorum. Earlier ones began without that rule."""
REFERENDA: Map[int, Referendum] = PALLET.map("referenda", U63, Referendum)
"""Referenda that are not pruned yet (`pruning`): at least those of the last year."""
RUNNING: Value[tuple[int, ...]] = PALLET.value("running", tuple[U63, ...], ())
"""Numbers of the referenda that can be voted in."""
VOTERS: Map[bytes, Voter] = PALLET.map("voters", AccountId, Voter)
"""Account -> its votes and delegation."""
DUES: DeadlineQueue[Due] = DeadlineQueue(PALLET, "dues", Due)
"""The ends of voting periods and of enactment delays."""

# --- events


@PALLET.event
class Proposed(Record):
    """A public proposal was queued."""

    proposal: U63
    """The proposal's number."""
    proposer: AccountId
    """The account that proposed it."""
    deposit: U63
    """The units held from the proposer."""


@PALLET.event
class Backed(Record):
    """A proposal was seconded."""

    proposal: U63
    """The proposal's number."""
    backer: AccountId
    """The account that seconded it."""
    total: U63
    """The sum of its deposits, in units."""


@PALLET.event
class ProposalEnded(Record):
    """A proposal left the queue, and its deposits were refunded."""

    proposal: U63
    """The proposal's number."""
    launched: bool
    """Whether it became a referendum. If not, another proposal displaced it."""
    referendum: U63
    """The referendum's number if ``launched``, otherwise 0."""


@PALLET.event
class ReferendumBegan(Record):
    """A referendum started."""

    referendum: U63
    """The referendum's number."""
    threshold: str
    """``approve``, ``majority`` or ``object``."""
    origin: str
    """``public`` or ``council``."""
    end: U63
    """The clock height at which voting closes."""


@PALLET.event
class Voted(Record):
    """An account voted, with its own tokens and those delegated to it."""

    referendum: U63
    """The referendum's number."""
    voter: AccountId
    """The account that voted."""
    aye: bool
    """Whether the vote is in favour."""
    conviction: U8
    """The conviction, from 0 to 6."""
    amount: U63
    """The account's own units in the vote."""


@PALLET.event
class VoteWithdrawn(Record):
    """An account removed its vote."""

    referendum: U63
    """The referendum's number."""
    voter: AccountId
    """The account that had voted."""


@PALLET.event
class Delegated(Record):
    """An account delegated its voting power."""

    voter: AccountId
    """The account that delegates."""
    delegate: AccountId
    """The account that votes for it."""
    conviction: U8
    """The conviction, from 0 to 6."""
    amount: U63
    """The units delegated."""


@PALLET.event
class DelegationEnded(Record):
    """An account ended its delegation."""

    voter: AccountId
    """The account that had delegated."""
    delegate: AccountId
    """Its former delegate."""
    until: U63
    """The clock height at which the tokens' lock expires."""


@PALLET.event
class ReferendumEnded(Record):
    """Voting on a referendum closed."""

    referendum: U63
    """The referendum's number."""
    carried: bool
    """Whether it passed."""
    effective: U63
    """The clock height of the enactment, or 0 if it was rejected."""


@PALLET.event
class ReferendumEnacted(Record):
    """A referendum's decision was enacted."""

    referendum: U63
    """The referendum's number."""


@PALLET.event
class EnactmentFailed(Record):
    """A passed referendum could not be enacted, and nothing changed."""

    referendum: U63
    """The referendum's number."""
    pallet: str
    """The pallet that declares the error."""
    code: str
    """The error's name."""


@PALLET.event
class ReferendumCancelled(Record):
    """A referendum was cancelled by another referendum."""

    referendum: U63
    """The cancelled referendum's number."""


# --- errors


@PALLET.error
class UnknownProposal(DispatchError):
    """The proposal does not exist or has left the queue."""


@PALLET.error
class DepositTooSmall(DispatchError):
    """The deposit is below the minimum, or too small to enter the full proposal queue."""


@PALLET.error
class TooManyBackers(DispatchError):
    """The proposal has reached the maximum number of deposits."""


@PALLET.error
class UnknownReferendum(DispatchError):
    """The referendum does not exist or has ended."""


@PALLET.error
class TooManyReferenda(DispatchError):
    """The maximum number of referenda is running."""


@PALLET.error
class BadVote(DispatchError):
    """The amount is zero, or the conviction is out of range."""


@PALLET.error
class NoVote(DispatchError):
    """The account has no such vote or delegation to remove."""


@PALLET.error
class Delegating(DispatchError):
    """The account is delegating. End the delegation first."""


@PALLET.error
class HasVotes(DispatchError):
    """The account has votes in running referenda. Remove them before delegating."""


@PALLET.error
class BadDelegate(DispatchError):
    """An account cannot delegate to itself, or to an account that is delegating."""


@PALLET.error
class BadRules(DispatchError):
    """The runtime upgrade cannot be scheduled: the version is not the next one, the block is too far ahead, or the
    chain has one author."""

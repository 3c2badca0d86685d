"""Storage, events and errors of the democracy pallet.

An account *proposes* a decision with a deposit, and others *back* (second) it with the same amount. In each launch
period the best-backed proposal becomes a referendum; the `council` can start others. A *vote* counts the tokens that it
locks, multiplied by its *conviction*, which keeps them locked afterwards if the vote wins. An account can instead
*delegate*. A delegate votes with its own and the delegated tokens. An account that delegates cannot be a delegate, so
there are no cycles.
"""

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
"""Public proposals that wait; one with more money behind it takes the place of the least."""
MAXIMUM_BACKERS = 64
"""Deposits behind one proposal."""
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
"""The ayes have won in these."""


class Proposal(Record):
    """A queued public proposal. Each of the ``backers``, the proposer first, has paid ``deposit`` units."""

    decision: Decision
    deposit: U63
    backers: tuple[AccountId, ...]


class Referendum(Record):
    """A referendum and its tally.

    ``threshold`` is the vote threshold, and ``origin`` is ``public`` or ``council``. Voting lasts from clock height
    ``begun`` to ``end``; enactment follows ``delay`` blocks later. Convictions lock tokens for multiples of ``period``.
    ``ayes`` and ``nays`` are units by conviction. ``electorate`` is total issuance at the end, and 0 before.
    """

    decision: Decision
    threshold: str
    origin: str
    status: str
    begun: U63
    end: U63
    delay: U63
    period: U63
    ayes: Stakes
    nays: Stakes
    electorate: U63


class Cast(Record):
    """One account's vote: the amount in units, and the conviction from 0 to 6."""

    referendum: U63
    aye: bool
    conviction: U8
    amount: U63


class Voter(Record):
    """An account's votes, or its delegation: ``delegate`` (empty if none), ``conviction`` and ``amount``.

    ``trusted`` holds the units, by conviction, that others have delegated to the account.
    """

    votes: tuple[Cast, ...]
    delegate: bytes
    conviction: U8
    amount: U63
    trusted: Stakes


NOBODY = Voter(votes=(), delegate=b"", conviction=0, amount=0, trusted=NOTHING)


class Due(Record):
    """Deadline of a referendum: the end of voting or the enactment, depending on ``status``."""

    referendum: U63
    status: str


# --- storage

PROPOSAL_COUNT = PALLET.value("proposal_count", U63, 0)
PROPOSALS: Map[int, Proposal] = PALLET.map("proposals", U63, Proposal)
WAITING: Value[tuple[int, ...]] = PALLET.value("waiting", tuple[U63, ...], ())
"""Numbers of the proposals that wait to be put to the vote."""
NEXT_LAUNCH = PALLET.value("next_launch", U63, 0)
"""The clock height at which the next public proposal is put to the vote."""
REFERENDUM_COUNT = PALLET.value("referendum_count", U63, 0)
REFERENDA: Map[int, Referendum] = PALLET.map("referenda", U63, Referendum)
"""Referenda that are not pruned yet (`pruning`): at least those of the last year."""
RUNNING: Value[tuple[int, ...]] = PALLET.value("running", tuple[U63, ...], ())
"""Numbers of the referenda that can be voted in."""
VOTERS: Map[bytes, Voter] = PALLET.map("voters", AccountId, Voter)
DUES: DeadlineQueue[Due] = DeadlineQueue(PALLET, "dues", Due)

# --- events


@PALLET.event
class Proposed(Record):
    """A public proposal was queued."""

    proposal: U63
    proposer: AccountId
    deposit: U63


@PALLET.event
class Backed(Record):
    """A proposal was seconded. ``total`` is the sum of its deposits."""

    proposal: U63
    backer: AccountId
    total: U63


@PALLET.event
class ProposalEnded(Record):
    """A proposal left the queue and its deposits were refunded. It became ``referendum`` if ``launched``; otherwise
    another proposal displaced it."""

    proposal: U63
    launched: bool
    referendum: U63


@PALLET.event
class ReferendumBegan(Record):
    """A referendum started. Voting closes at clock height ``end``."""

    referendum: U63
    threshold: str
    origin: str
    end: U63


@PALLET.event
class Voted(Record):
    """An account voted, with its own tokens and those delegated to it."""

    referendum: U63
    voter: AccountId
    aye: bool
    conviction: U8
    amount: U63


@PALLET.event
class VoteWithdrawn(Record):
    """An account removed its vote."""

    referendum: U63
    voter: AccountId


@PALLET.event
class Delegated(Record):
    """An account delegated its voting power."""

    voter: AccountId
    delegate: AccountId
    conviction: U8
    amount: U63


@PALLET.event
class DelegationEnded(Record):
    """An account ended its delegation. Its tokens unlock at clock height ``until``."""

    voter: AccountId
    delegate: AccountId
    until: U63


@PALLET.event
class ReferendumEnded(Record):
    """Voting closed. If ``carried``, the decision is enacted at clock height ``effective``."""

    referendum: U63
    carried: bool
    effective: U63


@PALLET.event
class ReferendumEnacted(Record):
    """A referendum's decision was enacted."""

    referendum: U63


@PALLET.event
class EnactmentFailed(Record):
    """A passed referendum could not be enacted, and nothing changed. ``pallet`` and ``code`` name the error."""

    referendum: U63
    pallet: str
    code: str


@PALLET.event
class ReferendumCancelled(Record):
    """A referendum was cancelled by another referendum."""

    referendum: U63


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

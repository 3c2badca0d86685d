"""RPC response types for referenda, the council and the treasury."""

from __future__ import annotations

from typing import Annotated, Literal, TypedDict

from solvent.rpc.answers.basic_types import AccountJson, AmountJson, HeightJson, Word
from solvent.runtime.pallets.democracy import ReferendumStatus

ThresholdJson = Literal["approve", "majority", "object"]


class BoundJson(TypedDict):
    """A parameter that a referendum can change, with its current ``value`` and its bounds. ``shown`` is the
    formatted value, ``applies`` says when a change takes effect, and ``words`` describes the parameter.

    The field ``unit`` says what the value counts: ``units`` for tokens, ``parts`` for parts per 10^9, ``blocks`` for a
    duration, or ``number`` for anything else."""

    group: str
    name: str
    value: AmountJson
    lowest: AmountJson
    highest: AmountJson
    unit: str
    shown: str
    applies: str
    words: str


class ChangeJson(TypedDict):
    """A parameter change from ``before`` to ``after``, as numbers and as formatted text. ``before`` is null once the
    decision can no longer take effect."""

    group: str
    name: str
    unit: str
    before: AmountJson | None
    after: AmountJson
    shownBefore: str | None
    shownAfter: str
    applies: str
    words: str


class PartJson(TypedDict):
    """An instalment of a payment. ``after`` counts the blocks from the payment's approval until the instalment is
    due."""

    amount: AmountJson
    after: AmountJson


class PayJson(TypedDict):
    """A payment from the treasury."""

    to: AccountJson
    amount: AmountJson
    parts: list[PartJson]
    purpose: str


class DecisionJson(TypedDict):
    """The subject of a referendum, described in ``summary``. Depending on ``kind``, one of these is set: ``changes``,
    ``pay``, ``rules`` (a runtime version and its earliest block) or ``referendum`` (the one to cancel). ``problem`` is
    why it cannot be enacted in the current state, or null. ``encoded`` is its encoding."""

    kind: Literal["SetParameters", "ScheduleRules", "Pay", "CancelReferendum"]
    summary: str
    changes: list[ChangeJson]
    pay: PayJson | None
    rules: list[AmountJson] | None
    referendum: int | None
    problem: str | None
    encoded: str


class ProposalJson(TypedDict):
    """A public proposal that waits for a referendum. Each of the ``backers``, starting with the proposer, has paid
    ``deposit``; ``total`` is the sum."""

    number: int
    decision: DecisionJson
    deposit: AmountJson
    total: AmountJson
    backers: list[AccountJson]


class ReferendumJson(TypedDict):
    """A referendum. Voting closes at clock height ``end``, and the decision is enacted at ``effective``.

    - ``threshold`` is ``majority`` for a simple majority. With ``approve``, a lower turnout needs a larger majority to
      pass. With ``object``, a lower turnout needs a larger majority to reject.
    - ``ayes`` and ``nays`` are votes in units, weighted by conviction: a voter's choice of how long to lock its tokens.
    - ``lockBlocks`` is, by conviction, for how many clock blocks after ``end`` a winning vote stays locked.
    - ``turnout`` is the tokens behind those votes. ``electorate`` is all tokens that exist, or that existed when voting
      closed.
    - ``share`` is the ayes' share of the votes, and ``needed`` the share that passes at this turnout. Both are in parts
      per 10^9.
    - ``support`` is the tokens that voted yes, whatever their conviction. It passes only if they reach ``quorum``.
    - ``carried`` is whether the referendum passed, or would pass now.
    """

    number: int
    decision: DecisionJson
    status: Annotated[str, Word(ReferendumStatus)]
    threshold: ThresholdJson
    origin: Literal["public", "council"]
    begun: AmountJson
    end: AmountJson
    effective: AmountJson
    lockBlocks: list[AmountJson]
    ayes: AmountJson
    nays: AmountJson
    turnout: AmountJson
    electorate: AmountJson
    share: int
    needed: int
    support: AmountJson
    quorum: AmountJson
    carried: bool


class CouncilSeatJson(TypedDict):
    """A council member or candidate, and its support from all ballots, in units."""

    account: AccountJson
    support: AmountJson
    isMember: bool
    isCandidate: bool


class MotionJson(TypedDict):
    """A council motion, open until clock height ``end``: start a referendum on ``decision`` (fast-tracked if
    ``urgent``), or approve or reject treasury ``request``. It passes with ``needed`` ayes."""

    number: int
    action: Literal["PutToVote", "ApprovePayment", "RejectPayment"]
    decision: DecisionJson | None
    urgent: bool
    request: int | None
    mover: AccountJson
    ayes: list[AccountJson]
    nays: list[AccountJson]
    needed: int
    end: AmountJson


class CouncilJson(TypedDict):
    """The council, with its number of ``seats``. ``accounts`` are ranked by support, members first. The next election
    is at clock height ``termEnd``. A seat then needs ``leastSupport`` units. ``runnersUp`` fill vacant seats, in this
    order."""

    seats: int
    leastSupport: AmountJson
    termEnd: AmountJson
    accounts: list[CouncilSeatJson]
    runnersUp: list[AccountJson]
    motions: list[MotionJson]


class TreasuryPaymentJson(TypedDict):
    """A treasury request or payment. ``status`` is ``asked`` (waiting for the council), ``owed`` (instalments remain),
    ``paid``, or ``lapsed`` (ended without full payment). ``paid`` is the amount paid, and ``lapsed`` the amount that
    the treasury could not fund. ``since`` is the clock height of the request or approval, and ``bond`` is the
    requester's bond."""

    number: int
    status: Literal["asked", "owed", "paid", "lapsed"]
    pay: PayJson
    asker: AccountJson | None
    bond: AmountJson
    since: AmountJson
    paid: AmountJson
    lapsed: AmountJson


class DuePartJson(TypedDict):
    """An instalment of ``payment``, due at clock height ``height`` if the treasury can fund it. ``missed`` counts the
    times that it could not."""

    payment: int
    height: AmountJson
    to: AccountJson
    amount: AmountJson
    purpose: str
    missed: int


class TreasuryJson(TypedDict):
    """The treasury: its spendable ``balance``, its debts, the clock height of its next payout, up to 100 requests and
    payments (newest first), and the next 100 instalments that are ``due``. ``councilBudget`` is what the council may
    still approve before ``nextPayment``; null on a runtime that sets no limit."""

    account: AccountJson
    balance: AmountJson
    owed: AmountJson
    nextPayment: AmountJson
    councilBudget: AmountJson | None
    payments: list[TreasuryPaymentJson]
    due: list[DuePartJson]


class IncomeSpanJson(TypedDict):
    """The treasury's income in blocks ``first`` to ``last``, from ``fees``, ``tasks`` and ``others`` (donations and
    slashes), and what it ``paid``."""

    first: HeightJson
    last: HeightJson
    fees: AmountJson
    tasks: AmountJson
    others: AmountJson
    paid: AmountJson


class GovernanceJson(TypedDict):
    """The status of governance. Heights refer to the ``clock``, whose blocks take ``blockMilliseconds`` each.
    ``isPossible`` is false if the runtime version has no governance. ``nextLaunch`` is when the next public proposal
    becomes a referendum. ``electorate`` is the amount of all tokens that exist."""

    isPossible: bool
    clock: AmountJson
    blockMilliseconds: int
    nextLaunch: AmountJson
    electorate: AmountJson
    proposals: int
    running: list[int]
    referenda: int


class CastJson(TypedDict):
    """An account's vote. A higher ``conviction`` makes it count more, and locks its tokens longer if its side wins.
    The tokens unlock at clock height ``free`` if the current result stands."""

    referendum: int
    aye: bool
    conviction: int
    amount: AmountJson
    free: AmountJson


class LockJson(TypedDict):
    """Tokens locked for one purpose, until clock height ``until`` or, if that is null, for as long as the purpose
    lasts."""

    purpose: str
    amount: AmountJson
    until: AmountJson | None


class VoterJson(TypedDict):
    """An account's votes.

    - ``usable`` is the most that the account can vote with.
    - ``held`` is the amount that the account's ``locks`` tie up. The same tokens can count for several locks.
    - ``pledged`` is the part of ``held`` that comes from the account's bonds rather than from its free balance.
    - ``delegate`` is the account that votes on this one's behalf. It does so with the amount in ``delegated``, at the
      given ``conviction``.
    - ``trusted`` is the units that others have delegated to the account.
    - ``ballot`` lists its council candidates. The ballot locks ``ballotTotal``, and gives each candidate
      ``ballotAmount``.
    - ``ballotFree`` is the clock height at which those tokens would unlock if the ballot were withdrawn now. Null means
      immediately.
    """

    account: AccountJson
    usable: AmountJson
    held: AmountJson
    locks: list[LockJson]
    votes: list[CastJson]
    delegate: AccountJson | None
    delegated: AmountJson
    conviction: int
    trusted: AmountJson
    ballot: list[AccountJson]
    ballotAmount: AmountJson
    ballotTotal: AmountJson
    ballotFree: AmountJson | None
    pledged: AmountJson

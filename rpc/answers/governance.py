"""Votes, the council, and what the treasury pays."""

from __future__ import annotations

from typing import Annotated, Literal, TypedDict

from solvent.rpc.answers.words import AccountJson, AmountJson, HeightJson, Word
from solvent.runtime.pallets.democracy import ReferendumStatus

ThresholdJson = Literal["approve", "majority", "object"]


class BoundJson(TypedDict):
    """A parameter that a vote may change, with its present ``value``, and the lowest and highest that a vote may
    choose. ``unit``: ``units`` of balance, ``parts`` per 10^9, ``blocks``, or a plain ``number``. ``shown`` is the
    value for people. ``applies`` says when a change counts, and ``words`` what the parameter is."""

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
    """A parameter that a decision changes, from ``before`` to ``after``: as numbers, and for people. ``before`` is null
    once the decision can change nothing any more."""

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
    """A part of a payment, due so many blocks ``after`` its approval."""

    amount: AmountJson
    after: AmountJson


class PayJson(TypedDict):
    """Money of the treasury for somebody."""

    to: AccountJson
    amount: AmountJson
    parts: list[PartJson]
    purpose: str


class DecisionJson(TypedDict):
    """What a vote would do. ``summary`` says it in a sentence; of ``changes``, ``pay``, ``rules`` (a version and the
    first block that may have it) and ``referendum`` (the number of one to cancel) the one is filled that the ``kind``
    asks for. ``problem`` is why it is not possible as things are, null where it is. ``encoded`` are its bytes."""

    kind: Literal["SetParameters", "ScheduleRules", "Pay", "CancelReferendum"]
    summary: str
    changes: list[ChangeJson]
    pay: PayJson | None
    rules: list[AmountJson] | None
    referendum: int | None
    problem: str | None
    encoded: str


class ProposalJson(TypedDict):
    """A public proposal that waits to be put to the vote. Each of the ``backers``, its proposer first, has put up
    ``deposit``; ``total`` is behind it."""

    number: int
    decision: DecisionJson
    deposit: AmountJson
    total: AmountJson
    backers: list[AccountJson]


class ReferendumJson(TypedDict):
    """A vote. ``threshold``: ``approve`` needs a majority that is large while few vote, ``majority`` more for than
    against, and ``object`` anything but a majority against that is large while few vote. ``ayes`` and ``nays`` are
    votes in units, convictions counted; ``turnout`` are the tokens behind them, of ``electorate`` in all. ``share`` is
    the ayes' part of the votes, and ``needed`` the part that carries it at this turnout, both per 10^9. ``carried`` is
    how it ended, or would if it ended now. Clock heights: it can be voted in until ``end``, and takes effect at
    ``effective``."""

    number: int
    decision: DecisionJson
    status: Annotated[str, Word(ReferendumStatus)]
    threshold: ThresholdJson
    origin: Literal["public", "council"]
    begun: AmountJson
    end: AmountJson
    effective: AmountJson
    ayes: AmountJson
    nays: AmountJson
    turnout: AmountJson
    electorate: AmountJson
    share: int
    needed: int
    carried: bool


class CouncilSeatJson(TypedDict):
    """A member of the council or a candidate, and the units that all ballots give it."""

    account: AccountJson
    support: AmountJson
    isMember: bool
    isCandidate: bool


class MotionJson(TypedDict):
    """What a member wants the council to do until clock height ``end``: put ``decision`` to the vote (``urgent`` or
    not), or approve or reject the payment that ``request`` asks for. ``needed`` ayes carry it."""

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
    """The council of so many ``seats``, its members first among ``accounts``, which are ranked by support. The next
    election is at clock height ``termEnd``. ``runnersUp`` fill vacant seats, in this order."""

    seats: int
    termEnd: AmountJson
    accounts: list[CouncilSeatJson]
    runnersUp: list[AccountJson]
    motions: list[MotionJson]


class TreasuryPaymentJson(TypedDict):
    """What somebody asks of the treasury, or what it owes. ``status``: ``asked`` waits for the council; ``owed`` has
    parts to come; ``paid`` and ``lapsed`` have none, and the latter was not paid in full.
    Of the whole, ``paid`` was paid and ``lapsed`` was not for want of money.
    ``since`` is the clock height at which it was asked for or approved, and ``bond`` what the asker has put up."""

    number: int
    status: Literal["asked", "owed", "paid", "lapsed"]
    pay: PayJson
    asker: AccountJson | None
    bond: AmountJson
    since: AmountJson
    paid: AmountJson
    lapsed: AmountJson


class DuePartJson(TypedDict):
    """Money that the treasury pays at clock height ``height``, if it has as much: for ``payment``, whose ``purpose``
    this is. It has lacked the money ``missed`` times."""

    payment: int
    height: AmountJson
    to: AccountJson
    amount: AmountJson
    purpose: str
    missed: int


class TreasuryJson(TypedDict):
    """The treasury: what it can pay (``balance``), what it owes, the clock height of its next day of payment, all
    requests and payments, the newest first (100 at most), and the parts that are ``due`` next (100 at most).
    ``councilBudget`` is what the council may still approve before ``nextPayment``; null before runtime version 4, where
    there is no limit."""

    account: AccountJson
    balance: AmountJson
    owed: AmountJson
    nextPayment: AmountJson
    councilBudget: AmountJson | None
    payments: list[TreasuryPaymentJson]
    due: list[DuePartJson]


class IncomeSpanJson(TypedDict):
    """What the treasury received in blocks ``first`` to ``last``, as its share of ``fees`` and of ``tasks`` and from
    ``others`` (gifts, and stakes that were lost), and what it ``paid``."""

    first: HeightJson
    last: HeightJson
    fees: AmountJson
    tasks: AmountJson
    others: AmountJson
    paid: AmountJson


class GovernanceJson(TypedDict):
    """How votes stand. Heights are those of the ``clock``, whose blocks take ``blockMilliseconds`` each; ``isPossible``
    is false where the chain's rules have no votes. ``nextLaunch`` is when the next public proposal is put to the
    vote."""

    isPossible: bool
    clock: AmountJson
    blockMilliseconds: int
    nextLaunch: AmountJson
    electorate: AmountJson
    proposals: int
    running: list[int]
    referenda: int


class CastJson(TypedDict):
    """A vote of an account; its tokens are free at clock height ``free`` if it ends as it stands."""

    referendum: int
    aye: bool
    conviction: int
    amount: AmountJson
    free: AmountJson


class LockJson(TypedDict):
    """Tokens that one purpose needs, until clock height ``until``, or as long as it lasts (null)."""

    purpose: str
    amount: AmountJson
    until: AmountJson | None


class VoterJson(TypedDict):
    """What an account does with its votes. ``usable`` is the most that it can vote with, and ``held`` what its
    ``locks`` need, which overlap. ``delegate`` votes for it with ``delegated`` units and that ``conviction``;
    ``trusted`` are the units that others have delegated to it. ``ballot`` are those it wants in the council, with
    ``ballotAmount`` each, out of the ``ballotTotal`` that the ballot locks. If it is withdrawn now, those tokens are
    free at clock height ``ballotFree``, or at once (null). ``pledged`` is the part of ``held`` that is bonded."""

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

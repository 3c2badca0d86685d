"""RPC response types for accounts, validators, workers and network statistics."""

from __future__ import annotations

from typing import Annotated, Literal, TypedDict

from solvent.rpc.answers.basic_types import AccountJson, AmountJson, HashJson, HeightJson, TimeJson, Word
from solvent.rpc.answers.chain import EventJson, MomentJson
from solvent.rpc.answers.node import RoundStateJson, SyncStateJson
from solvent.runtime.pallets.tasks import PaymentRole
from solvent.runtime.pallets.workers import Role

RoleJson = Annotated[str, Word(Role)]
WorkerPresence = Literal["active", "absent"]


class PlaceJson(TypedDict):
    number: HeightJson
    hash: HashJson


IndexedJson = TypedDict("IndexedJson", {"number": HeightJson, "from": HeightJson})
IndexedJson.__doc__ = "The range of indexed blocks, from ``from`` to ``number``."


class TaskCountsJson(TypedDict):
    """Tasks by status."""

    total: int
    profiling: int
    pooled: int
    assigned: int
    training: int
    proved: int
    auditing: int
    disputed: int
    settled: int
    failed: int
    cancelled: int
    expired: int


class DisputeCountsJson(TypedDict):
    """Disputes by status."""

    total: int
    open: int
    challenger_won: int
    defender_won: int


class CountedJson(TypedDict):
    """Totals over the indexed blocks."""

    indexed: IndexedJson | None
    extrinsics: int | None
    events: int | None
    accounts: int | None
    tasks: TaskCountsJson | None
    disputes: DisputeCountsJson | None
    paid: AmountJson | None
    slashed: AmountJson | None


class StatisticsJson(CountedJson):
    """Network statistics. Fields that need the index are null without one. ``paid`` is the total paid to workers.

    ``extrinsics``, ``events``, ``paid`` and ``slashed`` cover only the ``indexed`` blocks. The counts in ``accounts``,
    ``tasks`` and ``disputes`` cover those blocks, and also the chain's state.

    ``clockOffset`` is how many seconds the node's system time is ahead of its peers'."""

    chain: str
    version: str
    genesisHash: HashJson
    time: TimeJson
    best: PlaceJson
    finalized: PlaceJson
    blockMilliseconds: int | None
    issuance: AmountJson
    treasury: AmountJson
    hasFaucet: bool
    peers: int
    isSyncing: bool
    clockOffset: float
    pool: int
    workers: dict[str, int]
    validators: int
    sync: SyncStateJson


class MatchJson(TypedDict):
    """A search result. ``id`` is a hash, an address, or a dispute's number."""

    kind: Literal["block", "extrinsic", "account", "task", "dispute", "placement"]
    id: str
    label: str


class WorkerJson(TypedDict):
    """An account in one worker role. It is eligible for tasks that need at most runtime version ``rules``.

    ``earned`` is the account's total, and ``earnedInRole`` this role's part. Rewards of a challenger count for the
    verifier, and those of a defender for the solver. Both need the index; the part is also null if the index has
    earnings without their role.

    Its ``presence`` is ``absent`` if its ask is paused, by itself or by the chain, or if the renewal of its lease is
    ``overdue``, so that it is probably offline. ``lastSeen`` is its last renewal. It is null if no renewal is recorded,
    which is always so before runtime version 7 and on a development chain.

    Earnings before block ``indexedFrom`` are unknown.
    """

    account: AccountJson
    role: RoleJson
    price: AmountJson
    capacity: int
    bond: AmountJson
    locked: AmountJson
    since: HeightJson
    jobs: list[HashJson]
    completed: int
    faults: int
    slashed: AmountJson
    rules: int
    presence: WorkerPresence
    overdue: bool
    lastSeen: MomentJson | None
    earned: AmountJson | None
    earnedInRole: AmountJson | None
    indexedFrom: HeightJson | None


class UnbondingJson(TypedDict):
    """Unbonding funds, which can be withdrawn from clock height ``release`` on."""

    role: RoleJson
    amount: AmountJson
    release: AmountJson


class WorkerRolesJson(TypedDict):
    account: AccountJson
    roles: list[WorkerJson]
    unbonding: list[UnbondingJson]


class PassedByJson(TypedDict):
    """A reason why a worker did not get recent tasks, and the number of those tasks."""

    reason: str
    tasks: int


class StandingJson(TypedDict):
    """A worker's eligibility in one role. ``obstacle`` is null, or says why the worker cannot be drawn. If it can still
    be drawn for some tasks, the text says which.

    Its ask is ``paused`` if it missed the deadline to accept a job, or if its lease expired. ``maxStake`` is
    per job, and null if only the bond limits it."""

    role: RoleJson
    obstacle: str | None
    paused: bool
    maxStake: AmountJson | None
    privateTasks: bool
    passedBy: list[PassedByJson]


class LeavingJson(TypedDict):
    """Unbonding funds, and the estimated time at which they can be withdrawn."""

    role: RoleJson
    amount: AmountJson
    free: TimeJson


class TakingsJson(TypedDict):
    """A worker's earnings, slashes and fees over a period."""

    earned: AmountJson
    slashed: AmountJson
    fees: AmountJson


class WorkerStandingJson(TypedDict):
    """A worker's eligibility and earnings. ``today`` starts at midnight UTC, and ``week`` six days earlier. Both are
    null without an index; ``since`` is where the index starts.

    ``indexedFrom`` is 0x0 if the index covers the week. Otherwise earnings before that block are unknown."""

    account: AccountJson
    free: AmountJson
    roles: list[StandingJson]
    leaving: list[LeavingJson]
    today: TakingsJson | None
    week: TakingsJson | None
    since: TimeJson
    indexedFrom: HeightJson | None


class EarningJson(TypedDict):
    """A payment to a worker, a slash, or a fee. See `Payment` for roles such as ``audit_repaid``."""

    block: HeightJson
    time: TimeJson
    task: HashJson
    role: Annotated[str, Word(PaymentRole, ("holder", "defender"))]
    feeFor: str | None
    amount: AmountJson
    kind: Literal["paid", "slashed"]


class HoldJson(TypedDict):
    """Held funds, with the reason and the task, placement, dispute or role that it refers to.

    ``reason`` is one of:

    - ``stake``: a validator's stake.
    - ``rewards``: the validators' unpaid rewards, which are held in the treasury's account.
    - ``bond``: a worker's or holder's bond.
    - ``task``: a task's escrow.
    - ``tab``, ``prepaid``: transaction fees that are paid at the end of a job, or in advance.
    - ``commit``, ``dispute``, ``demand``, ``witness``, ``chunk``: the deposit for a challenger's commitment, a dispute,
      a demand, a bet, or a chunk challenge.
    - ``place``: the pay for a placement's holders.
    - ``default``: the part of a slash that pays for storing lost blobs again.
    - ``group``, ``join``: the deposit for a named allowlist, or for a request to join one.
    - ``proxy``, ``proposal``, ``payment``: the deposit for a proxy, a public proposal, or a request to the treasury.
    - ``governance``: the locked tokens of a voter or a council candidate.
    - ``other``: the node cannot find the reason, for example because it has no index.
    """

    reason: str
    amount: AmountJson
    task: HashJson | None
    placement: HashJson | None
    dispute: int | None
    role: Annotated[str, Word(Role, ("holder",))] | None


class ValidatorEarningsJson(TypedDict):
    """A validator's recorded earnings: the ``blocks`` that it authored, and its income from ``taskFees`` and
    ``transactionFees``. ``pending`` is what its ``unpaidBlocks`` would earn if the session ended now."""

    blocks: int
    taskFees: AmountJson
    transactionFees: AmountJson
    unpaidBlocks: int
    pending: AmountJson


class DueBlocksJson(TypedDict):
    """How many blocks were ``due`` from a validator, and how many it ``authored``. The count starts at its first
    election under runtime version 7. A block is due if it is the validator's turn, the previous slot has a block, and
    no other validator authors in this slot."""

    due: int
    authored: int


class ValidatorPresenceJson(TypedDict):
    lastSeen: MomentJson | None
    absent: bool
    dueBlocks: DueBlocksJson | None


class StakeJson(ValidatorPresenceJson):
    """An account as a validator. It is ``active`` if its session key is in the active validator set."""

    stake: AmountJson
    sessionKey: AccountJson | None
    active: bool
    earnings: ValidatorEarningsJson | None


class AccountDetailJson(TypedDict):
    """An account. One that was never funded does not exist, and its nonce is 0."""

    account: AccountJson
    publicKey: HashJson
    exists: bool
    nonce: int
    free: AmountJson
    held: AmountJson
    holds: list[HoldJson]
    workers: list[WorkerJson]
    validator: StakeJson | None


class ActionJson(TypedDict):
    """An extrinsic summary. ``task`` is the task that the call is about, if any. If the extrinsic combines
    several calls with ``utility.batch_all``, ``task`` is the first of their tasks."""

    hash: HashJson
    signer: AccountJson | None
    pallet: str
    call: str
    ok: bool
    fee: AmountJson
    task: HashJson | None


class HistoryItemJson(TypedDict):
    """An extrinsic (or, with index -1, the hooks of a block) that the account signed or whose events name it.
    ``taskNames`` are the current public names of the tasks that it is about."""

    block: HeightJson
    blockHash: HashJson
    time: TimeJson
    index: int
    signed: bool
    extrinsic: ActionJson | None
    events: list[EventJson]
    taskNames: list[str]


class ValidatorJson(ValidatorPresenceJson):
    """An active validator. ``share`` is its share of the weight, in parts per 10^9. ``newestRules`` is the newest
    runtime version that its node is known to support.

    ``lastSeen`` is when it last authored a block or reported that it is online. ``lastSeen`` and ``dueBlocks`` are null
    if the chain has no record, as before runtime version 7. Elections skip an ``absent`` validator, so it leaves the
    set when the newly elected validators take over.
    """

    account: AccountJson | None
    sessionKey: AccountJson
    weight: AmountJson
    share: int
    newestRules: int


class CandidateJson(ValidatorPresenceJson):
    """A validator candidate that is not in the active set. It is ``absent`` if it was offline for too long, and has not
    reported since. Elections skip it meanwhile."""

    account: AccountJson
    stake: AmountJson


class ValidatorsJson(TypedDict):
    """The current session, and the ``waiting`` candidates, largest stake first. A development chain with one author has
    no sessions and no finality votes.

    Time is divided into *epochs* of equal length, and a session begins with each epoch's first block. ``epoch`` is the
    number of the session's epoch. Unlike ``session``, it also counts the epochs that had no blocks. ``era`` counts
    the periods between elections of validators."""

    hasOneAuthor: bool
    session: int
    epoch: int
    era: int
    setId: int
    validators: list[ValidatorJson]
    waiting: list[CandidateJson]
    finality: RoundStateJson | None

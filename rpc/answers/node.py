"""RPC response types for the node, its storage, its transaction pool, and finality."""

from __future__ import annotations

from typing import Any, Literal, NotRequired, TypedDict

from solvent.rpc.answers.basic_types import AccountJson, AmountJson, BytesJson, HashJson, HeightJson, ObjectJson
from solvent.rpc.answers.chain import EmittedJson, ErrorJson

TypeName = Literal[
    "AccountId",
    "Bool",
    "Bytes",
    "Either",
    "Hash",
    "I64",
    "List",
    "None",
    "Record",
    "Signature",
    "Text",
    "Tuple",
    "U8",
    "U32",
    "U63",
    "U64",
    "Word",
]
"""The chain's own types."""


class PropertiesJson(TypedDict):
    """The format of amounts (one token is 10 to the power of ``tokenDecimals`` units) and of addresses."""

    ss58Format: int
    tokenDecimals: int
    tokenSymbol: str


class HealthJson(TypedDict):
    peers: int
    isSyncing: bool
    shouldHavePeers: bool


class OwnWorkerJson(TypedDict):
    """A node's own worker. ``failedTasks`` has the reason for each task that it has declined or keeps failing at.
    ``role`` is ``solver``, ``verifier`` or ``whistleblower``."""

    role: str
    account: AccountJson
    isStarting: bool
    failure: str | None
    failedTasks: dict[str, str]


class SyncStateJson(TypedDict):
    """Sync progress, with heights as JSON numbers, as in Substrate.

    ``stage`` is one of:

    - ``connecting``: no peer has reported its height.
    - ``checkpoint``: the node looks for a block that it was told to trust, and for that block's ancestors.
    - ``proofs``: a warp sync verifies the changes of the validator set.
    - ``state``: a warp sync downloads the chain's state.
    - ``blocks``: the node downloads and executes blocks.
    - ``synced``: the node has caught up.

    ``remainingSeconds`` is an estimate for the current stage. ``stateDownloaded`` goes from 0 to 1 during a warp
    sync, and ``missingBlocks`` counts the older blocks that are still to be downloaded after it. A block is stale if it
    is older than both one minute and 30 slots. ``staleSeconds`` is the best block's age if that block is stale.
    """

    startingBlock: int
    currentBlock: int
    highestBlock: int
    stage: str
    remainingSeconds: float | None
    stateDownloaded: float | None
    missingBlocks: int
    staleSeconds: int | None


class PeerJson(TypedDict):
    """A peer and the chain status that it last reported. ``roles`` is always ``FULL``."""

    peerId: str
    address: str
    roles: str
    bestHash: HashJson | None
    bestNumber: int
    finalizedNumber: int


class FaucetJson(TypedDict):
    """A faucet. In any ``periodSeconds`` it pays ``amount`` once per account, and ``perAddress`` times per caller."""

    account: AccountJson
    balance: AmountJson
    amount: AmountJson
    perAddress: int
    periodSeconds: int


class FaucetStatusJson(TypedDict):
    """A node's faucet. If it has none, ``url`` is that of the node through which it joined the network, if any."""

    faucet: FaucetJson | None
    url: str | None


class RotatedJson(TypedDict):
    """A new session key, and its proof that it signs for the owner."""

    keys: HashJson
    proof: BytesJson


class DryRunJson(TypedDict):
    """The result of a dry run."""

    ok: bool
    error: ErrorJson | None
    fee: AmountJson
    weight: AmountJson
    events: list[EmittedJson]


FeeJson = TypedDict(
    "FeeJson", {"weight": AmountJson, "class": Literal["normal", "operational"], "partialFee": AmountJson}
)
FeeJson.__doc__ = "The weight of an extrinsic in nanoseconds, its class, and its fee without a tip."


class ChangeSetJson(TypedDict):
    """Pairs of a storage key and its value after a block, null where there is none."""

    block: HashJson
    changes: list[list[BytesJson | None]]


class ReadProofJson(TypedDict):
    """One encoded `solvent.runtime.merkle.Proof` against the state root of block ``at``."""

    at: HashJson
    proof: list[BytesJson]


class RuntimeVersionJson(TypedDict):
    """The runtime's name and version, in Substrate's format."""

    specName: str
    implName: str
    specVersion: int
    implVersion: int
    authoringVersion: int
    transactionVersion: int
    apis: list[Any]


class UpgradeJson(TypedDict):
    """A scheduled runtime upgrade, not before block ``height``, and whether this node supports it. ``readyStake`` is
    the stake of the active validators that support it, out of ``totalStake``."""

    version: int
    height: HeightJson
    isKnown: bool
    readyStake: AmountJson
    totalStake: AmountJson


class RulesJson(TypedDict):
    """The active runtime version, whether it is released or a draft, the newest version that this node supports, and
    the scheduled upgrades."""

    version: int
    isReleased: bool
    newest: int
    upgrades: list[UpgradeJson]


class TypeJson(TypedDict):
    """The encoding of a value, as specified in docs/reference/encoding.md. Which fields are set depends on ``name``:

    - ``items`` has the type of a ``List``'s items, the type of each item of a ``Tuple``, or the alternatives of an
      ``Either``.
    - ``tag`` and ``fields`` describe a ``Record``.
    - ``words`` has the values that a ``Word`` may take.
    - ``shortest`` and ``longest`` bound the number of items or bytes.
    """

    name: TypeName
    items: NotRequired[list[TypeJson]]
    tag: NotRequired[str]
    fields: NotRequired[list[TypedFieldJson]]
    words: NotRequired[list[str]]
    shortest: NotRequired[int]
    longest: NotRequired[int]


class TypedFieldJson(TypedDict):
    """A field of a record."""

    name: str
    type: TypeJson


class FieldJson(TypedDict):
    name: str
    type: str


class RecordJson(TypedDict):
    """A record of the runtime with its fields in order: a call with its arguments, or an event. ``encoding`` describes
    it in the chain's own types; a field's ``type`` is a human-readable name."""

    name: str
    fields: list[FieldJson]
    docs: str
    encoding: TypeJson


class _StorageJson(TypedDict, total=False):
    key: str
    keyEncoding: TypeJson


class StorageJson(_StorageJson):
    """A storage item. If ``kind`` is ``value``, the item has one entry, and ``prefix`` is its whole storage key.
    If ``kind`` is ``map``, each entry's storage key starts with ``prefix``, and ``key`` is the type of the map's
    keys."""

    name: str
    prefix: BytesJson
    kind: Literal["value", "map"]
    value: str
    valueEncoding: TypeJson


class ErrorDocsJson(TypedDict):
    name: str
    docs: str


class ConstantJson(TypedDict):
    """A parameter of this network, as its genesis set it. ``name`` is its full name, such as ``market.forced_rarity``,
    and ``value`` is JSON."""

    name: str
    value: Any


class PalletJson(TypedDict):
    """A runtime module. The pallet ``system`` lists the ``constants`` of all pallets; the others list none."""

    name: str
    storage: list[StorageJson]
    calls: list[RecordJson]
    inherents: list[RecordJson]
    events: list[RecordJson]
    errors: list[ErrorDocsJson]
    constants: list[ConstantJson]


class MetadataJson(TypedDict):
    """The whole runtime, pallets in the order of their execution."""

    version: RuntimeVersionJson
    pallets: list[PalletJson]


class StageJson(TypedDict):
    """The weight of the votes received in one stage of a round, and the missing voters."""

    currentWeight: int
    missing: list[AccountJson]


class RoundJson(TypedDict):
    """A GRANDPA round."""

    round: int
    totalWeight: int
    thresholdWeight: int
    prevotes: StageJson
    precommits: StageJson


class RoundStateJson(TypedDict):
    """The node's GRANDPA rounds. ``best`` is the current round, and ``background`` lists the other rounds that the node
    still tracks."""

    setId: int
    best: RoundJson | None
    background: list[RoundJson]


class FinalityProofJson(TypedDict):
    """A finalized block (the requested one or a later one) and its encoded `solvent.runtime.finality.Justification`."""

    number: HeightJson
    block: HashJson
    justification: BytesJson


class StepJson(TypedDict):
    """An encoded header and the encoded justification that makes its block final."""

    header: BytesJson
    justification: BytesJson


class StepsJson(TypedDict):
    """Justified headers, in ascending order. ``complete`` is true if the last one is the latest; otherwise, request
    more from there."""

    steps: list[StepJson]
    complete: bool


class MethodJson(TypedDict):
    name: str
    params: list[ObjectJson]
    docs: str


class MethodsJson(TypedDict):
    """The names of all methods, and each with its parameters."""

    methods: list[str]
    described: list[MethodJson]


class InBlockJson(TypedDict, total=False):
    """The status of a watched extrinsic. Exactly one field is set. ``usurped`` is the hash of the extrinsic that
    replaced it, and each other field is the hash of a block."""

    inBlock: HashJson
    retracted: HashJson
    finalized: HashJson
    usurped: HashJson


WatchJson = InBlockJson | Literal["ready", "dropped", "invalid"]

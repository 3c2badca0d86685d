"""RPC response types for disputes: summaries, and the full bisection."""

from __future__ import annotations

from typing import Annotated, Any, Literal, TypedDict

from solvent.rpc.answers.basic_types import (
    AccountJson,
    AmountJson,
    BitsJson,
    BytesJson,
    HashJson,
    HeightJson,
    Rendered,
    TimeJson,
    Word,
)
from solvent.rpc.answers.chain import MomentJson
from solvent.runtime.dispute.moves import Level, Party, Phase
from solvent.runtime.dispute.records import Operation, Reason
from solvent.runtime.pallets.disputes import ClaimKind, DisputeStatus
from solvent.runtime.pallets.tasks import PaymentRole

OperationJson = Annotated[dict[str, Any], Rendered(Operation)]
SideJson = Annotated[str, Word(Party, closed=True)]
TreeJson = Annotated[str, Word(Level)]
PhaseJson = Annotated[str, Word(Phase)]
ReasonJson = Annotated[str, Word(Reason)]


class ClocksJson(TypedDict):
    """The time that each party has left for its moves, as a number of blocks on the chain's clock."""

    defender: AmountJson
    challenger: AmountJson


class _DisputeJson(TypedDict):
    dispute: int
    task: HashJson
    attempt: int
    kind: Annotated[str, Word(ClaimKind, closed=True)]
    segment: int
    part: int
    challenger: AccountJson
    defender: AccountJson
    status: Annotated[str, Word(DisputeStatus)]
    opened: MomentJson
    ended: MomentJson | None
    waitsFor: Annotated[str, Word(Party)] | None
    bond: AmountJson
    reward: AmountJson
    deadline: AmountJson
    clocks: ClocksJson
    reason: ReasonJson | None


class DisputeSummaryJson(_DisputeJson):
    """A dispute summary. ``moves`` is the number of moves so far. `DisputeDetail` explains ``part``."""

    moves: int


class ClaimJson(TypedDict):
    """The disputed claim: ``steps`` steps of ``program`` lead from state ``start`` to state ``end``.

    ``program`` may be the hash of a task's ``plan``. ``stepProgram`` is the program that the disputed step runs; with a
    plan, it is null until the challenger has selected that step.
    """

    start: HashJson
    end: HashJson
    firstStep: int
    steps: int
    program: HashJson
    stepProgram: HashJson | None


class GameplaceJson(TypedDict):
    """The Merkle node that the bisection has reached. The tree has ``width`` leaves, and this node covers those from
    ``first`` to ``last``."""

    level: TreeJson
    width: int
    height: int
    index: int
    node: HashJson
    first: int
    last: int


class MoveDetailsJson(TypedDict, total=False):
    """The contents of a move, which depend on its kind."""

    root: HashJson
    before: HashJson
    nodes: list[HashJson]
    position: int
    node: HashJson
    bytes: int
    chunk: BytesJson
    element: int
    bits: BitsJson
    group: int
    operands: list[BitsJson]
    operand: int
    tensor: HashJson


class MoveJson(TypedDict):
    """A move in a dispute, with its ``phase``, the ``next`` phase, and the tree position before and after it.

    ``kind`` is ``SegmentRoot``, ``StepRoot``, ``TraceRoot``, ``Reveal``, ``Select``, ``PostChunk``, ``SelectElement``,
    ``PostGroup``, ``SelectOperand``, ``OpenOperand`` or ``OpenValue``."""

    number: int
    mover: SideJson
    account: AccountJson
    kind: str
    block: HeightJson
    time: TimeJson
    extrinsic: HashJson
    bytes: int
    phase: PhaseJson
    next: Annotated[str, Word(Phase, ("decided",))]
    before: GameplaceJson | None
    after: GameplaceJson | None
    details: MoveDetailsJson


class LevelJson(TypedDict):
    """One Merkle tree of the bisection, with its selected leaf and its moves. ``level`` says what the leaves are:

    - ``segment``: the state roots at the segment's start and after each step.
    - ``step``: the values of one step, and then the root of the next state.
    - ``tensor``: the chunks of one value.
    - ``state``: the tensors of the state after the step.
    - ``trace``: the intermediate results in computing one element of a tensor (see `Leaf`).
    """

    level: TreeJson
    root: HashJson | None
    width: int
    leaf: int | None
    leafHash: HashJson | None
    moves: list[int]
    label: str
    leafLabel: str | None


class EvidenceJson(TypedDict):
    """The disputed leaf, as recorded in the verdict."""

    step: int
    value: int
    operator: str
    element: int
    operation: int
    opcode: str
    operand: str
    operands: list[str]
    claimed: str
    computed: str
    log: list[OperationJson]


class VerdictJson(TypedDict):
    winner: SideJson
    reason: ReasonJson
    evidence: EvidenceJson


class SourceJson(TypedDict, total=False):
    """The source of an instruction's input: a register, or a tensor element that was posted as an operand.
    ``space`` is ``value`` (of this step), ``state`` (before it), ``data`` or ``scalars``."""

    kind: Literal["register", "load", "load_at"]
    register: int
    space: str
    tensor: int
    element: AmountJson
    name: str
    dtype: str
    operand: int | None


class InstructionJson(TypedDict):
    """A scalar operation that the chain re-executed."""

    operation: int
    opcode: str
    destination: int
    sources: list[SourceJson]
    operands: list[BitsJson] | None
    result: BitsJson | None
    disputed: bool


OperandJson = TypedDict(
    "OperandJson",
    {
        "operand": int,
        "from": str,
        "dtype": str | None,
        "posted": BitsJson,
        "opened": str | None,
        "decimal": str | None,
    },
)
OperandJson.__doc__ = "An operand that the defender posted for the group, and the value that its Merkle proof showed."


class RegisterJson(TypedDict):
    """A register that holds an f32, f64, i32 or u32."""

    register: int
    kind: str
    bits: BitsJson
    decimal: str


class RegistersJson(TypedDict):
    """The registers before the group, and after it as claimed and as computed; empty ones are left out."""

    before: list[RegisterJson]
    claimed: list[RegisterJson] | None
    computed: list[RegisterJson] | None


class LeafJson(TypedDict):
    """The end of a dispute's bisection. That is usually a *group* of at most 64 scalar operations, which the chain
    executes. ``claimed`` is the defender's result, and ``computed`` the chain's.

    The operations keep their intermediate values in 32 *registers*. ``register`` is the first one in which the two
    results differ."""

    kind: Literal["group", "operand", "pack", "silence"]
    step: int
    value: int
    operator: str | None
    dtype: str | None
    shape: list[int] | None
    element: int
    group: int | None
    groups: int | None
    instructions: list[InstructionJson]
    operands: list[OperandJson]
    registers: RegistersJson
    register: int | None
    claimed: str | None
    computed: str | None
    claimedDecimal: str | None
    computedDecimal: str | None


class SumJson(TypedDict):
    """A payment or slash at the end of a dispute. See `Payment` for roles such as ``audit_repaid``."""

    account: AccountJson
    role: Annotated[str, Word(PaymentRole, ("bond",))]
    amount: AmountJson


class DisputeDetailJson(_DisputeJson):
    """A dispute with its moves and payments.

    The parties bisect several Merkle trees in turn, the ``levels``: from a segment to one step, one tensor, and a few
    scalar operations. ``leaf`` is where they ended. A step ends by *packing* its results into the next state.
    The reasons ``wrong_pack`` and ``pack_confirmed`` mean that the dispute was decided there.
    The reason ``halted`` means that the defender lost, because the chain could not execute the operations on the values
    that the defender had posted.

    A dispute of kind ``magnitude`` is about the size that a tolerant task's solver claims for a segment's update.

    A report or profile makes several claims, such as one for each replay. ``part`` is the index of the disputed claim.
    A dispute of kind ``witness`` is about the witness itself (``part`` 0), or about the verifier's verdict that a
    segment is correct (``part`` 1). In all other disputes, ``part`` is 0.

    The transaction fees of both sides' moves go from the dispute's bond to the treasury. They are in ``feesFromBond``,
    and not among the ``payments``."""

    claim: ClaimJson
    moves: list[MoveJson]
    levels: list[LevelJson]
    leaf: LeafJson | None
    verdict: VerdictJson | None
    payments: list[SumJson]
    slashes: list[SumJson]
    feesFromBond: AmountJson

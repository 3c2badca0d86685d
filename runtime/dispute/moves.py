"""The moves of the dispute game: which party may make each, and how large it may be.

One *defender* (the party whose claim is attacked) and one *challenger* take turns. Every statement of the defender is
a `...Root`, a `Reveal`, or an opening; every statement of the challenger is a selection. The vocabulary:

- a *level* is one committed tree: the states of a segment, the values of a step, the chunks of a tensor, the tensors
  of a state, the register traces of an element;
- to *reveal* is to show the real descendants of the tree node the game stands at, six binary levels further down;
- to *select* one of them is to dispute it and thereby to accept all that stand before it.

An illegal move changes nothing and the mover's clock runs on; a legal but false one loses the game.
"""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.codec import U63, U64, Hash, Record
from solvent.runtime.errors import DispatchError

MAX_MOVE_BYTES = 16 * 1024
"""Longest encoded move. The longest honest ones are openings: a 4 KiB chunk and two paths."""

MAX_OPERANDS = 256
"""Most operands that one group of 64 operations consumes."""


class Party(StrEnum):
    """A side of a dispute. The defender made the claim."""

    DEFENDER = "defender"
    CHALLENGER = "challenger"

    @property
    def opponent(self) -> Party:
        return Party.CHALLENGER if self is Party.DEFENDER else Party.DEFENDER


class Level(StrEnum):
    """Which committed tree the game is in."""

    SEGMENT = "segment"
    """The state roots of a job: its start, and one after each step."""
    STEP = "step"
    """The values of one step. The last leaf is the root of the next state."""
    TENSOR = "tensor"
    """The chunks of one value."""
    STATE = "state"
    """The tensors of the state after the step."""
    TRACE = "trace"
    """The registers of one element's recipe: at its start, and after each group of operations."""


class Phase(StrEnum):
    """The move that the game expects next. `TURN` gives the party, and `EXPECTED` the record."""

    SEGMENT_ROOT = "segment_root"
    STEP_ROOT = "step_root"
    TRACE_ROOT = "trace_root"
    REVEAL = "reveal"
    SELECT = "select"
    CHUNK = "chunk"
    ELEMENT = "element"
    GROUP = "group"
    OPERAND = "operand"
    OPENING = "opening"
    PACK_OPENING = "pack_opening"


class InvalidMove(DispatchError):
    """The move breaks a rule of the dispute game. Nothing changes, and the clock of the party to move keeps running."""

    pallet = "disputes"
    code = "InvalidMove"


class SegmentRoot(Record):
    """The tree over the state roots s_0 .. s_n: its first leaf is the job's start, its last the claimed end."""

    root: Hash
    """The tree's root."""
    first_path: tuple[Hash, ...]
    """The Merkle path of the job's start state."""
    last_path: tuple[Hash, ...]
    """The Merkle path of the claimed end state."""


class StepRoot(Record):
    """The tree over the values of the disputed step i, the last of which is the claimed state s_i."""

    root: Hash
    """The tree's root."""
    last_path: tuple[Hash, ...]
    """The Merkle path of s_i in this tree."""
    before: Hash
    """The state root s_{i-1}, from which the step starts."""
    before_path: tuple[Hash, ...]
    """The Merkle path of ``before`` in the segment's tree."""


class TraceRoot(Record):
    """The tree over one element's registers. Its first leaf is the recipe's constants."""

    root: Hash
    """The tree's root."""
    first_path: tuple[Hash, ...]
    """The Merkle path of the recipe's constants."""
    registers: bytes
    """The 288 bytes behind the last leaf. Register 0 holds the claimed element."""
    last_path: tuple[Hash, ...]
    """The Merkle path of ``registers``."""


class Reveal(Record):
    """All real descendants of the current node, `solvent.runtime.trees.FAN_LEVELS` below it, left to right."""

    nodes: tuple[Hash, ...]
    """The descendants' hashes, without those that are only padding."""


class Select(Record):
    """Dispute one revealed node, and accept all before it."""

    position: U63
    """The node's index in the last `Reveal`."""


class PostChunk(Record):
    """The bytes of the disputed chunk of a tensor."""

    chunk: bytes
    """4 KiB, or the rest of the tensor if this is its last chunk."""


class SelectElement(Record):
    """Dispute one element of the posted chunk."""

    element: U63
    """The element's index in the chunk."""


class PostGroup(Record):
    """The registers around the disputed group of operations, and the operands that it loads."""

    before: bytes
    """The registers before the group. Empty for the first group, which starts from the recipe's constants."""
    before_path: tuple[Hash, ...]
    """The Merkle path of ``before`` in the trace. Empty for the first group."""
    after: bytes
    """The registers after the group. Empty if the recipe has one group, whose result is the element itself."""
    operands: tuple[U64, ...]
    """The bit pattern of every operand that the group loads, in order of use."""


class SelectOperand(Record):
    """Dispute one posted operand, and accept all before it."""

    operand: U63
    """The operand's index in `PostGroup.operands`."""


class OpenOperand(Record):
    """The proof of the disputed operand's value, against a root on which both parties agree."""

    chunk: bytes
    """The chunk that holds the operand."""
    chunk_path: tuple[Hash, ...]
    """The Merkle path of ``chunk`` in its tensor."""
    tensor: Hash
    """That tensor's root."""
    tensor_path: tuple[Hash, ...]
    """The tensor's Merkle path in the agreed tree. Empty for the step scalars, whose root is part of the job."""


class OpenValue(Record):
    """The value of the step that the program packs into the disputed tensor of the next state."""

    tensor: Hash
    """The value's root."""
    tensor_path: tuple[Hash, ...]
    """Its Merkle path in the step's tree."""


Move = (
    SegmentRoot
    | StepRoot
    | TraceRoot
    | Reveal
    | Select
    | PostChunk
    | SelectElement
    | PostGroup
    | SelectOperand
    | OpenOperand
    | OpenValue
)

EXPECTED: dict[Phase, type[Record]] = {
    Phase.SEGMENT_ROOT: SegmentRoot,
    Phase.STEP_ROOT: StepRoot,
    Phase.TRACE_ROOT: TraceRoot,
    Phase.REVEAL: Reveal,
    Phase.SELECT: Select,
    Phase.CHUNK: PostChunk,
    Phase.ELEMENT: SelectElement,
    Phase.GROUP: PostGroup,
    Phase.OPERAND: SelectOperand,
    Phase.OPENING: OpenOperand,
    Phase.PACK_OPENING: OpenValue,
}
"""Phase -> the move that is due."""

TURN: dict[Phase, Party] = {
    phase: Party.CHALLENGER if phase in (Phase.SELECT, Phase.ELEMENT, Phase.OPERAND) else Party.DEFENDER
    for phase in Phase
}
"""Phase -> the party that must make the move."""

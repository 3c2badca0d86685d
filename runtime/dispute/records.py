"""Records of a dispute: the game state between moves, and the verdict. Both are small enough to store on chain."""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.codec import U63, U64, Hash, Record
from solvent.runtime.dispute.moves import Level, Party, Phase
from solvent.runtime.vm.job import Claim

NO_HASH = bytes(32)
"""Stands in a game's fields for a hash that is not known yet."""


class Cursor(Record):
    """The node of the current tree on which the parties disagree."""

    level: Level
    """Which tree it is."""
    width: U63
    """The tree's number of leaves."""
    height: U63
    """The node's height; 0 for a leaf."""
    index: U63
    """The node's index among those of its height."""
    node: Hash
    """The node's hash, as the defender claims it."""


class Descent(Record):
    """One finished descent of a tree."""

    level: Level
    """Which tree it was."""
    width: U63
    """The tree's number of leaves."""
    leaf: U63
    """The index of the first disputed leaf."""


class Game(Record):
    """A dispute between two moves. Fields that belong to later phases are zero or empty."""

    claim: Claim
    """The job, and the end state that the defender claims for it."""
    phase: Phase
    """The move that is due."""
    cursor: Cursor
    """The disputed node of the current tree."""
    revealed: tuple[Hash, ...]
    """The nodes among which the challenger must select; empty in other phases."""
    trail: tuple[Descent, ...]
    """The finished descents, in order."""
    segment_root: Hash
    """The root of the defender's tree over the job's states."""
    step: U63
    """The disputed step, counted from 1 within the job."""
    before: Hash
    """The agreed state root before that step."""
    after: Hash
    """The claimed state root after that step."""
    step_root: Hash
    """The root of the defender's tree over that step's values."""
    value: U63
    """The number of the disputed value in the program."""
    chunk: bytes
    """The disputed chunk of that value, until the challenger has selected an element."""
    element: U63
    """The index of the disputed element in the value."""
    bits: U64
    """The bit pattern that the defender claims for that element."""
    trace_root: Hash
    """The root of the defender's tree over the registers of that element's recipe."""
    group: U63
    """The disputed group of the recipe's operations, counted from 1."""
    registers: bytes
    """The agreed registers before that group."""
    operands: tuple[U64, ...]
    """The bit patterns that the group loads, as the defender claims them."""
    operand: U63
    """The index of the disputed one of ``operands``."""


class Reason(StrEnum):
    """Why a game ended."""

    WRONG_RESULT = "wrong_result"
    """The challenger wins: the group does not give the claimed result."""
    HALTED = "halted"
    """The challenger wins: the interpreter cannot use the posted registers or operands."""
    WRONG_OPERAND = "wrong_operand"
    """The challenger wins: the opened operand differs from the posted one."""
    WRONG_PACK = "wrong_pack"
    """The challenger wins: the next state does not hold the value that the program packs there."""
    NOTHING_TO_DISPUTE = "nothing_to_dispute"
    """The defender wins: the group gives the claimed result, and loads no operand."""
    OPERAND_CONFIRMED = "operand_confirmed"
    """The defender wins: the opened operand equals the posted one."""
    PACK_CONFIRMED = "pack_confirmed"
    """The defender wins: the next state holds the value that the program packs there."""
    SILENCE = "silence"
    """The loser's clock ran out. The disputes pallet decides this, not the game."""


class Operation(Record):
    """One scalar operation that the chain executed."""

    opcode: str
    """The opcode's name."""
    operands: tuple[str, ...]
    """The operands' bit patterns, in hexadecimal."""
    result: str
    """The result's bit pattern, in hexadecimal."""


class Evidence(Record):
    """The leaf of a dispute, for display. A field is zero or empty if the game ended before it was known."""

    step: U63
    """The disputed global step (`solvent.runtime.vm.job.Job.first_step`)."""
    value: U63
    """The number of the disputed value in the program."""
    operator: str
    """The operator that produces the value, or an input's kind and name, or ``pack``."""
    element: U63
    """The index of the element in the value; for ``pack``, of the tensor in the state."""
    operation: U63
    """The index of the operation in the element's recipe."""
    opcode: str
    """That operation's opcode."""
    operand: str
    """Where the disputed operand comes from."""
    operands: tuple[str, ...]
    """That operation's operands, in hexadecimal."""
    claimed: str
    """What the defender claimed, in hexadecimal."""
    computed: str
    """What the chain found, in hexadecimal, or why the interpreter halted."""
    log: tuple[Operation, ...]
    """Every operation of the group that the chain executed."""


class Verdict(Record):
    """The result of a game."""

    winner: Party
    """The party that won."""
    reason: Reason
    """Why it won."""
    evidence: Evidence
    """The leaf at which the game ended."""
    trail: tuple[Descent, ...]
    """The descents that led there."""

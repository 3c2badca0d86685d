"""The dispute game: bisect Merkle trees to the first disputed leaf, level by level, down to one scalar operation.

`open_game` starts it and `apply_move` is its whole transition function: pure, total, and exact about whose turn it
is. Every width and depth is derived from the program and the job. Each new root comes with paths to the leaves that
both sides know already, so that the tree explains what was claimed and nothing else. ``docs/design/disputes.md``
argues why a false claim always loses against an honest challenger and a true one never loses.

If the job names a plan, everything below the segment's tree is about the program of the disputed step (`program_of`).

::

    segment --- s_i ---> step --- value ---> tensor --- chunk, element ---> trace --- group ---> leaf
                           └----- pack ----> state  --- tensor of the next state ---> leaf
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from solvent.runtime.codec import Hash, encode, replace
from solvent.runtime.commitments import CHUNK_BYTES, ITEM_BYTES, chunk_count, chunk_leaf, registers_leaf
from solvent.runtime.dispute.leaf import (
    global_step,
    holds_element,
    judge_group,
    judge_operand,
    judge_pack,
    recipe_of,
    validate_group,
)
from solvent.runtime.dispute.moves import (
    EXPECTED,
    MAX_MOVE_BYTES,
    TURN,
    InvalidMove,
    Level,
    Move,
    OpenOperand,
    OpenValue,
    Party,
    Phase,
    PostChunk,
    PostGroup,
    Reveal,
    SegmentRoot,
    Select,
    SelectElement,
    SelectOperand,
    StepRoot,
    TraceRoot,
)
from solvent.runtime.dispute.records import NO_HASH, Cursor, Descent, Game, Verdict
from solvent.runtime.trees import FAN_LEVELS, depth_of, real_width, root_of_descendants, verify_path
from solvent.runtime.vm.index import ProgramView
from solvent.runtime.vm.job import Claim
from solvent.runtime.vm.plan import StepPlan
from solvent.runtime.vm.types import read_element

NEVER_DISPUTED = (Level.SEGMENT, Level.TRACE)
"""Levels whose first leaf is known to everybody: the start state and the recipe's constants."""


def open_game(claim: Claim) -> Game:
    """Start a dispute of ``claim``: the defender owes the root over the states of its steps."""
    if claim.job.steps < 1:
        raise InvalidMove("cannot dispute a job with no steps")
    return Game(
        claim=claim,
        phase=Phase.SEGMENT_ROOT,
        cursor=Cursor(level=Level.SEGMENT, width=0, height=0, index=0, node=NO_HASH),
        revealed=(),
        trail=(),
        segment_root=NO_HASH,
        step=0,
        before=NO_HASH,
        after=NO_HASH,
        step_root=NO_HASH,
        value=0,
        chunk=b"",
        element=0,
        bits=0,
        trace_root=NO_HASH,
        group=0,
        registers=b"",
        operands=(),
        operand=0,
    )


def turn(game: Game) -> Party:
    """Return the party that the game waits for."""
    return TURN[game.phase]


def program_of(game: Game, plan: StepPlan | None) -> bytes:
    """Return the root of the program that a game's next move is about, given the plan that its job names, if any.

    Until a step is disputed, the moves read no program, and the plan's first stands in.
    """
    if plan is None:
        return game.claim.job.program
    return plan.programs[plan.order[global_step(game) % len(plan.order)] if game.step else 0]


def validate_move(game: Game, checked: ProgramView, move: Move, mover: Party, plan: StepPlan | None = None) -> None:
    """Raise `InvalidMove` unless ``move`` is of the kind that is due, from the party that is due, and not too large."""
    if checked.root != (disputed := program_of(game, plan)):
        raise InvalidMove(f"the dispute is about program {disputed.hex()}, not {checked.root.hex()}")
    if mover is not turn(game):
        raise InvalidMove(f"it is the {turn(game)}'s turn ({game.phase}), not the {mover}'s")
    if type(move) is not EXPECTED[game.phase]:
        raise InvalidMove(f"expected the move {EXPECTED[game.phase].__name__}, not {type(move).__name__}")
    size = len(encode(move))
    if size > MAX_MOVE_BYTES:
        raise InvalidMove(f"the move has {size} bytes; at most {MAX_MOVE_BYTES} are allowed")


def apply_move(
    game: Game, checked: ProgramView, move: Move, mover: Party, plan: StepPlan | None = None
) -> Game | Verdict:
    """Return the game after a legal move, or the verdict it leads to. Raises `InvalidMove` and changes nothing else.

    :param checked: the program that `program_of` names.
    :param plan: the plan that the job names, if it names one.
    """
    validate_move(game, checked, move, mover, plan)
    return _APPLY[game.phase](game, checked, move)


def _apply_segment_root(game: Game, checked: ProgramView, move: SegmentRoot) -> Game | Verdict:
    """Check that the tree leads from the job's start to the claimed end, and begin to descend it."""
    job = game.claim.job
    _require_leaf(move.root, job.steps + 1, 0, job.start, move.first_path, "the job's start state")
    _require_leaf(move.root, job.steps + 1, job.steps, game.claim.end, move.last_path, "the claimed end state")
    return _enter_tree(replace(game, segment_root=move.root), checked, Level.SEGMENT, move.root, job.steps + 1)


def _apply_step_root(game: Game, checked: ProgramView, move: StepRoot) -> Game | Verdict:
    """Check the states before and after the disputed step, and begin to descend its values."""
    width = checked.step_width
    _require_leaf(move.root, width, width - 1, game.after, move.last_path, "the claimed state after the step")
    _require_leaf(
        game.segment_root, game.claim.job.steps + 1, game.step - 1, move.before, move.before_path, "the state before"
    )
    game = replace(game, step_root=move.root, before=move.before)
    return _enter_tree(game, checked, Level.STEP, move.root, width)


def _apply_trace_root(game: Game, checked: ProgramView, move: TraceRoot) -> Game | Verdict:
    """Check that the trace leads from the recipe's constants to the claimed element, and begin to descend it."""
    recipe = recipe_of(game, checked)
    groups = recipe.groups
    constants = registers_leaf(recipe.constants.to_bytes())
    _require_leaf(move.root, groups + 1, 0, constants, move.first_path, "the recipe's constants")
    last = registers_leaf(move.registers)
    _require_leaf(move.root, groups + 1, groups, last, move.last_path, "the posted registers")
    if not holds_element(game, checked, move.registers):
        raise InvalidMove(f"register 0 of the posted registers does not hold the claimed element {game.bits:#x}")
    return _enter_tree(replace(game, trace_root=move.root), checked, Level.TRACE, move.root, groups + 1)


def _apply_reveal(game: Game, checked: ProgramView, move: Reveal) -> Game:
    """Check that the revealed nodes hash to the disputed one."""
    cursor = game.cursor
    count = real_width(cursor.width, cursor.height, cursor.index)
    if len(move.nodes) != count:
        raise InvalidMove(f"the move reveals {len(move.nodes)} nodes, but the tree has {count} real descendants")
    if root_of_descendants(move.nodes, cursor.height, cursor.index) != cursor.node:
        raise InvalidMove(f"the revealed nodes do not hash to {cursor.node.hex()}")
    return replace(game, phase=Phase.SELECT, revealed=move.nodes)


def _apply_select(game: Game, checked: ProgramView, move: Select) -> Game | Verdict:
    """Move the cursor to the revealed node that the challenger disputes."""
    cursor = game.cursor
    if move.position >= len(game.revealed):
        raise InvalidMove(f"position {move.position} is out of range: {len(game.revealed)} nodes were revealed")
    height = max(cursor.height - FAN_LEVELS, 0)
    index = (cursor.index << (cursor.height - height)) + move.position
    if height == 0 and index == 0 and cursor.level in NEVER_DISPUTED:
        raise InvalidMove(f"the first leaf of a {cursor.level} is known and cannot be disputed")
    node = game.revealed[move.position]
    game = replace(game, revealed=(), cursor=replace(cursor, height=height, index=index, node=node))
    return replace(game, phase=Phase.REVEAL) if height else _reach_leaf(game, checked)


def _apply_chunk(game: Game, checked: ProgramView, move: PostChunk) -> Game:
    """Check that the posted chunk hashes to the disputed leaf."""
    total = checked.values[game.value].bytes
    expected = min(CHUNK_BYTES, total - game.cursor.index * CHUNK_BYTES)
    if len(move.chunk) != expected:
        raise InvalidMove(f"the chunk has {len(move.chunk)} bytes; expected {expected}")
    if chunk_leaf(move.chunk) != game.cursor.node:
        raise InvalidMove(f"the chunk does not hash to {game.cursor.node.hex()}")
    return replace(game, phase=Phase.ELEMENT, chunk=move.chunk)


def _apply_element(game: Game, checked: ProgramView, move: SelectElement) -> Game:
    """Record the disputed element and its claimed bits. A recipe of one group needs no trace."""
    size = ITEM_BYTES[checked.values[game.value].dtype]
    if move.element >= len(game.chunk) // size:
        raise InvalidMove(f"element {move.element} is out of range: the chunk has {len(game.chunk) // size}")
    element = game.cursor.index * (CHUNK_BYTES // size) + move.element
    bits = read_element(game.chunk, checked.values[game.value].dtype, move.element)
    game = replace(game, chunk=b"", element=element, bits=bits)
    if recipe_of(game, checked).groups > 1:
        return replace(game, phase=Phase.TRACE_ROOT)
    return replace(game, phase=Phase.GROUP, group=1)


def _apply_group(game: Game, checked: ProgramView, move: PostGroup) -> Game | Verdict:
    """Check the posted registers against the trace, and execute the group."""
    recipe = recipe_of(game, checked)
    groups = recipe.groups
    validate_group(game, move, groups)
    if groups > 1 and registers_leaf(move.after) != game.cursor.node:
        raise InvalidMove(f"the registers after the group do not hash to {game.cursor.node.hex()}")
    registers = recipe.constants.to_bytes()
    if game.group > 1:
        registers = move.before
        _require_leaf(
            game.trace_root,
            groups + 1,
            game.group - 1,
            registers_leaf(registers),
            move.before_path,
            "the registers before",
        )
    game = replace(game, registers=registers, operands=move.operands)
    after = move.after if groups > 1 else None
    verdict = judge_group(game, checked, after)
    if verdict is not None:
        return verdict
    return replace(game, phase=Phase.OPERAND)


def _apply_operand(game: Game, checked: ProgramView, move: SelectOperand) -> Game:
    """Record the operand that the defender must open."""
    if move.operand >= len(game.operands):
        raise InvalidMove(f"operand {move.operand} is out of range: {len(game.operands)} were posted")
    return replace(game, phase=Phase.OPENING, operand=move.operand)


def _apply_opening(game: Game, checked: ProgramView, move: OpenOperand) -> Verdict:
    return judge_operand(game, checked, move)


def _apply_pack_opening(game: Game, checked: ProgramView, move: OpenValue) -> Verdict:
    """Check the opened value against the step's tree, and compare it with the next state's leaf."""
    _, value, _ = checked.state[game.cursor.index]
    _require_leaf(game.step_root, checked.step_width, value, move.tensor, move.tensor_path, "the packed value")
    return judge_pack(game, checked, move.tensor)


_APPLY: dict[Phase, Callable[[Game, ProgramView, Any], Game | Verdict]] = {
    Phase.SEGMENT_ROOT: _apply_segment_root,
    Phase.STEP_ROOT: _apply_step_root,
    Phase.TRACE_ROOT: _apply_trace_root,
    Phase.REVEAL: _apply_reveal,
    Phase.SELECT: _apply_select,
    Phase.CHUNK: _apply_chunk,
    Phase.ELEMENT: _apply_element,
    Phase.GROUP: _apply_group,
    Phase.OPERAND: _apply_operand,
    Phase.OPENING: _apply_opening,
    Phase.PACK_OPENING: _apply_pack_opening,
}


def _require_leaf(root: Hash, width: int, index: int, leaf: Hash, path: tuple[Hash, ...], what: str) -> None:
    if not verify_path(root, width, index, leaf, path):
        raise InvalidMove(f"the Merkle path does not prove {what} as leaf {index} of {width} under {root.hex()}")


def _enter_tree(game: Game, checked: ProgramView, level: Level, root: Hash, width: int) -> Game | Verdict:
    """Move the cursor to the root of a tree. In a tree of one leaf, that is already the leaf."""
    height = depth_of(width)
    game = replace(game, phase=Phase.REVEAL, cursor=Cursor(level=level, width=width, height=height, index=0, node=root))
    return game if height else _reach_leaf(game, checked)


def _reach_leaf(game: Game, checked: ProgramView) -> Game | Verdict:
    """Record the finished descent, and advance to the phase or tree that its leaf leads to."""
    cursor = game.cursor
    game = replace(game, trail=(*game.trail, Descent(level=cursor.level, width=cursor.width, leaf=cursor.index)))
    if cursor.level is Level.SEGMENT:
        return replace(game, phase=Phase.STEP_ROOT, step=cursor.index, after=cursor.node)
    if cursor.level is Level.STEP:
        is_next_state = cursor.index == checked.step_width - 1
        if is_next_state:
            if not checked.state:
                return judge_pack(game, checked, NO_HASH)
            return _enter_tree(game, checked, Level.STATE, cursor.node, len(checked.state))
        width = chunk_count(checked.values[cursor.index].bytes)
        return _enter_tree(replace(game, value=cursor.index), checked, Level.TENSOR, cursor.node, width)
    if cursor.level is Level.TRACE:
        return replace(game, phase=Phase.GROUP, group=cursor.index)
    return replace(game, phase=Phase.CHUNK if cursor.level is Level.TENSOR else Phase.PACK_OPENING)

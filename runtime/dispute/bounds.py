"""Bounds on a dispute's number of moves and replay time. Both follow from the program and the job alone."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.commitments import chunk_count
from solvent.runtime.dispute.leaf import global_step, recipe_of
from solvent.runtime.dispute.moves import Level, Phase
from solvent.runtime.dispute.records import Game
from solvent.runtime.trees import FAN_LEVELS, depth_of
from solvent.runtime.vm.check import Summary
from solvent.runtime.vm.gas import BYTE_OVERHEAD, plain_step_time
from solvent.runtime.vm.index import ProgramView
from solvent.runtime.vm.instructions import GROUP
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.plan import count_runs

LEAF_MOVES = 3
"""The moves at a leaf: post a group, select an operand, and open it."""

INTERPRETED_OPERATION = 10_000
"""Scalar operations of a kernel that take as long as one of the interpreter."""

ROOT_PHASES = {Level.SEGMENT: Phase.SEGMENT_ROOT, Level.STEP: Phase.STEP_ROOT, Level.TRACE: Phase.TRACE_ROOT}
"""The trees that take a replay to build, and the phases in which their roots are due."""


def descent_moves(width: int) -> int:
    """Return the number of reveals and selections from the root of a tree of this width to a leaf."""
    return 2 * -(-depth_of(width) // FAN_LEVELS)


def maximum_moves(checked: ProgramView, job: Job) -> int:
    """Return the most moves that any dispute of a job can take, by both sides together."""
    to_state = 1 + descent_moves(job.steps + 1)
    to_value = 1 + descent_moves(checked.step_width)
    in_pack = descent_moves(len(checked.state)) + 1
    in_values = [element_moves(checked, value) for value in range(len(checked.values))]
    return to_state + to_value + max([in_pack, *in_values])


def element_moves(checked: ProgramView, value: int) -> int:
    """Return the most moves from a disputed value to the end."""
    to_element = descent_moves(chunk_count(checked.values[value].bytes)) + 2
    groups = _longest_recipe(checked, value)
    to_group = 1 + descent_moves(groups + 1) if groups > 1 else 0
    return to_element + to_group + LEAF_MOVES


def _longest_recipe(checked: ProgramView, value: int) -> int:
    """Return the number of groups in a value's longest recipe. An input's recipe is one instruction."""
    node, output = checked.producer(value)
    if node < 0:
        return 1
    operator = OPERATORS[checked.nodes[node].op]
    return operator.groups(checked.application(node), output)


def replay_gas(checked: ProgramView, game: Game, others: Sequence[Summary] = (), order: bytes = b"\0") -> int:
    """Return the scalar operations that a party must replay before it can move after a root; 0 between roots.

    The states of a segment need all of its steps, and the values of one step all steps before it.

    :param checked: the job's program, or the first of its plan.
    :param others: the plan's other programs.
    :param order: the plan's order.
    """
    if game.phase not in (Phase.SEGMENT_ROOT, Phase.STEP_ROOT):
        return 0
    operations = [checked.gas, *(summary.gas for summary in others)]
    return sum(gas * count_replayed(game, order, index) for index, gas in enumerate(operations))


def count_replayed(game: Game, order: bytes, program: int) -> int:
    """Count the steps of a plan's program with this index in the replay that the due move needs, if it needs one.

    A replay that opens a value runs the disputed step twice.
    """
    job = game.claim.job
    if game.phase is Phase.SEGMENT_ROOT:
        return count_runs(order, program, job.first_step, job.steps)
    is_repeated = game.phase is not Phase.STEP_ROOT and order[global_step(game) % len(order)] == program
    return count_runs(order, program, job.first_step, game.step) + is_repeated


def replay_time(
    checked: ProgramView, game: Game, recomputation: int | None = None, replayed: Summary | None = None
) -> int:
    """Return the time that a party needs to replay and hash before the due move, in scalar operations.

    The trace of one element is interpreted, operation by operation.

    Parties that follow a schedule, which adds ``recomputation`` to each step, store no values. They get another replay
    for each move that opens one, since other disputes may have taken their memory meanwhile.

    :param replayed: with a plan, the program as which every step counts. ``recomputation`` is then its own.
    """
    step = plain_step_time(replayed or checked.summary) + (recomputation or 0)
    return _replay_time(checked, game, step, recomputation is not None)


def replay_overhead(
    checked: ProgramView, game: Game, recomputation: int | None = None, replayed: Summary | None = None
) -> int:
    """Return the part of `replay_time` that is not spent in kernels: hashing, interpreting, and beginning steps."""
    summary = replayed or checked.summary
    return _replay_time(checked, game, plain_step_time(summary) - summary.gas, recomputation is not None)


def _replay_time(checked: ProgramView, game: Game, step: int, recomputes: bool) -> int:
    """Return `replay_time` for steps that take ``step`` each."""
    if game.phase not in (Phase.SEGMENT_ROOT, Phase.STEP_ROOT, Phase.TRACE_ROOT) and not recomputes:
        return 0
    if game.phase is Phase.SEGMENT_ROOT:
        return step * game.claim.job.steps
    if game.phase is Phase.STEP_ROOT:
        return step * game.step + BYTE_OVERHEAD * checked.summary.value_bytes
    time = 0
    if game.phase is Phase.TRACE_ROOT:
        time = INTERPRETED_OPERATION * GROUP * _longest_recipe(checked, game.value)
    if recomputes and _opens_values(checked, game):
        time += step * (game.step + 1) + BYTE_OVERHEAD * checked.summary.largest_value
    return time


def is_first_reveal(game: Game) -> bool:
    """Return whether the defender has just posted a root, and must reveal its descendants next."""
    cursor = game.cursor
    return game.phase is Phase.REVEAL and cursor.level in ROOT_PHASES and cursor.height == depth_of(cursor.width)


def _opens_values(checked: ProgramView, game: Game) -> bool:
    """Return whether the due move, or the answer to it, is the first to need a part of a value or the next state."""
    cursor = game.cursor
    if game.phase is Phase.REVEAL:
        return cursor.level not in (Level.SEGMENT, Level.STEP) and cursor.height == depth_of(cursor.width)
    if game.phase is Phase.GROUP:
        return recipe_of(game, checked).groups == 1
    return game.phase in (Phase.CHUNK, Phase.TRACE_ROOT, Phase.OPENING)

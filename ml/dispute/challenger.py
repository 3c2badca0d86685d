"""The challenger: compares every answer with its own replay and disputes the first difference."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import zip_longest

from solvent.ml.dispute.tracer import Tracer, Trees
from solvent.runtime.commitments import ITEM_BYTES
from solvent.runtime.dispute.game import NEVER_DISPUTED, turn
from solvent.runtime.dispute.moves import Move, Party, Phase, Select, SelectElement, SelectOperand
from solvent.runtime.dispute.records import Game
from solvent.runtime.trees import FAN_LEVELS


class Challenger:
    """Plays against a claim. A tracer that computed the job honestly beats every false claim."""

    def __init__(self, tracer: Tracer) -> None:
        self.tracer = tracer
        self.trees = Trees(tracer)

    def next_move(self, game: Game) -> Move | None:
        """Return the next selection, or None if it is the defender's turn or nothing differs."""
        if turn(game) is not Party.CHALLENGER:
            return None
        if game.phase is Phase.SELECT:
            return self._select(game)
        if game.phase is Phase.ELEMENT:
            return self._select_element(game)
        operands = self.tracer.operands(game.step, game.value, game.element, game.group)
        # Where none differs, the own replay went wrong here, and the game is lost: the sooner, the better for both.
        return SelectOperand(_first_difference(game.operands, operands) or 0)

    def _select(self, game: Game) -> Move | None:
        cursor = game.cursor
        mine = self.trees.current(game).descendants(cursor.height, cursor.index)
        starts_at_known_leaf = cursor.height <= FAN_LEVELS and cursor.index == 0 and cursor.level in NEVER_DISPUTED
        position = _first_difference(game.revealed, mine, skip=int(starts_at_known_leaf))
        return None if position is None else Select(position)

    def _select_element(self, game: Game) -> Move | None:
        size = ITEM_BYTES[self.tracer.program_at(game.step).values[game.value].dtype]
        byte = _first_difference(game.chunk, self.tracer.value_chunk(game.step, game.value, game.cursor.index))
        return None if byte is None else SelectElement(byte // size)


def _first_difference(theirs: Sequence[object], mine: Sequence[object], skip: int = 0) -> int | None:
    """Return the first position from ``skip`` on at which two sequences differ."""
    pairs = zip_longest(theirs[skip:], mine[skip:])
    return next((position for position, (ours, other) in enumerate(pairs, skip) if ours != other), None)

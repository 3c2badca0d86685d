"""Playing disputes: read the game from the chain, let a player compute its move, and submit that.

A move answers the opponent's last one. The opponent may have moved differently on two forks, and the right answer on
one may lose on the other. So everything is read at one block, and the move is signed to be valid only on top of that
block. If a fork without it wins, the next turn plays again.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from solvent.ml.workers.inputs.private_tasks import is_opened
from solvent.ml.workers.service.agenda import do_all
from solvent.ml.workers.service.session import Session
from solvent.reads.proven import require_proven
from solvent.runtime.block import Header, header_hash
from solvent.runtime.codec import encode, replace
from solvent.runtime.dispute.bounds import ROOT_PHASES
from solvent.runtime.dispute.moves import Level, Move, Phase
from solvent.runtime.dispute.records import Game
from solvent.runtime.pallets import disputes, tasks
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.trees import depth_of


class Player(Protocol):
    """`solvent.ml.dispute.Defender` or `solvent.ml.dispute.Challenger`."""

    def next_move(self, game: Game) -> Move | None: ...


PlayerOf = Callable[[Dispute, Game], Player]
"""Builds the player of a dispute when its first move is due; it may replay a whole segment."""

MAX_MOVES_AT_ONCE = 32
"""The most dispute moves that are sent together."""
OPENING_PHASES = (Phase.CHUNK, Phase.ELEMENT, Phase.GROUP, Phase.OPERAND, Phase.OPENING)


@dataclass(frozen=True)
class Turn:
    """The next move of an open dispute."""

    number: int
    dispute: Dispute
    game: Game
    recompute: bool = False
    """The task's option: no value is stored."""

    @property
    def takes_replay(self) -> bool:
        """Whether the move may need a replay: for a root that is due or was just posted, or to open a value."""
        phase = self.game.phase
        cursor = self.game.cursor
        is_top = cursor.height == depth_of(cursor.width)
        if phase in ROOT_PHASES.values():
            return True
        if phase in (Phase.REVEAL, Phase.SELECT) and is_top:
            if cursor.level in (Level.TENSOR, Level.STATE):
                return self.recompute
            return phase is Phase.SELECT
        return self.recompute and phase in OPENING_PHASES


def play_disputes(session: Session, task_id: bytes, player_of: PlayerOf, before: float = math.inf) -> bool:
    """Move in a task's open disputes in which it is this account's turn, and return whether it moved.

    Moves that need no replay are sent together, because all their clocks run. If there is none, one replay is done, for
    the clock that ends first, if that is ``before`` this clock height. A dispute whose move fails is skipped.
    """
    head = session.chain.head()
    all_turns = _turns(session, task_id, header_hash(head))
    turns = [turn for turn in all_turns if disputes.is_turn_of(turn.dispute, session.account)]
    turns.sort(key=lambda turn: (turn.takes_replay, turn.dispute.deadline))
    quick_turns = [turn for turn in turns if not turn.takes_replay]
    replay_turns = [turn for turn in turns if turn.takes_replay and turn.dispute.deadline < before]
    moves: list[tuple[Turn, Move]] = []

    def add_move(turn: Turn) -> bool:
        if len(moves) == MAX_MOVES_AT_ONCE or (moves and turn.takes_replay):
            return False
        player = _build_player(session, task_id, turn, player_of)
        move = session.compute.run(task_id, player.next_move, turn.game)
        if move is not None:
            moves.append((turn, move))
        return move is not None

    if do_all(partial(add_move, turn) for turn in (*quick_turns, *replay_turns)):
        _play(session, head, moves)
        return True
    return False


def _build_player(session: Session, task_id: bytes, turn: Turn, player_of: PlayerOf) -> Player:
    """Return a turn's player. In a private task the turn must be final first, since a move publishes plaintext."""
    if not is_opened(session, task_id):
        player = player_of(turn.dispute, turn.game)
        if not is_opened(session, task_id):  # building it may have fetched the task's keys
            return player
    subject = _identify(replace(turn.dispute, task=task_id))
    require_proven(session.chain, disputes.GAMES, turn.number, lambda game: game == turn.game)
    require_proven(session.chain, disputes.DISPUTES, turn.number, lambda final: _identify(final) == subject)
    return player_of(turn.dispute, turn.game)


def _identify(dispute: Dispute) -> tuple[object, ...]:
    """Return what a dispute is about, and its parties. Its clocks can change without a move."""
    parties = (dispute.challenger, dispute.defender)
    return dispute.task, dispute.attempt, dispute.kind, dispute.segment, dispute.part, parties


def _turns(session: Session, task_id: bytes, head: bytes) -> Iterator[Turn]:
    read = partial(session.chain.read, at=head)
    line: disputes.Line | None = read(disputes.LINES, task_id)
    options: tasks.Options = read(tasks.OPTIONS, task_id) or tasks.NO_OPTIONS
    for number in disputes.walk(line, partial(read, disputes.LINKS)):
        dispute: Dispute | None = read(disputes.DISPUTES, number)
        game: Game | None = read(disputes.GAMES, number)
        if dispute is not None and game is not None:
            yield Turn(number, dispute, game, options.recompute)


def _play(session: Session, head: Header, moves: Sequence[tuple[Turn, Move]]) -> None:
    calls = [disputes.Play(turn.number, turn.dispute.moves, move) for turn, move in moves]
    played = session.call_all("disputes", calls, anchor=head)
    for (turn, move), _ in zip(moves, played, strict=False):
        kind = type(move).__name__
        level = str(turn.game.cursor.level)
        size = len(encode(move))
        session.log.event("move", dispute=turn.number, number=turn.dispute.moves, kind=kind, tree=level, bytes=size)

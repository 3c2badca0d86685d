"""Replay of a dispute from blocks: the claim, and the game's position before and after each move.

The chain keeps no more of a game than its present position. The moves themselves are extrinsics, so their replay by
`solvent.runtime.dispute.game`, the very function that the chain ran, gives every position that ever was.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, lru_cache
from typing import Any

from solvent.chain.ledger import Ledger
from solvent.rpc.index.follower import Indexes
from solvent.rpc.index.rows import dispute_key, place_of
from solvent.rpc.views import blocks
from solvent.rpc.views.blocks import ExecutedBlock
from solvent.rpc.views.disputes.claims import NotReplayable, read_call, read_claim
from solvent.rpc.views.disputes.recall import find_plan, find_program
from solvent.runtime.block import extrinsic_hash
from solvent.runtime.dispute.game import apply_move, open_game, program_of
from solvent.runtime.dispute.moves import Move, Party
from solvent.runtime.dispute.records import Game, Verdict
from solvent.runtime.pallets import disputes
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.state import State
from solvent.runtime.vm.index import ProgramView
from solvent.runtime.vm.job import Claim


@dataclass(frozen=True, slots=True)
class Played:
    """One move: where it is, and the game around it."""

    number: int
    mover: Party
    move: Move
    block: int
    time: int | None
    extrinsic: bytes
    before: Game
    after: Game | Verdict


@dataclass(frozen=True, slots=True)
class Replay:
    """A dispute from its claim to its latest move. ``ended`` is the place (block, event) of its end, if it has one.

    ``checked`` is the program of the disputed step or, until a plan's step is selected, the first.
    """

    claim: Claim
    checked: ProgramView
    moves: tuple[Played, ...]
    ended: tuple[int, int] | None

    @property
    def last_game(self) -> Game:
        """The latest position that was no verdict."""
        if not self.moves:
            return open_game(self.claim)
        after = self.moves[-1].after
        return self.moves[-1].before if isinstance(after, Verdict) else after


def replay(ledger: Ledger, indexes: Indexes, number: int, dispute: Dispute) -> Replay:
    """Play a dispute again. Raises `NotReplayable`."""
    last = next(iter(indexes.rows(b"d" + dispute_key(number))), None)
    if last is None:
        raise NotReplayable(f"dispute {number} is older than this node's index")
    last_height, _ = place_of(last[0])
    ended_before_gap = last_height == dispute.ended < indexes.cursor.first
    if dispute.opened < indexes.cursor.first and not ended_before_gap:
        raise NotReplayable(f"this node's index has only a part of dispute {number}")
    return _replay(ledger, indexes, number, dispute, ledger.hash_at(last_height))


@lru_cache(maxsize=32)
def _replay(ledger: Ledger, indexes: Indexes, number: int, dispute: Dispute, latest: bytes | None) -> Replay:
    """Replay a dispute, with a cache. ``latest`` is the block of its latest event, so that a reorg misses it."""
    claim = read_claim(ledger, indexes, number, dispute)
    state = State(ledger.state_at(ledger.head))
    plan = find_plan(ledger, indexes, state, dispute.task, claim.job.program)

    @cache
    def open_program(root: bytes) -> ProgramView:
        program = find_program(ledger, indexes, state, dispute.task, root)
        if program is None:
            raise NotReplayable(f"the program of dispute {number} was pruned")
        return program

    checked = open_program(program_of(open_game(claim), plan))
    played: list[Played] = []
    ended: tuple[int, int] | None = None
    game: Game | Verdict = open_game(claim)
    for executed, position, name in _events(ledger, indexes, number):
        if name == "DisputeDecided":
            ended = (executed.number, position)
        if name != "MovePlayed" or isinstance(game, Verdict):
            continue
        play, raw = read_call(executed, position, disputes.Play)
        event: Any = disputes.PALLET.decode_event(executed.outcome.events[position])
        before, mover = game, Party(event.mover)
        game = apply_move(before, checked, play.move, mover, plan)
        if not isinstance(game, Verdict):
            checked = open_program(program_of(game, plan))
        place = (executed.number, executed.time, extrinsic_hash(raw))
        played.append(Played(play.number, mover, play.move, *place, before, game))
    if dispute.ended and ended is None:
        raise NotReplayable(f"this node's index has not reached the end of dispute {number} yet; retry shortly")
    return Replay(claim, checked, tuple(played), ended)


def _events(ledger: Ledger, indexes: Indexes, number: int) -> Iterator[tuple[ExecutedBlock, int, str]]:
    for key, _ in indexes.rows(b"d" + dispute_key(number), newest_first=False):
        height, position = place_of(key)
        executed = blocks.at_height(ledger, height)
        yield executed, position, executed.outcome.events[position].name

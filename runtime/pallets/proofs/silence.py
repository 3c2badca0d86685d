"""Replacing a verifier that falls silent while it replays (`workers.presence`), at the fine for a missed verdict.

It keeps the audit until its deadline if nobody else could take it. It also does while the proof has an open demand or
dispute, or is doomed: a cheat could otherwise get rid of its accuser by keeping it offline for some minutes.
"""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

from solvent.runtime.codec import replace
from solvent.runtime.deadlines import Cursor
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.proofs.appointments import find_verifiers, weigh_deadline
from solvent.runtime.pallets.proofs.board import count_missing, find_audit, is_doomed, is_quiet, replace_verifier
from solvent.runtime.pallets.proofs.debts import has_waited
from solvent.runtime.pallets.proofs.search import list_vacant_places, search_of
from solvent.runtime.pallets.proofs.storage import AUDITS, AUDITS_RUN, OPENED, PALLET, SEARCHING, SILENCE_CHECKS, Board
from solvent.runtime.pallets.tasks.candidates import build_dry_run
from solvent.runtime.pallets.tasks.duties import REPLAY
from solvent.runtime.pallets.workers import presence
from solvent.runtime.pallets.workers.presence import Silence
from solvent.runtime.state import State


class _Replay(NamedTuple):
    """An audit whose verifier should be replaying."""

    task_id: bytes
    """The task's id."""
    task: tasks.Task
    """The task's record."""
    board: Board
    """The board of its proof."""
    place: int
    """The audit's index."""


@PALLET.on_upgrade(7)
def start_silence_checks(state: State) -> None:
    """Start the queue at the current clock height. Audits that are opened keep their deadlines."""
    SILENCE_CHECKS.cursor.put(state, Cursor(block=system.CLOCK.get(state), index=0))


@PALLET.on_initialize
def replace_silent_verifiers(ctx: Context) -> None:
    """Fine and replace the verifiers that have been silent for too long, if others can take their audits."""
    for check in presence.drain_checks(ctx, SILENCE_CHECKS):
        replay = _find_replay(ctx.state, check.task, check.account)
        if replay is None:
            continue
        silence = _find_silence(ctx.state, replay)
        if presence.decide_replacement(ctx.clock, silence, partial(_seek_replacement, ctx, replay)):
            ctx.consume(weigh_deadline(replay.board))
            fine_parts = REPLAY.parts(workers.parameters(ctx.state))
            replace_verifier(ctx, check.task, replay.task, replay.board, replay.place, fine_parts, presence.FELL_SILENT)
        else:
            presence.schedule_check(ctx, SILENCE_CHECKS, check)


def find_silence(state: State, task_id: bytes, verifier: bytes) -> Silence | None:
    """Return the silence of a task's verifier, or None unless it should be replaying and is silent."""
    replay = _find_replay(state, task_id, verifier)
    return None if replay is None else _find_silence(state, replay)


def has_replacement(state: State, task_id: bytes, verifier: bytes) -> bool:
    """Return whether another verifier could take over an opened audit, if it answers a roll call. For clients."""
    replay = _find_replay(state, task_id, verifier)
    return replay is not None and _seek_replacement(build_dry_run(state), replay, seen_since=0)


def _find_replay(state: State, task_id: bytes, verifier: bytes) -> _Replay | None:
    board = AUDITS.get(state, task_id)
    if board is None or board.phase not in (SEARCHING, AUDITS_RUN):
        return None
    place = find_audit(board, verifier)
    if place is None or board.audits[place].status != OPENED:
        return None
    return _Replay(task_id=task_id, task=tasks.require_task(state, task_id), board=board, place=place)


def _find_silence(state: State, replay: _Replay) -> Silence | None:
    audit = replay.board.audits[replay.place]
    is_undisputed = is_quiet(replay.board) and not is_doomed(state, replay.task_id, replay.task)
    is_replaceable = is_undisputed and not has_waited(state, replay.task_id, audit.verifier)
    return presence.find_silence(state, audit.verifier, replay.task_id, audit.deadline, is_replaceable)


def _seek_replacement(ctx: Context, replay: _Replay, seen_since: int) -> bool:
    """Return whether a new search would fill this seat and all that are vacant.

    A search that is under way must end first. Its beacon may be known.
    """
    task_id, task, board, _ = replay
    wanted = count_missing(task, board, tasks.options_of(ctx.state, task_id)) + 1
    places = len(list_vacant_places(search_of(ctx.state, task_id, board), board)) + 1  # with the silent verifier's
    if board.phase == SEARCHING or wanted > places:
        return False
    verifiers = find_verifiers(ctx, task_id, task, replace(board, since=ctx.number, begun=ctx.number))
    return verifiers.seek_present(wanted, seen_since)

"""Fast-forwarding: when a development chain may shorten its challenge windows and its waits for draws.

A window allows for a slow whistleblower to replay a segment, which takes hours for a large model. But every deadline
counts blocks, so blocks may only come faster while nobody else has a deadline.
"""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.pallets.proofs.board import is_quiet
from solvent.runtime.pallets.proofs.storage import ACCEPTED, SEALED, WINDOW
from solvent.runtime.pallets.tasks.storage import AUDITING, POOLED, PROVED
from solvent.runtime.parameter_migration import WINDOW_BLOCKS
from solvent.runtime.state import State


def can_fast_forward(state: State, is_finished: Callable[[bytes, tasks.Task], bool]) -> bool:
    """Return whether every open task only waits for a window that its workers no longer need, and whose submitter has
    not asked for it. The last `WINDOW_BLOCKS` of each window keep their pace."""
    task_ids = list(tasks.list_open(state))
    soon = system.CLOCK.get(state) + WINDOW_BLOCKS
    return bool(task_ids) and all(_is_window_unneeded(state, task_id, is_finished, soon) for task_id in task_ids)


def awaits_only_blocks(state: State, is_finished: Callable[[bytes, tasks.Task], bool]) -> bool:
    """Return whether every open task only waits for a draw, or for the end of a window that nobody needs.

    The next block may then come as soon as any extrinsic could make it come.
    """
    task_ids = list(tasks.list_open(state))
    now = system.CLOCK.get(state)
    return bool(task_ids) and all(
        _awaits_draw(state, task_id) or _is_window_unneeded(state, task_id, is_finished, now) for task_id in task_ids
    )


def is_draw_due(state: State) -> bool:
    """Return whether the next block has a draw for any open task."""
    return any(_awaits_draw(state, task_id) for task_id in tasks.list_open(state))


def _is_window_unneeded(
    state: State, task_id: bytes, is_finished: Callable[[bytes, tasks.Task], bool], height: int
) -> bool:
    """Return whether a task is in a challenge window that nobody needs, and that ends after a clock ``height``."""
    board = proofs.AUDITS.get(state, task_id)
    if board is None or board.phase != WINDOW or board.window <= height or not is_quiet(board):
        return False
    if not proofs.list_passes(board):  # only on runtime 7
        return False
    if tasks.options_of(state, task_id).challenge_blocks:
        return False
    return is_finished(task_id, tasks.require_task(state, task_id))


def _awaits_draw(state: State, task_id: bytes) -> bool:
    """Return whether the next block draws a task's solver, verifiers, segments or witnesses.

    Only the first draw of a worker counts: the time until the next one is for workers to register.
    """
    task = tasks.require_task(state, task_id)
    if task.status == POOLED:
        return task.pooled == system.NUMBER.get(state)
    board = proofs.AUDITS.get(state, task_id)
    if task.status == PROVED and board is not None:  # its search begins again when its model is placed
        return board.begun == system.NUMBER.get(state) and not proofs.SHORTAGES.contains(state, task_id)
    if task.status != AUDITING or board is None:
        return False
    return bool(board.audits) and all(audit.status in (ACCEPTED, SEALED) for audit in board.audits)

"""Fast-forwarding: when a development chain may skip through the rest of its challenge windows.

A window allows for a slow whistleblower to replay a segment, which takes hours for a large model. But every deadline
counts blocks, so blocks may only come faster while nobody else has a deadline.
"""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.pallets.proofs.board import is_quiet, is_unaudited
from solvent.runtime.pallets.proofs.storage import WINDOW
from solvent.runtime.renewal import WINDOW_BLOCKS
from solvent.runtime.state import State


def can_fast_forward(state: State, is_finished: Callable[[bytes, tasks.Task], bool]) -> bool:
    """Return whether every open task only waits for a window that its workers no longer need, and whose submitter has
    not asked for it. The last `WINDOW_BLOCKS` of each window keep their pace."""
    task_ids = list(tasks.list_open(state))
    soon = system.CLOCK.get(state) + WINDOW_BLOCKS
    for task_id in task_ids:
        board = proofs.AUDITS.get(state, task_id)
        if board is None or board.phase != WINDOW or board.window <= soon or not is_quiet(board) or is_unaudited(board):
            return False
        if tasks.options_of(state, task_id).challenge_blocks:
            return False
        if not is_finished(task_id, tasks.require_task(state, task_id)):
            return False
    return bool(task_ids)


can_hurry = can_fast_forward
"""The name in releases up to 0.4.0."""

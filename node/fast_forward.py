"""When a development chain may pass the rest of its challenge windows without a pause.

A window allows for a slow whistleblower to replay a segment, which takes hours for a large model. But every deadline
counts blocks, so they may only be hurried while nobody else has one.
"""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.pallets.proofs.board import is_quiet, is_unaudited
from solvent.runtime.pallets.proofs.storage import WINDOW
from solvent.runtime.renewal import WINDOW_BLOCKS
from solvent.runtime.state import State


def can_hurry(state: State, is_finished: Callable[[bytes, tasks.Task], bool]) -> bool:
    """Return whether every open task only waits for a window that its workers no longer need, and whose submitter has
    not asked for it. The last `WINDOW_BLOCKS` of each window keep their pace."""
    names, soon = list(tasks.list_open(state)), system.CLOCK.get(state) + WINDOW_BLOCKS
    for name in names:
        board = proofs.AUDITS.get(state, name)
        if board is None or board.phase != WINDOW or board.window <= soon or not is_quiet(board) or is_unaudited(board):
            return False
        if tasks.options_of(state, name).challenge_blocks or not is_finished(name, tasks.require_task(state, name)):
            return False
    return bool(names)

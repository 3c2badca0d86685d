"""The migration of live proofs to runtime version 8.

Version 7 gave up a search, and let the proof settle with the audits that it had. A sweep sends such proofs back to the
search, a few in each block. One that it has yet to reach cannot settle either (`board.end_window`).
"""

from __future__ import annotations

from solvent.runtime.codec import U63, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.proofs.board import is_doomed, is_live, lacks_verifiers, start_search
from solvent.runtime.pallets.proofs.lost_disputes import LOSSES, LossKey
from solvent.runtime.pallets.proofs.search import SEARCH_RECORDS, Search
from solvent.runtime.pallets.proofs.storage import AUDITS, AUDITS_RUN, PALLET, REPLACED, WINDOW, Board
from solvent.runtime.pallets.tasks.storage import SWEPT
from solvent.runtime.state import State
from solvent.runtime.sweeps import Sweep
from solvent.runtime.weights import CALLS

OLD_BOARDS: Sweep[bytes, Board] = Sweep(PALLET, AUDITS)
"""The sweep over the boards of runtime version 7."""
AUDITED_SINCE = PALLET.value("audited_since", U63, 0)
"""The first block of runtime version 8. Clients know by it that a task which settled later had its whole audit."""


@PALLET.on_upgrade(8)
def begin_sweep(state: State) -> None:
    """Start the sweep over the boards of runtime version 7."""
    OLD_BOARDS.begin(state)
    AUDITED_SINCE.put(state, system.NUMBER.get(state) + 1)


@PALLET.on_initialize
def resume_searches(ctx: Context) -> None:
    """Let the absent verifiers of the next old boards return, and search again where verifiers are missing."""
    for task_id, board in OLD_BOARDS.take(ctx.state, SWEPT):
        ctx.consume(CALLS["proofs.beacon"])
        if not is_live(board):
            continue
        ctx.consume(CALLS["proofs.deadline"])
        _note_absent(ctx, task_id, board)
        task = tasks.require_task(ctx.state, task_id)
        # Commitments are heard first, since they need the window's end. Bets wait for the next window.
        is_open = board.phase == AUDITS_RUN or (board.phase == WINDOW and not board.commitments)
        if is_open and lacks_verifiers(ctx.state, task_id, task, board) and not is_doomed(ctx.state, task_id, task):
            start_search(ctx, task_id, board)


def _note_absent(ctx: Context, task_id: bytes, board: Board) -> None:
    """Record the replaced verifiers that made no claim, and so were not refuted."""
    search = SEARCH_RECORDS.get(ctx.state, task_id) or Search.new(ctx.clock)
    absent = (
        audit.verifier
        for audit in board.audits
        if audit.status == REPLACED
        and not audit.witness
        and not audit.failed
        and not LOSSES.contains(ctx.state, LossKey(task=task_id, attempt=board.attempt, loser=audit.verifier))
    )
    SEARCH_RECORDS.put(ctx.state, task_id, replace(search, absent=tuple(dict.fromkeys((*absent, *search.absent)))))

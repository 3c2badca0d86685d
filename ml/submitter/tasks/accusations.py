"""Telling a submitter that its task's solver is accused of a false proof, which can hold the task for a week."""

from __future__ import annotations

from solvent.runtime.pallets.proofs import Board
from solvent.runtime.pallets.proofs.board import is_live
from solvent.runtime.pallets.proofs.storage import ACCUSING, CONFIRMED, DISPUTING, FAILED, HEARING
from solvent.runtime.parameters import Parameters, week_blocks

HOUR_MILLISECONDS = 3_600_000


def find_accusation(board: Board | None) -> str:
    """Return who contests a live proof, as a clause; empty if nobody does."""
    if board is None or not is_live(board):
        return ""
    for audit in board.audits:
        if audit.failed and audit.status in (FAILED, DISPUTING, ACCUSING, CONFIRMED):
            return f"a verifier says that segment {audit.failed[0]} of the solver's proof is false"
    return "a challenger disputes the solver's proof" if board.phase == HEARING and board.disputes else ""


def advise_on_accusation(task_id: bytes, accusation: str, network: Parameters) -> str:
    """Return the notice for a task whose proof is contested."""
    hours = week_blocks(network) * network.block.slot_milliseconds / HOUR_MILLISECONDS
    time = f"{hours / 24:.3g} days" if hours >= 48 else f"{hours:.2g} h"
    task = f"0x{task_id.hex()}"
    return (
        f"Task {task[:10]}: {accusation}. A caught cheat loses its stake, and another solver trains at no extra cost, "
        f"but the cheat can first hold the task for {time} or more. If you cannot wait, submit the training again "
        f"under another name. You then pay for both, unless you run `solvent task cancel {task}` while this one "
        "waits for its next solver."
    )

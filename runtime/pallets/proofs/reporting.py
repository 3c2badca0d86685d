"""How verifiers' reports on a tolerant task affect their audits (`solvent.runtime.pallets.reports`).

A report that passes its segment is noted, and a verdict needs one for every segment drawn. A report that does not is an
accusation, and the audit waits until it has stood or was refuted. A verifier whose report is refuted loses its whole
lock when all disputes have ended (`verdicts`).
"""

from __future__ import annotations

from solvent.runtime.codec import replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.proofs.board import (
    advance,
    find_audit,
    put_audit,
    refresh_status,
    require_audit,
    require_board,
    schedule_conclusion,
    with_audit,
)
from solvent.runtime.pallets.proofs.draw import audit_segments, draw_commitment
from solvent.runtime.pallets.proofs.lost_disputes import LossKey, record_loss
from solvent.runtime.pallets.proofs.storage import ACCUSING, AUDITS, OPENED, Audit, Proof, UnknownSegment, WrongSecret
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.random_draws import derive_number
from solvent.runtime.state import State


def noise_seed(beacon: bytes, verifier: bytes, segment: int, number: int) -> int:
    """Return the 64-bit random seed of a verifier's ``number``-th perturbed replay of a segment.

    Nobody knew it before the audit was opened, so no solver could aim at it. It depends on the account, so no verifier
    can use another one's replay.
    """
    label = verifier + segment.to_bytes(4, "big") + number.to_bytes(4, "big")
    return derive_number(beacon, b"noise" + label, 1 << 64)


def require_reporter(
    state: State, name: bytes, verifier: bytes, secret: bytes, segment: int
) -> tuple[Task, Proof, Audit]:
    """Return the task, its proof and the audit of a verifier that owes a report on this segment.

    Raises `NotTheVerifier`, `WrongAuditStatus`, `WrongSecret` or `UnknownSegment`.
    """
    task, proof, _, _, audit = require_audit(state, name, verifier, OPENED)
    if draw_commitment(secret, verifier, name) != audit.commitment:
        raise WrongSecret("the secret does not open the commitment made on acceptance")
    drawn = audit_segments(task.spec, audit, secret)
    if task.spec.mode != tasks.TOLERANT or segment == 0 or segment not in drawn or segment in audit.reported:
        raise UnknownSegment(f"no report is due on segment {segment}; {drawn} are drawn, {audit.reported} are reported")
    return task, proof, audit


def note_report(ctx: Context, name: bytes, verifier: bytes, secret: bytes, segment: int, passed: bool) -> None:
    """Record a report in its verifier's audit. A failing one is an accusation, and takes the place of the verdict."""
    task, _, board = require_board(ctx.state, name)
    index = find_audit(board, verifier)
    assert index is not None
    audit = board.audits[index]
    if passed:
        noted = replace(audit, reported=(*audit.reported, segment))
        AUDITS.put(ctx.state, name, with_audit(board, index, noted))
        return
    initialisation = range(tasks.first_segment(task.spec), 1)
    replayed = tuple(sorted((*initialisation, *audit.reported, segment)))
    gas = tasks.replayed_gas(task.spec, task.estimate, replayed)
    accusing = replace(audit, status=ACCUSING, secret=secret, segments=replayed, failed=(segment,), gas=gas, deadline=0)
    put_audit(ctx, name, board, index, accusing)


def on_report_contested(ctx: Context, name: bytes) -> None:
    """Count a dispute about a report or a pass. The task cannot settle while it is open."""
    task, _, board = require_board(ctx.state, name)
    board = replace(board, contested=board.contested + 1)
    AUDITS.put(ctx.state, name, board)
    refresh_status(ctx, task, board)


def on_verifier_lost(ctx: Context, name: bytes, verifier: bytes, segment: int, winner: bytes, by_silence: bool) -> None:
    """Record the loss of a verifier whose report or pass was refuted, or not defended."""
    task = tasks.require_task(ctx.state, name)
    record_loss(ctx.state, LossKey(task=name, attempt=task.attempt, loser=verifier), winner, segment, by_silence)


def on_contest_ended(ctx: Context, name: bytes) -> None:
    """Stop counting a dispute about a report or a pass."""
    task, _, board = require_board(ctx.state, name)
    board = replace(board, contested=board.contested - 1)
    AUDITS.put(ctx.state, name, board)
    task = refresh_status(ctx, task, board)
    schedule_conclusion(ctx, name, board)
    advance(ctx, name, task, board)

"""Outcomes of reports: an accusation stands and dooms the proof, or a claim is refuted and its verifier loses."""

from __future__ import annotations

from solvent.runtime.codec import replace
from solvent.runtime.dispute.moves import Party
from solvent.runtime.dispute.records import Reason, Verdict
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import disputes, proofs, system, workers
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.pallets.proofs import LOSSES, LossKey
from solvent.runtime.pallets.proofs.challenges import doom
from solvent.runtime.pallets.proofs.reporting import on_contest_ended, on_verifier_lost
from solvent.runtime.pallets.proofs.search import count_opened_before
from solvent.runtime.pallets.proofs.storage import ACCUSING, CONTESTED, Board
from solvent.runtime.pallets.reports.storage import (
    ACCUSATIONS,
    PALLET,
    REPORTS,
    AccusationStood,
    Report,
    ReportKey,
)
from solvent.runtime.pallets.tasks.duties import CONTEST
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


@PALLET.on_initialize
def process_accusations(ctx: Context) -> None:
    """Uphold the accusations that were not refuted in time."""
    market = workers.parameters(ctx.state)
    for key in ACCUSATIONS.drain(ctx, market.deadlines_per_block, market.deadline_weight):
        ctx.consume(CALLS["reports.deadline"])
        report = REPORTS.get(ctx.state, key)
        if report is not None and _accusation_stands(ctx, key, report):
            _uphold(ctx, key)


@PALLET.on_upgrade(8)
def add_week_to_accusations(state: State) -> None:
    """Give the solvers that stand accused this version's time to contest."""
    network = system.parameters(state)
    added = CONTEST.blocks(network) - network.market.accusation_blocks
    if not added:
        return
    for key in dict.fromkeys(key for _, key in ACCUSATIONS.pending(state)):
        report = REPORTS.get(state, key)
        if report is not None and report.until > system.CLOCK.get(state):
            REPORTS.put(state, key, replace(report, until=report.until + added))
            ACCUSATIONS.schedule(state, report.until + added, key)


def live_board(state: State, key: ReportKey) -> Board | None:
    """Return the board that a report belongs to, while its proof is undecided."""
    board = proofs.AUDITS.get(state, key.task)
    return board if board is not None and board.attempt == key.attempt and proofs.is_live(board) else None


def _accusation_stands(ctx: Context, key: ReportKey, report: Report) -> bool:
    """Return whether an accusation's time is over, no dispute about it is open, and its verifier has lost none."""
    board = live_board(ctx.state, key)
    index = proofs.find_audit(board, key.verifier) if board else None
    if board is None or index is None or board.audits[index].status != ACCUSING:
        return False
    if LOSSES.contains(ctx.state, LossKey(task=key.task, attempt=key.attempt, loser=key.verifier)):
        return False
    return not report.passed and report.contested == 0 and ctx.clock >= report.until


def _uphold(ctx: Context, key: ReportKey) -> None:
    """Doom the proof that an accusation stands against."""
    task, _, board = proofs.require_board(ctx.state, key.task)
    ctx.deposit(AccusationStood(task=key.task, verifier=key.verifier, segment=key.segment, solver=task.solver))
    # Honest segments fail now and then, and a submitter whose verifiers leave could have audits drawn until one does.
    # So the solver's stake answers only to as many audits as the task asked for, and to one more.
    place = proofs.find_audit(board, key.verifier)
    assert place is not None
    is_spared = count_opened_before(ctx.state, key.task, board, place) > task.spec.verifiers
    doom(ctx, key.task, task, board, key.segment, key.verifier, by_silence=True, is_spared=is_spared)


def on_report_decided(ctx: Context, dispute: Dispute, verdict: Verdict) -> None:
    """Handle the end of a dispute about a report."""
    key = ReportKey(task=dispute.task, attempt=dispute.attempt, verifier=dispute.defender, segment=dispute.segment)
    report = REPORTS.get(ctx.state, key)
    assert report is not None
    report = replace(report, contested=report.contested - 1)
    REPORTS.put(ctx.state, key, report)
    if verdict.winner is Party.CHALLENGER:
        by_silence = verdict.reason is Reason.SILENCE
        on_verifier_lost(ctx, key.task, key.verifier, key.segment, dispute.challenger, by_silence)
    elif _accusation_stands(ctx, key, report):
        ACCUSATIONS.schedule(ctx.state, ctx.number, key)
    on_contest_ended(ctx, key.task)


disputes.OWNERS[disputes.REPORT] = on_report_decided


@PALLET.check
def check(state: State) -> None:
    """Check that boards count the open disputes about reports and passes, and that every accusation will be decided."""
    scheduled = {key for _, key in ACCUSATIONS.pending(state)}
    passes = [task_id for task_id, _, _ in CONTESTED.keys(state)]
    contested: dict[tuple[bytes, int], int] = {}
    for key, report in REPORTS.items(state):
        count = contested.get((key.task, key.attempt), 0)
        contested[(key.task, key.attempt)] = count + report.contested
    for task_id, board in proofs.AUDITS.items(state):
        if not proofs.is_live(board):
            continue
        if board.contested != contested.get((task_id, board.attempt), 0) + passes.count(task_id):
            raise InvariantBroken(f"task {task_id.hex()} counts {board.contested} disputes about reports")
        for audit in board.audits:
            if audit.status != ACCUSING:
                continue
            key = ReportKey(task=task_id, attempt=board.attempt, verifier=audit.verifier, segment=audit.failed[0])
            accusation = REPORTS.get(state, key)
            is_open = (
                accusation is not None and not accusation.passed and (accusation.contested > 0 or key in scheduled)
            )
            if not is_open and not LOSSES.contains(
                state, LossKey(task=task_id, attempt=board.attempt, loser=audit.verifier)
            ):
                raise InvariantBroken(f"the accusation {key} has neither a deadline nor an open dispute")

"""Challenging false claims about a tolerant proof: by its accused solver, by a verifier, and by a whistleblower."""

from __future__ import annotations

from typing import NamedTuple

from solvent.ml.workers.audit.commit_reveal import commit_challenge, commit_report_challenge, reveal_challenges
from solvent.ml.workers.audit.result_cache import proof_note
from solvent.ml.workers.audit.withheld_checkpoints import StateMissing
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.proved_task import ProvedTask
from solvent.ml.workers.service.open_disputes import list_open_disputes
from solvent.runtime.pallets import proofs, reports
from solvent.runtime.pallets.proofs import Audit, Board, Proof
from solvent.runtime.pallets.proofs.storage import ACCUSING, WINDOW
from solvent.runtime.pallets.reports import Report, ReportKey
from solvent.runtime.pallets.tasks import Task, first_segment


class Accusation(NamedTuple):
    """A report against this solver, and the name of the note that records its answer."""

    proved: ProvedTask
    audit: Audit
    report: Report
    note: str


def find_next_accusation(auditor: Auditor, task_id: bytes, task: Task) -> Accusation | None:
    """Return the unanswered accusation with the earliest deadline."""
    chain = auditor.session.chain
    board: Board | None = chain.read(proofs.AUDITS, task_id)
    proof: Proof | None = chain.read(proofs.PROOFS, task_id)
    if board is None or proof is None or not board.attempt == proof.attempt == task.attempt:
        return None
    unanswered = []
    for audit in board.audits:
        if audit.status != ACCUSING:
            continue
        note = proof_note("answered", proof, audit.verifier, audit.beacon)
        key = ReportKey(task_id, proof.attempt, audit.verifier, audit.failed[0])
        report: Report | None = chain.read(reports.REPORTS, key)
        if report is None or auditor.session.clock() >= report.until:
            continue
        if auditor.result_cache.read(task_id, note) is None and not _has_contested(auditor, key):
            unanswered.append(Accusation(ProvedTask(task_id, task, proof), audit, report, note))
    return min(unanswered, key=lambda accusation: accusation.report.until, default=None)


def _has_contested(auditor: Auditor, key: ReportKey) -> bool:
    """Return whether the chain shows a report as refuted, or as contested by this solver. The note is missing if the
    reply to the contest was lost, and a second contest would need a bond."""
    session = auditor.session
    if session.chain.read(proofs.LOSSES, proofs.LossKey(key.task, key.attempt, key.verifier)) is not None:
        return True
    parties = ((dispute.challenger, dispute.defender) for dispute in list_open_disputes(session, key.task))
    return (session.account, key.verifier) in parties


def answer_reports(auditor: Auditor, task_id: bytes, task: Task) -> bool:
    """Dispute the first false claim of the next report against this solver. Return whether there was such a report.

    A report without a false claim stands: the solver was wrong, and logs that.
    """
    accusation = find_next_accusation(auditor, task_id, task)
    if accusation is None:
        return False
    proved, audit, report, note = accusation
    (segment,) = audit.failed
    claim_index = auditor.reporter.find_false_claim(proved, audit, segment, report)
    if claim_index is not None:
        auditor.session.call("reports", reports.Contest(task_id, audit.verifier, segment, claim_index))
    auditor.result_cache.write(task_id, note, b"")
    finding = "nothing false" if claim_index is None else f"claim {claim_index} is false"
    auditor.session.log.event(
        "accused", task=task_id.hex(), segment=segment, verifier=audit.verifier.hex(), found=finding
    )
    return True


def challenge_magnitude(auditor: Auditor, proved: ProvedTask) -> bool:
    """Challenge a segment's magnitude that this verifier has found to be wrong."""
    board: Board | None = auditor.session.chain.read(proofs.AUDITS, proved.id)
    if board is None:
        return False
    if board.commitments:
        misstated = auditor.recall_misstated(proved)
    else:
        misstated = auditor.magnitude_checker.find(proved.id, proved.task.attempt)
    if misstated is None:
        return False
    note = proof_note("objected", proved.proof)
    if board.phase == WINDOW and auditor.result_cache.read(proved.id, note) is None:
        commit_challenge(auditor.session, proved.id, proved.task.attempt, misstated.segment)
        auditor.result_cache.write(proved.id, note, b"")
        return True
    return board.commitments > 0 and reveal_challenges(auditor.session, proved.id, proved.task, board, misstated)


def check_reports(auditor: Auditor, proved: ProvedTask, board: Board) -> list[StateMissing]:
    """Replay the verifiers' reports on a tolerant task and its initialisation, which the solver claims exactly, and
    survey its magnitudes. Challenge the first false claim of each kind, and return the missing states."""
    if first_segment(proved.spec) == 0 and not auditor.holds(proved, 0):
        commit_challenge(auditor.session, proved.id, proved.task.attempt, 0)
        return []
    missing = []
    try:
        false_claim = auditor.reporter.find_false_report(proved, board)
        auditor.session.log.event("finding", task=proved.id.hex(), confirmed=false_claim is None)
        if false_claim is not None:
            commit_report_challenge(auditor.session, proved.id, proved.task.attempt, *false_claim)
        auditor.magnitude_checker.survey(proved)
    except StateMissing as error:
        missing.append(error)
    misstated = auditor.magnitude_checker.find(proved.id, proved.task.attempt)
    if misstated is not None:
        commit_challenge(auditor.session, proved.id, proved.task.attempt, misstated.segment)
    return missing

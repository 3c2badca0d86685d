"""A tolerant solver's defence: replay a segment that a report accuses, and dispute the false claim."""

from __future__ import annotations

from solvent.ml.workers.audit.auditor import Auditor
from solvent.runtime.pallets import proofs, reports
from solvent.runtime.pallets.proofs import Audit, Board, Proof
from solvent.runtime.pallets.proofs.storage import ACCUSING
from solvent.runtime.pallets.reports import Report, ReportKey
from solvent.runtime.pallets.tasks import Task


def answer_reports(auditor: Auditor, task_id: bytes, task: Task) -> bool:
    """Dispute the first false claim of each report against this solver, once. Return whether anything was done.

    A report without a false claim stands: the solver was wrong, and logs that.
    """
    chain = auditor.session.chain
    board: Board | None = chain.read(proofs.AUDITS, task_id)
    proof: Proof | None = chain.read(proofs.PROOFS, task_id)
    if board is None or proof is None or not board.attempt == proof.attempt == task.attempt:
        return False
    accusing = (audit for audit in board.audits if audit.status == ACCUSING)
    return any(_answer(auditor, task_id, task, proof, audit) for audit in accusing)


def _answer(auditor: Auditor, task_id: bytes, task: Task, proof: Proof, audit: Audit) -> bool:
    (segment,) = audit.failed
    note = f"answered-{proof.attempt}-{audit.verifier.hex()}"
    report: Report | None = auditor.session.chain.read(
        reports.REPORTS, ReportKey(task_id, proof.attempt, audit.verifier, segment)
    )
    if report is None or auditor.notebook.read(task_id, note) is not None:
        return False
    part = auditor.reporter.find_false_claim(task_id, task.spec, proof, audit, segment, report)
    if part is not None:
        auditor.session.call("reports", reports.Contest(task_id, audit.verifier, segment, part))
    auditor.notebook.write(task_id, note, b"")
    finding = "nothing false" if part is None else f"claim {part} is false"
    auditor.session.journal.event(
        "accused", task=task_id.hex(), segment=segment, verifier=audit.verifier.hex(), found=finding
    )
    return True

"""Views of tasks, proofs and programs."""

from __future__ import annotations

from itertools import islice
from typing import cast

from solvent.formats.evaluation_format import is_evaluation
from solvent.rpc.answers.basic_types import HashJson, ObjectJson
from solvent.rpc.answers.chain import MomentJson
from solvent.rpc.answers.tasks import (
    AncestorJson,
    AuditJson,
    BroughtJson,
    DrawnPoolJson,
    ModelJson,
    ProfileJson,
    ProofJson,
    ReadersJson,
    ReportJson,
    SegmentJson,
    StoredTaskJson,
    TaskSummaryJson,
)
from solvent.rpc.index.rows import SEEDED_POSITION, TaskRow
from solvent.rpc.node_view import NodeView
from solvent.rpc.views import blocks, pruned_tasks
from solvent.rpc.views.assurance import render_assurance
from solvent.rpc.views.presence import find_extension
from solvent.rpc.views.programs import find_outline, render_plan
from solvent.rpc.views.render import hex_of, render_record
from solvent.rpc.views.scalars import f32_number
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import groups, profiles, proofs, reports, system, tasks, workers
from solvent.runtime.pallets.proofs import Board, Proof
from solvent.runtime.pallets.proofs.board import count_missing, is_doomed, is_live
from solvent.runtime.pallets.proofs.draw import audit_segments, find_largest, find_standstill
from solvent.runtime.pallets.proofs.search import is_unstaked
from solvent.runtime.pallets.proofs.storage import OPENED, REPLACED
from solvent.runtime.pallets.tasks import Task, first_segment, segment_count, segment_steps
from solvent.runtime.pallets.tasks.required_version import needs_slashable_solver
from solvent.runtime.pallets.tasks.storage import AUDITING, DISPUTED, PROVED, SETTLED
from solvent.runtime.state import State
from solvent.runtime.vm.check import DEEP
from solvent.runtime.vm.index import ProgramView

MAX_ANCESTORS, MAX_SUCCESSORS = 32, 25
MAX_SEARCHED_SUCCESSORS = 200

TRAINED = (PROVED, AUDITING, DISPUTED, SETTLED)
"""Statuses in which all steps are done, whatever heartbeats have told: a merge sends none, as it has no loss."""


def row_of(node: NodeView, task_id: bytes) -> TaskRow | None:
    """Return a task's row in the index."""
    return None if node.indexes is None else node.indexes.task(task_id)


def summarize(node: NodeView, state: State, task_id: bytes, task: Task) -> TaskSummaryJson:
    """Render a task's summary."""
    row, progress = row_of(node, task_id), pruned_tasks.progress_of(node, state, task_id)
    cost = pruned_tasks.cost_of(node, state, task_id, task)
    fees = None if node.indexes is None else node.indexes.task_fees(task_id)
    return {
        "task": hex_of(task_id),
        "name": tasks.NAMES.get(state, task_id),
        "kind": "evaluation" if is_evaluation(task.spec.scalar_names) else "training",
        "submitter": to_ss58(task.submitter),
        "status": task.status,
        "attempt": task.attempt,
        "solver": to_ss58(task.solver) if task.solver else None,
        "steps": task.spec.steps,
        "segments": segment_count(task.spec),
        "priceLimit": str(task.spec.price_limit),
        "escrow": str(task.escrow),
        "cost": None if cost is None else str(cost),
        "fees": None if fees is None else str(fees),
        "submitted": _render_submission(row),
        "indexedFrom": None if node.indexes is None else hex(node.indexes.task_events_from(task_id)),
        "step": task.spec.steps if task.status in TRAINED else progress.step if progress else 0,
        "loss": f32_number(progress.loss_bits) if progress else None,
        "finalRoot": hex_of(task.final_root) if task.final_root else None,
    }


def _render_submission(row: TaskRow | None) -> MomentJson | None:
    if row is None or row.position >= SEEDED_POSITION:
        return None
    return {"block": hex(row.height), "time": row.time or None}


def _render_model(state: State, task_id: bytes) -> ModelJson | None:
    model, kept = tasks.MODELS.get(state, task_id), tasks.KEPT_MODELS.get(state, task_id)
    if model is None:
        return None
    shown: ModelJson = {
        "size": str(model.size),
        "fee": str(model.fee),
        "status": "none" if kept is None else kept.status,
        "placement": None,
        "until": None,
    }
    if kept is not None and kept.status in (tasks.ModelStatus.AWAITED, tasks.ModelStatus.KEPT):
        shown["placement"], shown["until"] = hex_of(kept.placement), str(kept.until)
    return shown


def detail(node: NodeView, state: State, task_id: bytes, task: Task) -> StoredTaskJson:
    """Render everything that the chain keeps about a task, without its history."""
    lineage = lineage_of(state, task)
    market, options = tasks.terms_of(state, task_id), tasks.options_of(state, task_id)
    drawn = pruned_tasks.pool_of(node, state, task_id)
    outline = find_outline(state, tasks.first_program(state, task.spec.program))
    pool = drawn.pool if drawn else None
    is_upper_bound = options.recompute and _may_be_deep(state, task_id, task)
    assurance = render_assurance(task.spec, task.estimate, market, options, pool, is_upper_bound)
    extension = find_extension(state, task.solver, task_id) if task.status == tasks.TaskStatus.TRAINING else 0
    payments, slashes = pruned_tasks.money_of(node, state, task_id, task)
    return {
        **summarize(node, state, task_id, task),
        "lineage": lineage,
        "brought": uploaded_weights_of(state, bytes.fromhex(lineage[-1]["task"][2:]) if lineage else task_id),
        "spec": render_record(task.spec),
        "estimate": render_record(task.estimate) | {"assurance": assurance, "audit": None},
        "assurance": assurance,
        "requirements": None if pruned_tasks.is_pruned(state, task_id) else _requirements(state, task_id),
        "pool": cast(DrawnPoolJson, render_record(drawn)) if drawn else None,
        "shortage": _shortage(state, task_id, task),
        "model": _render_model(state, task_id),
        "price": str(task.price),
        "excluded": [to_ss58(account) for account in task.excluded],
        "passedOver": [to_ss58(account) for account in tasks.PASSED.get(state, task_id) or ()],
        "reviewers": [to_ss58(account) for account in task.reviewers],
        "payments": [render_record(payment) for payment in payments],
        "slashes": [render_record(slash) for slash in slashes],
        "deadline": str(task.deadline + extension),
        "rules": tasks.required_version_of(state, task_id),
        "program": outline.figures if outline else None,
        "plan": render_plan(state, task.spec),
        "profile": profile_of(state, task_id, task),
        "proof": proof_of(node, state, task_id, task),
        "result": pruned_tasks.result_of(state, task_id, task),
        "readers": readers_of(state, task_id),
        "losses": hex_of(curve) if (curve := tasks.CURVES.get(state, task_id)) else None,
    }


def _may_be_deep(state: State, task_id: bytes, task: Task) -> bool:
    """Return whether a task has a deep program, or may have had one that is pruned."""
    plan = tasks.PLANS.get(state, task.spec.program)
    training = plan.programs if plan else (task.spec.program,)
    outlines = [find_outline(state, root) for root in (*training, task.spec.init_program) if root]
    is_possible = tasks.required_version_of(state, task_id) >= DEEP.since
    return any(outline.is_deep if outline else is_possible for outline in outlines)


def _requirements(state: State, task_id: bytes) -> ObjectJson:
    """Render a task's requirements. Any option asks for a slashable solver too."""
    return render_record(tasks.requirements_of(state, task_id)) | {"slashable": needs_slashable_solver(state, task_id)}


def _shortage(state: State, task_id: bytes, task: Task) -> ObjectJson | None:
    shortage = proofs.SHORTAGES.get(state, task_id)
    if shortage is None or not shortage.is_waiting or task.status not in proofs.LIVE_STATUSES:
        return None
    return render_record(shortage) if system.CLOCK.get(state) < shortage.until else None


def readers_of(state: State, task_id: bytes) -> ReadersJson | None:
    """Return a private task's allowlist, or None for a public task."""
    readers = groups.READERS.get(state, task_id)
    if readers is None:
        return None
    others = list(
        dict.fromkeys(to_ss58(reader.account) for reader in readers.keys if reader.account != readers.submitter)
    )
    return {"group": readers.group or None, "accounts": others}


def lineage_of(state: State, task: Task) -> list[AncestorJson]:
    """Return the settled tasks that a task descends from, the one that it continues first."""
    ancestors: list[AncestorJson] = []
    name = task.spec.base
    while name and len(ancestors) < MAX_ANCESTORS:
        base = tasks.require_task(state, name)
        ancestors.append(
            {
                "task": hex_of(name),
                "mode": base.spec.mode,
                "firstStep": base.spec.first_step,
                "steps": base.spec.steps,
                "finalRoot": hex_of(base.final_root),
            }
        )
        name = base.spec.base
    return ancestors


def uploaded_weights_of(state: State, task_id: bytes) -> BroughtJson | None:
    """Return the weights that a task's submitter uploaded, if any."""
    spec = tasks.require_task(state, task_id).spec
    if spec.start == EMPTY_STATE_ROOT or spec.base:
        return None
    init = find_outline(state, spec.init_program) if spec.init_program else None
    return {
        "task": hex_of(task_id),
        "root": hex_of(spec.start),
        "tensors": init.start_tensors if init else None,
        "bytes": str(init.start_bytes) if init else None,
    }


def successors_of(node: NodeView, task_id: bytes, evaluations: bool = False) -> list[HashJson]:
    """Return the latest tasks that continue one, or its latest ``evaluations``; none without an index."""
    if node.indexes is None:
        return []
    state = node.ledger.state()
    successors = []
    for _, successor_id in islice(node.indexes.rows(b"v" + task_id), MAX_SEARCHED_SUCCESSORS):
        successor = tasks.TASKS.get(state, successor_id)  # one that ended without a model may be pruned
        if successor is not None and is_evaluation(successor.spec.scalar_names) == evaluations:
            successors.append(hex_of(successor_id))
    return successors[:MAX_SUCCESSORS]


def profile_of(state: State, task_id: bytes, task: Task) -> ProfileJson | None:
    """Return the latest noise profile of a tolerant task."""
    key = profiles.ProfileKey(task_id, profiles.LATEST.get(state, task_id) or b"")
    profile, findings = profiles.PROFILES.get(state, key), profiles.FINDINGS.get(state, key)
    if profile is None:
        return None
    worst, checked = findings.worst if findings else None, tasks.find_program(state, task.spec.program)
    is_tensor = worst is not None and checked is not None and worst.tensor < len(checked.state)
    return {
        "verifier": to_ss58(key.verifier),
        "status": profile.status,
        "fit": findings.fit if findings else None,
        "tensor": checked.state[worst.tensor][0] if checked and worst and is_tensor else None,
        "distance": str(worst.distance) if worst else None,
        "threshold": str(worst.threshold) if worst else None,
        "until": str(profile.deadline),
    }


def proof_of(node: NodeView, state: State, task_id: bytes, task: Task) -> ProofJson | None:
    """Return the latest proof of a task with its audits and segments."""
    proof, board = proofs.PROOFS.get(state, task_id), proofs.AUDITS.get(state, task_id)
    if proof is None or board is None:
        return None
    options = tasks.options_of(state, task_id)
    return {
        "attempt": proof.attempt,
        "solver": to_ss58(proof.solver),
        "registered": blocks.moment(node.ledger, proof.registered),
        "manifest": hex_of(proof.manifest),
        "finalRoot": hex_of(proof.checkpoints[-1]),
        "phase": board.phase,
        "windowEnd": str(board.window),
        "missingVerifiers": count_missing(task, board, options) if is_live(board) else 0,
        "doomed": is_live(board) and is_doomed(state, task_id, task),
        "unstaked": is_unstaked(state, task_id),
        "audits": [_audit(state, task_id, task, audit) for audit in board.audits],
        "segments": _segments(task, proof, board, workers.parameters(state).largest_audits),
    }


def reports_of(state: State, task_id: bytes) -> list[ReportJson]:
    """Return every report of the verifiers on the board."""
    task, board = tasks.TASKS.get(state, task_id), proofs.AUDITS.get(state, task_id)
    if task is None or board is None or task.spec.mode != tasks.TOLERANT:
        return []
    checked, rendered = tasks.find_program(state, task.spec.program), []
    for audit in board.audits:
        for segment in range(1, segment_count(task.spec)):
            report = reports.REPORTS.get(state, reports.ReportKey(task_id, board.attempt, audit.verifier, segment))
            if report is not None and checked is not None:
                rendered.append(_report(audit, segment, report, checked))
    return rendered


def _report(audit: proofs.Audit, segment: int, report: reports.Report, checked: ProgramView) -> ReportJson:
    judgement = report.judgement
    is_whole = judgement.tensor >= len(checked.state)
    return {
        "verifier": to_ss58(audit.verifier),
        "segment": segment,
        "passed": report.passed,
        "tensor": None if is_whole else checked.state[judgement.tensor][0],
        "distance": str(judgement.distance),
        "threshold": str(judgement.threshold),
        "until": str(report.until),
        "contested": report.contested,
    }


def _audit(state: State, task_id: bytes, task: Task, audit: proofs.Audit) -> AuditJson:
    options = tasks.options_of(state, task_id)
    extension = find_extension(state, audit.verifier, task_id) if audit.status == OPENED else 0
    has_share = options.full_audit and audit.status != REPLACED
    return {
        "verifier": to_ss58(audit.verifier),
        "status": audit.status,
        "accepted": hex(audit.accepted),
        "deadline": str(audit.deadline + extension),
        "secretOpened": bool(audit.secret),
        "share": list(audit_segments(task.spec, audit, audit.secret, options)) if has_share else [],
        "segments": list(audit.segments),
        "failed": list(audit.failed),
        "gas": str(audit.gas),
        "witness": hex_of(audit.witness) if audit.witness else None,
        "proven": audit.proven,
        "jackpot": str(audit.jackpot),
    }


def _segments(task: Task, proof: Proof, board: Board, largest: int) -> list[SegmentJson]:
    refuted = {segment for audit in board.audits for segment in audit.segments}  # the rest were drawn for nobody
    reasons = dict.fromkeys(refuted, "refuted")
    reasons |= dict.fromkeys((segment for audit in board.audits for segment in audit.failed), "failed")
    reasons[find_standstill(proof.checkpoints)] = "standstill"
    reasons |= dict.fromkeys(find_largest(proof.magnitudes, largest), "largest")
    return [
        _segment(task, proof, board, segment, reasons)
        for segment in range(first_segment(task.spec), len(proof.checkpoints))
    ]


def _segment(task: Task, proof: Proof, board: Board, segment: int, reasons: dict[int, str]) -> SegmentJson:
    drawn = [audit for audit in board.audits if segment in audit.segments]
    job = tasks.segment_job(task.spec, proof.checkpoints, segment)
    return {
        "segment": segment,
        "firstStep": job.first_step,
        "steps": segment_steps(task.spec, segment),
        "start": hex_of(job.start) if job.start != EMPTY_STATE_ROOT else None,
        "end": hex_of(proof.checkpoints[segment]),
        "magnitude": f32_number(proof.magnitudes[segment - 1]) if segment and proof.magnitudes else None,
        "required": reasons.get(segment) if segment in board.required else None,
        "vouchedBy": [to_ss58(audit.verifier) for audit in drawn if not audit.failed and audit.status != REPLACED],
        "passedBy": [to_ss58(audit.verifier) for audit in drawn if segment not in audit.failed],
        "failedBy": [to_ss58(audit.verifier) for audit in drawn if segment in audit.failed],
    }

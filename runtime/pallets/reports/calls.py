"""Calls of the reports pallet: submit and dispute a verifier's report."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, replace
from solvent.runtime.dispute.game import open_game
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import disputes, proofs, system, tasks
from solvent.runtime.pallets.disputes.clocks import owe_replay, replays_done
from solvent.runtime.pallets.proofs import Audit, Proof
from solvent.runtime.pallets.proofs.board import owes
from solvent.runtime.pallets.proofs.reporting import note_report, on_report_contested, require_reporter
from solvent.runtime.pallets.proofs.storage import OPENED, REPLACED, VOIDED
from solvent.runtime.pallets.reports.claims import challenge_of, claims_of, count_replays
from solvent.runtime.pallets.reports.storage import (
    ACCUSATIONS,
    PALLET,
    PAST,
    REPORTS,
    AccusationOver,
    BadReport,
    NotAccused,
    Report,
    ReportContested,
    ReportKey,
    SegmentReported,
    UnknownClaim,
    UnknownReport,
)
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.duties import CONTEST
from solvent.runtime.pallets.workers.storage import RESERVED
from solvent.runtime.state import State
from solvent.runtime.vm.index import ProgramView
from solvent.runtime.vm.job import Claim
from solvent.runtime.vm.tolerance import comparison_root, figures_root, judge_figures
from solvent.runtime.weights import CALLS, PER_ITEM

Roots = tuple[Hash, ...]


class Submit(Record):
    """Report on one segment of a tolerant task. Each state is given as its tensors' roots, sorted by name."""

    task: Hash
    """The task's id."""
    secret: Hash
    """The verifier's secret, which shows that it drew the segment."""
    segment: U32
    """The training segment that it replayed."""
    start: Roots
    """The solver's state before the segment."""
    claimed: Roots
    """The solver's state after the segment."""
    replayed: Roots
    """The state after the exact replay."""
    noisy: tuple[Roots, ...]
    """The state after each perturbed replay."""
    figures: bytes
    """The f32 output of the program that compares these states."""


class Contest(Record):
    """Dispute a claim of a report that accuses this account."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    segment: U32
    """The segment that the report is about."""
    part: U32
    """The claim's index (`claims_of`)."""


class Reveal(Record):
    """Reveal a commitment of this account, to dispute a claim of a report."""

    number: U63
    """The commitment's number."""
    verifier: AccountId
    """The verifier's account."""
    segment: U32
    """The segment that the report is about."""
    part: U32
    """The claim's index (`claims_of`)."""
    salt: Hash
    """The random value that hid the commitment's contents."""


def _submission_weight(args: Submit) -> int:
    roots = len(args.start) + len(args.claimed) + len(args.replayed) + sum(map(len, args.noisy))
    return CALLS["reports.submit"] + CALLS["reports.submit.root"] * roots + PER_ITEM * len(args.noisy)


def weigh_audit(state: State, name: bytes) -> int:
    """Return the weight, in nanoseconds, of opening a tolerant task's programs, and of listing its tensors."""
    task = tasks.TASKS.get(state, name)
    programs = tasks.AUDIT_PROGRAMS.get(state, name)
    if task is None or programs is None:
        return 0
    roots = (task.spec.program, programs.perturbed, programs.distance)
    return sum(tasks.weigh_program(state, root) for root in roots) + tasks.weigh_tensors(state, task.spec.program)


def _weigh_programs(state: State, args: Submit | Contest) -> int:
    return weigh_audit(state, args.task)


@PALLET.call(weight=_submission_weight, operational=owes(OPENED), load=_weigh_programs)
def submit(ctx: Context, origin: AccountId, args: Submit) -> None:
    """Report on a segment of a tolerant task. The chain decides whether it passes, and stores the disputable claims."""
    task, proof, audit = require_reporter(ctx.state, args.task, origin, args.secret, args.segment)
    program = tasks.checked_program(ctx, task.spec.program)
    replays = _validate_report(ctx, program, proof, args)
    judgement = judge_figures(args.figures, len(program.state), replays, task.spec.tau_max)
    # A state that has diverged has no distances; a solver that left the very same one is right all the same.
    passed = judgement.passed or args.claimed == args.replayed
    report = Report(
        passed=passed,
        judgement=judgement,
        replayed=tasks.state_root_of(program, args.replayed),
        noisy=tuple(tasks.state_root_of(program, roots) for roots in args.noisy),
        compared=comparison_root(program.state, (args.start, args.claimed, args.replayed, *args.noisy)),
        figures=figures_root(args.figures, replays),
        until=0,
        contested=0,
    )
    key = ReportKey(task=args.task, attempt=task.attempt, verifier=origin, segment=args.segment)
    if not passed:
        accusation = _LiveReport(task=task, proof=proof, audit=audit, key=key, report=report)
        report = replace(report, until=_queue_defence(ctx, accusation))
        ACCUSATIONS.schedule(ctx.state, report.until, key)
    REPORTS.put(ctx.state, key, report)
    PAST.schedule(ctx.state, tasks.kept_until(ctx.clock), key)
    note_report(ctx, args.task, origin, args.secret, args.segment, passed)
    tensor = program.state[judgement.tensor][0] if judgement.tensor < len(program.state) else ""
    ctx.deposit(
        SegmentReported(
            task=args.task,
            verifier=origin,
            segment=args.segment,
            passed=passed,
            tensor=tensor,
            distance=judgement.distance,
            threshold=judgement.threshold,
            until=report.until,
        )
    )


def _queue_defence(ctx: Context, accusation: _LiveReport) -> int:
    """Queue the replays with which a solver checks an accusation, and return its deadline to contest it.

    Without the queue, several verifiers could accuse it at once, and leave it the time to refute only one.
    """
    task = accusation.task
    task_id = accusation.key.task
    comparison = _list_claims(ctx.state, accusation)[-1]  # its time includes the replays that it compares
    owe_replay(ctx, task_id, task.solver, open_game(comparison))
    to_contest = CONTEST.blocks(system.parameters(ctx.state)) + task.estimate.challenge_blocks
    return replays_done(ctx, task_id, task.solver) + to_contest


def _validate_report(ctx: Context, program: ProgramView, proof: Proof, args: Submit) -> int:
    """Raise `BadReport` unless a report is complete and about the registered checkpoints.

    Returns the number of perturbed replays, which was fixed when the task was submitted.
    """
    programs = tasks.AUDIT_PROGRAMS.get(ctx.state, args.task)
    assert programs is not None
    distance = tasks.checked_program(ctx, programs.distance)
    tensors = len(program.state)
    replays = count_replays(program, distance)
    states = (args.start, args.claimed, args.replayed, *args.noisy)
    if len(args.noisy) != replays or any(len(roots) != tensors for roots in states):
        raise BadReport(f"a report needs {3 + replays} states of {tensors} tensors each")
    _, _, output_type = distance.state[0]
    if len(args.figures) != output_type.bytes:
        raise BadReport(f"figures has {len(args.figures)} bytes; expected {output_type.bytes}")
    for roots, checkpoint in ((args.start, args.segment - 1), (args.claimed, args.segment)):
        if tasks.state_root_of(program, roots) != proof.checkpoints[checkpoint]:
            raise BadReport(f"the tensor roots do not match checkpoint {checkpoint}")
    return replays


def may_contest(state: State, origin: bytes, args: Contest) -> bool:
    """Return whether a defence may use the reserved share of a block: that of the accused solver."""
    task = tasks.TASKS.get(state, args.task)
    if task is None or task.solver != origin:
        return False
    report = REPORTS.get(
        state, ReportKey(task=args.task, attempt=task.attempt, verifier=args.verifier, segment=args.segment)
    )
    return report is not None and not report.passed


@PALLET.call(weight=CALLS["reports.contest"], operational=may_contest, load=_weigh_programs)
def contest(ctx: Context, origin: AccountId, args: Contest) -> None:
    """Dispute a claim of a report that accuses the caller, who must be the task's solver."""
    live = _require_report(ctx.state, args.task, args.verifier, args.segment)
    tasks.require_solver(live.task, origin)
    if live.report.passed:
        raise NotAccused(f"the report passed segment {args.segment}")
    _open_dispute(ctx, origin, live, args.part)


def weigh_audit_reveal(state: State, args: Any) -> int:
    """Return `weigh_audit` for a call that reveals commitment ``number``, which identifies its task."""
    commitment = disputes.COMMITMENTS.get(state, args.number)
    return 0 if commitment is None else weigh_audit(state, commitment.task)


@PALLET.call(
    weight=CALLS["reports.reveal"], operational=disputes.may_reveal, load=weigh_audit_reveal, free=disputes.may_reveal
)
def reveal(ctx: Context, origin: AccountId, args: Reveal) -> None:
    """Reveal a challenge of a report during the hearing, and open the dispute."""
    commitment = disputes.require_commitment(ctx, args.number, origin)
    revealed = challenge_of(commitment.task, args.verifier, args.segment, args.part, args.salt, origin)
    disputes.end_commitment(ctx, args.number, commitment, revealed)
    _open_dispute(ctx, origin, _require_report(ctx.state, commitment.task, args.verifier, args.segment), args.part)


class _LiveReport(NamedTuple):
    """A report on a live proof, with what it is about."""

    task: Task
    """The tolerant task."""
    proof: Proof
    """Its proof."""
    audit: Audit
    """The audit of the report's verifier."""
    key: ReportKey
    """The report's key."""
    report: Report
    """The report."""


def _require_report(state: State, task_id: bytes, verifier: bytes, segment: int) -> _LiveReport:
    """Return a verifier's report on a segment. Raises `NoProof` or `UnknownReport`."""
    task, proof, board = proofs.require_board(state, task_id)
    index = proofs.find_audit(board, verifier)
    key = ReportKey(task=task_id, attempt=board.attempt, verifier=verifier, segment=segment)
    report = REPORTS.get(state, key)
    audit = None if index is None else board.audits[index]
    # A report can outlast its task, which may then be submitted again.
    is_current = audit is not None and segment in (*audit.reported, *audit.failed)
    if audit is None or report is None or not is_current or audit.status in (REPLACED, VOIDED):
        raise UnknownReport(f"{verifier.hex()} has no current report on segment {segment}")
    return _LiveReport(task=task, proof=proof, audit=audit, key=key, report=report)


def _list_claims(state: State, live: _LiveReport) -> Sequence[Claim]:
    programs = tasks.AUDIT_PROGRAMS.get(state, live.key.task)
    assert programs is not None
    return claims_of(live.task.spec, programs, live.proof.checkpoints, live.audit.beacon, live.key, live.report)


def _open_dispute(ctx: Context, challenger: bytes, live: _LiveReport, claim_index: int) -> None:
    """Open the dispute about claim ``claim_index`` of a report, with the verifier as the defender."""
    task = live.task
    key = live.key
    report = live.report
    if not report.passed and ctx.clock >= report.until:
        raise AccusationOver(f"the time to dispute the accusation ended at {report.until}; the clock is at {ctx.clock}")
    claims = _list_claims(ctx.state, live)
    if claim_index >= len(claims):
        raise UnknownClaim(f"claim {claim_index} is out of range: the report has {len(claims)}")
    # Only lost disputes use up a solver's reserve. Without it, neither the moves nor another loss would cost anything.
    has_reserve = bool(RESERVED.get(ctx.state, (challenger, key.task)))
    is_duty = challenger == task.solver and has_reserve and not report.contested
    number = disputes.start(
        ctx,
        key.task,
        disputes.REPORT,
        key.segment,
        claims[claim_index],
        challenger,
        key.verifier,
        part=claim_index,
        is_duty=is_duty,
    )
    REPORTS.put(ctx.state, key, replace(report, contested=report.contested + 1))
    on_report_contested(ctx, key.task)
    ctx.deposit(
        ReportContested(
            task=key.task,
            verifier=key.verifier,
            segment=key.segment,
            part=claim_index,
            challenger=challenger,
            dispute=number,
        )
    )

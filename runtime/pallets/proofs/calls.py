"""The calls of solvers and verifiers, in the order of an audit, and the pallet's invariants."""

from __future__ import annotations

from solvent.runtime.codec import U32, AccountId, Hash, Record, replace
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import groups, system, tasks, workers
from solvent.runtime.pallets.proofs.appointments import compute_jackpot
from solvent.runtime.pallets.proofs.board import (
    LIVE_STATUSES,
    ON_REGISTERED,
    advance,
    awaits_verifier,
    is_doomed,
    is_live,
    is_quiet,
    owes,
    put_audit,
    replace_verifier,
    require_audit,
    start_search,
    weigh_share,
)
from solvent.runtime.pallets.proofs.draw import audit_segments, draw_commitment, required_segments
from solvent.runtime.pallets.proofs.events import AuditAccepted, ProofRegistered, VerdictGiven, WitnessOpened
from solvent.runtime.pallets.proofs.pools import delete_draws
from solvent.runtime.pallets.proofs.rewards import funded_jackpot
from solvent.runtime.pallets.proofs.search import SEARCH_RECORDS, is_unstaked
from solvent.runtime.pallets.proofs.shares import most_expensive_sample
from solvent.runtime.pallets.proofs.storage import (
    ACCEPTED,
    ACCUSING,
    APPOINTMENTS,
    AUDITS,
    CALLED,
    CONFIRMED,
    DISPUTES,
    DISPUTING,
    DRAWN,
    FAILED,
    HEARING,
    OPENED,
    PALLET,
    PASSED,
    PROOFS,
    QUIET,
    REPLACED,
    SEALED,
    SEARCHES,
    SEARCHING,
    UNDECIDED,
    Audit,
    BadVerdict,
    Board,
    Proof,
    WrongCheckpoints,
    WrongMagnitudes,
    WrongSeal,
    WrongSecret,
    WrongStart,
)
from solvent.runtime.pallets.proofs.witness import witness_seal, witnessed_gas
from solvent.runtime.pallets.tasks.duties import FOLLOW_UP
from solvent.runtime.pallets.tasks.storage import DISPUTED, PROVED, TRAINING
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


class RegisterProof(Record):
    """Register the proof-of-learning of a task that this account has trained."""

    task: Hash
    """The task's id."""
    checkpoints: tuple[Hash, ...]
    """The state roots after the initialisation and after each training segment. Without an initialisation, the first is
    the task's start state."""
    magnitudes: tuple[U32, ...]
    """In a tolerant task, how far each training segment moved the state (`magnitude_program`); otherwise empty."""
    manifest: Hash
    """The blob root of the manifest that locates the checkpoints' files."""


class AcceptAudit(Record):
    """Accept an audit, and commit to its two secrets."""

    task: Hash
    """The task's id."""
    commitment: Hash
    """The `draw_commitment` to the secret that will select the segments."""
    forcing: Hash
    """The `forcing_commitment` to the secret that will decide whether an error is forced."""


class Decline(Record):
    """Decline an audit."""

    task: Hash
    """The task's id."""


class SubmitVerdict(Record):
    """Pass or fail the segments of an audit."""

    task: Hash
    """The task's id."""
    secret: Hash
    """The secret behind the audit's `draw_commitment`."""
    failed: tuple[U32, ...]
    """The audited segments whose replay did not end in the solver's checkpoint, ascending; empty for a pass. In a
    tolerant task only the initialisation can fail here, since reports cover the other segments."""
    seals: tuple[Hash, ...]
    """For a pass, the `witness_seal` of the true witness and of a false one, ascending; otherwise empty."""


class OpenWitness(Record):
    """Open one of the seals: the false one if `is_forced`, else the true one."""

    task: Hash
    """The task's id."""
    witness: Hash
    """The witness behind that seal."""
    salt: Hash
    """The salt of that seal."""


def _registration_weight(args: RegisterProof) -> int:
    items = max(len(args.checkpoints), len(args.magnitudes))
    return CALLS["proofs.register"] + CALLS["proofs.register.checkpoint"] * items


@PALLET.call(weight=_registration_weight, operational=tasks.awaits_solver(TRAINING))
def register(ctx: Context, origin: AccountId, args: RegisterProof) -> None:
    """Register the proof-of-learning. Verifiers are drawn once others have signed for its model."""
    task = tasks.require_task(ctx.state, args.task)
    tasks.require_status(task, TRAINING)
    tasks.require_solver(task, origin)
    segments = tasks.segment_count(task.spec)
    if len(args.checkpoints) != segments:
        raise WrongCheckpoints(f"{len(args.checkpoints)} roots; this task needs {segments}, with the initial state")
    if tasks.first_segment(task.spec) and args.checkpoints[0] != task.spec.start:
        raise WrongStart(f"state {args.checkpoints[0].hex()}; task {task.spec.base.hex()} ended in another one")
    magnitudes = segments - 1 if task.spec.mode == tasks.TOLERANT else 0
    if len(args.magnitudes) != magnitudes:
        raise WrongMagnitudes(f"{len(args.magnitudes)} magnitudes; a proof of this task has {magnitudes}")
    proof = Proof(
        task=args.task,
        attempt=task.attempt,
        solver=origin,
        checkpoints=args.checkpoints,
        magnitudes=args.magnitudes,
        manifest=args.manifest,
        registered=ctx.number,
    )
    PROOFS.put(ctx.state, args.task, proof)
    delete_draws(ctx.state, args.task)
    SEARCH_RECORDS.delete(ctx.state, args.task)
    ctx.deposit(
        ProofRegistered(
            task=args.task,
            solver=origin,
            attempt=task.attempt,
            checkpoints=segments,
            final_root=args.checkpoints[-1],
            manifest=args.manifest,
        )
    )
    tasks.set_status(ctx, task, PROVED)
    required = required_segments(proof, workers.parameters(ctx.state).largest_audits)
    board = Board(
        attempt=task.attempt,
        phase=SEARCHING,
        audits=(),
        since=0,
        begun=0,
        window=0,
        disputes=0,
        commitments=0,
        contested=0,
        required=required,
    )
    start_search(ctx, args.task, board)
    for on_registered in ON_REGISTERED:
        on_registered(ctx, args.task)


tasks.HAS_PROOF.append(PROOFS.contains)


@PALLET.call(weight=CALLS["proofs.accept_audit"], operational=owes(DRAWN))
def accept_audit(ctx: Context, origin: AccountId, args: AcceptAudit) -> None:
    """Accept an audit. The beacon after this block selects the segments, so nobody knows them yet."""
    _, _, board, index, audit = require_audit(ctx.state, args.task, origin, DRAWN)
    accepted = replace(
        audit,
        status=ACCEPTED,
        commitment=args.commitment,
        forcing=args.forcing,
        accepted=ctx.number,
        deadline=ctx.number,  # not the verifier's: the hook looks for the beacon from then on
    )
    put_audit(ctx, args.task, board, index, accepted)
    ctx.deposit(AuditAccepted(task=args.task, verifier=origin, commitment=args.commitment))


@PALLET.call(weight=CALLS["proofs.decline"], operational=owes(DRAWN))
def decline(ctx: Context, origin: AccountId, args: Decline) -> None:
    """Decline an audit without a fine: a verifier may be unable to fetch the data. Another one is drawn."""
    task, _, board, index, _ = require_audit(ctx.state, args.task, origin, DRAWN)
    task, board = replace_verifier(ctx, args.task, task, board, index, parts=0, reason="declined")
    advance(ctx, args.task, task, board)


@PALLET.call(
    weight=CALLS["proofs.submit_verdict"],
    operational=owes(OPENED),
    load=lambda state, args: weigh_share(state, args.task),
)
def submit_verdict(ctx: Context, origin: AccountId, args: SubmitVerdict) -> None:
    """Report the result of the replay.

    After a pass, the verifier must open a witness. After a fail, it must dispute a failed segment.
    """
    task, _, board, index, audit = require_audit(ctx.state, args.task, origin, OPENED)
    if draw_commitment(args.secret, origin, args.task) != audit.commitment:
        raise WrongSecret("the secret does not open the commitment made on acceptance")
    options = tasks.options_of(ctx.state, args.task)
    segments = audit_segments(task.spec, audit, args.secret, options)
    # The length comes first: a verdict of a million segments must not cost the chain a million comparisons.
    if len(args.failed) > len(segments):
        raise BadVerdict(f"{len(args.failed)} failed segments of {len(segments)} drawn ones")
    if args.failed != tuple(sorted(frozenset(segments).intersection(args.failed))):
        raise BadVerdict(f"failed segments {args.failed}; the drawn ones are {segments}")
    if task.spec.mode == tasks.TOLERANT:
        _require_reports(audit, segments, args.failed)
    if len(args.seals) != (0 if args.failed else 2) or args.seals != tuple(sorted(args.seals)):
        raise WrongSeal(f"{len(args.seals)} seals: a pass has two in ascending order, a fail none")

    operations = tasks.SEGMENT_OPERATIONS.get(ctx.state, args.task)
    gas = tasks.replayed_gas(task.spec, task.estimate, segments, operations)
    if not options.full_audit:  # a segment that every verifier must audit is rare, and not in an exact task's price
        gas = min(gas, task.estimate.audit_gas)
    if args.failed:
        status = FAILED
        deadline = ctx.clock + FOLLOW_UP.blocks(system.parameters(ctx.state))
    else:
        status = SEALED
        deadline = ctx.number  # not the verifier's: the hook looks for the beacon from then on
    jackpot = audit.jackpot
    if not groups.is_private(ctx.state, args.task):
        sample = most_expensive_sample(task.spec, segments, operations) if options.full_audit else segments
        witnessed = witnessed_gas(task.spec, task.estimate, sample, operations)
        offered = compute_jackpot(ctx.state, witnessed * task.spec.price_limit)
        jackpot = min(offered, funded_jackpot(ctx.state, task, board.audits))
    audit = replace(
        audit,
        status=status,
        secret=args.secret,
        segments=segments,
        failed=args.failed,
        gas=gas,
        deadline=deadline,
        seals=args.seals,
        sealed=ctx.number,
        jackpot=jackpot,
    )
    board = put_audit(ctx, args.task, board, index, audit)
    ctx.deposit(VerdictGiven(task=args.task, verifier=origin, segments=segments, failed=args.failed, gas=gas))
    advance(ctx, args.task, task, board)


def _require_reports(audit: Audit, segments: tuple[int, ...], failed: tuple[int, ...]) -> None:
    """Raise `BadVerdict` unless a tolerant verdict fails only segment 0, or has a report for each training segment."""
    missing = [segment for segment in segments if segment and segment not in audit.reported]
    if failed not in ((), (0,)):
        raise BadVerdict(f"segments {failed} of a tolerant task: use reports for training segments")
    if missing and not failed:
        raise BadVerdict(f"no report of this verifier has passed segments {missing}")


@PALLET.call(weight=CALLS["proofs.open_witness"], operational=owes(CALLED))
def open_witness(ctx: Context, origin: AccountId, args: OpenWitness) -> None:
    """Open the witness that the beacon and the forcing secret select, which completes a pass."""
    task, _, board, index, audit = require_audit(ctx.state, args.task, origin, CALLED)
    if tasks.options_of(ctx.state, args.task).full_audit:
        raise WrongSeal("a full audit opens its sample: use proofs.open_sample")
    # Either seal is accepted, since the forcing secret is still hidden. A bet makes the verifier reveal it
    # (`jackpot.expose`).
    if witness_seal(args.witness, args.salt, origin, args.task) not in audit.seals:
        raise WrongSeal("witness and salt open neither of the seals")
    opened = replace(audit, status=PASSED, witness=args.witness, deadline=0)
    board = put_audit(ctx, args.task, board, index, opened)
    ctx.deposit(WitnessOpened(task=args.task, verifier=origin, witness=args.witness))
    advance(ctx, args.task, task, board)


@PALLET.check
def check(state: State) -> None:
    """Check that boards match tasks and locks match audits, that disputes are counted, and no deadline was missed."""
    now = system.CLOCK.get(state)
    queue = APPOINTMENTS.pending(state)
    is_behind = any(block <= now for block, _ in queue)
    scheduled = {(item.task, item.attempt, item.place, item.status) for _, item in (*queue, *SEARCHES.pending(state))}
    open_disputes: dict[tuple[bytes, int], int] = {}
    for key, attempt in DISPUTES.items(state):
        open_disputes[(key.task, attempt)] = open_disputes.get((key.task, attempt), 0) + 1
    for task_id, board in AUDITS.items(state):
        task = tasks.require_task(state, task_id)
        if not is_live(board):
            continue
        if task.status not in LIVE_STATUSES or task.attempt != board.attempt:
            raise InvariantBroken(f"task {task_id.hex()} is {task.status}, its audits are {board.phase}")
        if (workers.locked(state, task.solver, task_id) > 0) == is_unstaked(state, task_id):
            raise InvariantBroken(f"task {task_id.hex()} is {task.status}, and its solver's lock does not say so")
        counted = open_disputes.get((task_id, board.attempt), 0)
        if (task.status == DISPUTED) != (board.disputes + board.contested > 0) or board.disputes != counted:
            raise InvariantBroken(f"task {task_id.hex()} is {task.status} and counts {board.disputes} disputes")
        for index, audit in enumerate(board.audits):
            _check_audit(state, task_id, audit)
            is_unscheduled = audit.deadline and (task_id, board.attempt, index, audit.status) not in scheduled
            # The beacon that these two wait for may take longer than the deadline at which it is first looked for.
            is_late = 0 < audit.deadline <= now and not is_behind and audit.status not in (ACCEPTED, SEALED)
            if is_unscheduled or is_late:
                raise InvariantBroken(f"audit {index} of task {task_id.hex()} is {audit.status} past its deadline")
        is_searching = board.phase == SEARCHING and not tasks.awaits_model(state, task_id)
        if is_searching and (task_id, board.attempt, board.since, SEARCHING) not in scheduled:
            raise InvariantBroken(f"nobody looks for the verifiers of task {task_id.hex()}")
        is_due = board.phase == HEARING or (is_doomed(state, task_id, task) and not awaits_verifier(board))
        if is_due and is_quiet(board) and (task_id, board.attempt, 0, QUIET) not in scheduled:
            raise InvariantBroken(f"nobody ends the disputes about task {task_id.hex()}, which are over")


def _check_audit(state: State, task_id: bytes, audit: Audit) -> None:
    at_work = audit.status in (*UNDECIDED, PASSED, CONFIRMED)
    may_be_unstaked = audit.status == PASSED and audit.proven and is_unstaked(state, task_id)
    if (workers.locked(state, audit.verifier, task_id) > 0) != at_work and not may_be_unstaked:
        raise InvariantBroken(f"{audit} of task {task_id.hex()} does not match the verifier's lock")
    if (audit.status == PASSED) != bool(audit.witness) and audit.status != REPLACED:
        raise InvariantBroken(f"{audit} of task {task_id.hex()} passed without a witness")
    if (audit.status in (DISPUTING, ACCUSING)) != (audit.status in UNDECIDED and audit.deadline == 0):
        raise InvariantBroken(f"{audit} of task {task_id.hex()} has no deadline")

"""The verifier: accepts audits with a committed secret, replays its segments, and defends its verdict.

``drawn -> accept -> (beacon) -> replay -> verdict``; after a *fail* it opens the dispute and plays it to the end, after
a *pass* it opens a witness, and at the end of the window the secret behind it (`witnesses`). Its secrets follow from
its key, the task and the attempt, so a restarted verifier knows them again and nobody else can. It also profiles
tolerant tasks before they are trained (`tolerant.profiling`), and answers demands for the states of its full audits.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, nullcontext
from functools import partial

from solvent.ml.workers.admission.declining import downloading_before, prepare_or_decline
from solvent.ml.workers.admission.demand_costs import are_demands_too_expensive
from solvent.ml.workers.admission.resting import plan_or_wake
from solvent.ml.workers.admission.resuming import reserve_disputes
from solvent.ml.workers.audit.replaying import ReplayedStates
from solvent.ml.workers.audit.withheld_checkpoints import (
    Demander,
    StateForged,
    StateMissing,
    ask_for_all,
    check_ciphertext,
    deliver,
)
from solvent.ml.workers.audit.witnesses import ShareWitness, Witness, forcing_secret, secret_of
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.duties import AUDIT_ACTIONS, Action, Duty, list_audit_duties, list_profile_duties
from solvent.ml.workers.inputs.kept_activations import KeptActivations
from solvent.ml.workers.inputs.private_tasks import blobs_of
from solvent.ml.workers.proved_task import ProvedTask, TaskEntry
from solvent.ml.workers.registration import Offer, pause, refresh_registration
from solvent.ml.workers.resources.limits import TaskRefused
from solvent.ml.workers.service.agenda import Assignments, Attempts, do_first, start_jobs
from solvent.ml.workers.service.jobs import Work
from solvent.ml.workers.service.open_disputes import list_open_disputes
from solvent.ml.workers.service.session import Session, read_audit, read_options
from solvent.ml.workers.service.strategy import HasStrategy, Strategy
from solvent.ml.workers.tolerant.challenges import challenge_magnitude
from solvent.ml.workers.tolerant.profiling import continue_profile
from solvent.reads.proven import read_task
from solvent.runtime.pallets import disputes, profiles, proofs, reports, system, tasks, workers
from solvent.runtime.pallets.jackpot import ROUNDS, Round, RoundKey
from solvent.runtime.pallets.profiles.storage import AT_WORK
from solvent.runtime.pallets.proofs import Audit, Board, Proof
from solvent.runtime.pallets.proofs.shares import count_shares
from solvent.runtime.pallets.proofs.storage import (
    ACCEPTED,
    ACCUSING,
    CALLED,
    DISPUTING,
    DRAWN,
    FAILED,
    OPENED,
    PASSED,
    REVEALING,
    SEALED,
    WINDOW,
)
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.duties import ACCEPT_AUDIT
from solvent.runtime.parameters import hour_blocks

ROLE = workers.VERIFIER
OWED = (ACCEPTED, OPENED, SEALED, CALLED, PASSED, FAILED, DISPUTING, ACCUSING)
"""Statuses of an audit that its verifier has accepted, and may still have to compute for."""
FINED_FOR = {
    DRAWN: "accept the audit of",
    OPENED: "give a verdict on",
    CALLED: "open the witness for",
    FAILED: "open its dispute about",
}
"""Status of an audit -> what a verifier is fined for missing, for the log."""


class Verifier(HasStrategy):
    """One verifier. Mutable: its auditor keeps task inputs and players."""

    def __init__(self, session: Session, offer: Offer, strategy: Strategy | None = None) -> None:
        self.session = session
        self.offer = offer
        self.auditor = Auditor(session)
        self.demander = Demander(session)
        self._checked_models: dict[bytes, int] = {}
        """Task -> the attempt whose placed model this verifier has checked."""
        self._deliveries: dict[bytes, dict[bytes, str]] = {}
        """Task -> the ``uploads`` of `deliver`."""
        self._drawn: dict[bytes, int] = {}
        """Task -> the attempt whose drawn segments have been logged and given disk space."""
        self.profiling = Auditor(session)
        """Measures tolerant tasks before they are trained."""
        self._attempts = Attempts()
        self._assignments = Assignments()
        self._urgent: set[bytes] = set()
        """The tasks in which other replays must give way (`_is_urgent`)."""
        self._too_large: dict[bytes, int] = {}
        """Task without a stake whose open share did not fit on the disk -> the clock height until which it rests."""
        self.strategy = strategy
        session.reservations.unload = self._unload

    def turn(self) -> bool:
        """Begin what is due for each of this worker's audits and profiles."""
        block = self.session.chain.head().number
        for task_id, height in list(self._too_large.items()):
            if self.session.wake_timer.has_reached(self.session.chain, height):
                del self._too_large[task_id]
        task_ids = refresh_registration(self.session, ROLE, self.offer, self._has_work)
        read = self.session.chain.read
        own_tasks: dict[bytes, Task] = {task_id: task for task_id in task_ids if (task := read(tasks.TASKS, task_id))}
        self._forget(self._attempts.update(own_tasks))
        self._assignments.update(filter(partial(read_audit, self.session), own_tasks), block)
        self.session.prefetch(
            profiles.PROFILES, (profiles.ProfileKey(task_id, self.session.account) for task_id in task_ids)
        )
        planned = plan_or_wake(self.session, ROLE, own_tasks, self._list_duties, self._perform)
        return start_jobs(self.session.jobs, planned)

    def _list_duties(self, entry: TaskEntry) -> Iterator[Duty]:
        """Reserve room for a profile or an audit that this worker owes, and yield its duties."""
        profile = self.session.chain.read(profiles.PROFILES, profiles.ProfileKey(entry.id, self.session.account))
        if profile is not None:
            if profile.status in AT_WORK and profile.status != profiles.DRAWN:
                self.profiling.resume(entry.id, entry.spec)
            yield from list_profile_duties(entry.task, profile)
        audit = read_audit(self.session, entry.id)
        if audit is None:
            return
        self.session.metrics.duties[entry.id] = FINED_FOR.get(audit.status, "")
        is_only_replaying = audit.status == OPENED and entry.task.status != tasks.TaskStatus.DISPUTED
        self.session.metrics.compute_deadlines[entry.id] = audit.deadline if is_only_replaying else 0
        if audit.status in OWED:
            self.auditor.resume(entry.id, entry.spec, len(audit.required))
        if audit.status in AUDIT_ACTIONS:
            is_urgent = self._is_urgent(entry.id, entry.task, audit)
            (self._urgent.add if is_urgent else self._urgent.discard)(entry.id)
            yield from list_audit_duties(entry.task, audit, is_urgent)

    def _perform(self, entry: TaskEntry, duty: Duty) -> bool:
        """Do a duty, unless the job before this one just did it. Return whether anything was done."""
        handlers = {"profile": self._profile, "audit": self._audit}
        return handlers[duty.action](entry.id, duty.status)

    def _audit(self, task_id: bytes, status: str) -> bool:
        task = read_task(self.session.chain, task_id)
        audit = read_audit(self.session, task_id)
        with self.session.reservations.working(task_id):
            if task is None or audit is None or audit.status != status:
                return False
            if status == DRAWN:  # accepting needs no proof
                self._accept_or_decline(task_id, task, audit)
                return True
            proof: Proof | None = self.session.chain.read(proofs.PROOFS, task_id)
            if proof is None or proof.attempt != task.attempt:
                return False
            return self._continue_audit(ProvedTask(task_id, task, proof), audit)

    def _continue_audit(self, proved: ProvedTask, audit: Audit) -> bool:
        handlers: dict[Action, Work] = {
            "give verdict": partial(self._give_verdict, proved, audit),
            "open dispute": partial(self._open_dispute, proved, audit),
            "open witness": partial(self._open_witness, proved, audit),
            "expose witness": partial(self._expose_witness, proved, audit),
            "challenge magnitude": partial(challenge_magnitude, self.auditor, proved),
            "dispute": partial(self.auditor.play, proved),
            "defend": partial(self._defend, proved),
            "deliver states": partial(self._deliver, proved),
            "restore states": partial(self._restore, proved, audit),
            "take share": partial(self._take_share, proved.id, proved.task, audit),
        }
        actions = {action: handlers[action] for action in AUDIT_ACTIONS[audit.status]}
        with downloading_before(self.session, audit.deadline) if audit.status == OPENED else nullcontext():
            return self.auditor.try_in_order(self.demander, proved, actions, partial(self._must_stop, proved.id))

    def _must_stop(self, task_id: bytes) -> bool:
        return task_id in self._urgent or self._assignments.is_lost(task_id)

    def _open_dispute(self, proved: ProvedTask, audit: Audit) -> bool:
        self.auditor.open_dispute(proved.id, audit.failed[0])
        return True

    def _forget(self, current_ids: set[bytes]) -> None:
        self.auditor.forget(current_ids)
        self.profiling.forget(current_ids)
        self._urgent &= current_ids
        for task_id in set(self._deliveries) - current_ids:
            self._deliveries.pop(task_id, None)
        for task_id in set(self._drawn) - current_ids:
            self._drawn.pop(task_id, None)
            self._checked_models.pop(task_id, None)

    def _is_urgent(self, task_id: bytes, task: Task, audit: Audit) -> bool:
        """Return whether it is this worker's turn in a dispute, or the time to expose a witness that it has at hand."""
        open_disputes = list_open_disputes(self.session, task_id) if task.status == tasks.TaskStatus.DISPUTED else ()
        if any(disputes.is_turn_of(dispute, self.session.account) for dispute in open_disputes):
            return True
        if self.session.chain.read(proofs.AUDITS, task_id).phase != REVEALING:
            return False
        proof: Proof = self.session.chain.read(proofs.PROOFS, task_id)
        return self.auditor.has_witness(ProvedTask(task_id, task, proof), audit)

    def _profile(self, task_id: bytes, stage: str) -> bool:
        with self.session.reservations.working(task_id):
            return continue_profile(self.profiling, task_id, stage)

    def _unload(self, task_id: bytes) -> bool:
        """Free a task's arrays, unless that would cost a dispute its replay."""
        auditors = self.auditor, self.profiling
        if any(auditor.is_playing(task_id) for auditor in auditors):
            return False
        for auditor in auditors:
            auditor.forget(self.session.reservations.held - {task_id})
        self.session.log.event("spilled", task=task_id.hex(), reason="an audit with a larger stake needs its memory")
        return True

    def leave(self) -> None:
        """Take no new audits. The current ones resume when the worker restarts."""
        pause(self.session, ROLE)

    def secret(self, task_id: bytes, attempt: int) -> bytes:
        """Return the draw secret for one audit."""
        return secret_of(self.session, task_id, attempt, b"")

    def _restore(self, proved: ProvedTask, audit: Audit) -> bool:
        """Get back one lost state or replay of an audit, before a deadline runs for it. Return whether there was one.
        Raises `StateMissing`."""

        def replay_again(segment: int) -> bool:
            if self.auditor.has_replayed(proved, segment):
                return False
            self.auditor.roots(proved, (segment,))
            return True

        witnessed = {SEALED: audit.segments, PASSED: self.auditor.list_checked(proved, audit)}.get(audit.status, ())
        states = {*(audit.failed or audit.segments), *(segment + 1 for segment in audit.reported)}
        replays = [partial(replay_again, segment) for segment in witnessed]
        downloads = [partial(self.auditor.secure_state, proved, segment) for segment in sorted(states)]
        return do_first([*replays, *downloads])

    def _accept_or_decline(self, task_id: bytes, task: Task, audit: Audit) -> None:
        prepare = partial(self._prepare, task_id, task)
        decline = proofs.Decline(task_id)
        if not prepare_or_decline(self.session, ACCEPT_AUDIT, audit.deadline, prepare, "proofs", decline):
            return
        commitment = proofs.draw_commitment(self.secret(task_id, task.attempt), self.session.account, task_id)
        forcing = forcing_secret(self.session, task_id, task.attempt)
        forcing_commitment = proofs.forcing_commitment(forcing, self.session.account, task_id)
        self.session.call("proofs", proofs.AcceptAudit(task_id, commitment, forcing_commitment))
        self.session.log.event("audit_accepted", task=task_id.hex(), commitment=commitment.hex())

    def _prepare(self, task_id: bytes, task: Task) -> None:
        task_inputs = self.auditor.inputs_of(task_id, task.spec)
        reserve_disputes(self.session, task_inputs)
        self.auditor.reserve_states(task_id, task.spec)
        task_inputs.reserve()

    def _defend(self, proved: ProvedTask) -> bool:
        """Move in the disputes about this verifier's reports and witness; returns whether it did."""
        return self.auditor.play(proved)

    def _deliver(self, proved: ProvedTask) -> bool:
        """Place the states of a full audit that are demanded of this verifier. Raises `StateMissing`."""
        if proved.task.status != tasks.TaskStatus.DISPUTED or not read_options(self.session, proved.id).full_audit:
            return False
        states = ReplayedStates(self.auditor, proved)
        uploads = self._deliveries.setdefault(proved.id, {})
        return deliver(self.session, blobs_of(self.session, proved.id), proved.id, proved.task, states, uploads)

    def _give_verdict(self, proved: ProvedTask, audit: Audit) -> bool:
        if self.demander.waits(proved.id):
            return False
        secret = self.secret(proved.id, proved.task.attempt)
        options = read_options(self.session, proved.id)
        segments = proofs.audit_segments(proved.spec, audit, secret, options)
        is_new = self._drawn.get(proved.id) != proved.task.attempt
        if is_new:
            if not audit.reported:
                self.session.log.event("audit_drawn", task=proved.id.hex(), segments=list(segments))
            self.auditor.reserve_states(proved.id, proved.spec, True, len(audit.required))
        self._drawn[proved.id] = proved.task.attempt
        self.session.prefetch(disputes.DEMANDS, (disputes.DemandKey(proved.id, segment) for segment in segments))
        is_tolerant = proved.spec.mode == tasks.TOLERANT
        # Of a tolerant task, only the initialisation is exact.
        exact_segments = [segment for segment in segments if segment == 0 or not is_tolerant]
        try:
            failed = self._find_failure(proved, exact_segments)
            if not failed and not self._check_model(proved, audit.deadline):
                return False
            if is_tolerant and not failed and self._report_next(proved, audit, secret, segments):
                return True
        except StateMissing as missing:
            if is_new and not options.full_audit:
                ask_for_all(self.session, proved.id, proved.spec, proved.proof, segments)
            return self.demander.request_state(proved.id, proved.task.attempt, secret, missing, audit.deadline)
        seals = () if failed else self._witness(proved, segments).seals()
        self.session.call("proofs", proofs.SubmitVerdict(proved.id, secret, failed, seals))
        verdict = "fail" if failed else "pass"
        self.session.log.event("verdict", task=proved.id.hex(), verdict=verdict, failed=list(failed))
        return True

    def _check_model(self, proved: ProvedTask, deadline: int) -> bool:
        """Raise `StateForged` if a private task's model was placed as a wrong ciphertext. It is downloaded once.

        Return whether the verdict may follow. A download that fails is tried again for half of the verdict's time.
        """
        if self._checked_models.get(proved.id) == proved.task.attempt:
            return True
        try:
            check_ciphertext(
                self.session, proved.id, proved.proof, self.auditor.inputs_of(proved.id, proved.spec).layout
            )
        except StateForged:
            raise
        except StateMissing as missing:  # a verifier cannot demand it, and the submitter still can object
            may_come = self.demander.may_come(proved.id, proved.task.attempt, missing, deadline)
            if may_come or self.session.clock() < deadline - proved.task.estimate.verdict_blocks // 2:
                return False
            self.session.log.warn("model_unchecked", task=proved.id.hex(), reason=missing.reason)
        self._checked_models[proved.id] = proved.task.attempt
        return True

    def _find_failure(self, proved: ProvedTask, segments: Sequence[int]) -> tuple[int, ...]:
        """Return the first segment whose exact replay differs, if any: one decides. The initialisation comes first,
        since it needs nothing that the solver could withhold. Raises `StateMissing`."""
        if read_options(self.session, proved.id).full_audit:
            return self._replay_forward(proved, segments)
        with self.auditor.side_by_side(proved, segments) as replays:
            for segment in segments:
                try:
                    replays.wait_for(segment)
                    holds = self.auditor.holds(proved, segment)
                except StateMissing:
                    can_derive = segment - 1 in segments
                    if not can_derive or not are_demands_too_expensive(self.session, proved.id, proved.task):
                        raise
                    replays.close()  # deriving needs the task's runner
                    self.auditor.derive_state(proved, segment)
                    holds = self.auditor.holds(proved, segment)
                if not holds:
                    return (segment,)
        return ()

    def _replay_forward(self, proved: ProvedTask, segments: Sequence[int]) -> tuple[int, ...]:
        """Return the first false segment of a full audit, if any. Each starts from this verifier's own result, which it
        keeps for disputes. Only a share that begins in the middle needs a state of the solver's, and may raise
        `StateMissing`."""
        with closing(KeptActivations(self.session, self.auditor.inputs_of(proved.id, proved.spec))) as activations:
            for segment in segments:
                try:
                    holds = self.auditor.holds_forward(proved, segment, activations)
                except StateMissing:
                    if segment - 1 not in segments:
                        raise
                    self.auditor.recompute_state(proved, segment)  # its own file is lost or damaged
                    holds = self.auditor.holds_forward(proved, segment, activations)
                if not holds:
                    return (segment,)
        return ()

    def _report_next(self, proved: ProvedTask, audit: Audit, secret: bytes, segments: Sequence[int]) -> bool:
        """Report on the next segment of a tolerant task, and return whether there was one. Raises `StateMissing`."""
        unreported = [segment for segment in segments if segment != 0 and segment not in audit.reported]
        if not unreported:
            return False
        self.session.call("reports", self._build_report(proved, audit, unreported, secret))
        self.session.log.event("reported", task=proved.id.hex(), segment=unreported[0])
        return True

    def _build_report(
        self, proved: ProvedTask, audit: Audit, unreported: Sequence[int], secret: bytes
    ) -> reports.Submit:
        """Return the report on the first of the ``unreported`` segments."""
        self.auditor.reporter.measure_side_by_side(proved, audit, unreported)
        return self.auditor.reporter.build_report(proved, audit, unreported[0], secret)

    def _witness(self, proved: ProvedTask, segments: Sequence[int]) -> Witness:
        """Return the witness of this worker's replay."""
        roots = self._roots(proved, segments)
        if read_options(self.session, proved.id).full_audit:
            return ShareWitness(self.session, proved.id, proved.task.attempt, roots, proved.spec, segments)
        return Witness(self.session, proved.id, proved.task.attempt, roots)

    def _roots(self, proved: ProvedTask, segments: Sequence[int]) -> Sequence[bytes]:
        return self.auditor.roots(proved, segments)

    def _has_work(self, task_id: bytes) -> bool:
        """Return whether a resting task should wake, to challenge a magnitude or to take a share of its full audit."""
        task = self.session.chain.read(tasks.TASKS, task_id)
        audit = read_audit(self.session, task_id)
        if task is None or audit is None:
            return False
        is_in_window = self.session.chain.read(proofs.AUDITS, task_id).phase == WINDOW
        if is_in_window and self.auditor.magnitude_checker.find(task_id, task.attempt) is not None:
            return True
        return task_id not in self._too_large and bool(self._find_share(task_id, task, audit))

    def _find_share(self, task_id: bytes, task: Task, audit: Audit) -> Sequence[int]:
        """Return the segments of a share for which no verifier was found, if bond and terms allow taking it."""
        read = self.session.chain.read
        account = self.session.account
        board: Board | None = read(proofs.AUDITS, task_id)
        if board is None or not proofs.is_share_offered(board) or not read_options(self.session, task_id).full_audit:
            return ()
        shares = proofs.list_open_shares(task.spec, board)
        audit_index = proofs.find_audit(board, account) or 0
        if not shares or read(ROUNDS, RoundKey(task_id, board.attempt, audit_index)) is not None:
            return ()
        worker = read(workers.WORKERS, (account, ROLE))
        lock = read(workers.LOCKS, (account, task_id))
        staked = lock.amount if lock else 0  # after a week it has none, and locks that of every share again
        stake = (staked or task.estimate.verifier_lock * count_shares(task.spec, audit)) + task.estimate.verifier_lock
        extra_stake = stake - staked
        max_stake = self.offer.max_stake
        if worker.bond - worker.locked < extra_stake:
            return ()
        if max_stake is not None and stake > max_stake:
            return ()
        return shares[0]

    def _take_share(self, task_id: bytes, task: Task, audit: Audit) -> bool:
        """Take over an open share of a full audit, if the disk allows it."""
        share = self._find_share(task_id, task, audit)
        if not share:
            return False
        account = self.session.account
        segment_count = len(audit.required) + len(share)
        try:
            self.auditor.reserve_states(task_id, task.spec, least=segment_count)
        except TaskRefused:
            read = self.session.chain.read
            if read(workers.LOCKS, (account, task_id)) is None:
                self._too_large[task_id] = read(system.CLOCK) + hour_blocks(read(system.PARAMETERS))
            return False
        forcing = forcing_secret(self.session, task_id, task.attempt, segment_count)
        self.session.call("proofs", proofs.TakeShare(task_id, proofs.forcing_commitment(forcing, account, task_id)))
        self._drawn.pop(task_id, None)
        self.session.log.event("share_taken", task=task_id.hex(), segments=list(share))
        return True

    def _choose_witness(self, witness: Witness, audit: Audit) -> bytes:
        return witness.false if witness.is_forced(audit) else witness.true

    def _open_witness(self, proved: ProvedTask, audit: Audit) -> bool:
        """Open the witness that the beacon and the secret demand."""
        witness = self._witness(proved, audit.segments)
        shown = self._choose_witness(witness, audit)
        self.session.call("proofs", witness.open(shown, self.auditor.list_checked(proved, audit)))
        self.session.log.event("witness_opened", task=proved.id.hex(), witness=shown.hex())
        return True

    def _expose_witness(self, proved: ProvedTask, audit: Audit) -> bool:
        """Once the window is over, open the forcing secret and the other witness."""
        board: Board | None = self.session.chain.read(proofs.AUDITS, proved.id)
        if board is None or board.phase != REVEALING or audit.proven:
            return False
        audit_index = proofs.find_audit(board, audit.verifier)
        jackpot_round: Round | None = self.session.chain.read(
            ROUNDS, RoundKey(proved.id, board.attempt, audit_index or 0)
        )
        if jackpot_round is not None and jackpot_round.exposed:
            return False
        checked = self.auditor.list_checked(proved, audit)
        exposed = self._witness(proved, checked).expose(audit, checked)
        self.session.call("jackpot", exposed)
        is_forced = audit.witness != proofs.witness_root(audit.verifier, exposed.roots)
        self.session.log.event("witness_exposed", task=proved.id.hex(), forced=is_forced)
        return True

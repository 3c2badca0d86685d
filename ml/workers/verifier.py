"""The verifier: accepts audits with a committed secret, replays the drawn segments, and defends its verdict.

``drawn -> accept -> (beacon) -> replay -> verdict``; after a *fail* it opens the dispute and plays it to the end, after
a *pass* it opens a witness, and at the end of the window the secret behind it (`witnessing`). Its secrets follow from
its key, the task and the attempt, so a restarted verifier knows them again and nobody else can. It also profiles
tolerant tasks before they are trained (`vetting`).
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from itertools import islice

from solvent.ml.workers.audit.auditing import Auditor
from solvent.ml.workers.audit.challenging import commit_challenge, reveal_challenges
from solvent.ml.workers.audit.vetting import continue_profile, profile_stage
from solvent.ml.workers.audit.withheld import Demander, StateMissing, ask_for_all
from solvent.ml.workers.audit.witnessing import ShareWitness, Witness, forcing_secret
from solvent.ml.workers.common.declining import downloading_before, prepare_or_decline
from solvent.ml.workers.common.limits import TaskRefused
from solvent.ml.workers.common.session import Session, read_options
from solvent.ml.workers.common.strategy import HasStrategy, Strategy
from solvent.ml.workers.registration import Offer, attend, pause
from solvent.pacing import due_at
from solvent.runtime.pallets import disputes, profiles, proofs, reports, tasks, workers
from solvent.runtime.pallets.jackpot import ROUNDS, Round, RoundKey
from solvent.runtime.pallets.proofs import Audit, Board, Proof
from solvent.runtime.pallets.proofs.storage import (
    ACCUSING,
    CALLED,
    DISPUTING,
    DRAWN,
    FAILED,
    OPENED,
    PASSED,
    REPLACED,
    REVEALING,
    WINDOW,
)
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.duties import ACCEPT_AUDIT
from solvent.runtime.trees import hash_tagged

ROLE = workers.VERIFIER
DUE = (DRAWN, OPENED, CALLED, PASSED, FAILED, DISPUTING, ACCUSING)
"""Statuses of an audit in which something may be asked of its verifier."""
DUTIES = {DRAWN: "accept the audit of", OPENED: "give a verdict on", CALLED: "open the witness for"}
"""Status of an audit -> what a verifier is fined for missing, for the log."""


class Verifier(HasStrategy):
    """One verifier. Mutable: its auditor keeps materials and players."""

    def __init__(self, session: Session, offer: Offer, strategy: Strategy | None = None) -> None:
        self.session = session
        self.offer = offer
        self.auditor = Auditor(session)
        self.demander = Demander(session)
        self._drawn: dict[bytes, int] = {}
        """Task -> the attempt at it whose drawn segments have been looked at."""
        self.profiling = Auditor(session)
        """Measures tolerant tasks before they are trained."""
        self.strategy = strategy
        session.room.unload = self._unload

    def turn(self) -> bool:
        """Begin what is due for each of this worker's audits and profiles."""
        names = attend(self.session, ROLE, self.offer)
        self.auditor.forget(set(names))
        self._drawn = {name: attempt for name, attempt in self._drawn.items() if name in names}
        self.profiling.forget(set(names))
        self.session.prefetch(profiles.PROFILES, (profiles.ProfileKey(name, self.session.account) for name in names))
        audits = {name: self._audit(name) for name in names}
        deadlines = {name: self._deadline_of(name, audit) for name, audit in audits.items()}
        for name in sorted(names, key=deadlines.__getitem__):
            with due_at(deadlines[name]):
                if self._begin(name, audits[name]):
                    return True
        return False

    def _deadline_of(self, name: bytes, audit: Audit | None) -> int:
        """Return the clock height by which this worker must act on a task; disputes come before everything."""
        if audit is not None:
            return -1 if audit.status in (DISPUTING, ACCUSING) else audit.deadline
        profile = self.session.chain.read(profiles.PROFILES, profiles.ProfileKey(name, self.session.account))
        return 0 if profile is None else int(profile.deadline)

    def _begin(self, name: bytes, audit: Audit | None) -> bool:
        """Start what is due for one task, and return whether something was already done."""
        stage = profile_stage(self.session, name)
        work = partial(self._profile, name, stage)
        if stage and self.session.jobs.run(name, work, stage == profiles.OPENED and self._may_queue(name)):
            return True
        status = audit.status if audit else ""
        if status:
            self.session.figures.duties[name] = DUTIES.get(status, "")
        heavy = status == OPENED and self._may_queue(name, audit)
        return status in DUE and self.session.jobs.run(name, partial(self._work, name, status), heavy)

    def _may_queue(self, name: bytes, audit: Audit | None = None) -> bool:
        """Return whether an audit, or else this worker's profile of the task, may still wait for other jobs."""
        read = self.session.chain.read
        job = audit or read(profiles.PROFILES, profiles.ProfileKey(name, self.session.account))
        task: Task | None = read(tasks.TASKS, name)
        return job is None or task is None or self.session.may_queue(job.deadline, task.estimate.verdict_blocks)

    def _profile(self, name: bytes, stage: str) -> bool:
        with self.session.room.working(name):
            return continue_profile(self.profiling, name, stage)

    def _unload(self, name: bytes) -> bool:
        """Free a task's arrays, unless that would cost a dispute its replay."""
        auditors = self.auditor, self.profiling
        if any(auditor.is_playing(name) for auditor in auditors):
            return False
        for auditor in auditors:
            auditor.forget(self.session.room.held - {name})
        self.session.journal.event("spilled", task=name.hex(), reason="an audit with a larger stake needs its memory")
        return True

    def _work(self, name: bytes, status: str) -> bool:
        """Do what an audit asks of its verifier, unless the job before this one just did it."""
        task: Task | None = self.session.chain.read(tasks.TASKS, name)
        audit = self._audit(name)
        with self.session.room.working(name):
            return task is not None and audit is not None and audit.status == status and self._act(name, task, audit)

    def leave(self) -> None:
        """Take no new audits. The current ones resume when the worker restarts."""
        pause(self.session, ROLE)

    def secret(self, name: bytes, attempt: int) -> bytes:
        """Return the draw secret for one audit."""
        return hash_tagged(b"solvent:secret", self.session.seed + name + attempt.to_bytes(4, "big"))

    def _audit(self, name: bytes) -> Audit | None:
        """Return this worker's audit of the task's latest proof."""
        board: Board | None = self.session.chain.read(proofs.AUDITS, name)
        mine = [audit for audit in board.audits if audit.verifier == self.session.account] if board else []
        return next((audit for audit in reversed(mine) if audit.status != REPLACED), None)

    def _act(self, name: bytes, task: Task, audit: Audit) -> bool:
        secret = self.secret(name, task.attempt)
        if audit.status == DRAWN:
            fetch, decline = partial(self._prepare, name, task), proofs.Decline(name)
            if not prepare_or_decline(self.session, ACCEPT_AUDIT, audit.deadline, fetch, "proofs", decline):
                return True
            commitment = proofs.draw_commitment(secret, self.session.account, name)
            forcing = forcing_secret(self.session, name, task.attempt)
            forcing = proofs.forcing_commitment(forcing, self.session.account, name)
            self.session.call("proofs", proofs.AcceptAudit(name, commitment, forcing))
            self.session.journal.event("audit_accepted", task=name.hex(), commitment=commitment.hex())
            return True
        proof: Proof | None = self.session.chain.read(proofs.PROOFS, name)
        if proof is None or proof.attempt != task.attempt:
            return False
        if audit.reported and self._defend(name, task, proof):
            return True
        if audit.status == OPENED:
            with downloading_before(self.session, audit.deadline):
                return self._give_verdict(name, task, proof, audit, secret)
        if audit.status == CALLED:
            return self._open_witness(name, task, proof, audit)
        if audit.status == PASSED:
            if self._expose(name, task, proof, audit) or self._object(name, task):
                return True
            return self._defend(name, task, proof) or self._take_share(name, task, audit)
        if audit.status == FAILED:
            self.auditor.open_dispute(name, audit.failed[0])
            return True
        return audit.status in (DISPUTING, ACCUSING) and self.auditor.play(name, task.spec, proof)

    def _prepare(self, name: bytes, task: Task) -> None:
        self.auditor.reserve_states(name, task.spec)
        self.auditor.materials_of(name, task.spec).reserve()

    def _defend(self, name: bytes, task: Task, proof: Proof) -> bool:
        """Move in the disputes about this verifier's reports and witness; returns whether it did."""
        return self.auditor.play(name, task.spec, proof)

    def _give_verdict(self, name: bytes, task: Task, proof: Proof, audit: Audit, secret: bytes) -> bool:
        if self.demander.waits(name):
            return False
        segments = proofs.audit_segments(task.spec, audit, secret, read_options(self.session, name))
        is_new = self._drawn.get(name) != task.attempt
        if is_new and not audit.reported:
            self.session.journal.event("audit_drawn", task=name.hex(), segments=list(segments))
        if is_new:
            self.auditor.reserve_states(name, task.spec, True, len(audit.required))  # a restart forgets reservations
        self._drawn[name] = task.attempt
        self.session.prefetch(disputes.DEMANDS, (disputes.DemandKey(name, one) for one in segments))
        is_tolerant = task.spec.mode == tasks.TOLERANT
        try:
            failed = self._find_failure(name, task, proof, [one for one in segments if one == 0 or not is_tolerant])
            if is_tolerant and not failed and self._report(name, task, proof, audit, secret, segments):
                return True
        except StateMissing as missing:
            if is_new:
                ask_for_all(self.session, name, task.spec, proof, segments)
            return self.demander.see_to(name, task.attempt, secret, missing, audit.deadline)
        seals = () if failed else self._witness(name, task, proof, segments).seals()
        self.session.call("proofs", proofs.SubmitVerdict(name, secret, failed, seals))
        verdict = "fail" if failed else "pass"
        self.session.journal.event("verdict", task=name.hex(), verdict=verdict, failed=list(failed))
        return True

    def _find_failure(self, name: bytes, task: Task, proof: Proof, segments: Sequence[int]) -> tuple[int, ...]:
        """Return the first segment whose exact replay differs, if any: one decides. The initialisation comes first,
        since it needs nothing that the solver could withhold. Raises `StateMissing`."""
        return tuple(islice((one for one in segments if not self.auditor.holds(name, task.spec, proof, one)), 1))

    def _report(
        self, name: bytes, task: Task, proof: Proof, audit: Audit, secret: bytes, segments: Sequence[int]
    ) -> bool:
        """Report on the next segment of a tolerant task, and return whether there was one. Raises `StateMissing`."""
        segment = next((one for one in segments if one and one not in audit.reported), 0)
        if not segment:
            return False
        self.session.call("reports", self._build_report(name, task, proof, audit, segment, secret))
        self.session.journal.event("reported", task=name.hex(), segment=segment)
        return True

    def _build_report(
        self, name: bytes, task: Task, proof: Proof, audit: Audit, segment: int, secret: bytes
    ) -> reports.Submit:
        return self.auditor.reporter.build_report(name, task.spec, proof, audit, segment, secret)

    def _witness(self, name: bytes, task: Task, proof: Proof, segments: Sequence[int]) -> Witness:
        """Return the witness of this worker's replay."""
        replayed = self.session, name, task.attempt, self._roots(name, task, proof, segments)
        is_full = read_options(self.session, name).full_audit
        return ShareWitness(*replayed, task.spec, segments) if is_full else Witness(*replayed)

    def _roots(self, name: bytes, task: Task, proof: Proof, segments: Sequence[int]) -> Sequence[bytes]:
        return self.auditor.roots(name, task.spec, proof, segments)

    def _checked(self, name: bytes, task: Task, audit: Audit) -> tuple[int, ...]:
        return proofs.checked_segments(task.spec, read_options(self.session, name), audit)

    def _take_share(self, name: bytes, task: Task, audit: Audit) -> bool:
        """Take over a share of a full audit for which no verifier was found, if bond, terms and disk allow it."""
        read, me = self.session.chain.read, self.session.account
        board: Board | None = read(proofs.AUDITS, name)
        if board is None or not proofs.is_share_offered(board) or not read_options(self.session, name).full_audit:
            return False
        shares, place = proofs.list_open_shares(task.spec, board), proofs.find_audit(board, me) or 0
        if not shares or read(ROUNDS, RoundKey(name, board.attempt, place)) is not None:
            return False
        worker, more = read(workers.WORKERS, (me, ROLE)), task.estimate.verifier_lock
        stake, most = read(workers.LOCKS, (me, name)).amount + more, self.offer.max_stake
        if worker.bond - worker.locked < more or (most is not None and stake > most):
            return False
        segments = len(audit.required) + len(shares[0])
        try:
            self.auditor.reserve_states(name, task.spec, least=segments)
        except TaskRefused:
            return False
        forcing = proofs.forcing_commitment(forcing_secret(self.session, name, task.attempt, segments), me, name)
        self.session.call("proofs", proofs.TakeShare(name, forcing))
        self._drawn.pop(name, None)
        self.session.journal.event("share_taken", task=name.hex(), segments=list(shares[0]))
        return True

    def _choose_witness(self, witness: Witness, audit: Audit) -> bytes:
        return witness.false if witness.is_forced(audit) else witness.true

    def _open_witness(self, name: bytes, task: Task, proof: Proof, audit: Audit) -> bool:
        """Open the witness that the beacon and the secret demand."""
        witness = self._witness(name, task, proof, audit.segments)
        shown = self._choose_witness(witness, audit)
        self.session.call("proofs", witness.open(shown, self._checked(name, task, audit)))
        self.session.journal.event("witness_opened", task=name.hex(), witness=shown.hex())
        return True

    def _object(self, name: bytes, task: Task) -> bool:
        """Challenge a segment's magnitude that this verifier has found to be wrong."""
        board: Board | None = self.session.chain.read(proofs.AUDITS, name)
        misstated = self.auditor.surveyor.find(name, task.attempt)
        if misstated is None or board is None:
            return False
        if board.phase == WINDOW and self.auditor.notebook.read(name, f"objected-{task.attempt}") is None:
            commit_challenge(self.session, name, task.attempt, misstated.segment)
            self.auditor.notebook.write(name, f"objected-{task.attempt}", b"")
            return True
        return board.commitments > 0 and reveal_challenges(self.session, name, task, board, misstated)

    def _expose(self, name: bytes, task: Task, proof: Proof, audit: Audit) -> bool:
        """Once the window is over, open the forcing secret and the other witness."""
        board: Board | None = self.session.chain.read(proofs.AUDITS, name)
        if board is None or board.phase != REVEALING or audit.proven:
            return False
        place = proofs.find_audit(board, audit.verifier)
        found: Round | None = self.session.chain.read(ROUNDS, RoundKey(name, board.attempt, place or 0))
        if found is not None and found.exposed:
            return False
        witness = self._witness(name, task, proof, audit.segments)
        exposed = witness.expose(audit, self._checked(name, task, audit))
        self.session.call("jackpot", exposed)
        is_forced = audit.witness != proofs.witness_root(audit.verifier, exposed.roots)
        self.session.journal.event("witness_exposed", task=name.hex(), forced=is_forced)
        return True

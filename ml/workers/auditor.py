"""Replaying segments of other people's proofs, and disputing those that differ, for verifiers and whistleblowers."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from solvent.ml.dispute import Challenger, Defender
from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.workers.admission.resuming import reserve_disputes
from solvent.ml.workers.audit.commit_reveal import Misstated, contest_passes, list_challenged_segments
from solvent.ml.workers.audit.dispute_loop import play_disputes
from solvent.ml.workers.audit.players import Players
from solvent.ml.workers.audit.replaying import Replayer, RunnerOf, honest_runner
from solvent.ml.workers.audit.withheld_checkpoints import Demander, StateMissing
from solvent.ml.workers.duties import INTERRUPTIBLE, RECOVERS_STATES, Action
from solvent.ml.workers.proved_task import ProvedTask, TaskEntry
from solvent.ml.workers.resources.limits import TooSlow
from solvent.ml.workers.service.agenda import do_first, do_unless
from solvent.ml.workers.service.jobs import Work
from solvent.ml.workers.service.session import Session, read_options
from solvent.ml.workers.tolerant.magnitude_checks import MagnitudeChecker
from solvent.ml.workers.tolerant.noise_profiles import Profiler
from solvent.ml.workers.tolerant.reports import Reporter
from solvent.runtime.codec import encode
from solvent.runtime.dispute.records import Game
from solvent.runtime.pallets import disputes
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.pallets.tasks import TOLERANT, TaskSpec
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.job import Job

TOO_SLOW = "too-slow"
"""The note that a task is skipped, because its recomputation is slower than the chain assumes."""


class Auditor(Replayer):
    """Replays segments, measures tolerant ones, and plays this account's side of disputes. Mutable: it keeps players,
    which can be rebuilt."""

    def __init__(self, session: Session, runner_of: RunnerOf = honest_runner) -> None:
        super().__init__(session, runner_of)
        self.magnitude_checker = MagnitudeChecker(self)
        self.reporter = Reporter(self, self.magnitude_checker)
        self.profiler = Profiler(self, self.reporter)
        self.players = Players(session)

    def can_challenge(self, task_id: bytes, spec: TaskSpec) -> bool:
        """Reserve memory for a task's disputes. Return False, and log once, if it is `TooSlow`. Raises `NoRoom`."""
        options = read_options(self.session, task_id)  # the task's id does not cover them
        note = f"{TOO_SLOW}-{options.recompute:d}"
        if self.result_cache.read(task_id, note) is not None:
            return False
        try:
            reserve_disputes(self.session, self.inputs_of(task_id, spec))
        except TooSlow as error:
            self.session.log.warn("task_skipped", task=task_id.hex(), reason=str(error))
            self.result_cache.write(task_id, note, b"")
            return False
        return True

    def open_dispute(self, task_id: bytes, segment: int) -> None:
        """Open a dispute without a commitment: after one's own failing verdict, or as the submitter."""
        self.session.call("disputes", disputes.Open(task_id, segment))
        self.session.log.event("dispute_opened", task=task_id.hex(), segment=segment)

    def play(self, entry: TaskEntry) -> bool:
        """Make this account's moves in a task's disputes, and return whether anything was done.

        They are about the proof and its witnesses, or about the profile before there is a proof. A dispute with the
        solver is first extended to the verifiers that passed its segment.
        """
        contest = partial(contest_passes, self.session, self.result_cache, entry.id, entry.spec)
        move = partial(play_disputes, self.session, entry.id, partial(self.player, entry))
        return do_first([contest, move]) if isinstance(entry, ProvedTask) else move()

    def try_in_order(
        self, demander: Demander, proved: ProvedTask, actions: Mapping[Action, Work], must_stop: Callable[[], bool]
    ) -> bool:
        """Try actions until one does something, and return whether one did. Replays end if they ``must_stop``."""

        def attempt(action: Action, work: Work) -> bool:
            if action in RECOVERS_STATES:
                work = partial(self._recovering, demander, proved, work)
            return do_unless(must_stop, work) if action in INTERRUPTIBLE else work()

        return do_first(partial(attempt, action, work) for action, work in actions.items())

    def _recovering(self, demander: Demander, proved: ProvedTask, duty: Work) -> bool:
        """Do a duty for which no state can be demanded any more. If one is missing, give its solver the time to upload
        it, and then recompute it. Return whether anything was done."""
        try:
            return duty()
        except StateMissing as missing:
            if demander.may_come(proved.id, proved.proof.attempt, missing, deadline=0):
                return False
            segment = missing.segment
        self.recompute_state(proved, segment)
        return True

    def recall_misstated(self, proved: ProvedTask) -> Misstated | None:
        """Return the wrong magnitude that this account has found. If only its commitment is left of that, measure the
        segment again. Raises `StateMissing`."""
        checker = self.magnitude_checker
        if proved.spec.mode == TOLERANT and checker.find(proved.id, proved.proof.attempt) is None:
            for segment in filter(None, list_challenged_segments(self.session, proved.id, proved.spec)):
                start = self.state_before(proved, segment)
                end = self.state_before(proved, segment + 1)
                checker.check(proved, segment, start, end)
        return checker.find(proved.id, proved.proof.attempt)

    def is_playing(self, task_id: bytes) -> bool:
        """Return whether a dispute about the task has begun here."""
        return self.players.is_playing(task_id)

    def forget(self, task_ids: set[bytes]) -> None:
        """Drop the cached data of all tasks except these."""
        super().forget(task_ids)
        self.players.forget(task_ids)
        self.reporter.forget(task_ids)
        self.magnitude_checker.forget(task_ids)

    def player(self, entry: TaskEntry, dispute: Dispute, game: Game) -> Challenger | Defender:
        """Return the player for this account's side of a dispute."""
        side = Defender if dispute.defender == self.session.account else Challenger
        key = (hash_tagged(b"solvent:claim", encode(game.claim)), side.__name__)
        job = game.claim.job
        return self.players.activate(entry.id, key, lambda: side(self._tracer(entry, dispute, job)))

    def _tracer(self, entry: TaskEntry, dispute: Dispute, job: Job) -> ExecutorTracer:
        if dispute.kind == disputes.PROFILE:
            return self.profiler.tracer(entry.id, entry.spec, dispute, job)
        assert isinstance(entry, ProvedTask)
        if dispute.kind == disputes.REPORT:
            return self.reporter.tracer(entry, dispute, job)
        if dispute.kind == disputes.MAGNITUDE:
            return self.magnitude_checker.tracer(entry, dispute.segment, job)
        start = self.state_before(entry, dispute.segment)
        return ExecutorTracer(self.runner(entry.id, entry.spec, dispute.segment), job, start)

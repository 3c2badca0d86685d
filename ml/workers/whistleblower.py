"""The whistleblower: replays the segments that verifiers passed, and disputes the false ones.

It visits tasks in their challenge window, in its own order, and replays the audited segments and some others. It
commits to a challenge in the window, and reveals it afterwards. It needs no registration: the bond of a dispute is all
that it stakes. It also checks verifiers' profiles of tolerant tasks. It joins and leaves by its own estimate of income
(`expected_reward`), and logs why. It logs its earnings from a task when the task leaves its solver.

It demands only the states of audited segments, which cost it only transaction fees. In a full audit those are the
sample's, and the verifier owes them. It skips any other state that the solver does not serve.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from solvent.ml.workers.admission.declining import downloading_before
from solvent.ml.workers.audit.commit_reveal import (
    commit_challenge,
    has_challenges,
    list_challenged_segments,
    reveal_challenges,
)
from solvent.ml.workers.audit.jackpot_bets import Bettor
from solvent.ml.workers.audit.result_cache import ResultCache, finished_note, proof_note
from solvent.ml.workers.audit.withheld_checkpoints import Demander, StateForged, StateMissing
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.duties import Action, Duty, list_profile_checks, list_recheck_actions, list_recheck_duties
from solvent.ml.workers.expected_reward import History, Records, estimate_income
from solvent.ml.workers.inputs.private_tasks import can_read, find_readers
from solvent.ml.workers.outage.finishing import is_finishing
from solvent.ml.workers.proved_task import ProvedTask, TaskEntry
from solvent.ml.workers.registration import report_end
from solvent.ml.workers.service.agenda import Attempts, do_unless, plan_jobs, start_jobs
from solvent.ml.workers.service.jobs import ThreadedJobs, Work
from solvent.ml.workers.service.session import HasLeft, Session, is_owed_by_verifiers, read_options
from solvent.ml.workers.service.strategy import HasStrategy, Strategy
from solvent.ml.workers.tolerant.challenges import check_reports
from solvent.ml.workers.tolerant.profiling import is_profile_in_window, question_profile
from solvent.reads.proven import read_task
from solvent.runtime.pallets import profiles, proofs, system, tasks, workers
from solvent.runtime.pallets.proofs import Board, Proof
from solvent.runtime.pallets.proofs.board import LIVE_STATUSES, is_quiet
from solvent.runtime.pallets.proofs.rewards import compute_winner_share
from solvent.runtime.pallets.proofs.storage import PASSED, REVEALING, WINDOW
from solvent.runtime.pallets.tasks import Task, first_segment, segment_count
from solvent.runtime.pallets.tasks.speed import speed_in_gas
from solvent.runtime.pallets.tasks.storage import LIVE, PROFILING
from solvent.runtime.random_draws import derive_number
from solvent.runtime.trees import hash_tagged

FINISHING_SECONDS = 2.0
"""How often a whistleblower that was told to finish looks whether its jobs have ended."""


class Whistleblower(HasStrategy):
    """One whistleblower. Mutable: it notes which proofs it has checked."""

    def __init__(
        self,
        session: Session,
        extra_segments: int = 1,
        price: int = 1,
        strategy: Strategy | None = None,
        private: bool = True,
        speed: int = 0,
    ) -> None:
        self.session = session
        self.extra_segments = extra_segments
        self.price = price
        """This worker's cost per unit of gas. It checks only what is expected to earn more."""
        self.private = private
        """Whether it checks other accounts' private tasks that name it."""
        self.speed = speed
        """Scalar operations per second. It skips tasks that ask for more, whose disputes would be too fast."""
        self._last_check_paid: bool | None = None
        """Whether the latest proof was worth checking; only changes are logged."""
        self._records = Records()
        self._history = History(session.chain)
        self.auditor = Auditor(session)
        self.demander = Demander(session)
        self.result_cache = ResultCache(session.folder)
        self.bettor = Bettor(session, self.auditor)
        self._attempts = Attempts()
        self._is_resumed: dict[bytes, bool] = {}
        """Task -> whether an earlier process has left a challenge or a bet in it."""
        self._in_window: set[bytes] = set()
        """The tasks whose proof or profile can still be challenged. A check of any other stops."""
        self.strategy = strategy

    def turn(self) -> bool:
        """Begin to check proofs, and to move in disputes."""
        jobs = self.session.jobs
        was_busy = isinstance(jobs, ThreadedJobs) and jobs.is_busy  # a job may place a bond until it ends
        listed, self._records = self._history.read()
        live = {task_id: task for task_id, task in listed.items() if task.status in LIVE}
        for task_id in self.session.metrics.note_jobs({task_id for task_id, task in live.items() if task.solver}):
            report_end(self.session, task_id, had_job=False)
        if is_finishing(self.session.folder):
            live = {task_id: task for task_id, task in live.items() if self._has_bond(task_id, task)}
            if not live and not was_busy:
                raise HasLeft(f"{self.session.address} has no open challenge or bet, and makes no new ones")
            self.session.wake_timer.within(FINISHING_SECONDS)
        self._forget(self._attempts.update(live))
        self.session.hold(live)
        shuffled = dict(sorted(live.items(), key=self._order))
        return start_jobs(jobs, plan_jobs(self.session, shuffled, self._list_duties, self._perform))

    def _has_bond(self, task_id: bytes, task: Task) -> bool:
        """Return whether this account has an open challenge, dispute or bet in a task."""
        if task.status == PROFILING:
            return has_challenges(self.session, task_id)
        board: Board | None = self.session.chain.read(proofs.AUDITS, task_id) if task.status in LIVE_STATUSES else None
        return board is not None and self._is_involved(task_id, board)

    def _list_duties(self, entry: TaskEntry) -> list[Duty]:
        """Reserve room for a task in which an earlier process has left a stake, and return the task's duties."""
        task_id, task = entry.id, entry.task
        if task.status == PROFILING and not task.deadline:
            self._resume(entry, partial(has_challenges, self.session, task_id))
            is_in_window = self._note_window(task_id, is_profile_in_window(self.session, task_id))
            will_check = is_in_window and self._is_profile_worth_it(task_id, task) and self._has_agreed(task_id, task)
            return list_profile_checks(is_in_window, will_check)
        board: Board | None = self.session.chain.read(proofs.AUDITS, task_id) if task.status in LIVE_STATUSES else None
        if board is None:
            return []
        is_resumed = self._resume(entry, partial(self._is_involved, task_id, board))
        is_in_window = self._note_window(task_id, board.phase == WINDOW)
        return list_recheck_duties(board, may_replay=is_in_window and not is_resumed and self._may_check(task_id, task))

    def _perform(self, entry: TaskEntry, duty: Duty) -> bool:
        """Do a duty on the chain's present state. Return whether anything was done."""
        if duty.action == "dispute profile":
            return question_profile(self.auditor, entry.id, may_check=False)
        if duty.action == "check profile":
            check = partial(question_profile, self.auditor, entry.id, may_check=True)
            return do_unless(lambda: entry.id not in self._in_window, check)
        task = read_task(self.session.chain, entry.id)
        board: Board | None = self.session.chain.read(proofs.AUDITS, entry.id)
        proof: Proof | None = self.session.chain.read(proofs.PROOFS, entry.id)
        if task is None or board is None or proof is None or not proof.attempt == board.attempt == task.attempt:
            return False
        proved = ProvedTask(entry.id, task, proof)
        if duty.action == "reveal bets":
            return board.phase == REVEALING and self.bettor.act(proved, board)
        return self._recheck(proved, board)

    def _recheck(self, proved: ProvedTask, board: Board) -> bool:
        handlers: dict[Action, Work] = {
            "reveal challenges": partial(self._reveal, proved.id, proved.task, board),
            "dispute": partial(self.auditor.play, proved),
            "restore states": partial(self._secure_challenged, proved),
            "restore bets": partial(self.bettor.restore, proved, board),
            "check and bet": partial(self._check_and_bet, proved, board),
        }
        is_resumed = self._is_resumed.get(proved.id, False)
        is_challenger = is_resumed and board.phase == REVEALING and has_challenges(self.session, proved.id)
        actions = {action: handlers[action] for action in list_recheck_actions(board, is_resumed, is_challenger)}

        def has_window_closed() -> bool:
            return board.phase == WINDOW and proved.id not in self._in_window

        return self.auditor.try_in_order(self.demander, proved, actions, has_window_closed)

    def _note_window(self, task_id: bytes, is_open: bool) -> bool:
        """Tell the running jobs whether a task's challenge window is open, and return that."""
        (self._in_window.add if is_open else self._in_window.discard)(task_id)
        return is_open

    def _is_involved(self, task_id: bytes, board: Board) -> bool:
        is_challenger = not is_quiet(board) and has_challenges(self.session, task_id)
        return is_challenger or bool(self.bettor.list_bets(task_id, board))

    def _forget(self, current_ids: set[bytes]) -> None:
        self.auditor.forget(current_ids)
        self._in_window &= current_ids
        for task_id in self._is_resumed.keys() - current_ids:
            del self._is_resumed[task_id]

    def _resume(self, entry: TaskEntry, is_involved: Callable[[], bool]) -> bool:
        """Reserve room for a task if this account ``is_involved`` when it first sees it. Return whether it was."""
        if entry.id not in self._is_resumed:
            self._is_resumed[entry.id] = is_involved()
        if self._is_resumed[entry.id]:
            self.auditor.resume(entry.id, entry.spec)
        return self._is_resumed[entry.id]

    def _order(self, item: tuple[bytes, Task]) -> bytes:
        """Return a random order that only this account knows, so that no proof can hide behind others."""
        task_id, _ = item
        return hash_tagged(b"solvent:recheck", self.session.secret_key + b"order" + task_id)

    def leave(self) -> None:
        """Do nothing, since nobody waits for a whistleblower."""

    def _secure_challenged(self, proved: ProvedTask) -> bool:
        """Fetch the lost start of a segment that this account has challenged, and return whether there was one."""
        challenged = list_challenged_segments(self.session, proved.id, proved.spec)
        return any(self.auditor.secure_state(proved, segment) for segment in challenged)

    def _check_and_bet(self, proved: ProvedTask, board: Board) -> bool:
        """Do what is due in a challenge window, and return whether there was anything."""
        if not can_read(self.session, proved.id):
            return False
        if self._may_check(proved.id, proved.task) and self._is_worth_it(proved.id, proved.task, board):
            with downloading_before(self.session, board.window):
                if self.auditor.can_challenge(proved.id, proved.spec):
                    return self._check(proved, board)
        if self._has_checked(proved.id, proved.task) and self.bettor.act(proved, board):
            return True
        self._note_finished(proved.id, proved.task)
        return False

    def _note_finished(self, task_id: bytes, task: Task) -> None:
        """Tell a development node on the same disk that this worker needs no more of a challenge window."""
        note = finished_note(task)
        is_development_chain = self.session.chain.read(system.PARAMETERS).block.instant_finality
        if is_development_chain and self.result_cache.read(task_id, note) is None:
            self.result_cache.write(task_id, note, b"")

    def _reveal(self, task_id: bytes, task: Task, board: Board) -> bool:
        proof: Proof = self.session.chain.read(proofs.PROOFS, task_id)
        misstated = self.auditor.recall_misstated(ProvedTask(task_id, task, proof))
        return reveal_challenges(self.session, task_id, task, board, misstated)

    def _may_check(self, task_id: bytes, task: Task) -> bool:
        is_own_task = self.session.account in (task.solver, task.submitter)
        return not is_own_task and not self._has_checked(task_id, task) and self._has_agreed(task_id, task)

    def _has_agreed(self, task_id: bytes, task: Task) -> bool:
        """Return whether this worker's terms let it begin a check. It finishes its disputes in any case."""
        needed = read_options(self.session, task_id).minimum_speed
        if needed and needed > speed_in_gas(self.speed, self.session.chain.read(system.PARAMETERS).block):
            return False
        return self.private or task.submitter == self.session.account or find_readers(self.session, task_id) is None

    def _has_checked(self, task_id: bytes, task: Task) -> bool:
        proof: Proof | None = self.session.chain.read(proofs.PROOFS, task_id)
        return proof is not None and self.result_cache.read(task_id, proof_note("checked", proof)) is not None

    def _check(self, proved: ProvedTask, board: Board) -> bool:
        """Replay the audited segments of a proof and random others, and challenge the first that differs. Demand the
        states that its solver withholds, all at once. Return whether anything was done."""
        if self.demander.waits(proved.id):
            return False
        free_segments = proofs.list_audited_states(proved.spec, board, is_owed_by_verifiers(self.session, proved.id))

        def keep(segment: int) -> None:
            state = self.auditor.state_before(proved, segment)
            self.auditor.keep_state(proved, segment, state)

        is_tolerant = proved.spec.mode == tasks.TOLERANT
        segments_to_keep = free_segments
        if not is_tolerant:
            segments_to_keep = sorted(set(free_segments) & set(self._list_replayed(proved.id, proved.task, board)))
        missing = _collect_missing(keep, segments_to_keep)
        if not missing:
            missing = check_reports(self.auditor, proved, board) if is_tolerant else self._check_segments(proved, board)

        has_sent_call = False
        is_waiting = False
        for state in missing:
            if state.segment in free_segments or isinstance(state, StateForged):
                if self.demander.request_state(proved.id, proved.task.attempt, b"", state, board.window):
                    has_sent_call = True
                is_waiting = True
            elif self.demander.may_come(proved.id, proved.task.attempt, state, board.window):
                is_waiting = True
        if is_waiting:
            return has_sent_call
        if missing:
            self.session.log.warn("states_skipped", task=proved.id.hex(), segments=[state.segment for state in missing])
        self.result_cache.write(proved.id, proof_note("checked", proved.proof), b"")
        return True

    def _check_segments(self, proved: ProvedTask, board: Board) -> list[StateMissing]:
        """Replay segments of an exact task. Challenge the first that differs, or else return the missing states."""
        audited, segments = self._choose_segments(proved.id, proved.task, board)
        self.session.log.event("recheck", task=proved.id.hex(), audited=audited, segments=segments)
        wrong: list[int] = []

        def replay(segment: int) -> None:
            replays.wait_for(segment)
            if not self.auditor.holds(proved, segment):
                wrong.append(segment)

        with self.auditor.side_by_side(proved, segments) as replays:
            missing = _collect_missing(replay, segments)
        if wrong or not missing:
            self.session.log.event("finding", task=proved.id.hex(), segments=segments, wrong=wrong, confirmed=not wrong)
        if wrong:
            commit_challenge(self.session, proved.id, proved.task.attempt, wrong[0])
            return []
        return missing

    def _is_worth_it(self, task_id: bytes, task: Task, board: Board) -> bool:
        """Return whether checking a proof is expected to earn more than it costs, and log when that changes."""
        segments = self._list_replayed(task_id, task, board)
        record = self._records.of(task)
        rarity = self.session.chain.read(system.PARAMETERS).market.forced_rarity
        jackpots = sum(audit.jackpot for audit in board.audits if audit.status == PASSED) // (2 * rarity)
        operations = self.session.chain.read(tasks.SEGMENT_OPERATIONS, task_id)
        income = estimate_income(task, segments, record, self.price, jackpots, operations)
        if income.pays is not self._last_check_paid:
            self._last_check_paid = income.pays
            self.session.log.event(
                "joined" if income.pays else "left",
                task=task_id.hex(),
                mode=task.spec.mode,
                stood=record.stood,
                refuted=record.refuted,
                chance=round(income.chance, 6),
                reward=income.reward,
                jackpots=income.jackpots,
                expected=round(income.expected),
                cost=income.cost,
            )
        return income.pays

    def _is_profile_worth_it(self, task_id: bytes, task: Task) -> bool:
        """Return whether repeating a profile is expected to earn more than it costs. It has no forced errors, so the
        only reward is half of a liar's stake. Submitters always check their own tasks."""
        profiler = self.session.chain.read(profiles.LATEST, task_id)
        lock = self.session.chain.read(workers.LOCKS, (profiler, task_id)) if profiler else None
        reward = compute_winner_share(lock.amount if lock else 0, 2)
        cost = task.estimate.profile_gas * self.price
        return self.session.account == task.submitter or self._records.verifiers.chance * reward > cost

    def _list_replayed(self, task_id: bytes, task: Task, board: Board) -> list[int]:
        """Return the segments that a check replays; in a tolerant task those of every report."""
        if task.spec.mode == tasks.TOLERANT:
            return [segment for audit in board.audits if audit.status == PASSED for segment in audit.segments]
        _, segments = self._choose_segments(task_id, task, board)
        return segments

    def _choose_segments(self, task_id: bytes, task: Task, board: Board) -> tuple[list[int], list[int]]:
        """Return the segments that were audited (of a full audit, the samples), and those with random others."""
        options = read_options(self.session, task_id)
        checked = (proofs.checked_segments(task.spec, options, audit) for audit in board.audits)
        audited = sorted({segment for segments in checked for segment in segments})
        return audited, [*audited, *self._draw_extra(task_id, task, audited)]

    def _draw_extra(self, task_id: bytes, task: Task, audited: list[int]) -> list[int]:
        """Draw unaudited segments from this account's secret, so that a solver cannot predict them."""
        segments = range(first_segment(task.spec), segment_count(task.spec))
        candidates = [segment for segment in segments if segment not in audited]
        drawn = []
        randomness = hash_tagged(b"solvent:recheck", self.session.secret_key + task_id)
        for draw in range(min(self.extra_segments, len(candidates))):
            index = derive_number(randomness, draw.to_bytes(4, "big"), len(candidates))
            drawn.append(candidates.pop(index))
        return drawn


def _collect_missing(use: Callable[[int], None], segments: Iterable[int]) -> list[StateMissing]:
    """Call ``use`` for each segment, and return the `StateMissing` errors that it raised."""
    missing = []
    for segment in segments:
        try:
            use(segment)
        except StateMissing as error:
            missing.append(error)
    return missing

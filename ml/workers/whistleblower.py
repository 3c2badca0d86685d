"""The whistleblower: re-runs what verifiers passed, and disputes what they should not have.

It looks at tasks in their challenge window, in an order of its own, replays the segments that were audited and some
that were not, and challenges what it finds: committed in the window, revealed when that has ended. It needs no
registration: the bond of a dispute is all that it stakes. What verifiers say of tolerant tasks before anybody trains
them, it checks likewise. It joins and leaves by its own estimate of income (`income`), and says why, and what a task
has brought when that leaves its solver.
"""

from __future__ import annotations

from functools import partial

from solvent.ml.workers.audit.auditing import Auditor
from solvent.ml.workers.audit.betting import Bettor
from solvent.ml.workers.audit.challenging import commit_challenge, commit_report_challenge, reveal_challenges
from solvent.ml.workers.audit.vetting import question_profile
from solvent.ml.workers.audit.withheld import Demander, StateMissing
from solvent.ml.workers.common.closed import can_read
from solvent.ml.workers.common.notebook import Notebook
from solvent.ml.workers.common.session import Session
from solvent.ml.workers.common.strategy import HasStrategy, Strategy
from solvent.ml.workers.income import History, Records, estimate_income
from solvent.ml.workers.registration import report_end
from solvent.runtime.drawing import derive_number
from solvent.runtime.market_parameters import MarketParameters, parts_of
from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.pallets.proofs import Board, Proof
from solvent.runtime.pallets.proofs.rewards import spoils_share
from solvent.runtime.pallets.proofs.storage import PASSED, WINDOW
from solvent.runtime.pallets.tasks import Task, first_segment, segment_count
from solvent.runtime.pallets.tasks.storage import AUDITING, DISPUTED, LIVE, PROFILING
from solvent.runtime.trees import hash_tagged


class Whistleblower(HasStrategy):
    """One whistleblower. Mutable: it notes which proofs it has checked."""

    def __init__(
        self,
        session: Session,
        extra_segments: int = 1,
        price: int = 1,
        strategy: Strategy | None = None,
    ) -> None:
        self.session = session
        self.extra_segments = extra_segments
        self.price = price
        """What a unit of gas costs this worker: it checks what is expected to bring more."""
        self._is_in: bool | None = None
        self._records = Records()
        self._history = History(session.chain)
        self.auditor = Auditor(session)
        self.demander = Demander(session)
        self.notebook = Notebook(session.folder)
        self.bettor = Bettor(session, self.auditor)
        self.strategy = strategy

    def turn(self) -> bool:
        """Begin to check proofs, and to move in disputes."""
        live, proved = set[bytes](), set[bytes]()
        listed, self._records = self._history.read()
        for name, task in sorted(listed.items(), key=self._order):
            if task.status not in LIVE:
                continue
            live.add(name)
            if task.solver:
                proved.add(name)
            if task.status == PROFILING and not task.deadline:
                is_worth_it = self._is_profile_worth_it(task)
                if self.session.jobs.run(name, partial(question_profile, self.auditor, name, is_worth_it), is_worth_it):
                    return True
            heavy = self._may_check(name, task)
            if task.status in (AUDITING, DISPUTED) and self.session.jobs.run(name, partial(self._work, name), heavy):
                return True
        self.auditor.forget(live)
        self.session.room.hold(live)
        for name in self.session.figures.note_jobs(proved):
            report_end(self.session, name)
        return False

    def _order(self, item: tuple[bytes, Task]) -> bytes:
        """A random order that only this account knows, so that no proof can hide behind others."""
        return hash_tagged(b"solvent:recheck", self.session.seed + b"order" + item[0])

    def _work(self, name: bytes) -> bool:
        task: Task | None = self.session.chain.read(tasks.TASKS, name)
        return task is not None and self._act(name, task)

    def leave(self) -> None:
        """Nothing to say: nobody waits for a whistleblower."""

    def _act(self, name: bytes, task: Task) -> bool:
        board: Board | None = self.session.chain.read(proofs.AUDITS, name)
        proof: Proof | None = self.session.chain.read(proofs.PROOFS, name)
        if board is None or proof is None or not proof.attempt == board.attempt == task.attempt:
            return False
        if not can_read(self.session, name):
            return False  # it could neither replay it nor challenge it
        if board.commitments and self._reveal(name, task, board):
            return True
        if self.auditor.play(name, task.spec, proof):
            return True
        if self._may_check(name, task) and self._is_due(name, task, board):
            return self._check(name, task, board, proof)
        return self._has_checked(name, task) and self.bettor.act(name, task, board, proof)

    def _is_due(self, name: bytes, task: Task, board: Board) -> bool:
        """Whether to check a proof now: in its challenge window, if that is worth it."""
        return board.phase == WINDOW and self._is_worth_it(name, task, board)

    def _reveal(self, name: bytes, task: Task, board: Board) -> bool:
        misstated = self.auditor.surveyor.find(name, task.attempt)
        return reveal_challenges(self.session, name, task, board, misstated)

    def _may_check(self, name: bytes, task: Task) -> bool:
        mine = self.session.account in (task.solver, task.submitter)
        return not mine and not self._has_checked(name, task)

    def _has_checked(self, name: bytes, task: Task) -> bool:
        return self.notebook.read(name, f"checked-{task.attempt}") is not None

    def _check(self, name: bytes, task: Task, board: Board, proof: Proof) -> bool:
        """Re-run the audited segments of a proof, and random others; challenge the first that differs. A state that its
        solver withholds is demanded. Whether anything was done."""
        if self.demander.waits(name):
            return False
        try:
            if task.spec.mode == tasks.TOLERANT:
                self._check_reports(name, task, board, proof)
            else:
                self._check_segments(name, task, board, proof)
        except StateMissing as missing:
            return self.demander.see_to(name, task.attempt, b"", missing, board.window)
        self.notebook.write(name, f"checked-{task.attempt}", b"")
        return True

    def _check_segments(self, name: bytes, task: Task, board: Board, proof: Proof) -> None:
        audited, segments = self._choose(name, task, board)
        self.session.journal.event("recheck", task=name.hex(), audited=audited, segments=segments)
        wrong = [segment for segment in segments if not self.auditor.holds(name, task.spec, proof, segment)]
        self.session.journal.event("finding", task=name.hex(), segments=segments, wrong=wrong, confirmed=not wrong)
        if wrong:
            commit_challenge(self.session, name, task.attempt, wrong[0])

    def _check_reports(self, name: bytes, task: Task, board: Board, proof: Proof) -> None:
        """Re-run what verifiers have reported of a tolerant task, and the initialisation, which its solver claims
        exactly; survey how far its segments moved the state. Challenge the first claim of each that is false."""
        if first_segment(task.spec) == 0 and not self.auditor.holds(name, task.spec, proof, 0):
            commit_challenge(self.session, name, task.attempt, 0)
            return
        false = self.auditor.reporter.find_false_report(name, task.spec, board, proof)
        self.session.journal.event("finding", task=name.hex(), confirmed=false is None)
        if false is not None:
            commit_report_challenge(self.session, name, task.attempt, *false)
        self.auditor.surveyor.survey(name, task.spec, proof)
        misstated = self.auditor.surveyor.find(name, task.attempt)
        if misstated is not None:
            commit_challenge(self.session, name, task.attempt, misstated.segment)

    def _is_worth_it(self, name: bytes, task: Task, board: Board) -> bool:
        """Whether checking a proof is expected to bring more than it costs; says so when that changes."""
        segments = self._work_of(name, task, board)
        record = self._records.of(task)
        rarity = self.session.chain.read(system.PARAMETERS).market.forced_rarity
        jackpots = sum(audit.jackpot for audit in board.audits if audit.status == PASSED) // (2 * rarity)
        income = estimate_income(task, segments, record, self.price, jackpots)
        if income.pays is not self._is_in:
            self._is_in = income.pays
            self.session.journal.event(
                "joined" if income.pays else "left",
                task=name.hex(),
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

    def _is_profile_worth_it(self, task: Task) -> bool:
        """Whether measuring a task again is expected to bring more than it costs. No errors are forced there, so that
        all there is to win is half of a liar's stake; submitters look after their own tasks at any rate."""
        market: MarketParameters = self.session.chain.read(system.PARAMETERS).market
        reward = spoils_share(parts_of(task.estimate.profile_fee, market.verifier_lock), 2)
        cost = task.estimate.profile_gas * self.price
        return self.session.account == task.submitter or self._records.verifiers.chance * reward > cost

    def _work_of(self, name: bytes, task: Task, board: Board) -> list[int]:
        """The segments that a check replays; in a tolerant task those of every report."""
        if task.spec.mode == tasks.TOLERANT:
            return [segment for audit in board.audits if audit.status == PASSED for segment in audit.segments]
        return self._choose(name, task, board)[1]

    def _choose(self, name: bytes, task: Task, board: Board) -> tuple[list[int], list[int]]:
        """The segments that were audited, and those together with random others."""
        audited = sorted({segment for audit in board.audits for segment in audit.segments})
        return audited, [*audited, *self._others(name, task, audited)]

    def _others(self, name: bytes, task: Task, audited: list[int]) -> list[int]:
        """Segments nobody audited, drawn from this account's own secret: a solver cannot know which."""
        segments = range(first_segment(task.spec), segment_count(task.spec))
        left = [segment for segment in segments if segment not in audited]
        drawn = []
        randomness = hash_tagged(b"solvent:recheck", self.session.seed + name)
        for turn in range(min(self.extra_segments, len(left))):
            drawn.append(left.pop(derive_number(randomness, turn.to_bytes(4, "big"), len(left))))
        return drawn

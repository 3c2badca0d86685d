"""The steps of `solvent task verify`: wait for a proof, check it, and challenge it or demand its withheld states."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum

from solvent.amounts import show_amount
from solvent.certificates.pools import describe_replaced
from solvent.client import Client
from solvent.errors import InsufficientBalance, UnknownTask
from solvent.ml.progress import stage
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.outputs.delivery import Delivery
from solvent.ml.submitter.outputs.segment_replays import SegmentReplays, choose_segments, count_segments
from solvent.ml.submitter.retry import Waiting
from solvent.ml.submitter.tasks.settled_audits import ALWAYS_AUDITED_SINCE
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.ml.workers.audit.commit_reveal import commit_challenge, has_challenges, require_bond
from solvent.ml.workers.audit.withheld_checkpoints import StateMissing
from solvent.ml.workers.inputs.private_tasks import find_readers
from solvent.ml.workers.proved_task import ProvedTask
from solvent.ml.workers.service.session import CallFailed, Session
from solvent.ml.workers.whistleblower import Whistleblower
from solvent.reads.proven import read_task
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.pallets.proofs import Board, Proof
from solvent.runtime.pallets.proofs.pools import count_replaced
from solvent.runtime.pallets.proofs.storage import AUDITS_RUN, SEARCHING, WINDOW
from solvent.runtime.pallets.tasks import Task

CERTIFIED = "`solvent task result --folder DIR` and `solvent verify DIR --replay all`"
OWN_AUDIT = (
    "It still lacks a verifier. If none comes, its submitter is drawn, provided that it runs `solvent worker "
    "verifier` with its own account."
)
ATTEMPT = "attempt"
"""The key under which the attempt and solver of the checked proof are stored."""
CHALLENGED = "challenged"
"""The start of the key that marks a proof as challenged by this account."""
NO_ATTEMPT = 0
"""Stands for the attempt until a proof is chosen. A task's attempts count from 1."""

Step = Generator[Waiting, None, None]


class VerificationStatus(StrEnum):
    """How a check ended."""

    CONFIRMED = "confirmed"
    """Every segment that was to be replayed holds; in a tolerant task, every report."""
    REFUTED = "refuted"
    """The proof is void, or in a tolerant task a report is."""
    UNDISPUTED = "undisputed"
    """A segment is false, and this account could not dispute it."""
    LOST = "lost"
    """This account's challenge failed."""
    INCOMPLETE = "incomplete"
    """Not everything could be replayed."""


@dataclass(frozen=True)
class Verified:
    """The result of checking one ``attempt`` of a task, and a ``summary`` of it for people.

    ``replayed`` segments hold, of ``segments`` in all; both include the initialization, which is 0. ``slashed`` is what
    the solver lost and ``reward`` what this account won, in nano-SOLV.
    """

    outcome: VerificationStatus
    summary: str
    attempt: int
    segments: int
    replayed: tuple[int, ...]
    false_segment: int | None
    missing: tuple[int, ...]
    slashed: int
    reward: int


class Verification(Whistleblower):
    """A whistleblower for one proof, even if checking it does not pay. Mutable; `step` it until it has a ``result``."""

    def __init__(self, session: Session, task_id: bytes, segments: int | None) -> None:
        super().__init__(session)
        self.task_id = task_id
        self.sample_size = segments
        """How many segments to replay; None for all."""
        self.result: Verified | None = None
        self.is_closed = False
        """Whether it is too late to challenge the proof."""
        self._client: Client = session.chain  # type: ignore[assignment]
        self._delivery = Delivery(self._client, session.secret_key)
        self._replays = SegmentReplays(task_id, self.auditor, self.result_cache)
        self._attempt = NO_ATTEMPT
        self._solver = b""
        self._missing: list[StateMissing] = []
        self._notices: set[str] = set()

    def step(self) -> Generator[Waiting, None, bool]:
        """Do all that can be done now, and return whether the check is over."""
        task, board, proof = self._read_chain()
        if not self._choose_proof(task, board, proof):
            yield from self._notify_once("The task has no proof yet; waiting for one.")
            return False
        self._replays.load_findings(task.spec, self._attempt, proof)
        if board is None or proof is None or board.attempt != self._attempt or board.phase == proofs.BoardPhase.VOID:
            task, _, _ = self._read_chain()  # the first reading may be from just before the slash
            self._end_void(task)
            return True

        # Reveals and moves come first: a missed deadline costs the bond.
        while self._reveal_or_move(task, board, proof):
            task, board, _ = self._read_chain()
            assert board is not None
        yield from self._secure_model(task)
        replaced = count_replaced(board)
        if replaced:
            yield from self._notify_once(f"Warning: {describe_replaced(replaced)}")
        if has_challenges(self.session, self.task_id) or self._has_solver_lost():
            return False

        if self._has_challenged():
            self._end_challenge(task, board)
        elif task.spec.mode == tasks.TOLERANT:
            yield from self._check_tolerant(task, board, proof)
        else:
            yield from self._check_exact(task, board, proof)
        return self.result is not None

    def _read_chain(self) -> tuple[Task, Board | None, Proof | None]:
        task = read_task(self._client, self.task_id)
        if task is None:
            raise UnknownTask(f"the chain has no task 0x{self.task_id.hex()}")
        board = self._client.read(proofs.AUDITS, self.task_id)
        proof = self._client.read(proofs.PROOFS, self.task_id)
        return task, board, proof

    def _choose_proof(self, task: Task, board: Board | None, proof: Proof | None) -> bool:
        """Choose the proof to check, or the one of an interrupted check; return whether there is one."""
        if self._attempt == NO_ATTEMPT:
            stored = self.result_cache.read(self.task_id, ATTEMPT)
            if stored:
                self._attempt = int.from_bytes(stored[:4])
                self._solver = stored[4:]
        if self._attempt != NO_ATTEMPT:
            return True

        if board is None or proof is None or board.phase == proofs.BoardPhase.VOID:
            if task.status == tasks.TaskStatus.SETTLED:
                raise NoResult(f"the task has settled, and its proof is pruned; {CERTIFIED} still replay it")
            if task.status in tasks.OVER:
                raise NoResult(f"the task is {task.status}, so there is nothing to verify")
            return False
        if self.session.account in (task.solver, *task.excluded):
            raise InvalidRequest("this account solved the task; verify it with another one")
        self._attempt = proof.attempt
        self._solver = proof.solver
        # Stored, so that a repeated call reports how this proof ended, even if another solver has the task by then.
        self.result_cache.write(self.task_id, ATTEMPT, proof.attempt.to_bytes(4) + proof.solver)
        return True

    def _reveal_or_move(self, task: Task, board: Board, proof: Proof) -> bool:
        """Reveal a challenge or play a move of a dispute, if one is due. Return whether anything was sent."""
        if board.commitments and self._reveal(self.task_id, task, board):
            return True
        return task.status == tasks.TaskStatus.DISPUTED and self.auditor.play(ProvedTask(self.task_id, task, proof))

    def _secure_model(self, task: Task) -> Step:
        """Download or demand the model meanwhile, if this account has paid for it."""
        if task.submitter == self.session.account and self._replays.false_segment is None:
            yield from self._delivery.secure(self.task_id)

    @property
    def _challenge_key(self) -> str:
        return f"{CHALLENGED}-{self._attempt}-{self.session.account.hex()}"

    def _has_challenged(self) -> bool:
        return self.result_cache.read(self.task_id, self._challenge_key) is not None

    def _record_challenge(self) -> None:
        self.result_cache.write(self.task_id, self._challenge_key, b"")

    def _notify_once(self, text: str) -> Iterator[Waiting]:
        if text not in self._notices:
            self._notices.add(text)
            yield Waiting(text)

    def _read_loss(self, account: bytes) -> proofs.Loss | None:
        """Return the record of a dispute that an account has lost about this proof, if any."""
        key = proofs.LossKey(self.task_id, self._attempt, account)
        loss: proofs.Loss | None = self._client.read(proofs.LOSSES, key)
        return loss

    def _has_solver_lost(self) -> bool:
        """Return whether the solver has lost a dispute. Its proof is then void once the other disputes have ended."""
        return self._read_loss(self._solver) is not None

    def _find_obstacle(self, task: Task, board: Board) -> str:
        """Explain why this account cannot challenge the proof; empty if it can, now or once the window opens."""
        is_window_open = board.phase == WINDOW and self.session.clock() < board.window
        self.is_closed = not is_window_open and board.phase not in (SEARCHING, AUDITS_RUN)
        if self.is_closed:
            return "The challenge window has closed, so the chain hears no dispute, and the solver keeps its pay."

        try:
            require_bond(self.session, self.task_id)
        except InsufficientBalance as error:
            return f"Cannot post a dispute's bond: {error}. Add tokens, and repeat this command before the window ends."
        return ""

    # --- exact tasks

    def _check_exact(self, task: Task, board: Board, proof: Proof) -> Step:
        """Replay the proof. Then challenge a false segment, demand missing states, or confirm it."""
        if self._replays.false_segment is None:
            if self.demander.waits(self.task_id):
                return
            if task.status in tasks.OVER and task.spec.start != EMPTY_STATE_ROOT and not self._replays.findings:
                raise NoResult(f"the task has settled, and the chain no longer lists its start; {CERTIFIED} replay it")
            obstacle = self._find_obstacle(task, board)
            if obstacle:
                yield from self._notify_once(f"{obstacle} Replaying still shows whether the proof is true.")
            yield from self._replay_segments(task, proof)

            # Replaying takes long, and somebody else may have refuted the proof meanwhile.
            task, current_board, _ = self._read_chain()
            if current_board is None or current_board.attempt != self._attempt or self._has_solver_lost():
                return
            board = current_board

        false_segment = self._replays.false_segment
        if false_segment is not None:
            yield from self._challenge(task, board, false_segment)
        elif self._missing:
            yield from self._demand_states(task, board)
        else:
            self._end(task, VerificationStatus.CONFIRMED, self._describe_confirmed(task))

    def _replay_segments(self, task: Task, proof: Proof) -> Step:
        """Replay the chosen segments that are left, up to the first false one, or until the proof is refuted."""
        chosen = choose_segments(self.task_id, task.spec, self.sample_size, self.session.secret_key)
        self._missing = []
        is_chained = len(chosen) == count_segments(task.spec)
        remaining = self._replays.list_remaining(task.spec, proof, chosen, is_chained)
        with stage("replaying", len(chosen), "segments") as show_progress:
            for done, segment in enumerate(remaining, len(chosen) - len(remaining)):
                if self._replays.false_segment is not None or self._has_solver_lost():
                    return
                show_progress(done, self._describe_time_left())
                try:
                    self._replays.replay(ProvedTask(self.task_id, task, proof), segment, is_chained)
                except StateMissing as missing:
                    self._missing.append(missing)
                yield from self._secure_model(task)

    def _describe_time_left(self) -> str:
        snapshot = take_snapshot(self._client, self.task_id)
        if snapshot.is_demanded:
            return ""
        return snapshot.time_left.replace(", up to", "challenge window:")

    def _challenge(self, task: Task, board: Board, segment: int) -> Step:
        """Challenge a false segment, as soon as the chain lets this account."""
        finding = f"Segment {segment} is false: its replay ends in another root than the solver registered."
        obstacle = self._find_obstacle(task, board)
        if obstacle:
            self._end(task, VerificationStatus.UNDISPUTED, f"{finding} Do not use the model. {obstacle}")
            return
        yield from self._notify_once(finding)
        opens_now = board.phase == SEARCHING and self._may_dispute_early(task)
        if board.phase != WINDOW and not opens_now:
            yield from self._notify_once("Waiting for the audits to end; the challenge window follows.")
            return
        try:
            if opens_now:
                self.auditor.open_dispute(self.task_id, segment)
            else:
                commit_challenge(self.session, self.task_id, self._attempt, segment)
        except CallFailed as error:
            if not self._has_solver_lost():
                self._end(task, VerificationStatus.UNDISPUTED, f"{finding} The chain refused the challenge: {error}")
            return
        self._record_challenge()

    def _may_dispute_early(self, task: Task) -> bool:
        """Return whether this account need not wait for the window, which never opens while verifiers are missing."""
        version: int = self._client.read(system.RUNTIME_VERSION)
        return task.submitter == self.session.account and version >= ALWAYS_AUDITED_SINCE

    def _demand_states(self, task: Task, board: Board) -> Step:
        """Demand the start states that are missing, or give up on them."""
        segments = [missing.segment for missing in self._missing]
        yield from self._notify_once(f"The solver does not serve the states before segments {segments}.")
        if self._may_states_arrive(task, board) or self._has_solver_lost():
            return
        summary = f"The states before segments {segments} are withheld, and cannot be demanded."
        self._end(task, VerificationStatus.INCOMPLETE, f"{summary} `--segments all` needs none.")

    def _may_states_arrive(self, task: Task, board: Board) -> bool:
        """Demand the missing states if this account can, and return whether they are worth waiting for."""
        deadline = board.window if board.phase == WINDOW else 0
        can_demand = not self._find_obstacle(task, board)
        with suppress(StateMissing, CallFailed):
            if not can_demand:
                return all(self.demander.may_come(self.task_id, self._attempt, missing, 0) for missing in self._missing)
            for missing in self._missing:
                self.demander.request_state(self.task_id, self._attempt, b"", missing, deadline)
            return True
        return False

    def _describe_confirmed(self, task: Task) -> str:
        total = count_segments(task.spec)
        done = len(self._replays.findings)
        if done == total:
            return f"All {total} segments hold: the final state is exactly what this training produces."
        skipped = (total - done) / total
        return f"{done} of {total} segments hold, with the last. {skipped:.0%} of the segments were not replayed here."

    # --- tolerant tasks

    def _check_tolerant(self, task: Task, board: Board, proof: Proof) -> Step:
        """Check the verifiers' reports, as a whistleblower does: no replay can dispute a tolerant segment."""
        scope = "The task is tolerant, so only its initialization and its verifiers' reports can be checked."
        obstacle = self._find_obstacle(task, board)
        if obstacle:
            self._end(task, VerificationStatus.INCOMPLETE, f"{scope} {obstacle}")
            return
        yield from self._notify_once(scope)
        if board.phase == SEARCHING and find_readers(self.session, self.task_id):
            yield from self._notify_once(OWN_AUDIT)
        if board.phase == WINDOW and not self._has_checked(self.task_id, task):
            self._check(ProvedTask(self.task_id, task, proof), board)

        if has_challenges(self.session, self.task_id):
            self._record_challenge()
        elif self._has_checked(self.task_id, task):
            reported = sorted({segment for audit in board.audits for segment in audit.reported})
            if reported:
                self._end(task, VerificationStatus.CONFIRMED, f"The reports on segments {reported} are true.")
            else:
                self._end(task, VerificationStatus.INCOMPLETE, "No verifier has reported on this proof.")

    # --- endings

    def _end_void(self, task: Task) -> None:
        """End a check whose proof is void."""
        slashed = sum(slash.amount for slash in task.slashes if slash.account == self._solver)
        reward = proofs.share_of(self._read_loss(self._solver), self.session.account)
        sentences = ["The proof is void, and its solver is not paid."]
        if slashed:
            sentences.append(f"It was slashed {show_amount(slashed)}.")
        if reward:
            sentences.append(f"You won {show_amount(reward)}.")
        if task.status not in tasks.OVER:
            sentences.append("Another solver trains the task; verify its proof, too.")
        self.is_closed = True
        self._end(task, VerificationStatus.REFUTED, " ".join(sentences), slashed, reward)

    def _end_challenge(self, task: Task, board: Board) -> None:
        """End a check whose challenge is over, and has not voided the proof."""
        losses = [self._read_loss(audit.verifier) for audit in board.audits]
        has_beaten_verifier = any(loss and self.session.account in loss.winners for loss in losses)
        if task.spec.mode == tasks.TOLERANT and has_beaten_verifier:
            summary = "A verifier's report was false. Another verifier audits the proof."
            self._end(task, VerificationStatus.REFUTED, summary)
            return
        summary = (
            "The challenge failed, and its bond is lost: a deadline was missed, or this machine computes wrongly. "
            "`solvent task disputes` shows the moves."
        )
        self._end(task, VerificationStatus.LOST, summary)

    def _end(self, task: Task, outcome: VerificationStatus, summary: str, slashed: int = 0, reward: int = 0) -> None:
        false_segment = self._replays.false_segment
        self.result = Verified(
            outcome=outcome,
            summary=summary,
            attempt=self._attempt,
            segments=count_segments(task.spec),
            replayed=tuple(sorted(self._replays.findings.keys() - {false_segment})),
            false_segment=false_segment,
            missing=tuple(missing.segment for missing in self._missing),
            slashed=slashed,
            reward=reward,
        )

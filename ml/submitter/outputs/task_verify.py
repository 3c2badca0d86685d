"""`solvent task verify`: replay a task's proof on this machine, and dispute it if a root differs.

Replaying every segment needs nothing from the solver, because each starts where the one before ended. A sample needs
its start states, and demands those that are withheld. Challenge and dispute are the whistleblower's. Progress is on
disk and on chain, so the same call resumes at any point.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from typing import ClassVar

from solvent.amounts import show_amount
from solvent.client import Client
from solvent.errors import InsufficientBalance
from solvent.machine.directories import data_path
from solvent.ml.progress import stage
from solvent.ml.submitter.engine.retry import Waiting, repeat
from solvent.ml.submitter.engine.snapshots import take_snapshot
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.outputs.delivery import Delivery
from solvent.ml.submitter.outputs.results import keep_end
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.training.replay import replay
from solvent.ml.workers.audit.commit_reveal import commit_challenge, has_challenges, require_bond
from solvent.ml.workers.audit.withheld_checkpoints import StateMissing
from solvent.ml.workers.common.event_log import EventLog, Field
from solvent.ml.workers.common.jobs import ThreadedJobs
from solvent.ml.workers.common.private_tasks import find_readers
from solvent.ml.workers.common.session import CallFailed, Session, claim_folder
from solvent.ml.workers.whistleblower import Whistleblower
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets import disputes, proofs, tasks
from solvent.runtime.pallets.proofs import Board, Proof
from solvent.runtime.pallets.proofs.storage import AUDITS_RUN, SEARCHING, WINDOW
from solvent.runtime.pallets.tasks import Task, first_segment, segment_count
from solvent.runtime.trees import hash_tagged

Say = Callable[[str], object]
CERTIFIED = "`solvent task result --folder DIR` and `solvent verify DIR --replay all`"
OWN_AUDIT = (
    "No verifier has passed it yet. If none comes, its submitter is drawn, provided that it runs `solvent worker "
    "verifier` with its own account."
)
ATTEMPT, CHALLENGED = "attempt", "challenged"
"""Notes: the attempt and solver whose proof is being checked, and that this account has challenged it."""


class Outcome(StrEnum):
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

    outcome: Outcome
    summary: str
    attempt: int
    segments: int
    replayed: tuple[int, ...]
    false_segment: int | None
    missing: tuple[int, ...]
    slashed: int
    reward: int


def verify_task(
    client: Client, seed: bytes, name: bytes, segments: int | None = None, threads: int = 1, say: Say = print
) -> Verified:
    """Replay ``segments`` of a task, by default all, and play the dispute about a false one to its end.

    It waits for the proof, and for the challenge window if it needs one. ``say`` receives a sentence for each step.

    :raises NoResult: if the task has no proof to check, and will get none.
    :raises InvalidRequest: if the account is the task's solver.
    :raises SolventError: such as `InsufficientBalance`, or `FolderInUse` if another process checks the task.
    """
    take_snapshot(client, name)
    folder, journal = data_path("verify") / name.hex(), _Narration(say)
    with claim_folder(folder):
        folder.chmod(0o700)  # a private task's data is decrypted here
        check = Verification(Session(client, seed, folder, journal, ThreadedJobs(1, journal), threads), name, segments)
        for notice in repeat(client, check.step):
            say(str(notice))
    assert check.result is not None
    if check.result.outcome not in (Outcome.UNDISPUTED, Outcome.INCOMPLETE) or check.is_closed:
        shutil.rmtree(folder)
    return check.result


def _count_segments(task: Task) -> int:
    """Count as a certificate does: the initialization is a segment, unless the task continues another one."""
    return segment_count(task.spec) - first_segment(task.spec)


class _Narration(EventLog):
    """A journal that says the events of a dispute in words, and drops the others."""

    SENTENCES: ClassVar[dict[str, str]] = {
        "state_demanded": "Demanded the state before segment {segment} on chain.",
        "state_rejected": "Proved on chain that the state before segment {segment} is a wrong ciphertext.",
        "challenge_committed": "Committed to a challenge of segment {segment}. The dispute opens when the window "
        "ends. Keep this command running, or repeat it in time: a missed move costs the bond.",
        "dispute_opened": "Opened the dispute about segment {segment}.",
        "pass_contested": "Also disputing a verifier that passed segment {segment}.",
        "move": "Played move {number} of dispute {dispute}.",
    }

    def __init__(self, say: Say) -> None:
        super().__init__("submitter")
        self._say = say

    def _write(self, severity: str, name: str, fields: dict[str, Field]) -> None:
        if name in self.SENTENCES:
            self._say(self.SENTENCES[name].format_map(fields))


class Verification(Whistleblower):
    """A whistleblower for one proof, whatever that earns. Mutable; `step` it until it has a ``result``."""

    def __init__(self, session: Session, name: bytes, segments: int | None) -> None:
        super().__init__(session)
        self.name, self.count = name, segments
        self.result: Verified | None = None
        self.is_closed = False
        """Whether the proof can be challenged no more."""
        self._client: Client = session.chain  # type: ignore[assignment]
        self._delivery = Delivery(self._client, session.seed)
        self._attempt, self._solver = 0, b""
        self._holds: dict[int, bool] = {}
        """Replayed segment -> whether it ended in the registered root."""
        self._missing: list[StateMissing] = []
        self._said: set[str] = set()

    def step(self) -> Generator[Waiting, None, bool]:
        """Do all that can be done now, and return whether the check is over."""
        task, board, proof = self._read()
        if not self._begin(task, board, proof):
            yield from self._once("The task has no proof yet; waiting for one.")
            return False
        self._load_findings(task)
        if board is None or proof is None or board.attempt != self._attempt or board.phase == proofs.BoardPhase.VOID:
            return self._end_void(task)
        while (board.commitments and self._reveal(self.name, task, board)) or self._play(task, proof):
            task, board, _ = self._read()
            assert board is not None
        yield from self._secure_model(task)
        if has_challenges(self.session, self.name) or self._is_doomed():
            return False
        if self._has_note(CHALLENGED):
            return self._end_challenge(task, board)
        if task.spec.mode == tasks.TOLERANT:
            return (yield from self._check_tolerant(task, board, proof))
        return (yield from self._check_exact(task, board, proof))

    def _read(self) -> tuple[Task, Board | None, Proof | None]:
        read = self._client.read
        return read(tasks.TASKS, self.name), read(proofs.AUDITS, self.name), read(proofs.PROOFS, self.name)

    def _play(self, task: Task, proof: Proof) -> bool:
        return task.status == tasks.TaskStatus.DISPUTED and self.auditor.play(self.name, task.spec, proof)

    def _begin(self, task: Task, board: Board | None, proof: Proof | None) -> bool:
        """Choose the proof to check, or the one of an interrupted check; return whether there is one."""
        if not self._attempt and (noted := self.notebook.read(self.name, ATTEMPT)):
            self._attempt, self._solver = int.from_bytes(noted[:4]), noted[4:]
        if self._attempt:
            return True
        if board is None or proof is None or board.phase == proofs.BoardPhase.VOID:
            if task.status == tasks.TaskStatus.SETTLED:
                raise NoResult(f"the task has settled, and its proof is pruned; {CERTIFIED} still replay it")
            if task.status in tasks.OVER:
                raise NoResult(f"the task is {task.status}, so there is nothing to verify")
            return False
        if self.session.account in (task.solver, *task.excluded):
            raise InvalidRequest("this account solved the task; verify it with another one")
        self._attempt, self._solver = proof.attempt, proof.solver
        self.notebook.write(self.name, ATTEMPT, proof.attempt.to_bytes(4) + proof.solver)
        return True

    def _has_note(self, note: str) -> bool:
        return self.notebook.read(self.name, f"{note}-{self._attempt}-{self.session.account.hex()}") is not None

    def _note_challenge(self) -> None:
        self.notebook.write(self.name, f"{CHALLENGED}-{self._attempt}-{self.session.account.hex()}", b"")

    def _once(self, text: str) -> Iterator[Waiting]:
        if text not in self._said:
            self._said.add(text)
            yield Waiting(text)

    def _loss_of(self, who: bytes) -> proofs.Loss | None:
        loss: proofs.Loss | None = self._client.read(proofs.LOSSES, proofs.LossKey(self.name, self._attempt, who))
        return loss

    def _is_doomed(self) -> bool:
        return self._loss_of(self._solver) is not None

    def _find_obstacle(self, task: Task, board: Board) -> str:
        """Explain why this account cannot challenge the proof; empty if it can, now or once the window opens."""
        is_open = board.phase == WINDOW and self.session.clock() < board.window
        self.is_closed = not is_open and board.phase not in (SEARCHING, AUDITS_RUN)
        if self.is_closed:
            return "The challenge window has closed, so the chain hears no dispute, and the solver keeps its pay."
        is_old = not self._client.read(disputes.DEMANDS_SINCE)
        if is_old and self.session.account == task.submitter and not (is_open and proofs.is_unaudited(board)):
            return (
                "Before runtime version 4, a submitter cannot challenge an audited proof. Another account can: repeat "
                "this command with its --suri before the challenge window ends. What was replayed is kept."
            )
        try:
            require_bond(self.session, self.name)
        except InsufficientBalance as error:
            return f"Cannot post a dispute's bond: {error}. Add tokens, and repeat this command before the window ends."
        return ""

    # --- exact tasks

    def _choose_segments(self, task: Task) -> list[int]:
        """Return the initialization, the last segment, where planted weights need no training, and secret others."""
        first, count = first_segment(task.spec), segment_count(task.spec)
        if self.count is None or self.count >= count - 1:
            return list(range(first, count))
        randomness = hash_tagged(b"solvent:recheck", self.session.seed + self.name)
        return [*proofs.draw_segments(randomness, count - 1, self.count - 1)[first:], count - 1]

    def _load_findings(self, task: Task) -> None:
        for segment in () if self._holds else range(segment_count(task.spec)):
            if noted := self.notebook.read(self.name, f"holds-{self._attempt}-{segment}"):
                self._holds[segment] = bool(noted[0])

    @property
    def _false(self) -> int | None:
        return next((segment for segment, holds in self._holds.items() if not holds), None)

    def _check_exact(self, task: Task, board: Board, proof: Proof) -> Generator[Waiting, None, bool]:
        if self._false is None and not self.demander.waits(self.name):
            if task.status in tasks.OVER and task.spec.start != EMPTY_STATE_ROOT and not self._holds:
                raise NoResult(f"the task has settled, and the chain no longer lists its start; {CERTIFIED} replay it")
            if obstacle := self._find_obstacle(task, board):
                yield from self._once(f"{obstacle} Replaying still shows whether the proof is true.")
            yield from self._replay_all(task, proof)
            task, now, _ = self._read()
            if now is None or now.attempt != self._attempt or self._is_doomed():
                return False
            board = now
        elif self._false is None:
            return False
        if self._false is not None:
            return (yield from self._challenge(task, board, self._false))
        if self._missing:
            return (yield from self._demand(task, board))
        return self._end(task, Outcome.CONFIRMED, self._describe_confirmed(task))

    def _replay_all(self, task: Task, proof: Proof) -> Iterator[Waiting]:
        """Replay the chosen segments that are left, up to the first false one, or until the proof is refuted."""
        chosen, self._missing = self._choose_segments(task), []
        left = [segment for segment in chosen if segment not in self._holds]
        if (is_chained := len(chosen) == segment_count(task.spec) - first_segment(task.spec)) and left:
            left = chosen[max(self._find_resumption(task, proof, left[0]) - chosen[0], 0) :]
        with stage("replaying", len(chosen), "segments") as advance:
            for done, segment in enumerate(left, len(chosen) - len(left)):
                if self._false is not None or self._is_doomed():
                    return
                now = take_snapshot(self._client, self.name)
                advance(done, "" if now.is_demanded else now.time_left.replace(", up to", "challenge window:"))
                try:
                    self._replay(task, proof, segment, is_chained)
                except StateMissing as missing:
                    self._missing.append(missing)
                yield from self._secure_model(task)

    def _find_resumption(self, task: Task, proof: Proof, segment: int) -> int:
        """Return the latest segment, up to this one, whose start is on disk; 0 if there is none."""
        kept, steps = self.auditor.materials_of(self.name, task.spec).store.roots(), checkpoint_steps(task.spec)
        return next((one for one in range(segment, 0, -1) if kept.get(steps[one - 1]) == proof.checkpoints[one - 1]), 0)

    def _secure_model(self, task: Task) -> Iterator[Waiting]:
        if task.submitter == self.session.account and self._false is None:
            yield from self._delivery.look(self.name)

    def _replay(self, task: Task, proof: Proof, segment: int, is_chained: bool) -> None:
        """Replay a segment, and keep what a dispute or the next segment starts from. Raises `StateMissing`."""
        auditor, where = self.auditor, (self.name, task.spec, proof)
        materials = auditor.materials_of(self.name, task.spec)
        start = materials.start() if segment == first_segment(task.spec) else auditor.state_before(*where, segment)
        job = tasks.segment_job(task.spec, proof.checkpoints, segment)
        end = replay(auditor.runner(self.name, task.spec, segment), job, start)
        root = compute_state_root(end)
        if root != proof.checkpoints[segment]:
            auditor.keep_state(*where, segment, start, is_disputed=True)
        elif segment + 1 == len(proof.checkpoints):
            keep_end(self.name, root, end)
        elif is_chained:
            auditor.keep_state(*where, segment + 1, end, is_disputed=True)
        self._holds[segment] = root == proof.checkpoints[segment]
        self.notebook.write(self.name, f"holds-{self._attempt}-{segment}", bytes([self._holds[segment]]))
        if segment and self._false is None:
            materials.store.path(job.first_step, job.start).unlink(missing_ok=True)

    def _challenge(self, task: Task, board: Board, segment: int) -> Generator[Waiting, None, bool]:
        found = f"Segment {segment} is false: its replay ends in another root than the solver registered."
        if obstacle := self._find_obstacle(task, board):
            return self._end(task, Outcome.UNDISPUTED, f"{found} Do not use the model. {obstacle}")
        yield from self._once(found)
        if board.phase != WINDOW:
            yield from self._once("Waiting for the audits to end; the challenge window follows.")
            return False
        try:
            commit_challenge(self.session, self.name, self._attempt, segment)
        except CallFailed as error:
            if self._is_doomed():
                return False
            return self._end(task, Outcome.UNDISPUTED, f"{found} The chain refused the challenge: {error}")
        self._note_challenge()
        return False

    def _demand(self, task: Task, board: Board) -> Generator[Waiting, None, bool]:
        """Demand the start states that are missing, or give up on them."""
        deadline, numbers = board.window if board.phase == WINDOW else 0, [one.segment for one in self._missing]
        yield from self._once(f"The solver does not serve the states before segments {numbers}.")
        can_demand = not self._find_obstacle(task, board)
        with suppress(StateMissing, CallFailed):
            if can_demand:
                for one in self._missing:
                    self.demander.see_to(self.name, self._attempt, b"", one, deadline)
            if can_demand or all(self.demander.may_come(self.name, self._attempt, one, 0) for one in self._missing):
                return False
        text = f"The states before segments {numbers} are withheld, and cannot be demanded."
        return not self._is_doomed() and self._end(task, Outcome.INCOMPLETE, f"{text} `--segments all` needs none.")

    def _describe_confirmed(self, task: Task) -> str:
        count = _count_segments(task)
        done = len(self._holds)
        if done == count:
            return f"All {count} segments hold: the final state is exactly what this training produces."
        missed = (count - done) / count
        return f"{done} of {count} segments hold, with the last. {missed:.0%} of the segments were not replayed here."

    # --- tolerant tasks

    def _check_tolerant(self, task: Task, board: Board, proof: Proof) -> Generator[Waiting, None, bool]:
        """Check the verifiers' reports, as a whistleblower does: no replay can dispute a tolerant segment."""
        scope = "The task is tolerant, so only its initialization and its verifiers' reports can be checked."
        if obstacle := self._find_obstacle(task, board):
            return self._end(task, Outcome.INCOMPLETE, f"{scope} {obstacle}")
        yield from self._once(scope)
        if board.phase == SEARCHING and proofs.is_unaudited(board) and find_readers(self.session, self.name):
            yield from self._once(OWN_AUDIT)
        if board.phase == WINDOW and not self._has_checked(self.name, task):
            self._check(self.name, task, board, proof)
        if has_challenges(self.session, self.name):
            self._note_challenge()
        elif self._has_checked(self.name, task):
            reported = sorted({segment for audit in board.audits for segment in audit.reported})
            if not reported:
                return self._end(task, Outcome.INCOMPLETE, "No verifier has reported on this proof.")
            return self._end(task, Outcome.CONFIRMED, f"The reports on segments {reported} are true.")
        return False

    # --- endings

    def _end_void(self, task: Task) -> bool:
        slashed = sum(one.amount for one in task.slashes if one.account == self._solver)
        reward = proofs.share_of(self._loss_of(self._solver), self.session.account)
        text = "The proof is void, and its solver is not paid."
        text += f" It was slashed {show_amount(slashed)}." * bool(slashed)
        text += f" You won {show_amount(reward)}." * bool(reward)
        text += "" if task.status in tasks.OVER else " Another solver trains the task; verify its proof, too."
        self.is_closed = True
        return self._end(task, Outcome.REFUTED, text, slashed, reward)

    def _end_challenge(self, task: Task, board: Board) -> bool:
        """End a check whose challenge is over, and has not voided the proof."""
        losses = [self._loss_of(audit.verifier) for audit in board.audits]
        if task.spec.mode == tasks.TOLERANT and any(one and self.session.account in one.winners for one in losses):
            return self._end(task, Outcome.REFUTED, "A verifier's report was false. Another verifier audits the proof.")
        text = "The challenge failed, and its bond is lost: a deadline was missed, or this machine computes wrongly."
        return self._end(task, Outcome.LOST, f"{text} `solvent task disputes` shows the moves.")

    def _end(self, task: Task, outcome: Outcome, summary: str, slashed: int = 0, reward: int = 0) -> bool:
        held = tuple(sorted(self._holds.keys() - {self._false}))
        found = (held, self._false, tuple(one.segment for one in self._missing), slashed, reward)
        self.result = Verified(outcome, summary, self._attempt, _count_segments(task), *found)
        return True

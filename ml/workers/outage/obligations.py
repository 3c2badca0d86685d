"""An account's obligations as a worker: what the chain asks of it or may ask, by when, and what a miss costs.

A deadline that is running comes from its record. If it has yet to begin, the worst case counts: somebody challenges the
worker in the next block. The times are those of the runtime that the chain runs, sealed or not.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallets import disputes, jackpot, profiles, proofs, reports, system, tasks, workers
from solvent.runtime.pallets.disputes.demands import debtor_of
from solvent.runtime.pallets.disputes.storage import REVELATIONS
from solvent.runtime.pallets.jackpot.calls import unproven
from solvent.runtime.pallets.jackpot.storage import EMPTY
from solvent.runtime.pallets.proofs import Audit, AuditStatus, Board, BoardPhase, debts
from solvent.runtime.pallets.tasks import Task, TaskStatus, duties
from solvent.runtime.pallets.tasks.accounting import fee_of
from solvent.runtime.pallets.tasks.candidates import build_dry_run
from solvent.runtime.pallets.workers import presence
from solvent.runtime.parameters import day_blocks, week_blocks
from solvent.runtime.releases.versions import as_of, import_runtime, is_released
from solvent.runtime.state import State

WEEK_SINCE = 8
"""The first runtime version that gives an absent worker a week."""
WHISTLEBLOWER = "whistleblower"
"""The role of an account in a task in which it has no job."""
FAR_AHEAD = 2**40
"""Blocks after which any worker that has not renewed its lease is overdue."""


@dataclass(frozen=True)
class Obligation:
    """Something for which a worker's machine must be on. Amounts are in units, and are the most that a miss costs."""

    task: bytes
    role: str
    duty: str
    """What it must do, in words that follow "to"."""
    deadline: int
    """The earliest clock height at which its absence can cost it something."""
    stake: int = 0
    """Of the job's stake. A job loses that once, however many obligations it misses."""
    bond: int = 0
    """The bond of a dispute, challenge or bet."""
    is_resting: bool = False
    """Whether its task locks no stake, is not contested, and may never end."""


def list_obligations(state: State, account: bytes) -> list[Obligation]:
    """Return an account's obligations in all its roles, the nearest deadline first."""
    return sorted(_Reader(state, account).list_all(), key=lambda obligation: obligation.deadline)


def is_resting(read: Callable[[Any, Any], Any], account: bytes, role: str, task_id: bytes) -> bool:
    """Return whether a task no longer locks a worker's stake, and has no open challenge, dispute, demand or accusation.

    :param read: ``read(storage map, key)`` returns that entry.
    """
    if task_id not in (read(proofs.UNSTAKED, (account, role)) or ()):
        return False
    task: Task | None = read(tasks.TASKS, task_id)
    board: Board | None = read(proofs.AUDITS, task_id)
    if task is None or board is None:
        return True
    is_accused = any(audit.status == AuditStatus.ACCUSING for audit in board.audits)
    return not (task.status == TaskStatus.DISPUTED or board.commitments or is_accused)


class _Reader:
    """Reads one account's obligations from one state."""

    def __init__(self, state: State, account: bytes) -> None:
        self._state = state
        self._account = account
        self._clock = system.CLOCK.get(state)
        self._network = system.parameters(state)
        self._version = max(system.RUNTIME_VERSION.get(state), presence.SINCE)
        self._duties: Any = (
            import_runtime(self._version, "pallets.tasks.duties") if is_released(self._version) else duties
        )
        self._roles: dict[bytes, str] = {}
        for role in workers.ROLES:
            worker = workers.WORKERS.get(state, (account, role))
            jobs = (*(worker.jobs if worker else ()), *(proofs.UNSTAKED.get(state, (account, role)) or ()))
            self._roles |= dict.fromkeys(jobs, role)

    def list_all(self) -> Iterator[Obligation]:
        for task_id, role in self._roles.items():
            task = tasks.require_task(self._state, task_id)
            if role == workers.SOLVER:
                yield from self._list_as_solver(task_id, task)
            elif task.status == TaskStatus.PROFILING:
                yield self._find_for_profile(task_id, task)
            else:
                yield from self._list_as_verifier(task_id, task)
        yield from self._list_moves()
        yield from self._list_reveals()
        yield from self._list_bets()

    def _oblige(self, task_id: bytes, duty: str, deadline: int, stake: int = 0, bond: int = 0) -> Obligation:
        role = self._roles.get(task_id, WHISTLEBLOWER)
        rests = not bond and is_resting(lambda entry, key: entry.get(self._state, key), self._account, role, task_id)
        return Obligation(task_id, role, duty, deadline, stake, bond, rests)

    def _stake(self, task_id: bytes) -> int:
        return workers.locked(self._state, self._account, task_id)

    def _fine(self, task_id: bytes, task: Task, duty: duties.Duty) -> int:
        return min(parts_of(fee_of(task, self._account), duty.parts(self._network.market)), self._stake(task_id))

    def _from_now(self, duty: duties.Duty | duties.Defence) -> int:
        """Return the deadline of a duty that begins now."""
        return self._clock + duty.blocks(self._network)

    # --- jobs

    def _list_as_solver(self, task_id: bytes, task: Task) -> Iterator[Obligation]:
        if task.status == TaskStatus.ASSIGNED:
            yield self._oblige(task_id, "accept it", task.deadline, self._fine(task_id, task, self._duties.ACCEPT_TASK))
            return
        if task.status == TaskStatus.TRAINING:
            fine = self._fine(task_id, task, self._duties.TRAIN)
            yield from self._list_for_computing(task_id, "training", task.deadline, fine)
            return
        yield from self._list_deliveries(task_id, task)
        deadline = min(self._clock + week_blocks(self._network), self._find_next_demand(task_id))
        if task.spec.mode == tasks.TOLERANT:
            contest = next(defence for defence in self._duties.DEFENCES if defence.deed == duties.CONTEST.deed)
            deadline = min(deadline, self._from_now(contest))
            yield from self._list_accusations(task_id, task)
        yield self._oblige(task_id, "defend its proof, if that is challenged", deadline, self._stake(task_id))

    def _list_for_computing(self, task_id: bytes, work: str, deadline: int, fine: int) -> Iterator[Obligation]:
        """Ask the runtime when a worker that never renews its lease again loses a job that it computes."""
        earned = self._find_extension(task_id, 0)  # for past absences, since nobody is overdue at height 0
        extension = self._find_extension(task_id, deadline)
        end = deadline + extension
        find_silence = as_of(self._version, presence.find_silence)
        silence = find_silence(self._at(self._clock + FAR_AHEAD), self._account, task_id, deadline, True)
        replaced = min(end, silence.replaceable_from or end) if silence else end
        is_clock_stopped = extension > earned
        if replaced < end or is_clock_stopped:
            yield self._oblige(task_id, f"resume the {work} before it is replaced", replaced, fine)
        if not is_clock_stopped:
            yield self._oblige(task_id, f"have finished the {work}", end, fine)

    def _find_extension(self, task_id: bytes, clock: int) -> int:
        """Return the blocks that the chain would add to a job's deadline at a clock height, without more renewals."""
        return presence.compute_extension(self._at(clock), self._account, task_id) if self._version >= WEEK_SINCE else 0

    def _at(self, clock: int) -> State:
        """Return the state with another clock height."""
        state = State(self._state)
        system.CLOCK.put(state, clock)
        return state

    def _list_deliveries(self, task_id: bytes, task: Task) -> Iterator[Obligation]:
        """Yield the open demands on this account, among them the one for a model that nobody keeps yet."""
        model = tasks.KEPT_MODELS.get(self._state, task_id)
        for segment in range(tasks.segment_count(task.spec) + 1):
            demand = disputes.DEMANDS.get(self._state, disputes.DemandKey(task_id, segment))
            if demand is None or not demand.open or demand.attempt != task.attempt:
                continue
            if debtor_of(self._state, task, demand) != self._account:
                continue
            if model is not None and model.placement == demand.placement:
                fine = self._fine(task_id, task, self._duties.TRAIN)
                yield self._oblige(task_id, "have delivered the model", demand.deadline, fine)
                continue
            # Before the week, a committee that finds no bytes fails the demand at once.
            deadline = self._clock if demand.answered and self._version < WEEK_SINCE else demand.deadline
            yield self._oblige(task_id, f"deliver the demanded checkpoint {segment}", deadline, self._stake(task_id))

    def _find_next_demand(self, task_id: bytes) -> int:
        """Return the deadline of a demand that is made now."""
        if self._version < WEEK_SINCE:
            return self._from_now(self._duties.PLACE_STATE)
        time_left = debts.compute_time_left(build_dry_run(self._state), task_id, self._account)
        return self._clock + max(time_left, day_blocks(self._network))

    def _list_accusations(self, task_id: bytes, task: Task) -> Iterator[Obligation]:
        board = proofs.AUDITS.get(self._state, task_id)
        for audit in board.audits if board else ():
            for segment in audit.failed if audit.status == AuditStatus.ACCUSING else ():
                report = reports.REPORTS.get(
                    self._state, reports.ReportKey(task_id, task.attempt, audit.verifier, segment)
                )
                if report is not None and not report.contested:
                    duty = f"dispute the report that rejects segment {segment}"
                    yield self._oblige(task_id, duty, report.until, self._stake(task_id))

    def _find_for_profile(self, task_id: bytes, task: Task) -> Obligation:
        profile = profiles.PROFILES.get(self._state, profiles.ProfileKey(task_id, self._account))
        if profile is None or profile.status == profiles.REPORTED:
            deadline = self._clock + week_blocks(self._network)
            return self._oblige(task_id, "defend its profile, if that is challenged", deadline, self._stake(task_id))
        if profile.status == profiles.DRAWN:
            fine = self._fine(task_id, task, self._duties.ACCEPT_AUDIT)
            return self._oblige(task_id, "accept the profiling", profile.deadline, fine)
        deadline = profile.deadline if profile.status == profiles.OPENED else self._from_now(self._duties.PROFILE)
        fine = self._fine(task_id, task, self._duties.PROFILE)
        return self._oblige(task_id, "have finished the profile", deadline, fine)

    def _list_as_verifier(self, task_id: bytes, task: Task) -> Iterator[Obligation]:
        _, _, board = proofs.require_board(self._state, task_id)
        place = proofs.find_audit(board, self._account)
        audit = None if place is None else board.audits[place]
        steps = [] if audit is None else list(self._list_audit_steps(task_id, task, audit))
        yield from steps
        if not steps or (audit is not None and (audit.witness or audit.reported)):
            deadline = self._clock + week_blocks(self._network)
            if self._version >= WEEK_SINCE:  # a verifier can owe checkpoints
                yield from self._list_deliveries(task_id, task)
                deadline = min(deadline, self._find_next_demand(task_id))
            yield self._oblige(task_id, "defend its verdict, if that is challenged", deadline, self._stake(task_id))
        if board.phase == BoardPhase.REVEALING and place in self._list_unexposed(task_id, board):
            if self._version < WEEK_SINCE:  # the end of the phase is kept for the bettors
                deadline = board.window - self._duties.OPEN_BET.blocks(self._network)
            else:
                deadline = board.begun + self._duties.EXPOSE.blocks(self._network)
            yield self._oblige(task_id, "answer a bet on its witness", deadline, self._stake(task_id))

    def _list_audit_steps(self, task_id: bytes, task: Task, audit: Audit) -> Iterator[Obligation]:
        """Yield what an audit asks next, unless its verifier has only its verdict to defend."""
        table = self._duties
        if audit.status == AuditStatus.DRAWN:
            fine = self._fine(task_id, task, table.ACCEPT_AUDIT)
            yield self._oblige(task_id, "accept the audit", audit.deadline, fine)
        elif audit.status == AuditStatus.ACCEPTED:
            fine = self._fine(task_id, task, table.REPLAY)
            yield self._oblige(task_id, "have finished the audit", self._from_now(table.REPLAY), fine)
        elif audit.status == AuditStatus.OPENED:
            yield from self._list_for_computing(
                task_id, "audit", audit.deadline, self._fine(task_id, task, table.REPLAY)
            )
        elif audit.status in (AuditStatus.SEALED, AuditStatus.CALLED):
            duty = table.OPEN_SAMPLE if tasks.options_of(self._state, task_id).full_audit else table.OPEN_WITNESS
            deadline = audit.deadline if audit.status == AuditStatus.CALLED else self._from_now(duty)
            yield self._oblige(task_id, "open its witness", deadline, self._fine(task_id, task, duty))
        elif audit.status == AuditStatus.FAILED:
            fine = self._fine(task_id, task, table.FOLLOW_UP)
            yield self._oblige(task_id, "dispute the segment that it failed", audit.deadline, fine)

    def _list_unexposed(self, task_id: bytes, board: Board) -> list[int]:
        """Return the places of the audits whose verifiers have yet to answer the bets on them."""
        keys = (jackpot.RoundKey(task_id, board.attempt, place) for place in unproven(board))
        return [key.place for key in keys if not (jackpot.ROUNDS.get(self._state, key) or EMPTY).exposed]

    # --- disputes, challenges and bets

    def _list_moves(self) -> Iterator[Obligation]:
        for number in disputes.GAMES.keys(self._state):
            dispute = disputes.DISPUTES.get(self._state, number)
            if dispute is None or self._account not in (dispute.defender, dispute.challenger):
                continue
            is_defender = self._account == dispute.defender
            own_blocks = dispute.defender_blocks if is_defender else dispute.challenger_blocks
            deadline = dispute.deadline if disputes.is_turn_of(dispute, self._account) else self._clock + own_blocks
            bond = 0 if is_defender else dispute.bond
            yield self._oblige(dispute.task, f"move in dispute {number}", deadline, self._stake(dispute.task), bond)

    def _list_reveals(self) -> Iterator[Obligation]:
        commitments = disputes.COMMITMENTS.items(self._state)
        own = {number: commitment for number, commitment in commitments if commitment.challenger == self._account}
        for checked_at, check in REVELATIONS.pending(self._state) if own else ():
            if check.number in own:
                deadline = checked_at + (0 if check.could_be else self._network.disputes.reveal_blocks)
                commitment = own[check.number]
                yield self._oblige(commitment.task, "reveal its challenge", deadline, bond=commitment.bond)

    def _list_bets(self) -> Iterator[Obligation]:
        for key, betting in jackpot.ROUNDS.items(self._state):
            bond = sum(bet.bond for bet in betting.sealed if bet.account == self._account)
            board = proofs.AUDITS.get(self._state, key.task) if bond else None
            if board is None or board.attempt != key.attempt or not proofs.is_live(board):
                continue  # a bet on a proof that has ended is refunded
            deadline = self._from_now(self._duties.OPEN_BET)
            if board.phase == BoardPhase.REVEALING:  # the last verifier's answer can bring its end forward
                deadline = min(deadline, board.window) if self._list_unexposed(key.task, board) else board.window
            yield self._oblige(key.task, "reveal its bet", deadline, bond=bond)

"""`Snapshot`, a task's state on chain, and following it until the task ends."""

from __future__ import annotations

import struct
from bisect import bisect_right
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import NamedTuple

from solvent.client import Client
from solvent.errors import BlobFailed, UnknownTask
from solvent.formats.evaluation_format import is_evaluation
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.matching.missing_workers import (
    describe_shortage,
    do_all_workers_support,
    find_absent_verifiers,
    find_shortage,
)
from solvent.ml.submitter.retry import Waiting, log, repeat
from solvent.ml.submitter.tasks.accusations import advise_on_accusation, find_accusation
from solvent.ml.submitter.tasks.declines import Declines, count_other_solvers, read_declines
from solvent.ml.submitter.tasks.dev_failures import WorkerWatch
from solvent.ml.submitter.tasks.keepers import AbsenceAdvice, MissingReceipts, read_missing_receipts
from solvent.ml.submitter.tasks.key_rotation import KeyWatch
from solvent.ml.submitter.tasks.silences import Silence, fetch_silences
from solvent.ml.training.updates import ENDS, find_update_ends
from solvent.reads.caching import CachingClient
from solvent.reads.proven import require_proven
from solvent.runtime.crypto import from_ss58
from solvent.runtime.pallets import disputes, profiles, proofs, system, tasks, workers
from solvent.runtime.pallets.profiles import Finding
from solvent.runtime.pallets.proofs import Board
from solvent.runtime.pallets.proofs.storage import DRAWN, HEARING, OPENED, REPLACED, SEARCHING, WINDOW
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.speed import speed_in_operations
from solvent.runtime.pallets.tasks.storage import (
    ASSIGNED,
    AUDITING,
    CANCELLED,
    DISPUTED,
    EXPIRED,
    FAILED,
    LIVE,
    POOLED,
    PROFILING,
    PROVED,
    TRAINING,
)
from solvent.text.times import show_duration

AUDIT_STAGES = {"opened": "replaying", "sealed": "committed", "called": "revealing", "confirmed": "refuted the proof"}
"""Plain words for the statuses of audits that need them."""
FIRST_DIAGNOSIS = 32
"""After how many blocks without a solver a `Watcher` looks for the cause."""
DIAGNOSIS_BLOCKS = 64
"""The blocks between two such searches. They are rare, since each reads every worker."""
SILENCE_BLOCKS = 10
"""The blocks between two questions about a task's silent workers."""


@dataclass(frozen=True)
class Snapshot:
    """A task's state on chain.

    ``task`` is its record, ``step`` and ``loss`` are from its latest heartbeat, and ``board`` has its audits. In
    tolerant mode, ``finding`` is the result of measuring the task's rounding noise before the training.
    """

    task: Task
    step: int
    loss: float | None
    board: Board | None
    finding: Finding | None = None
    rules: int = system.FIRST_RULES
    """The runtime version that its workers must support."""
    seconds_left: int | None = None
    """Seconds left in the challenge window, or to deliver the model, at the chain's nominal block time."""
    is_demanded: bool = False
    """Whether the chain waits for the solver to deliver the model."""
    update_ends: Sequence[int] = ()
    """With gradient accumulation, only some steps end in an optimizer update. This lists those steps, if known.
    They are counted from the start of the schedule, not of the task."""
    min_speed: float = 0.0
    """The GFLOP/s that its workers must promise, while it waits for a solver."""
    shortage: str = ""
    """If the task waits because the network lacks workers that it requires: a description of those workers."""
    is_version_common: bool = False
    """Whether all workers were found to support the task's runtime version. If so, `stage` omits the version."""
    declines: Declines | None = None
    """The solvers that have declined it, until one accepts."""
    silences: tuple[Silence, ...] = ()
    """The workers that the task is waiting for, and that seem to be offline."""
    missing_receipts: MissingReceipts | None = None
    """Who has yet to store its data, before any worker is drawn."""
    has_only_demands: bool = False
    """Whether its status is ``disputed`` only because a checkpoint is demanded."""

    def count_updates(self, steps: int) -> int:
        """Return the number of optimizer updates in the task's first ``steps``."""
        if not self.update_ends:
            return steps
        first_step = self.task.spec.first_step
        updates_before_task = bisect_right(self.update_ends, first_step)
        return bisect_right(self.update_ends, first_step + steps) - updates_before_task

    @property
    def time_left(self) -> str:
        """The `seconds_left`, as text to append to `stage`."""
        return "" if self.seconds_left is None else f", up to {show_duration(self.seconds_left)} left"

    @property
    def over(self) -> bool:
        """Whether the task has ended, with any status."""
        return self.task.status not in LIVE

    @property
    def steps_done(self) -> int:
        """Steps trained so far, according to the heartbeats."""
        if self.task.status in (PROFILING, POOLED, ASSIGNED, TRAINING, CANCELLED, EXPIRED, FAILED):
            return self.step
        return self.task.spec.steps

    @property
    def failure(self) -> str:
        """Why the task expired or was unfit for tolerant mode; otherwise empty."""
        if self.task.status == EXPIRED:
            missing = f"no solver{self._worker_terms}, or too few verifiers, could be found in time at its price limit"
            if self.missing_receipts:
                missing += f", or {self.missing_receipts.keepers} lacked its data or the space for it"
            return missing + self._declines_note
        if self.task.status == FAILED and self.finding is not None and not self.finding.fit:
            return profiles.explain_unfit(self.task, self.finding)
        return ""

    @property
    def stage(self) -> str:
        """The current stage, in a few words."""
        return self._activity + self._declines_note

    @property
    def _declines_note(self) -> str:
        return f" ({self.declines})" if self.declines else ""

    @property
    def _activity(self) -> str:
        status = self.task.status
        if self.is_demanded:
            return "waiting for the solver to deliver the model"
        if self.silences:
            return "; ".join(map(str, self.silences))
        if self.missing_receipts and not self.over:
            return f"waiting for {self.missing_receipts}"
        if self.shortage:
            return f"waiting for {self.shortage}"
        if self.has_only_demands:
            return "waiting for a demanded checkpoint"
        if status in (PROVED, AUDITING) and self.board is not None:
            return _describe_audits(self.board)
        if status == TRAINING and self.step == self.task.spec.steps:
            return "storing its checkpoints"
        if status == TRAINING and is_evaluation(self.task.spec.scalar_names):
            return "evaluating"
        if status == PROFILING:
            if self.task.deadline:
                return f"waiting for a verifier{self._worker_terms} to profile its noise"
            return "profile open to challenges" if self.finding else "a verifier is profiling its noise"
        if status == POOLED:
            has_lost_solver = any(slash.role == tasks.PaymentRole.SOLVER for slash in self.task.slashes)
            solver = "another solver" if self.task.attempt or self.declines or has_lost_solver else "a solver"
            return f"waiting for {solver}{self._worker_terms}"
        return status

    @property
    def _worker_terms(self) -> str:
        """What the task requires of a worker, as text to append to "a solver" or "a verifier"."""
        terms = ""
        if self.rules > system.FIRST_RULES and not self.is_version_common:
            terms += f" with runtime version {self.rules}"
        if self.min_speed:
            terms += f" that promises {self.min_speed:,g} GFLOP/s"
        return terms

    @property
    def has_training_loss(self) -> bool:
        """Whether there is a loss to show. False for an evaluation: the loss that it reports is of one batch, and would
        be mistaken for its score."""
        return self.loss is not None and not is_evaluation(self.task.spec.scalar_names)

    def __str__(self) -> str:
        if self.task.status != TRAINING or not self.has_training_loss or self.silences:
            return self.stage
        updates_done = self.count_updates(self.step)
        updates = self.count_updates(self.task.spec.steps)
        return f"step {updates_done:,} of {updates:,}, loss {self.loss:.4f}"


def _describe_audits(board: Board) -> str:
    statuses = [AUDIT_STAGES.get(audit.status, audit.status) for audit in board.audits if audit.status != "replaced"]
    verdicts = ", ".join(f"audit {status}" for status in statuses)
    if board.phase == WINDOW:
        return f"challenge window of {board.window - board.begun} blocks ({verdicts})"
    if board.phase == HEARING:
        return f"challenge hearing ({verdicts})"
    if board.phase == SEARCHING and board.audits:
        return f"waiting for another verifier ({verdicts})" if verdicts else "waiting for another verifier"
    return verdicts or "choosing who checks the work"


# --- Reading tasks


def take_snapshot(client: Client, task_id: bytes, at: bytes | None = None) -> Snapshot:
    """Read a task at block ``at``, by default the best block. Raises `UnknownTask`."""
    task: Task | None = client.read(tasks.TASKS, task_id, at)
    if task is None:
        raise UnknownTask(f"the chain has no task 0x{task_id.hex()}; is this the right node?")
    heartbeat: tasks.Progress | None = client.read(tasks.PROGRESS, task_id, at)
    board: Board | None = client.read(proofs.AUDITS, task_id, at)
    finding = _read_finding(client, task_id, task, at)
    runtime_version = client.read(tasks.NEEDS, task_id, at) or system.FIRST_RULES
    demand = _read_open_demand(client, task_id, task, at)
    return Snapshot(
        task=task,
        step=heartbeat.step if heartbeat else 0,
        loss=_float_from_bits(heartbeat.loss_bits) if heartbeat else None,
        board=board,
        finding=finding,
        rules=runtime_version,
        seconds_left=_read_seconds_left(client, _find_deadline(task, board, demand), at),
        is_demanded=demand is not None,
        has_only_demands=task.status == DISPUTED and client.read(disputes.LINES, task_id, at) is None,
        min_speed=_read_min_speed(client, task_id, task, runtime_version, at),
        shortage=_read_verifier_shortage(client, task_id, task, board, at),
        declines=read_declines(client, task_id, task, at),
        missing_receipts=read_missing_receipts(client, task_id, task, at),
    )


def _float_from_bits(bits: int) -> float:
    number: float = struct.unpack("<f", struct.pack("<I", bits))[0]
    return number


def _read_finding(client: Client, task_id: bytes, task: Task, at: bytes | None) -> Finding | None:
    """Return the latest noise profile of a tolerant task, if it has one."""
    if task.spec.mode != tasks.TOLERANT:
        return None
    verifier = client.read(profiles.LATEST, task_id, at)
    if not verifier:
        return None
    finding: Finding | None = client.read(profiles.FINDINGS, profiles.ProfileKey(task_id, verifier), at)
    return finding


def _read_open_demand(client: Client, task_id: bytes, task: Task, at: bytes | None) -> disputes.Demand | None:
    """Return the open demand for the final state of the task's current attempt, if there is one."""
    if task.status not in (PROVED, DISPUTED):
        return None
    last_checkpoint = disputes.DemandKey(task_id, tasks.segment_count(task.spec))
    demand: disputes.Demand | None = client.read(disputes.DEMANDS, last_checkpoint, at)
    if demand is not None and demand.open and demand.attempt == task.attempt:
        return demand
    return None


def _find_deadline(task: Task, board: Board | None, open_demand: disputes.Demand | None) -> int | None:
    """Return the clock height at which the answer to a demand is due, or else the challenge window closes."""
    if open_demand is not None:
        return None if open_demand.answered else open_demand.deadline
    if board is not None and board.phase == WINDOW and task.status in LIVE:
        return board.window
    return None


def _read_seconds_left(client: Client, deadline: int | None, at: bytes | None) -> int | None:
    if deadline is None:
        return None
    blocks: int = max(0, deadline - client.read(system.CLOCK, at=at))
    slot_milliseconds: int = client.read(system.PARAMETERS).block.slot_milliseconds
    return blocks * slot_milliseconds // 1000


def _read_min_speed(client: Client, task_id: bytes, task: Task, runtime_version: int, at: bytes | None) -> float:
    """Return the GFLOP/s that a task which waits for a solver requires; otherwise 0."""
    if task.status != POOLED or runtime_version < tasks.OPTIONS_SINCE:
        return 0.0
    options: tasks.Options | None = client.read(tasks.OPTIONS, task_id, at)
    if options is None:
        return 0.0
    return speed_in_operations(options.minimum_speed, client.read(system.PARAMETERS).block) / 1e9


def _read_verifier_shortage(client: Client, task_id: bytes, task: Task, board: Board | None, at: bytes | None) -> str:
    """Describe the verifiers for which a task's proof waits; empty if it waits for none."""
    if board is None or board.phase != SEARCHING or task.status not in LIVE:
        return ""
    shortage: proofs.Shortage | None = client.read(proofs.SHORTAGES, task_id, at)
    if shortage is None or not shortage.is_waiting or shortage.attempt != task.attempt:
        return ""
    return describe_shortage(shortage.stake, shortage.wanted)


def fetch_update_ends(client: Client, spec: tasks.TaskSpec) -> Sequence[int]:
    """Return a task's `Snapshot.update_ends`; none if each step is an update, or the node lacks its step scalars."""
    if ENDS not in spec.scalar_names:
        return ()
    size = 4 * spec.scalar_rows * len(spec.scalar_names)  # a float32 for each step and name
    with suppress(BlobFailed):
        table = client.get_blob(spec.scalars_blob, size)
        if len(table) == size:
            return find_update_ends(spec.scalar_names, table)
    return ()


def find_tasks(client: Client, submitter: bytes | None = None, status: str | None = None) -> list[tuple[bytes, Task]]:
    """List the tasks on chain with their ids, newest first, optionally filtered. Raises `InvalidRequest`."""
    if status is not None and status not in list(tasks.TaskStatus):
        raise InvalidRequest(f"`status` is {status!r}; it must be one of {', '.join(tasks.TaskStatus)}")
    matches = {
        task_id: task
        for task_id, task in client.items(tasks.TASKS)
        if submitter in (None, task.submitter) and status in (None, task.status)
    }
    newest_first = sorted(matches, key=lambda task_id: (-matches[task_id].pooled, task_id))
    return [(task_id, matches[task_id]) for task_id in newest_first]


# --- Following tasks


def poll_task(client: Client, task_id: bytes) -> Snapshot | None:
    """Return a snapshot, or None while the task has ended only in an unfinalized block. Raises `UnknownTask`.

    A fork could undo such an ending, so nothing may be journaled or paid because of it.
    """
    snapshot = take_snapshot(client, task_id)
    if not snapshot.over:
        return snapshot
    finalized = client.finalized_hash()
    task: Task | None = client.read(tasks.TASKS, task_id, finalized)
    if task is None or task.status in LIVE:
        return None
    return take_snapshot(client, task_id, finalized)


class _Diagnosis(NamedTuple):
    """What a waiting task lacked at a block, after ``declined`` solvers had declined it."""

    block_number: int
    declined: int
    shortage: str
    """The workers that it required and lacked; empty if it lacked none."""
    declines: Declines | None


class _SilenceReport(NamedTuple):
    """The silent ones among the workers that a task ``awaited`` at a block."""

    block_number: int
    awaited: tuple[tuple[bytes, str], ...]
    silences: tuple[Silence, ...]


def _list_awaited(snapshot: Snapshot) -> tuple[tuple[bytes, str], ...]:
    """Return the accounts that should accept, train or replay a task, each with the status of its job."""
    if snapshot.task.status in (ASSIGNED, TRAINING):
        return ((snapshot.task.solver, snapshot.task.status),)
    if snapshot.over or snapshot.board is None:
        return ()
    return tuple((audit.verifier, audit.status) for audit in snapshot.board.audits if audit.status in (DRAWN, OPENED))


def _has_lost_job(snapshot: Snapshot, silence: Silence) -> bool:
    """Return whether a worker that was silent has been taken off the task."""
    account = from_ss58(silence.account)
    if silence.role == workers.SOLVER:
        return snapshot.task.solver != account
    audits = snapshot.board.audits if snapshot.board else ()
    return any(audit.verifier == account and audit.status == REPLACED for audit in audits)


class _PollReader(CachingClient):
    """A `Watcher`'s own client. It only reads storage, so it need not know the best block's header."""

    def refresh(self) -> None:
        """Make the next read ask the node, which saves the call for the header."""
        self._latest = None


class Watcher:
    """Polls tasks, with one or two calls to the node per poll for all of them together. Mutable.

    On a network that replaces silent workers, a task that awaits a worker costs another call every `SILENCE_BLOCKS`.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        self._ended: set[bytes] = set()
        """The tasks whose endings are proven."""
        self._reader = _PollReader(client) if type(client) is Client else client
        self.absence = AbsenceAdvice(self._reader)
        """Says whether the tasks' submitter may switch off."""
        self._diagnoses: dict[bytes, _Diagnosis] = {}
        self._versions: dict[int, tuple[int, bool]] = {}
        """By runtime version: the block at which the workers were read, and whether all supported it."""
        self._advised: set[tuple[bytes, bool]] = set()
        """The tasks whose declines were explained, and whether no solver was left then."""
        self._accused: set[tuple[bytes, int]] = set()
        """The tasks and attempts whose contested proofs have had their notices."""
        self._unaudited: set[tuple[bytes, int]] = set()
        """The tasks and attempts whose long searches for verifiers have had their notices."""
        self._silence_reports: dict[bytes, _SilenceReport] = {}
        self._announced: dict[bytes, tuple[Silence, ...]] = {}
        """By task: the current silences, which have had their notices."""

    def poll(self, task_ids: Sequence[bytes]) -> dict[bytes, Snapshot | None]:
        """Return what `poll_task` returns for each task, with its silent workers, or why it gets no solver."""
        if isinstance(self._reader, CachingClient):
            self._reader.refresh()
            self._reader.prefetch(tasks.TASKS, task_ids)
        snapshots = {task_id: self._diagnose(task_id, poll_task(self._reader, task_id)) for task_id in task_ids}
        for task_id, snapshot in snapshots.items():
            if snapshot is not None and snapshot.over:
                self._prove_ending(task_id, snapshot.task)
        return {task_id: self._add_silences(task_id, snapshot) for task_id, snapshot in snapshots.items()}

    def _prove_ending(self, task_id: bytes, task: Task) -> None:
        """Raise `BadAnswer` unless the finalized chain has ended a task as the node says."""
        if task_id not in self._ended:
            ending = (task.status, task.final_root)
            require_proven(self._client, tasks.TASKS, task_id, lambda final: (final.status, final.final_root) == ending)
            self._ended.add(task_id)

    def _add_silences(self, task_id: bytes, snapshot: Snapshot | None) -> Snapshot | None:
        awaited = () if snapshot is None else _list_awaited(snapshot)
        if snapshot is None or not awaited or not self._can_be_silent():
            self._silence_reports.pop(task_id, None)
            return snapshot
        block_number = self._reader.read(system.NUMBER)
        report = self._silence_reports.get(task_id)
        if report is None or report.awaited != awaited or block_number >= report.block_number + SILENCE_BLOCKS:
            report = _SilenceReport(block_number, awaited, fetch_silences(self._reader, task_id))
            self._silence_reports[task_id] = report
        return replace(snapshot, silences=report.silences)

    def _can_be_silent(self) -> bool:
        """Return whether the chain watches its workers. Elsewhere, asking the node would be a wasted call."""
        return not self._reader.read(system.PARAMETERS).block.instant_finality

    def _diagnose(self, task_id: bytes, snapshot: Snapshot | None) -> Snapshot | None:
        """Add why a task gets no solver. The chain does not record that."""
        if snapshot is None or snapshot.task.status != POOLED:
            self._diagnoses.pop(task_id, None)
            return snapshot
        if snapshot.rules > system.FIRST_RULES:
            snapshot = replace(snapshot, is_version_common=self._check_version_support(snapshot.rules))
        block_number = self._reader.read(system.NUMBER)
        task, declines = snapshot.task, snapshot.declines
        if declines is None and block_number < task.pooled + FIRST_DIAGNOSIS:
            return snapshot
        diagnosis = self._diagnoses.get(task_id)
        declined = declines.count if declines else 0
        if (
            diagnosis is None
            or diagnosis.declined != declined
            or block_number >= diagnosis.block_number + DIAGNOSIS_BLOCKS
        ):
            if declines is not None:
                declines = replace(declines, others=count_other_solvers(self._reader, task_id, task))
            shortage = find_shortage(self._reader, task_id, task) or find_absent_verifiers(self._reader, task)
            diagnosis = _Diagnosis(block_number, declined, shortage, declines)
            self._diagnoses[task_id] = diagnosis
        return replace(snapshot, shortage=diagnosis.shortage, declines=diagnosis.declines)

    def advise(self, task_id: bytes, snapshot: Snapshot) -> Iterator[Waiting]:
        """Yield the new notices on a task's silent workers, declines, contested proof and missing verifiers."""
        yield from self._announce_silences(task_id, snapshot)
        yield from self._advise_on_declines(task_id, snapshot)
        yield from self._announce_accusation(task_id, snapshot)
        yield from self._announce_search(task_id, snapshot)

    def _announce_search(self, task_id: bytes, snapshot: Snapshot) -> Iterator[Waiting]:
        """Yield one notice for a proof that has lacked a verifier for `FIRST_DIAGNOSIS` blocks."""
        board, attempt = snapshot.board, (task_id, snapshot.task.attempt)
        if board is None or board.phase != SEARCHING or snapshot.is_demanded or attempt in self._unaudited:
            return
        if self._reader.read(system.NUMBER) >= board.begun + FIRST_DIAGNOSIS:
            self._unaudited.add(attempt)
            yield Waiting(
                f"Task 0x{task_id.hex()[:8]} is trained, and waits for a verifier. Its model is not final until its "
                "audit is complete."
            )

    def _announce_accusation(self, task_id: bytes, snapshot: Snapshot) -> Iterator[Waiting]:
        """Yield one notice for a contested proof, except on a development chain, where the wait is short."""
        accusation = find_accusation(snapshot.board)
        attempt = (task_id, snapshot.task.attempt)
        if accusation and attempt not in self._accused:
            self._accused.add(attempt)
            network = self._reader.read(system.PARAMETERS)
            if not network.block.instant_finality:
                yield Waiting(advise_on_accusation(task_id, accusation, network))

    def _announce_silences(self, task_id: bytes, snapshot: Snapshot) -> Iterator[Waiting]:
        """Yield a notice when a silence begins, changes its outlook, or costs the job.

        A terminal cuts off a long bar, and a log file omits short stages.
        """
        label = f"Task 0x{task_id.hex()[:8]}"
        announced = self._announced.get(task_id, ())
        self._announced[task_id] = snapshot.silences
        for silence in announced:
            if not snapshot.over and _has_lost_job(snapshot, silence):
                yield Waiting(f"{label}: the absent {silence.role} lost its job (now: {snapshot.stage}).")
        outlooks = {(silence.account, silence.outlook) for silence in announced}
        for silence in snapshot.silences:
            if (silence.account, silence.outlook) not in outlooks:
                yield Waiting(f"{label}: {silence}.")

    def _advise_on_declines(self, task_id: bytes, snapshot: Snapshot) -> Iterator[Waiting]:
        """Yield what to check if solvers have declined a task: once, and again when no other is left."""
        declines = snapshot.declines
        if declines is None or snapshot.over:
            return
        advice_key = (task_id, declines.others == 0)
        if advice_key not in self._advised:
            self._advised.add(advice_key)
            yield Waiting(declines.advise(task_id))

    def _check_version_support(self, version: int) -> bool:
        """Return whether all workers support a runtime version. The answer is kept, since it reads every worker."""
        block_number = self._reader.read(system.NUMBER)
        checked_at, is_common = self._versions.get(version, (-DIAGNOSIS_BLOCKS, False))
        if block_number >= checked_at + DIAGNOSIS_BLOCKS:
            is_common = do_all_workers_support(self._reader, version)
            self._versions[version] = (block_number, is_common)
        return is_common


def follow(
    client: Client,
    task_id: bytes,
    timeout: float | None = None,
    keys: KeyWatch | None = None,
    secure: Callable[[bytes], Iterable[Waiting]] = lambda _: (),
    notify: Callable[[Waiting], object] = log,
) -> Iterator[Snapshot]:
    """Yield a snapshot on each change, until the task ends or ``timeout`` seconds have passed.

    :param keys: rotates a private task's keys when a worker leaves its group.
    :param secure: downloads and releases the task's model, as `Delivery.secure` does.
    :param notify: gets its notices, and those on declines and silent workers.
    """
    watcher = Watcher(client)
    worker_watch = WorkerWatch(client)
    last_snapshot = None

    def poll() -> Generator[Snapshot | Waiting, None, bool]:
        nonlocal last_snapshot
        if keys is not None:
            keys.rotate_exposed()
        worker_watch.check([task_id])
        snapshot = watcher.poll([task_id])[task_id]
        yield from secure(task_id)  # after the poll, so that it also sees the settlement which ends the following
        if snapshot is None:
            return False
        yield from watcher.absence.advise(() if snapshot.over else [task_id])
        yield from watcher.advise(task_id, snapshot)
        if snapshot != last_snapshot:
            last_snapshot = snapshot
            yield snapshot
        return snapshot.over

    for event in repeat(client, poll, timeout):
        if isinstance(event, Waiting):
            notify(event)
        else:
            yield event

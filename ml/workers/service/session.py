"""A worker's session: its account, log and folder, and chain calls that survive a node's restart.

A worker is a loop of short *turns*. Each turn reads the chain, does the next thing that is due and returns; nothing
that matters is kept only in memory. So a lost connection, a restarted node or a ``kill -9`` all mean the same: read
the chain again and continue.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import KW_ONLY, dataclass, field
from functools import cached_property, partial
from pathlib import Path
from typing import Any, Protocol

from solvent.client import ExtrinsicExpired, NodeUnreachable, Outcome, SubmissionRefused, WaitTimedOut
from solvent.connection.outdated_runtime import describe_outdated_runtime
from solvent.downloads.url_policy import PUBLIC_ONLY, Reach
from solvent.errors import START_A_CHAIN, WouldFail
from solvent.extrinsics.sending import send
from solvent.keys import account_of
from solvent.machine.file_locks import claim_file
from solvent.ml.workers.resources.compute import Compute
from solvent.ml.workers.resources.gpus import open_compute
from solvent.ml.workers.resources.limits import UNLIKELY_REACHED, Limits, Reservations
from solvent.ml.workers.service.jobs import Jobs, ThreadedJobs
from solvent.ml.workers.service.retention import Sweeper, awaits_finality
from solvent.ml.workers.service.second_copy import CopyWatch, MachineLock, SecondCopy
from solvent.ml.workers.service.wakeups import Notifications, WakeTimer
from solvent.ml.workers.telemetry.event_log import EventLog, format_error
from solvent.ml.workers.telemetry.metrics import Metrics, PendingCall
from solvent.outcomes import describe_failure
from solvent.reads.caching import CachingClient
from solvent.reads.proven import note_network
from solvent.runtime import registry
from solvent.runtime.block import Header
from solvent.runtime.codec import Record
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.executive import Failure
from solvent.runtime.pallets import disputes, profiles, system, tasks, workers
from solvent.runtime.pallets.proofs import Audit, Board, Proof
from solvent.runtime.pallets.proofs.storage import AUDITS, REPLACED
from solvent.runtime.pallets.tasks.required_version import are_kept_by_verifiers

POLL_SECONDS = 0.2
IDLE_POLLS = 10
"""After this many polls of an unchanged chain, a worker takes a turn anyway: some duties depend on the time."""
LONGEST_SLEEP = 30.0
"""The longest sleep if the node reports changes, in case a notification was lost."""
FORGOTTEN_SECONDS = 120.0
"""A call that is in no block after this long is no longer tracked."""
HELD_UP_SECONDS = 12.0
"""After this long, a duty takes the place of the earlier call that it waits behind."""
MAX_WAITING_CALLS = 64
"""Optional calls are left out while so many others wait. A node keeps 256 of an account, and duties need places too."""
RETRY_SECONDS = 1.0
"""The pause after a failed turn. While the node is unreachable, it doubles up to `LONGEST_RETRY_SECONDS`."""
LONGEST_RETRY_SECONDS = 30.0
CALLS_PER_TURN = 6
"""Under a rate limit, turns are so many calls apart, which leaves most of the limit to the jobs."""


class CallFailed(SolventError):
    """The chain refused a worker's call; the message carries the chain's reason."""


class HasLeft(SolventError):
    """The worker has left the market, and nothing keeps it running."""


class Chain(Protocol):
    """What a worker needs from ``solvent.Client``; tests put a chain in its own process behind the same methods."""

    def head(self) -> Header: ...
    def finalized_hash(self) -> bytes: ...
    def read(self, descriptor: Any, key: Any = ..., at: bytes | None = ...) -> Any: ...
    def items(self, descriptor: Any) -> Any: ...
    def submit(self, seed: bytes, pallet: str, args: Record, *, anchor: Header | None = ...) -> Any: ...
    def foresee(self, seed: bytes, pallet: str, args: Record, *, anchor: Header | None = ...) -> Failure | None: ...
    def wait(self, submitted: Any, timeout: float = ...) -> Outcome: ...
    def put_blob(self, data: bytes | Path, seed: bytes, root: bytes | None = ...) -> bytes: ...
    def get_blob(self, root: bytes, max_bytes: int = ...) -> bytes: ...
    def save_blob(self, root: bytes, path: Path, max_bytes: int = ...) -> None: ...
    def wanted_blobs(self, roots: Collection[bytes]) -> set[bytes]: ...


@dataclass
class Secrecy:
    """What a worker knows itself of its private tasks, since a node can call any task public. Mutable."""

    opened: set[bytes] = field(default_factory=set)
    """The tasks whose keys this process has used. Their samples may be in memory after their folder is gone."""
    proofs: set[Proof] = field(default_factory=set)
    """Those of their proofs that are known to be on chain."""
    served_at: str = ""
    """The URL at which the worker's folder is served. No key may be stored where others can read it."""


@dataclass(frozen=True)
class Session:
    """A worker's identity, and its connection to the chain."""

    chain: Chain
    secret_key: bytes
    folder: Path
    log: EventLog
    jobs: Jobs
    threads: int = 1
    """The kernels' threads in each job."""
    device: str = "cpu"
    stopped: Callable[[], bool] = lambda: False
    limits: Limits = UNLIKELY_REACHED
    metrics: Metrics = field(default_factory=Metrics)
    _: KW_ONLY
    reach: Reach | None = PUBLIC_ONLY
    """Where URLs in tasks may lead it; None follows none."""
    wake_timer: WakeTimer = field(default_factory=WakeTimer)
    notifications: Notifications | None = None
    """The node's notifications. Without them, the worker polls for new blocks."""
    cluster: Compute | None = None
    """The machines that compute for it, if its own process does not."""
    machine_lock: MachineLock | None = None
    """What only one worker of this account, role and node can hold on a machine."""

    @cached_property
    def secrecy(self) -> Secrecy:
        return Secrecy()

    @cached_property
    def copy_watch(self) -> CopyWatch:
        return CopyWatch(self.folder, self.address, self.log, self.machine_lock)

    @cached_property
    def reservations(self) -> Reservations:
        """The memory and disk reservations of this worker's tasks."""
        return Reservations(self.folder, self.limits, may_return=partial(awaits_finality, self.chain, self.account))

    @cached_property
    def compute(self) -> Compute:
        """The hardware on which this worker's tasks compute."""
        compute = self.cluster or open_compute(self.device, self.log)
        if isinstance(self.jobs, ThreadedJobs):
            compute.changed = self.jobs.wake
        compute.reserve_unified = self.reservations.reserve_unified
        return compute

    def hold(self, task_ids: Collection[bytes]) -> None:
        """Keep the memory, disk and allocations of these tasks, and release those of all others."""
        self.reservations.hold(task_ids)
        self.compute.hold(task_ids)

    @cached_property
    def account(self) -> bytes:
        return account_of(self.secret_key)

    @property
    def address(self) -> str:
        return to_ss58(self.account)

    @property
    def is_rate_limited(self) -> bool:
        """Whether calls are waiting for the node's rate limit."""
        return isinstance(self.chain, CachingClient) and self.chain.failover.current.pacer.is_limiting

    def prefetch(self, descriptor: Any, keys: Iterable[Any]) -> None:
        """Fetch entries of a storage map in one call, if the connection has a cache to keep them in."""
        if isinstance(self.chain, CachingClient):
            self.chain.prefetch(descriptor, keys)

    def clock(self) -> int:
        """Return the clock height of the next block, unless its author knows more to be final. It may change with every
        block."""
        self.wake_timer.follows_blocks = True
        read = self.chain.read
        is_instant = read(system.PARAMETERS).block.instant_finality
        final = self.chain.head().number if is_instant else read(system.FINALIZED)
        return int(max(read(system.CLOCK), min(final, read(system.CLOCK_LIMIT))))

    def may_queue(self, deadline: float, blocks: int) -> bool:
        """Return whether an accepted job with ``blocks`` until clock height ``deadline`` may still wait for others.
        After a quarter of its time it runs beside them, since a missed deadline is fined."""
        return not self.jobs.heavy or self.chain.read(system.CLOCK) < deadline - blocks * 3 // 4

    def call(self, pallet: str, args: Record, anchor: Header | None = None) -> Outcome:
        """Submit a call, wait until it is in a block, and raise `CallFailed` when the chain refused it.

        With an ``anchor`` it is valid only on top of that block.
        """
        return self.call_all(pallet, (args,), anchor)[0]

    def call_all(self, pallet: str, calls: Sequence[Record], anchor: Header | None = None) -> list[Outcome]:
        """Submit several calls that may share a block, then wait for all, as `call` does. The last ones are left out if
        the node's pool is full, or their dry run fails."""
        names = [f"{pallet}.{type(args).__name__}" for args in calls]
        submitted: list[Any] = []
        for args in calls:
            try:
                submitted.append(self._send(pallet, args, anchor))
            except (SubmissionRefused, CallFailed):
                if not submitted:
                    raise
                break
        outcomes: list[Outcome] = []
        held_up_at = time.monotonic() + HELD_UP_SECONDS
        try:
            for handle, args in zip(submitted, calls, strict=False):
                outcomes.append(self._wait(handle, pallet, args, held_up_at))
        finally:
            answered = len(outcomes)
            for handle, name in zip(submitted[answered:], names[answered:], strict=False):
                self._leave_behind(handle, name)
        refusals = []
        for name, outcome in zip(names, outcomes, strict=False):
            self.metrics.note_call(name, outcome)
            if not outcome.ok:
                refusals.append(f"{name}: {describe_failure(outcome.error)}")
        if refusals:
            raise CallFailed("; ".join(refusals))
        return outcomes

    def _wait(self, submitted: Any, pallet: str, args: Record, held_up_at: float) -> Outcome:
        """Wait for a call's block. Anybody can keep this account's ordinary calls, such as heartbeats, out of blocks by
        outbidding them, while the clock runs. So a duty does not stay behind those."""
        if isinstance(self.chain, CachingClient) and self._may_overtake(pallet, args):
            with suppress(WaitTimedOut):
                return self.chain.wait(submitted, timeout=max(held_up_at - time.monotonic(), 0.0))
            submitted = self.chain.overtake(self.secret_key, submitted)
        return self.chain.wait(submitted)

    def _may_overtake(self, pallet: str, args: Record) -> bool:
        """Return whether a call can be operational, and a second copy does no harm."""
        if isinstance(args, disputes.Commit | profiles.Commit):  # a second commitment loses its bond
            return False
        if isinstance(args, workers.SetAsk):
            lease: workers.Lease | None = self.chain.read(workers.LEASES, (self.account, args.role))
            return lease is not None and lease.has_lapsed
        return bool(registry.BY_NAME[pallet].call_of(args).operational)

    def _send(self, pallet: str, args: Record, anchor: Header | None = None) -> Any:
        """Submit a call after a dry run, which raises `CallFailed` before a fee is paid. Dispute moves, whose clock
        runs, skip the dry run as long as the chain accepts them."""
        name = f"{pallet}.{type(args).__name__}"
        is_routine = isinstance(args, disputes.Play) and name in self.metrics.trusted
        try:
            return send(self.chain, self.secret_key, pallet, args, anchor=anchor, is_routine=is_routine)
        except WouldFail as error:
            raise CallFailed(f"{name}: {error}") from None
        except SubmissionRefused:
            # Outbid calls may fill this account's places in the pool, or hold up a copy from before a restart.
            shows_presence = isinstance(args, workers.Renew | workers.SetAsk) and self._may_overtake(pallet, args)
            if shows_presence and isinstance(self.chain, CachingClient):
                submitted = self.chain.submit_first(self.secret_key, pallet, args)
                if submitted is not None:
                    return submitted
            raise

    def post(self, pallet: str, args: Record) -> None:
        """Submit a call that nothing depends on, unless it would fail, without waiting. Its fee is counted later."""
        if self._has_backlog():
            return
        with suppress(CallFailed):
            self._leave_behind(self._send(pallet, args), f"{pallet}.{type(args).__name__}")

    def _has_backlog(self) -> bool:
        if not self.metrics.pending_calls or not isinstance(self.chain, CachingClient):
            return False
        return self.chain.count_waiting(self.secret_key) >= MAX_WAITING_CALLS

    def _leave_behind(self, submitted: Any, name: str) -> None:
        self.metrics.pending_calls.append(PendingCall(submitted, name, time.monotonic() + FORGOTTEN_SECONDS))

    def count_fees(self) -> None:
        """Count the fees of the calls that nobody waits for and that are now in a block."""
        for _ in range(len(self.metrics.pending_calls)):
            pending = self.metrics.pending_calls.popleft()
            try:
                self.metrics.note_call(pending.name, self.chain.wait(pending.submitted, timeout=0.0))
            except WaitTimedOut:
                if time.monotonic() < pending.until:
                    self.metrics.pending_calls.append(pending)
            except ExtrinsicExpired:
                continue


def is_owed_by_verifiers(session: Session, task_id: bytes) -> bool:
    """Return whether a task's states are demanded of its verifiers, not of its solver."""
    return are_kept_by_verifiers(read_options(session, task_id), session.chain.read(tasks.NEEDS, task_id) or 0)


def read_options(session: Session, task_id: bytes) -> tasks.Options:
    """Return a task's options."""
    return session.chain.read(tasks.OPTIONS, task_id) or tasks.NO_OPTIONS


def read_audit(session: Session, task_id: bytes) -> Audit | None:
    """Return this worker's audit of a task's latest proof, unless it was replaced."""
    board: Board | None = session.chain.read(AUDITS, task_id)
    if board is None:
        return None
    for audit in reversed(board.audits):
        if audit.verifier == session.account and audit.status != REPLACED:
            return audit
    return None


class FolderInUse(SolventError):
    """Another worker of this role and account runs in the same folder."""


@contextmanager
def claim_folder(folder: Path) -> Iterator[None]:
    """Keep a second worker with the same key out of a folder: they would overwrite each other's checkpoints and race
    for nonces. The system gives the claim back when the process ends, however it ends. Raises `FolderInUse`."""
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("a+", encoding="ascii") as lock:
        try:
            claim_file(lock)
        except BlockingIOError:
            lock.seek(0)
            holder = lock.read().strip() or "unknown"
            raise FolderInUse(
                f"{folder} is in use by process {holder}, a worker with the same key and role; "
                "stop that one, or give this one a key of its own"
            ) from None
        lock.truncate(0)
        lock.write(f"{os.getpid()}\n")
        lock.flush()
        for half_written in folder.glob("*/.*"):  # by a process that was killed: nobody else writes here
            half_written.unlink()
        yield


class Worker(Protocol):
    """One role: `turn` starts what is due and returns whether it did something at once; `leave` ends its offer.

    A role may also have ``turn_offline``, which starts what needs no node while none answers.
    """

    session: Session

    def turn(self) -> bool: ...
    def leave(self) -> None: ...


def run(
    worker: Worker,
    patience: float | None = None,
    on_stop: Callable[[], None] = lambda: None,
    must_wait: Callable[[Header], bool] = lambda head: False,
    on_start: Callable[[], None] = lambda: None,
) -> None:
    """Give a worker its turns until it is told to stop. Then call ``on_stop``, before waiting for its jobs.

    An unreachable node is logged once, and retried with increasing pauses. `NodeUnreachable` is raised only after
    ``patience`` seconds, and `SecondCopy` at once. Every other protocol error concerns one task or call: it is logged
    once, and the worker continues. It takes no turn while ``must_wait`` is true of the best block. ``on_start`` comes
    before all turns, and is retried like one.
    """
    session = worker.session
    log = worker.session.log
    lost_at: float | None = None
    pause = RETRY_SECONDS
    complaint = ""
    has_started = False
    is_runtime_checked = False
    sweeper = Sweeper(session)
    while not session.stopped():
        try:
            if not has_started:
                on_start()
                has_started = True
            session.wake_timer.begin()
            head = session.chain.head()
            is_waiting = must_wait(head)
            if not is_waiting:
                if head.number and not is_runtime_checked:  # every chain's genesis state has version 1
                    _warn_of_outdated_runtime(session)
                    note_network(session.chain)
                    is_runtime_checked = True
                busy = worker.turn()
                sweeper.turn()
                session.count_fees()
            complaint = ""
            session.metrics.refusal = ""
            if lost_at is not None:
                log.event("node_back", away_seconds=round(time.monotonic() - lost_at, 1))
                lost_at = None
                pause = RETRY_SECONDS
                session.metrics.node_is_away = False
            _spare_rate_limit(session)
            if is_waiting:
                _wait(session, RETRY_SECONDS)
            elif not busy and not _sleep(session):
                _await_block(session, head)
        except NodeUnreachable as error:
            now = time.monotonic()
            if lost_at is None:
                lost_at = now
                session.metrics.node_is_away = True
                log.warn(
                    "node_away",
                    error=str(error).removesuffix(f", or {START_A_CHAIN}"),
                    advice="retrying until it answers",
                )
            if patience is not None and now - lost_at > patience:
                raise
            _wait(session, pause, getattr(worker, "turn_offline", lambda: None))
            pause = min(2 * pause, LONGEST_RETRY_SECONDS)
        except HasLeft as error:
            log.event("left_the_market", reason=str(error))
            break
        except SecondCopy:
            session.jobs.stop()  # without `on_stop`, which would pause the other copy's ask
            raise
        except (SolventError, MemoryError) as error:  # any task's job may have taken the memory
            # A refusal's message has amounts that keep changing, so repeats are recognised by its reason.
            reason = error.reason if isinstance(error, SubmissionRefused) else ""
            session.metrics.refusal = format_error(error)
            new_complaint = reason or str(error)
            if new_complaint != complaint:
                complaint = new_complaint
                advice = {"advice": f"send tokens to {session.address}"} if reason == "unaffordable" else {}
                log.warn("refused", error=session.metrics.refusal, **advice)
            _wait(session, RETRY_SECONDS)
    on_stop()
    session.jobs.stop()
    if lost_at is None:
        sweeper.finish()


def _warn_of_outdated_runtime(session: Session) -> None:
    version = session.chain.read(system.RUNTIME_VERSION)
    reason = describe_outdated_runtime(version)
    if reason:
        session.log.warn("runtime_outdated", version=version, reason=reason)


def _spare_rate_limit(session: Session) -> None:
    """Pause after a turn if calls are waiting for the node's rate limit, since a turn's calls go first."""
    if not isinstance(session.chain, CachingClient):
        return
    pacer = session.chain.failover.current.pacer
    if not pacer.is_limiting:
        return
    until = time.monotonic() + min(CALLS_PER_TURN / pacer.rate, LONGEST_SLEEP)
    while True:
        seconds_left = until - time.monotonic()
        if seconds_left <= 0 or session.stopped():
            return
        time.sleep(min(seconds_left, 1.0))


def _sleep(session: Session) -> bool:
    """Sleep until a turn may find something to do. Return False if the worker must poll for the next block instead."""
    wake_timer = session.wake_timer
    notifications = session.notifications
    latest = time.monotonic() + LONGEST_SLEEP
    while notifications is not None and notifications.is_live and not wake_timer.follows_blocks:
        seconds_left = min(latest, wake_timer.due) - time.monotonic()
        if seconds_left <= 0 or session.jobs.rest(min(seconds_left, 1.0)) or session.stopped():
            return True
        session.count_fees()
    return False


def _await_block(session: Session, head: Header) -> None:
    """Wait until there is another head than before the last turn, or a job has done something: a turn would find
    nothing new. Asking for the head alone spares the node most of what waiting workers cost it."""
    for _ in range(IDLE_POLLS):
        if session.jobs.rest(POLL_SECONDS) or session.stopped() or session.chain.head() != head:
            return


def _wait(session: Session, seconds: float, meanwhile: Callable[[], object] = lambda: None) -> None:
    """Sleep a second at a time, so that a worker stops promptly when told to."""
    while seconds > 0 and not session.stopped():
        meanwhile()
        session.jobs.rest(min(1.0, seconds))
        seconds -= 1.0

"""`Monitor`: what keeps a worker from its duties and what it was fined, for its log, metrics and status file.

It runs beside the worker's turns, since those may be waiting for the node.
"""

from __future__ import annotations

import json
import logging
import math
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict
from typing import Any

from solvent.client import ClientError, RateLimited, RpcFailed
from solvent.connection.endpoint import logger
from solvent.connection.failover import NO_PEERS, STALLED, SYNCING, UNREACHABLE, Health, check_health
from solvent.machine.atomic_files import write_atomically
from solvent.ml.workers.outage.finishing import is_finishing
from solvent.ml.workers.service.jobs import ThreadedJobs, name_task
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.ml.workers.telemetry.fines import UNKNOWN, Fine, read_fines
from solvent.ml.workers.telemetry.status_file import STATUS_FILE, WRITE_SECONDS, Obstacle, read_status
from solvent.reads.caching import CachingClient

RATE_LIMITED = "rate_limited"
REFUSED = "refused"
JOB_FAILED = "job_failed"
NOT_RUNNING = "not_running"
HARDWARE = "hardware"
WRONG_RESULT = "wrong_result"
CAUSES = (UNREACHABLE, NO_PEERS, SYNCING, STALLED, RATE_LIMITED, REFUSED, JOB_FAILED, HARDWARE)
LOOK_SECONDS = 1.0
"""How often the monitor looks at the worker."""
HEALTH_SECONDS = 15.0
"""How often it checks the node's health."""
FINES_SECONDS = 60.0
"""How often it asks for fines, unless the worker's record shows a new one."""
INDEX_SECONDS = 30.0
"""How long a node's index may take to list a slash that the worker's record shows."""
BLAMED_SECONDS = 3600.0
"""An obstacle is given as the cause of a fine up to this long after it ended."""
KEPT = 20
"""How many past obstacles and fines the status file lists."""
MAX_PAGES = 20
"""The most pages of earnings that one search for fines reads."""
OWN_ROLES = ("solver", "verifier", "holder")
"""Roles with a process of their own, which reports their fines."""


class Monitor:
    """Watches one worker. Mutable: `running` starts the threads that write it, and any thread may read."""

    def __init__(self, session: Session, role: str, client: CachingClient, jobs: ThreadedJobs) -> None:
        self._session = session
        self._role = role
        self._client = client
        self._jobs = jobs
        self.obstacles: dict[tuple[str, str], Obstacle] = {}
        """The present ones, by cause and task."""
        self.fined: Counter[tuple[str, str]] = Counter()
        """The chain's reason and the likely cause -> units, since the worker started."""
        self.failovers = 0
        self._past = deque[Obstacle](maxlen=KEPT)
        self._fines = deque[tuple[Fine, str]](maxlen=KEPT)
        self._health = Health()
        self._is_finalizing = True
        self._is_finishing = False
        self._unusable: dict[str, str] = {}
        self._block = -1
        """The block up to which fines were reported."""
        self._slashed: int | None = None
        """How much of the slashes in the worker's record the reported fines explain."""
        self._checked_at = -math.inf
        self._asked_at = -math.inf
        self._written_at = -math.inf
        self._slashed_at = math.inf
        self._written: object = None
        self._stop = threading.Event()
        self._writing = threading.Lock()
        last_status = read_status(session.folder)
        if last_status is not None:
            self._resume(last_status)
        client.failover.listeners.append(self._count_failover)

    def _resume(self, status: dict[str, Any]) -> None:
        """Continue from the status file of an earlier run. The time in between counts as an obstacle."""
        self._block = status["block"]
        self._slashed = status["slashed"]
        for fields in status["obstacles"]:
            obstacle = Obstacle(**fields)
            obstacle.until = obstacle.until or status["time"]
            self._past.append(obstacle)
        self._past.append(Obstacle(NOT_RUNNING, "the worker was not running", "", status["time"], time.time()))
        for fields in status["fines"]:
            cause = fields.pop("cause")
            self._fines.append((Fine(**fields), cause))

    def _count_failover(self, url: str, reason: str) -> None:
        self.failovers += 1
        self._health = Health()
        self._checked_at = -math.inf

    @contextmanager
    def running(self) -> Iterator[None]:
        """Watch the worker, and write the SDK's warnings to its log."""
        handler = _EventLogHandler(self._session.log)
        logger.addHandler(handler)
        for look in (self.look, self.look_at_node, self.look_for_fines):
            threading.Thread(target=self._repeat, args=(look,), name=look.__name__, daemon=True).start()
        try:
            yield
        finally:
            self._stop.set()
            logger.removeHandler(handler)
            self._write()

    def _repeat(self, look: Callable[[], None]) -> None:
        while not self._stop.is_set():
            with suppress(ClientError):  # `look` reports the node's trouble
                look()
            self._stop.wait(LOOK_SECONDS)

    # --- obstacles

    def look(self) -> None:
        """Update the obstacles and the status file, and log the changes. This never waits for the node."""
        details = self._find_obstacles()
        previous = self.obstacles
        now = time.time()
        log = self._session.log
        unusable = self._client.failover.unusable
        current = {}
        for key, detail in details.items():
            cause, task = key
            since = previous[key].since if key in previous else now
            current[key] = Obstacle(cause, detail, task, since)
        self.obstacles = current

        for key in current.keys() - previous.keys():
            obstacle = current[key]
            is_logged_outage = obstacle.cause == UNREACHABLE and self._session.metrics.node_is_away
            if obstacle.cause not in (REFUSED, JOB_FAILED) and not is_logged_outage:  # those are logged at their source
                log.warn("obstructed", cause=obstacle.cause, detail=obstacle.detail)
        for key in previous.keys() - current.keys():
            obstacle = previous[key]
            obstacle.until = now
            self._past.append(obstacle)
            if obstacle.cause not in (REFUSED, JOB_FAILED):
                log.event("unobstructed", cause=obstacle.cause, seconds=round(now - obstacle.since))
        for url in unusable.keys() - self._unusable.keys():
            log.warn("node_unusable", url=url, reason=unusable[url])
        self._unusable = unusable
        if not self._is_finishing and is_finishing(self._session.folder):
            self._is_finishing = True
            log.event("finishing")
            self._jobs.wake()
        self._write()

    def _find_obstacles(self) -> dict[tuple[str, str], str]:
        node = self._client.failover.current
        metrics = self._session.metrics
        health = self._health
        details = {(JOB_FAILED, name_task(job)): message for job, message in self._jobs.failures.items()}
        if metrics.refusal:
            details[REFUSED, ""] = metrics.refusal
        pause = self._session.compute.supply.pause
        if pause:
            details[HARDWARE, ""] = pause
        if node.pacer.is_limiting:
            details[RATE_LIMITED, ""] = f"{node.url} limits the rate of calls; the nearest deadlines go first"
        if self._client.outage:
            details[UNREACHABLE, ""] = self._client.outage
        elif health.cause and (health.cause != NO_PEERS or not self._is_finalizing):  # one validator needs no peers
            details[health.cause, ""] = f"{node.url}: {health.detail}"
        return details

    def look_at_node(self) -> None:
        """Check the health of the node in use, if that is due."""
        if self._health.cause == UNREACHABLE or time.monotonic() >= self._checked_at + HEALTH_SECONDS:
            self._checked_at = time.monotonic()
            node = self._client.failover.current
            health = check_health(node)
            if node is self._client.failover.current:
                self._is_finalizing = health.finalized > self._health.finalized
                self._health = health

    # --- fines

    def look_for_fines(self) -> None:
        """Report new fines: soon after the worker's record shows one, and every minute for the bonds of disputes."""
        record = self._session.metrics.record
        now = time.monotonic()
        if record is not None and self._slashed is None:
            self._slashed = record.slashed
        unexplained = 0 if record is None else max(record.slashed - (self._slashed or 0), 0)
        self._slashed_at = min(self._slashed_at, now) if unexplained else math.inf
        if now < self._asked_at + (INDEX_SECONDS / 10 if unexplained else FINES_SECONDS):
            return
        height = self._client.head().number
        self._asked_at = now
        self._block = height if self._block < 0 else min(self._block, height)  # a development chain may be new
        try:
            fines, self._block = read_fines(self._client, self._session.address, self._block, MAX_PAGES)
        except RateLimited:
            raise
        except RpcFailed:  # the node keeps no index
            fines = []
            self._slashed_at = -math.inf
        own_fines = [fine for fine in fines if fine.role == self._role or fine.role not in OWN_ROLES]
        listed = sum(fine.amount for fine in own_fines if fine.role == self._role)
        if unexplained > listed and now >= self._slashed_at + INDEX_SECONDS:
            own_fines.append(Fine("", self._role, unexplained - listed, UNKNOWN, height, time.time()))
            listed = unexplained
            self._block = height
        if self._slashed is not None:
            self._slashed += listed
        for fine in own_fines:
            self._report(fine)

    def _report(self, fine: Fine) -> None:
        label, cause = self._explain(fine)
        self.fined[fine.reason, label] += fine.amount
        self._fines.append((fine, cause))
        self._session.log.warn("fined", task=fine.task or UNKNOWN, amount=fine.amount, reason=fine.reason, cause=cause)

    def _explain(self, fine: Fine) -> tuple[str, str]:
        """Return a fine's likely cause, as the label of a metric and in words."""
        if fine.refuted:
            return WRONG_RESULT, "the chain found this worker's result wrong; test it with `solvent worker check`"
        obstacle = self._blame(fine)
        if obstacle is None:
            return UNKNOWN, "this worker saw no obstacle"
        return obstacle.cause, obstacle.detail

    def _blame(self, fine: Fine) -> Obstacle | None:
        """Return the obstacle that most likely led to a fine: one of its task, or else the last one before it.

        One that was over before the work on the task began is not a suspect.
        """
        suspects = [
            obstacle
            for obstacle in (*self._past.copy(), *self.obstacles.values())
            if obstacle.task in ("", fine.task)
            and obstacle.since <= fine.time <= (obstacle.until or math.inf) + BLAMED_SECONDS
            and fine.since <= (obstacle.until or math.inf)
        ]
        return max(suspects, key=lambda obstacle: (bool(obstacle.task), obstacle.until or math.inf), default=None)

    def _list_declined(self) -> dict[str, str]:
        """Return why the worker has declined recent tasks."""
        declines = [fields for name, fields in self._session.log.recent.copy() if name == "declined"]
        return {str(fields["task"]): str(fields["reason"]) for fields in declines[-KEPT:]}

    def _write(self) -> None:
        with self._writing:
            status = {
                "running": not self._stop.is_set(),
                "node": self._client.active_url,
                "unusable": self._unusable,
                "obstacles": [asdict(obstacle) for obstacle in (*self._past.copy(), *self.obstacles.values())],
                "fines": [asdict(fine) | {"cause": cause} for fine, cause in self._fines.copy()],
                "block": self._block,
                "slashed": self._slashed,
                # A development node paces its blocks by the first, and shows the second to the submitter.
                "busy": self._jobs.is_busy,
                "declined": self._list_declined(),
            }
            if status != self._written or time.monotonic() >= self._written_at + WRITE_SECONDS:
                with suppress(OSError):  # a full disk is an obstacle itself, which the log and the metrics show
                    content = json.dumps(status | {"time": time.time()}).encode()
                    write_atomically(self._session.folder / STATUS_FILE, content)
                self._written = status
                self._written_at = time.monotonic()


class _EventLogHandler(logging.Handler):
    """Writes the SDK's warnings to a worker's log, except those that `Monitor` reports as obstacles."""

    def __init__(self, log: EventLog) -> None:
        super().__init__()
        self._log = log

    def emit(self, record: logging.LogRecord) -> None:
        event = getattr(record, "event", "connection")
        if event != RATE_LIMITED:
            self._log.warn(event, detail=record.getMessage())

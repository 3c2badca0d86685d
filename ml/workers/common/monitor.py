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

from solvent.caching import CachingClient
from solvent.client import ClientError, RateLimited, RpcFailed
from solvent.endpoint import logger
from solvent.failover import NO_PEERS, STALLED, SYNCING, UNREACHABLE, Health, check_health
from solvent.ml.training.atomic_files import write_atomically
from solvent.ml.workers.common.fines import UNKNOWN, Fine, read_fines
from solvent.ml.workers.common.jobs import ThreadedJobs
from solvent.ml.workers.common.journal import Journal
from solvent.ml.workers.common.session import Session
from solvent.ml.workers.common.status_file import STATUS_FILE, WRITE_SECONDS, Obstacle, read_status

RATE_LIMITED, REFUSED, JOB_FAILED, NOT_RUNNING = "rate_limited", "refused", "job_failed", "not_running"
HARDWARE = "hardware"
CAUSES = (UNREACHABLE, NO_PEERS, SYNCING, STALLED, RATE_LIMITED, REFUSED, JOB_FAILED, HARDWARE)
LOOK_SECONDS, HEALTH_SECONDS, FINES_SECONDS = 1.0, 15.0, 60.0
"""How often it looks at the worker, checks the node, and asks for fines."""
INDEX_SECONDS = 30.0
"""How long a node's index may take to list a slash that the worker's record shows."""
BLAMED_SECONDS = 3600.0
"""An obstacle is given as the cause of a fine up to this long after it ended."""
KEPT, MOST_PAGES = 20, 20
"""How many past obstacles and fines the status file lists; how many pages of earnings one look reads."""
OWN_ROLES = ("solver", "verifier", "holder")
"""Roles with a process of their own, which reports their fines."""


class Monitor:
    """Watches one worker. Mutable: `running` starts the threads that write it, and any thread may read."""

    def __init__(self, session: Session, role: str, client: CachingClient, jobs: ThreadedJobs) -> None:
        self._session, self._role, self._client, self._jobs = session, role, client, jobs
        self.obstacles: dict[tuple[str, str], Obstacle] = {}
        """The present ones, by cause and task."""
        self.fined: Counter[tuple[str, str]] = Counter()
        """The chain's reason and the likely cause -> units, since the worker started."""
        self.failovers = 0
        self._past, self._fines = deque[Obstacle](maxlen=KEPT), deque[tuple[Fine, str]](maxlen=KEPT)
        self._health, self._is_finalizing = Health(), True
        self._unusable: dict[str, str] = {}
        self._block = -1
        self._slashed: int | None = None
        """The block up to which fines were reported, and how much of the record's slashes they explain."""
        self._checked_at = self._asked_at = self._written_at = -math.inf
        self._slashed_at = math.inf
        self._written: object = None
        self._stop, self._writing = threading.Event(), threading.Lock()
        if (before := read_status(session.folder)) is not None:
            self._resume(before)
        client.failover.listeners.append(self._count_failover)

    def _resume(self, before: dict[str, Any]) -> None:
        self._block, self._slashed = before["block"], before["slashed"]
        self._past.extend(Obstacle(**one | {"until": one["until"] or before["time"]}) for one in before["obstacles"])
        self._past.append(Obstacle(NOT_RUNNING, "the worker was not running", "", before["time"], time.time()))
        for one in before["fines"]:
            cause = one.pop("cause")
            self._fines.append((Fine(**one), cause))

    def _count_failover(self, url: str, reason: str) -> None:
        self.failovers += 1
        self._health, self._checked_at = Health(), -math.inf

    @contextmanager
    def running(self) -> Iterator[None]:
        """Watch the worker, and write the SDK's warnings to its log."""
        handler = _ToJournal(self._session.journal)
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
        found, before, now = self._find_obstacles(), self.obstacles, time.time()
        journal, unusable = self._session.journal, self._client.failover.unusable
        self.obstacles = {
            key: Obstacle(key[0], detail, key[1], before[key].since if key in before else now)
            for key, detail in found.items()
        }
        for key in found.keys() - before.keys():
            is_logged = key[0] in (REFUSED, JOB_FAILED) or (
                key[0] == UNREACHABLE and self._session.figures.node_is_away
            )
            if not is_logged:
                journal.warn("obstructed", cause=key[0], detail=found[key])
        for key in before.keys() - found.keys():
            before[key].until = now
            self._past.append(before[key])
            if key[0] not in (REFUSED, JOB_FAILED):
                journal.event("unobstructed", cause=key[0], seconds=round(now - before[key].since))
        for url in unusable.keys() - self._unusable.keys():
            journal.warn("node_unusable", url=url, reason=unusable[url])
        self._unusable = unusable
        self._write()

    def _find_obstacles(self) -> dict[tuple[str, str], str]:
        node, figures, health = self._client.failover.current, self._session.figures, self._health
        found = {(JOB_FAILED, task[:32].hex()): message for task, message in self._jobs.failures.items()}
        if figures.refusal:
            found[REFUSED, ""] = figures.refusal
        if pause := self._session.compute.supply.pause:
            found[HARDWARE, ""] = pause
        if node.pacer.is_limiting:
            found[RATE_LIMITED, ""] = f"{node.url} limits the rate of calls; the nearest deadlines go first"
        if self._client.outage:
            found[UNREACHABLE, ""] = self._client.outage
        elif health.cause and (health.cause != NO_PEERS or not self._is_finalizing):  # one validator needs no peers
            found[health.cause, ""] = f"{node.url}: {health.detail}"
        return found

    def look_at_node(self) -> None:
        """Check the health of the node in use, if that is due."""
        if self._health.cause == UNREACHABLE or time.monotonic() >= self._checked_at + HEALTH_SECONDS:
            self._checked_at, node = time.monotonic(), self._client.failover.current
            health = check_health(node)
            if node is self._client.failover.current:
                self._is_finalizing, self._health = health.finalized > self._health.finalized, health

    # --- fines

    def look_for_fines(self) -> None:
        """Report new fines: soon after the worker's record shows one, and every minute for the bonds of disputes."""
        record, now = self._session.figures.record, time.monotonic()
        if record is not None and self._slashed is None:
            self._slashed = record.slashed
        missing = 0 if record is None else max(record.slashed - (self._slashed or 0), 0)
        self._slashed_at = min(self._slashed_at, now) if missing else math.inf
        if now < self._asked_at + (INDEX_SECONDS / 10 if missing else FINES_SECONDS):
            return
        self._asked_at, height = now, self._client.head().number
        self._block = height if self._block < 0 else min(self._block, height)  # a development chain may be new
        try:
            fines, self._block = read_fines(self._client, self._session.address, self._block, MOST_PAGES)
        except RateLimited:
            raise
        except RpcFailed:  # the node keeps no index
            fines, self._slashed_at = [], -math.inf
        mine = [one for one in fines if one.role == self._role or one.role not in OWN_ROLES]
        listed = sum(one.amount for one in mine if one.role == self._role)
        if missing > listed and now >= self._slashed_at + INDEX_SECONDS:
            mine.append(Fine("", self._role, missing - listed, UNKNOWN, height, time.time()))
            listed, self._block = missing, height
        if self._slashed is not None:
            self._slashed += listed
        for fine in mine:
            self._report(fine)

    def _report(self, fine: Fine) -> None:
        obstacle = self._blame(fine)
        cause = "this worker saw no obstacle" if obstacle is None else obstacle.detail
        self.fined[fine.reason, UNKNOWN if obstacle is None else obstacle.cause] += fine.amount
        self._fines.append((fine, cause))
        self._session.journal.warn(
            "fined", task=fine.task or UNKNOWN, amount=fine.amount, reason=fine.reason, cause=cause
        )

    def _blame(self, fine: Fine) -> Obstacle | None:
        """Return the obstacle that most likely led to a fine: one of its task, or else the last one before it."""
        suspects = [
            one
            for one in (*self._past.copy(), *self.obstacles.values())
            if one.task in ("", fine.task) and one.since <= fine.time <= (one.until or math.inf) + BLAMED_SECONDS
        ]
        return max(suspects, key=lambda one: (bool(one.task), one.until or math.inf), default=None)

    def _write(self) -> None:
        with self._writing:
            status = {
                "running": not self._stop.is_set(),
                "node": self._client.active_url,
                "unusable": self._unusable,
                "obstacles": [asdict(one) for one in (*self._past.copy(), *self.obstacles.values())],
                "fines": [asdict(fine) | {"cause": cause} for fine, cause in self._fines.copy()],
                "block": self._block,
                "slashed": self._slashed,
            }
            if status != self._written or time.monotonic() >= self._written_at + WRITE_SECONDS:
                with suppress(OSError):  # a full disk is an obstacle itself, which the log and the metrics show
                    write_atomically(
                        self._session.folder / STATUS_FILE, json.dumps(status | {"time": time.time()}).encode()
                    )
                self._written, self._written_at = status, time.monotonic()


class _ToJournal(logging.Handler):
    """Writes the SDK's warnings to a worker's log, except those that `Monitor` reports as obstacles."""

    def __init__(self, journal: Journal) -> None:
        super().__init__()
        self._journal = journal

    def emit(self, record: logging.LogRecord) -> None:
        if (event := getattr(record, "event", "connection")) != RATE_LIMITED:
            self._journal.warn(event, detail=record.getMessage())

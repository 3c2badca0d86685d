"""A worker's in-memory counters, for its metrics and log."""

from __future__ import annotations

import threading
from collections import Counter, deque
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from solvent.outcomes import Outcome
from solvent.runtime.pallets.workers import Lease, SetTerms, Worker


@dataclass(frozen=True)
class TaskProgress:
    """How far the training of a task is."""

    step: int
    steps: int
    loss: float


class PendingCall(NamedTuple):
    """A submitted call that is not yet in a block: its handle, its name, and when it expires on the monotonic clock."""

    submitted: Any
    name: str
    until: float


@dataclass
class Metrics:
    """A worker's counters since it started. Mutable; each has one writer, and any thread may read."""

    fees: int = 0
    """Units paid for calls that are in a block."""
    calls: Counter[tuple[str, bool]] = field(default_factory=Counter)
    """(``pallet.Call``, whether the chain accepted it) -> how often."""
    trusted: set[str] = field(default_factory=set)
    """The calls that the chain accepted when they were last sent."""
    last_fees: dict[str, int] = field(default_factory=dict)
    """What each call cost the last time."""
    pending_calls: deque[PendingCall] = field(default_factory=deque)
    """Calls for whose block nobody waits."""
    earned: int = 0
    slashed: int = 0
    reported_totals: dict[bytes, tuple[int, int]] = field(default_factory=dict)
    """The total earnings and costs of these tasks when they were last reported."""
    duties: dict[bytes, str] = field(default_factory=dict)
    """Task -> what was last due from this worker, as in "accept"; empty if a fine cannot be the reason for a loss."""
    compute_deadlines: dict[bytes, int] = field(default_factory=dict, kw_only=True)
    """Task -> the deadline of the training or replay that was last due, or 0. A fine before it is for silence."""
    ended: Counter[str] = field(default_factory=Counter)
    """Status in which a task ended for this worker -> how many."""
    progress: dict[bytes, TaskProgress] = field(default_factory=dict)
    record: Worker | None = None
    """What the chain says of the worker; whistleblowers have no record."""
    lease: Lease | None = field(default=None, kw_only=True)
    """Its lease, on a chain that has those."""
    terms: SetTerms | None = None
    """What the worker's offer agrees to, whether the chain knows that or not."""
    paused: int | None = None
    """While the worker has paused its own ask: its bond and past slashes together when it did, in units."""
    node_is_away: bool = False
    cap_is_near: bool = False
    is_offer_outdated: bool = field(default=False, kw_only=True)
    """Whether the last change to its offer did not get into a block."""
    refusal: str = ""
    """Why the latest turn failed, if the node answered; empty after a turn that succeeded."""
    _jobs: frozenset[bytes] = frozenset()
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def note_call(self, name: str, outcome: Outcome) -> None:
        """Count a call that is in a block. Any thread may do that."""
        with self._lock:
            self.fees += outcome.fee
            self.calls[name, outcome.ok] += 1
            self.last_fees[name] = outcome.fee
            if outcome.ok:
                self.trusted.add(name)
            else:
                self.trusted.discard(name)

    def note_jobs(self, jobs: Collection[bytes]) -> list[bytes]:
        """Record the current tasks, and return those that have ended since the last call, sorted."""
        ended = sorted(self._jobs - set(jobs))
        self._jobs = frozenset(jobs)
        for task_id in ended:
            self.progress.pop(task_id, None)
        return ended

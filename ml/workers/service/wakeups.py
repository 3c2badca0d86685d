"""A worker's wake-ups: it reads the chain again only when something may be due.

A turn depends on the chain's state, and partly on the clock. So an idle worker sleeps until its node reports a change
in the market or a request for one of the worker's blobs (`Notifications`), one of its jobs makes progress, or a
requested time has come (`WakeTimer`). While the subscription is down, the worker polls for blocks.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection, Iterable
from math import inf
from typing import Any

from solvent.client import Client, ClientError
from solvent.connection.pacing import NOW, due_at
from solvent.extrinsics.balance_checks import Reader
from solvent.outcomes import bytes_of_hex
from solvent.reads.caching import CachingClient
from solvent.runtime.pallets import (
    blobs,
    disputes,
    groups,
    jackpot,
    profiles,
    proofs,
    reports,
    system,
    tasks,
    workers,
)
from solvent.runtime.state import Map
from solvent.websocket import Subscription

MARKET = (blobs, disputes, groups, jackpot, profiles, proofs, reports, tasks, workers)
UNREMARKABLE = (
    *("_cursor", "_counts", "_swept"),
    *("programs", "distinct", "recomputation", "derived", "needs", "options", "starts", "footprints"),
    *("plans", "facts", "segment_operations", "stored_until", "expiries"),
    *("keeping", "delivering", "round_ends", "stalls"),
    *("progress", "curves"),
    *("_nodes", "_next_node", "_versions", "_offers", "_obsolete"),
    *("replays", "from_reserve", "first_commitment", "summaries", "indexes", "frozen", "debtors", "debts", "waiters"),
    *("leases", "lease_checks", "next_checks", "watches", "silence_checks", "required_at"),
    *("time_away", "leaves", "passed"),
)
"""Endings of the names of what changes without making anything due: the queues' own notes, heartbeats, the trees of the
sortition, what changes only together with a task, a dispute or a profile, and presence: each renewal would wake all
workers, and a pause or a replacement also changes the worker's record. A roll call must wake them, since it makes
renewals due. A subscription may watch 100 items at most."""
RECONNECT_SECONDS = 1.0
"""The pause before subscribing again. It doubles up to `LONGEST_PAUSE` while no node answers."""
LONGEST_PAUSE = 30.0


def watched_prefixes() -> list[str]:
    """Return the prefixes of all storage keys whose change may give a worker something to do."""
    items = [
        item for pallet in MARKET for name, item in pallet.PALLET.storage.items() if not name.endswith(UNREMARKABLE)
    ]
    keys = [item.prefix if isinstance(item, Map) else item.key for item in (*items, system.RUNTIME_VERSION)]
    return ["0x" + key.hex() for key in keys]


class WakeTimer:
    """Until when a worker may sleep. Mutable; any thread may use it."""

    def __init__(self) -> None:
        self.due = inf
        """The moment at which something that was put off is due, by the monotonic clock."""
        self.follows_blocks = False
        """Whether something waits for a height, and so for the next block."""
        self._lock = threading.Lock()

    def begin(self) -> None:
        """Start a turn, which reads everything again."""
        with self._lock:
            self.due = inf
        self.follows_blocks = False

    def within(self, seconds: float) -> None:
        """Request another turn within a number of seconds."""
        moment = time.monotonic() + seconds
        with self._lock:
            self.due = min(self.due, moment)

    def has_reached(self, chain: Reader, height: int) -> bool:
        """Return whether the chain's clock has reached a height. If not, request a turn for when it should have."""
        blocks_left: int = height - chain.read(system.CLOCK)
        if blocks_left > 0:
            self.within(blocks_left * chain.read(system.PARAMETERS).block.slot_milliseconds / 1000)
        return blocks_left <= 0


class Notifications:
    """A node's notifications that the market has changed, or that one of this worker's blobs was requested. Mutable: a
    thread listens for each kind and calls ``wake``, also when the node is lost or found."""

    def __init__(self, client: Client, wake: Callable[[], None]) -> None:
        self.is_live = False
        """Whether the subscription to changes works now."""
        self._client = client
        self._wake = wake
        self._kept: frozenset[bytes] | None = None
        """The blobs whose requests matter to this worker."""
        self._requests = 0
        """Grows with each request for a kept blob, and whenever requests may have been missed."""
        self._hears_requests = False
        self._unwanted: tuple[int, frozenset[bytes]] = (-1, frozenset())
        """``_requests`` when the node last wanted none of these blobs."""
        self._closed = threading.Event()
        self._subscriptions: dict[str, Subscription] = {}
        """The latest subscription of each method."""
        self._begin(self._follow, "state_subscribeChanges", watched_prefixes())

    def keep(self, roots: Iterable[bytes]) -> None:
        """Wake the worker when the node is asked for one of these blobs and does not have it."""
        is_first = self._kept is None
        self._kept = frozenset(roots)
        if is_first:
            self._begin(self._listen_for_requests, "blobs_subscribeWanted")

    def find_wanted(self, roots: Collection[bytes]) -> set[bytes]:
        """Return those of the kept blobs that the node was asked for. It is asked only if that may have changed."""
        requests = self._requests
        requests_at_last_check, unwanted = self._unwanted
        if self._hears_requests and requests == requests_at_last_check and unwanted.issuperset(roots):
            return set()
        wanted = self._client.wanted_blobs(roots)
        self._unwanted = requests, frozenset(roots) - wanted
        return wanted

    def close(self) -> None:
        """End the subscriptions, and with them the threads, which would otherwise try to reconnect for ever."""
        self._closed.set()
        for subscription in list(self._subscriptions.values()):
            subscription.close()

    def _begin(self, follow: Callable[[Subscription], None], method: str, *params: Any) -> None:
        threading.Thread(target=self._listen, args=(follow, method, *params), name=method, daemon=True).start()

    def _listen(self, follow: Callable[[Subscription], None], method: str, *params: Any) -> None:
        pause = RECONNECT_SECONDS
        while not self._closed.is_set():
            try:
                with due_at(NOW), self._client.subscribe(method, *params) as subscription:
                    pause = RECONNECT_SECONDS
                    self._subscriptions[method] = subscription
                    if not self._closed.is_set():  # or `close` may have missed this one
                        follow(subscription)
            except ClientError:
                self._closed.wait(pause)
                pause = min(2 * pause, LONGEST_PAUSE)

    def _follow(self, changes: Subscription) -> None:
        """Wake at each change, and at the first notification, since earlier reads may be stale."""
        try:
            for block in changes:
                if isinstance(self._client, CachingClient):
                    self._client.catch_up(bytes_of_hex(block))
                self.is_live = True
                self._wake()
        finally:
            self.is_live = False
            self._wake()

    def _listen_for_requests(self, requests: Subscription) -> None:
        """Wake at each request for a kept blob, and at the first notification, since earlier requests were missed."""
        try:
            for roots in requests:
                if not roots or not (self._kept or frozenset()).isdisjoint(map(bytes_of_hex, roots)):
                    self._requests += 1
                    self._hears_requests = True
                    self._wake()
        finally:
            self._hears_requests = False

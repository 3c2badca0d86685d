"""A worker's wake-ups: it reads the chain again only when something may be due.

A turn depends on what it reads of the chain, and some of it on the clock. So a worker that finds nothing to do sleeps
until its node tells of a change in the market or is asked for what the worker keeps (`News`), a job of its own has done
something, or the moment has come that whoever put something off has named (`Waking`). Where the node tells of no
changes, as one of release 0.1.0, the worker looks for new blocks instead.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable
from math import inf
from typing import Any

from solvent.client import Client, ClientError, RpcFailed
from solvent.outcomes import bytes_of_hex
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
UNREMARKABLE = ("_cursor", "_counts", "progress", "_nodes", "_next_node", "_versions", "_offers", "_obsolete")
"""Endings of the names of what changes without making anything due: the queues' own notes, heartbeats, and the trees of
the sortition. A node lets a subscription watch 100 items at most."""
RECONNECT_SECONDS, LONGEST_PAUSE = 1.0, 30.0
"""Between two tries to hear of news: longer and longer where nobody answers."""


def watched_prefixes() -> list[str]:
    """The beginnings of all storage keys whose change may give a worker something to do."""
    items = [
        item for pallet in MARKET for name, item in pallet.PALLET.storage.items() if not name.endswith(UNREMARKABLE)
    ]
    keys = [item.prefix if isinstance(item, Map) else item.key for item in (*items, system.RUNTIME_VERSION)]
    return ["0x" + key.hex() for key in keys]


class Waking:
    """Until when a worker may sleep. Mutable; any thread may use it."""

    def __init__(self) -> None:
        self.due = inf
        """The moment at which something that was put off is due, by the monotonic clock."""
        self.follows_blocks = False
        """Whether something waits for a height, and so for the next block."""

    def begin(self) -> None:
        """A turn begins, which looks at everything again."""
        self.due, self.follows_blocks = inf, False

    def within(self, seconds: float) -> None:
        """Something is to be looked at again in so many seconds."""
        self.due = min(self.due, time.monotonic() + seconds)


class News:
    """A node's word that the market has changed, or that somebody asks for a blob which this worker keeps. Mutable: a
    thread listens for each, and calls ``ring``, also when the node is lost or found."""

    def __init__(self, client: Client, ring: Callable[[], None]) -> None:
        self.is_live = False
        """Whether the node would tell."""
        self._client, self._ring = client, ring
        self._kept: frozenset[bytes] | None = None
        """Blobs of which it matters whether somebody asks for them."""
        self._begin(self._follow, "state_subscribeChanges", watched_prefixes())

    def keep(self, roots: Iterable[bytes]) -> None:
        """Ring when the node is asked for one of these blobs and does not have it."""
        is_first, self._kept = self._kept is None, frozenset(roots)
        if is_first:
            self._begin(self._heed, "blobs_subscribeWanted")

    def _begin(self, follow: Callable[[Subscription], None], method: str, *params: Any) -> None:
        threading.Thread(target=self._listen, args=(follow, method, *params), name=method, daemon=True).start()

    def _listen(self, follow: Callable[[Subscription], None], method: str, *params: Any) -> None:
        pause = RECONNECT_SECONDS
        while True:
            try:
                with self._client.subscribe(method, *params) as told:
                    pause = RECONNECT_SECONDS
                    follow(told)
            except RpcFailed:
                return  # a node that does not know of such a subscription, or serves none
            except ClientError:
                time.sleep(pause)
                pause = min(2 * pause, LONGEST_PAUSE)

    def _follow(self, changes: Subscription) -> None:
        """Ring at each change, the first word included: what was read before it may be old."""
        try:
            for _ in changes:
                self.is_live = True
                self._ring()
        finally:
            self.is_live = False
            self._ring()

    def _heed(self, requests: Subscription) -> None:
        """Ring at the first word, too: who asked before it was not heard."""
        for roots in requests:
            if not roots or not (self._kept or frozenset()).isdisjoint(map(bytes_of_hex, roots)):
                self._ring()

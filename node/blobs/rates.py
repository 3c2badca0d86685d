"""A rate limit that peers share fairly."""

from __future__ import annotations

import math
from weakref import WeakValueDictionary

import trio

from solvent.p2p.interface import PeerId

SAVED_SECONDS = 0.25
"""How much of an unused rate may be spent at once later."""


class SharedRate:
    """A positive amount ``per_second``. Mutable. Peers that wait take turns, however many requests each has open."""

    def __init__(self, per_second: float) -> None:
        self._per_second = per_second
        self._free_at = -math.inf
        self._turn = trio.Semaphore(1)
        self._queues: WeakValueDictionary[PeerId, trio.Semaphore] = WeakValueDictionary()

    async def take(self, peer: PeerId, amount: int) -> None:
        """Wait until the rate has covered all earlier amounts, and count this one. A cancelled call counts nothing."""
        async with self._queues.setdefault(peer, trio.Semaphore(1)), self._turn:
            await trio.sleep_until(self._free_at)
            self._free_at = max(self._free_at, trio.current_time() - SAVED_SECONDS) + amount / self._per_second

    def give_back(self, amount: int) -> None:
        """Return an amount that was taken and not used."""
        self._free_at -= amount / self._per_second

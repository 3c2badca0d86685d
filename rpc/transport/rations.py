"""The time that a node gives to strangers for methods that execute what they send.

What such a call takes is known afterwards only, so it is begun while time is left and may overdraw; nobody is served
until the debt is made up. All callers together so get `EVERYBODY`'s share of the node's time, and an address less, so
that it cannot keep the others from theirs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from solvent.rpc.errors import RATE_LIMITED, RpcError


class Share(NamedTuple):
    """A ``part`` of every second, of which so many seconds can be ``saved`` up."""

    part: float
    saved: float


EVERYBODY, ONE = Share(0.1, 2.0), Share(0.025, 0.5)
MAX_ADDRESSES = 4096


class Rations:
    """What is left for everybody, and for the addresses that called last. Mutable."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._everybody = float("-inf")
        self._addresses: dict[str, float] = {}
        """The moment at which nothing is left of a share: before that there are debts, after it savings."""

    @contextmanager
    def spend(self, address: str) -> Iterator[None]:
        """Count the time of what is done inside. Raises `RpcError` where none is left."""
        began = self._clock()
        own = self._addresses.get(address, float("-inf"))
        if (wait := max(own, self._everybody) - began) > 0:
            raise RpcError(RATE_LIMITED, f"This node has tried out enough for now: ask again in {wait:.1f} seconds")
        try:
            yield
        finally:
            taken = self._clock() - began
            self._everybody = _charge(EVERYBODY, self._everybody, began, taken)
            self._addresses.pop(address, None)
            self._addresses[address] = _charge(ONE, own, began, taken)
            if len(self._addresses) > MAX_ADDRESSES:
                del self._addresses[next(iter(self._addresses))]


def _charge(share: Share, empty: float, now: float, seconds: float) -> float:
    return max(empty, now - share.saved / share.part) + seconds / share.part

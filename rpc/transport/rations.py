"""Rate limit on the time that untrusted callers spend in methods that execute their input, such as dry runs.

A call's duration is known only afterwards, so it starts if any budget remains and may overdraw it. Further calls are
refused until the budget recovers. All callers together get `EVERYBODY`'s share of the node's time, and each address a
smaller share, so that one address cannot starve the others.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from solvent.rpc.errors import RATE_LIMITED, RpcError


class Share(NamedTuple):
    """A time budget: a ``part`` of every second, of which ``saved`` seconds can accumulate."""

    part: float
    saved: float


EVERYBODY, ONE = Share(0.1, 2.0), Share(0.025, 0.5)
MAX_ADDRESSES = 4096


class Rations:
    """The remaining time budget of all callers together, and of each recent address. Mutable."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._everybody = float("-inf")
        self._addresses: dict[str, float] = {}
        """The moment at which nothing is left of a share: before that there are debts, after it savings."""

    @contextmanager
    def spend(self, address: str) -> Iterator[None]:
        """Charge the enclosed work's time to the budget. Raises `RpcError` if none is left."""
        began = self._clock()
        own = self._addresses.get(address, float("-inf"))
        if (wait := max(own, self._everybody) - began) > 0:
            raise RpcError(RATE_LIMITED, f"Rate limit for dry runs exceeded: retry in {wait:.1f} seconds")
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

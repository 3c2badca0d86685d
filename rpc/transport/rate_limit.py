"""Rate limit on the time that untrusted callers spend in methods that execute their input, such as dry runs.

A call's duration is known only afterwards, so it starts if any budget remains and may overdraw it. Further calls are
refused until the budget recovers. All callers together get `EVERYBODY`'s share of the node's time, and each address a
smaller share, so that one address cannot starve the others.

Validating an operational extrinsic runs its call, too. Where no fee pays for that, each address has a budget of its own
(`Validations`). There is no common one, because untrusted callers could use it up, and so keep a worker's moves
out.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from cachetools import FIFOCache

from solvent.rpc.errors import RATE_LIMITED, RpcError


class TimeBudget(NamedTuple):
    """A time budget: a ``fraction`` of every second, of which ``saved`` seconds can accumulate."""

    fraction: float
    saved: float


EVERYBODY, ONE = TimeBudget(0.1, 2.0), TimeBudget(0.025, 0.5)
VALIDATING = TimeBudget(0.05, 2.0)
MAX_ADDRESSES = 4096
QUERIES = ("payment_queryInfo", "state_call")
"""The methods that validate an extrinsic without submitting it."""
SUBMISSIONS = ("author_submitExtrinsic", "author_submitAndWatchExtrinsic")


class DryRunLimiter:
    """The remaining time budget of all callers together, and of each recent address. Mutable."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._everybody = float("-inf")
        self._addresses: FIFOCache[str, float] = FIFOCache(MAX_ADDRESSES)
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
            self._addresses[address] = _charge(ONE, own, began, taken)


class Validations:
    """Each recent address's remaining time for fee queries and refused extrinsics. Mutable."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._addresses: FIFOCache[str, float] = FIFOCache(MAX_ADDRESSES)

    @contextmanager
    def spend(self, address: str, method: str) -> Iterator[None]:
        """Charge the time of the enclosed method, unless the pool accepts an extrinsic in it or it validates none.
        Raises `RpcError` if no time is left."""
        if method not in QUERIES + SUBMISSIONS:
            yield
            return
        began = self._clock()
        own = self._addresses.get(address, float("-inf"))
        if own > began:
            wait = own - began
            raise RpcError(
                RATE_LIMITED, f"Rate limit for fee queries and refused extrinsics exceeded: retry in {wait:.1f} seconds"
            )
        is_accepted = False
        try:
            yield
            is_accepted = method in SUBMISSIONS
        finally:
            if not is_accepted:
                self._addresses[address] = _charge(VALIDATING, own, began, self._clock() - began)


def _charge(share: TimeBudget, empty: float, now: float, seconds: float) -> float:
    return max(empty, now - share.saved / share.fraction) + seconds / share.fraction

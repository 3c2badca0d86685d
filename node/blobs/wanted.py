"""Wanted blobs: those that were requested from this node and not found, so that their owner can upload them.

A solver therefore need not upload a checkpoint until somebody requests it. Requests from this node's users and from
peers count alike, however often they are made.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from itertools import takewhile

MOST = 16_384
"""How many roots are remembered. A third party that requests more between two polls of a solver delays a verifier by
another attempt."""


class RequestedBlobs:
    """The blobs that were requested and are missing. Mutable, bounded: the oldest requests are dropped."""

    def __init__(self) -> None:
        self.count = 0
        """Questions so far."""
        self._asked: OrderedDict[bytes, int] = OrderedDict()
        """Root -> which question was the last for it."""

    def note(self, root: bytes) -> None:
        """Record a request for a blob that this node lacks."""
        self.count += 1
        self._asked[root] = self.count
        self._asked.move_to_end(root)
        if len(self._asked) > MOST:
            self._asked.popitem(last=False)

    def forget(self, root: bytes) -> None:
        """Remove a blob that has arrived."""
        self._asked.pop(root, None)

    def among(self, roots: Iterable[bytes]) -> list[bytes]:
        """Return those of the given blobs that somebody is waiting for."""
        return [root for root in roots if root in self._asked]

    def since(self, count: int) -> list[bytes]:
        """Return the blobs requested after a given number of requests, the latest first."""
        return [root for root, _ in takewhile(lambda item: item[1] > count, reversed(self._asked.items()))]

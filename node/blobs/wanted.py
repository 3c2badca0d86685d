"""Wanted blobs: those that were requested from this node and not found, so that their owner can upload them.

A solver therefore need not upload a checkpoint until somebody requests it. Requests from this node's users and from
peers count alike, however often they are made.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from itertools import takewhile

MAX_ROOTS = 16_384
"""How many roots are remembered. A third party that requests more between two polls of a solver delays a verifier by
another attempt."""


class RequestedBlobs:
    """The blobs that were requested and are missing. Mutable, bounded: the oldest requests are dropped."""

    def __init__(self) -> None:
        self.count = 0
        """The number of requests so far."""
        self._requests: OrderedDict[bytes, int] = OrderedDict()
        """Root -> the number of its latest request."""

    def note(self, root: bytes) -> None:
        """Record a request for a blob that this node lacks."""
        self.count += 1
        self._requests[root] = self.count
        self._requests.move_to_end(root)
        if len(self._requests) > MAX_ROOTS:
            self._requests.popitem(last=False)

    def forget(self, root: bytes) -> None:
        """Remove a blob that has arrived."""
        self._requests.pop(root, None)

    def among(self, roots: Iterable[bytes]) -> list[bytes]:
        """Return those of the given blobs that somebody is waiting for."""
        return [root for root in roots if root in self._requests]

    def since(self, count: int) -> list[bytes]:
        """Return the blobs requested after a given number of requests, the latest first."""
        return [root for root, _ in takewhile(lambda item: item[1] > count, reversed(self._requests.items()))]

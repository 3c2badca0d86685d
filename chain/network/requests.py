"""Pending requests to peers: tickets, timeouts, and the limit on concurrent requests per peer."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

from solvent.chain.effects import Ask
from solvent.chain.network.messages import encode_message
from solvent.runtime.codec import Record

E = TypeVar("E")

PER_PEER = 4
"""Questions that one peer is asked at once; the host on the other side refuses more than a few."""
TIMEOUT = 10.0
"""Seconds that an answer may take. The host gives up at the same time; whichever is first counts."""


@dataclass(frozen=True, slots=True)
class _Open(Generic[E]):
    peer: str
    deadline: float
    on_answer: Callable[[bytes | None, float], list[E]]


class Requests(Generic[E]):
    """The pending requests to peers. Mutable; each has a callback that gets the response, or None on a timeout."""

    def __init__(self) -> None:
        self._open: dict[int, _Open[E]] = {}
        self._next_ticket = 0

    def has_room(self, peer: str) -> bool:
        """Return whether a peer may be sent another request."""
        return self.count(peer) < PER_PEER

    def count(self, peer: str) -> int:
        """Return the number of a peer's pending requests."""
        return sum(1 for request in self._open.values() if request.peer == peer)

    def ask(
        self,
        peer: str,
        protocol: str,
        message: Record,
        limit: int,
        now: float,
        on_answer: Callable[[bytes | None, float], list[E]],
    ) -> Ask:
        """Return the effect that sends a request. Its response comes to `on_response` with the ticket."""
        self._next_ticket += 1
        self._open[self._next_ticket] = _Open(peer, now + TIMEOUT, on_answer)
        return Ask(self._next_ticket, peer, protocol, encode_message(message), limit, TIMEOUT)

    def on_response(self, ticket: int, data: bytes | None, now: float) -> list[E]:
        """Handle a response, or a request's failure. A late response is ignored."""
        request = self._open.pop(ticket, None)
        return request.on_answer(data, now) if request else []

    def on_time(self, now: float) -> list[E]:
        """Fail the requests that have timed out."""
        late = [ticket for ticket, request in self._open.items() if request.deadline <= now]
        return [effect for ticket in late for effect in self.on_response(ticket, None, now)]

    def on_gone(self, peer: str, now: float) -> list[E]:
        """Fail the pending requests of a disconnected peer."""
        owed = [ticket for ticket, request in self._open.items() if request.peer == peer]
        return [effect for ticket in owed for effect in self.on_response(ticket, None, now)]

    def wake_at(self) -> float:
        """Return when the next request times out; infinity if none is pending."""
        return min((request.deadline for request in self._open.values()), default=float("inf"))

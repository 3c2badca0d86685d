"""The base class of network hosts: peer scores, the inbox, and argument checks.

`solvent.p2p.host.SocketHost` adds the transport, as does the simulated host of the tests.
"""

from __future__ import annotations

import logging
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AbstractAsyncContextManager

import trio

from solvent.p2p.inbox import Inbox
from solvent.p2p.interface import (
    AnswerInvalid,
    Event,
    Handler,
    Limits,
    MessageTooLarge,
    NetworkError,
    PeerId,
    StreamHandler,
    Verdict,
)
from solvent.p2p.scoring import Scores

INVALID_POINTS = -50
USEFUL_POINTS = 1

_log = logging.getLogger(__name__)


def now_milliseconds() -> int:
    """Return the current time in milliseconds, for scores and address books."""
    return int(trio.current_time() * 1000)


class BaseHost(ABC):
    """The base class of network hosts. Mutable; ``topics`` are in order of precedence."""

    def __init__(self, id: PeerId, topics: tuple[str, ...], limits: Limits | None) -> None:
        self._id, self._topics, self._limits = id, topics, limits or Limits()
        self.scores = Scores()
        self.inbox = Inbox(topics, self._limits)

    @property
    def id(self) -> PeerId:
        return self._id

    @property
    def limits(self) -> Limits:
        return self._limits

    # To be had from the subclass.

    @abstractmethod
    def disconnect(self, peer: PeerId) -> None: ...

    @abstractmethod
    def serve_stream(self, protocol: str, handler: StreamHandler) -> None: ...

    @abstractmethod
    def stream(
        self, peer: PeerId, protocol: str, payload: bytes, *, limit: int, timeout: float, ahead: int = 1
    ) -> AbstractAsyncContextManager[AsyncIterator[bytes]]: ...

    def address_of(self, peer: PeerId) -> str:
        """Return the IP address of a connected peer, which shares the blame; empty where there is none."""
        return ""

    def hidden_from(self, requester: PeerId) -> tuple[PeerId, ...]:
        """Return no peers: the base class knows nothing about their addresses."""
        return ()

    async def reach_out(self, count: int) -> bool:
        """Dial nobody: the base class has no address book."""
        return False

    # Gossip.

    async def receive(self) -> Event:
        return await self.inbox.get()

    def _check_message(self, topic: str, data: bytes) -> None:
        if topic not in self._topics:
            raise NetworkError(f"unknown topic {topic}; expected one of {', '.join(self._topics)}")
        if len(data) > self._limits.message_bytes:
            raise MessageTooLarge(
                f"a message of {len(data)} bytes on {topic} exceeds the limit of {self._limits.message_bytes}"
            )

    def _credit(self, source: PeerId, topic: str, verdict: Verdict) -> None:
        """Let a verdict count for or against the peer that sent the message."""
        if verdict is not Verdict.IGNORE:
            points = USEFUL_POINTS if verdict is Verdict.ACCEPT else INVALID_POINTS
            self.report(source, points, f"{verdict.value} on {topic}")

    # Requests.

    def serve(self, protocol: str, handler: Handler) -> None:
        async def once(peer: PeerId, payload: bytes) -> AsyncGenerator[bytes, None]:
            yield await handler(peer, payload)

        self.serve_stream(protocol, once)

    async def request(self, peer: PeerId, protocol: str, payload: bytes, *, limit: int, timeout: float) -> bytes:
        async with self.stream(peer, protocol, payload, limit=limit, timeout=timeout) as chunks:
            responses = [chunk async for chunk in chunks]
        if len(responses) != 1:
            raise AnswerInvalid(f"{protocol}: expected one chunk, got {len(responses)}")
        return responses[0]

    def _check_request(self, payload: bytes) -> None:
        if len(payload) > self._limits.request_bytes:
            raise MessageTooLarge(
                f"a request of {len(payload)} bytes exceeds the limit of {self._limits.request_bytes}"
            )

    # Trust.

    def report(self, peer: PeerId, points: int, reason: str) -> None:
        if self.scores.report(peer, self.address_of(peer), points, now_milliseconds()):
            _log.info("%s is banned: %s", peer, reason)
            self.disconnect(peer)

    def score(self, peer: PeerId) -> int:
        return self.scores.score(peer, now_milliseconds())

    def ban(self, peer: PeerId, seconds: float, reason: str) -> None:
        _log.info("%s is banned: %s", peer, reason)
        self.scores.ban(peer, self.address_of(peer), int(seconds * 1000), now_milliseconds())
        self.disconnect(peer)

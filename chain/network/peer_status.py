"""Connected peers and their reported chain status, which is polled periodically."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from solvent.chain.effects import Ask, Effect, Leave, Punish
from solvent.chain.ledger import Ledger
from solvent.chain.network.messages import (
    MAX_REQUEST_BYTES,
    STATUS,
    MalformedMessage,
    Status,
    decode_message,
)
from solvent.chain.network.requests import Requests
from solvent.chain.network.serve import build_status
from solvent.chain.sync.block_sync import Sync

BAN_POINTS = 100
STATUS_SECONDS = 10.0
"""How often each peer is asked what it has."""
WARPING_STATUS_SECONDS = 3.0
MAX_UNANSWERED = 3
"""Questions for its status that a new peer may leave without an answer. A node of another chain does not know them."""


class StatusPoller:
    """Polls the connected peers for their chain status. Mutable."""

    def __init__(self, ledger: Ledger, requests: Requests[Any], sync: Sync) -> None:
        self._ledger = ledger
        self._requests = requests
        self._sync = sync
        self._due: dict[str, float] = {}
        """Peer -> when to ask for its status again."""
        self._silences: dict[str, int] = {}
        """Peer that has never told its status -> how often it was asked in vain."""

    @property
    def peers(self) -> Collection[str]:
        """All connected peers."""
        return self._due.keys()

    def on_peer_connected(self, peer: str, now: float) -> None:
        """Schedule a new peer for the next `on_time`."""
        self._due[peer] = now
        self._silences[peer] = 0

    def on_gone(self, peer: str) -> None:
        """Forget a peer."""
        self._due.pop(peer, None)
        self._silences.pop(peer, None)

    def on_time(self, now: float, is_warping: bool) -> list[Effect]:
        """Poll the peers that are due."""
        due = [peer for peer, moment in self._due.items() if moment <= now]
        for peer in due:
            self._due[peer] = now + (WARPING_STATUS_SECONDS if is_warping else STATUS_SECONDS)
        return [self._ask(peer, now) for peer in due]

    def ask_all(self, now: float) -> None:
        """Schedule all peers for the next `on_time`."""
        self._due = dict.fromkeys(self._due, now)

    def _ask(self, peer: str, now: float) -> Ask:
        def take(data: bytes | None, later: float) -> list[Effect]:
            return self._on_silence(peer) if data is None else self.on_status(peer, data, later)

        return self._requests.ask(peer, STATUS, build_status(self._ledger), MAX_REQUEST_BYTES, now, take)

    def _on_silence(self, peer: str) -> list[Effect]:
        if peer in self._silences:
            self._silences[peer] += 1
        if self._silences.get(peer, 0) < MAX_UNANSWERED:
            return []
        return [Leave(peer, "it did not send its status, so it may be on another chain")]

    def on_status(self, peer: str, data: bytes, now: float) -> list[Effect]:
        """Record a peer's status, from its response or its own request."""
        try:
            status = decode_message(Status, data)
        except MalformedMessage as error:
            return [Punish(peer, 50, f"a malformed status: {error}")]
        if status.genesis != self._ledger.genesis_hash:
            return [Punish(peer, BAN_POINTS, f"it is on another chain, 0x{status.genesis.hex()[:16]}...")]
        self._silences.pop(peer, None)
        if peer in self._due:
            self._sync.on_status(peer, status, now)
        return []

"""The search for a warp's *anchor*: the last change of authorities at or before its checkpoint."""

from __future__ import annotations

from functools import partial
from itertools import pairwise
from typing import Any

from solvent.chain.effects import Ask, Punish
from solvent.chain.network.messages import (
    BLOCK_RANGE,
    MAX_RANGE,
    MAX_RESPONSE_BYTES,
    BlockRequest,
    BlockResponse,
    FromHash,
    MalformedMessage,
    decode_message,
)
from solvent.chain.network.requests import Requests
from solvent.chain.storage.store import changes_authorities
from solvent.chain.sync.block_sync import PeerState
from solvent.chain.sync.state_download import FALSE_POINTS, MALFORMED_POINTS
from solvent.runtime.block import Header, header_hash

PAUSE_SECONDS = 10.0
"""How long a peer that lacks the wanted block is not asked again."""


class AnchorSearch:
    """Follows parent hashes down from a checkpoint. Mutable; call `advance` until there is an `anchor`."""

    def __init__(
        self, genesis_hash: bytes, requests: Requests[Any], peers: dict[str, PeerState], checkpoint: bytes
    ) -> None:
        self._genesis_hash = genesis_hash
        self._requests = requests
        self._peers = peers
        self.wanted = checkpoint
        self.header: Header | None = None
        """The checkpoint's header, once a peer has served it."""
        self.anchor: tuple[int, bytes] | None = None
        """The anchor's height and hash."""
        self._paused: dict[str, float] = {}
        self._is_asking = False

    @property
    def is_unserved(self) -> bool:
        """Whether peers were asked for the checkpoint, and none has served it."""
        return self.header is None and bool(self._paused)

    def advance(self, now: float) -> list[Ask]:
        """Request the next ancestors, unless a request is open."""
        free = [peer for peer in self._peers if self._paused.get(peer, 0) <= now and self._requests.has_room(peer)]
        if self._is_asking or not free:
            return []
        self._is_asking = True
        peer = min(free, key=lambda candidate: (self._paused.get(candidate, 0), candidate))
        request = BlockRequest(FromHash(self.wanted), MAX_RANGE)
        return [self._requests.ask(peer, BLOCK_RANGE, request, MAX_RESPONSE_BYTES, now, partial(self._take, peer))]

    def _take(self, peer: str, data: bytes | None, now: float) -> list[Punish]:
        self._is_asking = False
        self._paused[peer] = now + PAUSE_SECONDS
        try:
            blocks = () if data is None else decode_message(BlockResponse, data).blocks
        except MalformedMessage as error:
            return [Punish(peer, MALFORMED_POINTS, f"a malformed response: {error}")]
        if not blocks:
            return []  # it may not have that block
        headers = [item.block.header for item in blocks]
        linked = all(later.parent == header_hash(earlier) for earlier, later in pairwise(headers))
        if not linked or header_hash(headers[-1]) != self.wanted:
            return [Punish(peer, FALSE_POINTS, "blocks that were not requested, or are not consecutive")]
        del self._paused[peer]
        self._descend(headers)
        return []

    def _descend(self, headers: list[Header]) -> None:
        """Follow the headers that the checkpoint commits to, given in ascending order."""
        if self.header is None:
            self.header = headers[-1]
        self.wanted = headers[0].parent
        change = next((header for header in reversed(headers) if changes_authorities(header)), None)
        if change is not None:
            self.anchor = (change.number, header_hash(change))
        elif self.wanted == self._genesis_hash:
            self.anchor = (0, self._genesis_hash)

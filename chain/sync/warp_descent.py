"""The check that a warp's latest block descends from its checkpoint.

A justification shows only that a set signed a block. The same keys may have signed a fork that lacks the checkpoint.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from solvent.chain.effects import Ask, Punish
from solvent.chain.network.messages import BLOCK_RANGE, MAX_RANGE, MAX_RESPONSE_BYTES, BlockRequest, FromHash
from solvent.chain.network.requests import Requests
from solvent.chain.sync.block_sync import read_blocks
from solvent.chain.sync.state_download import FALSE_POINTS
from solvent.runtime.block import header_hash


class DescentCheck:
    """Checks that some blocks lie on one chain, by the parent hashes from the highest down to the lowest.

    Mutable; call `advance` until `is_confirmed` or `has_failed`. Only the peer that named the blocks is asked, since no
    other can serve a fork that it has invented.
    """

    def __init__(self, requests: Requests[Any], peer: str, hashes: Mapping[int, bytes]) -> None:
        """``hashes`` are those of the blocks, by height."""
        self._requests = requests
        self.peer = peer
        self._hashes = hashes
        self._lowest = min(hashes)
        self._number = max(hashes)
        self.wanted = hashes[self._number]
        self._is_asking = False
        self.has_failed = False

    @property
    def is_confirmed(self) -> bool:
        """Whether all the blocks lie on one chain."""
        return self._number == self._lowest and not self.has_failed

    def advance(self, now: float) -> list[Ask]:
        """Request the next ancestors, unless a request is open."""
        if self._is_asking or not self._requests.has_room(self.peer):
            return []
        self._is_asking = True
        request = BlockRequest(FromHash(self.wanted), min(self._number - self._lowest, MAX_RANGE))
        return [self._requests.ask(self.peer, BLOCK_RANGE, request, MAX_RESPONSE_BYTES, now, self._take)]

    def _take(self, data: bytes | None, now: float) -> list[Punish]:
        self._is_asking = False
        blocks, fault = read_blocks(self.peer, data, lambda got: header_hash(got[-1].block.header) == self.wanted)
        if fault is not None:
            self.has_failed = True
            return [fault] if fault.points else []
        for item in reversed(blocks):
            self._number -= 1
            self.wanted = item.block.header.parent
            if self._hashes.get(self._number, self.wanted) != self.wanted:
                self.has_failed = True
                return [Punish(self.peer, FALSE_POINTS, "a warp proof that does not descend from the checkpoint")]
            if self._number == self._lowest:
                break
        return []

"""A trusted checkpoint for full sync: the node executes only blocks that lead to it.

Validators that have unbonded can sign another history at no cost, and each of its blocks is valid. A node that has
finalized one cannot go back. So before it imports anything, it follows the parent hashes from the checkpoint down to
its own finalized block, and keeps them: 32 bytes per block.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Any

from solvent.chain.effects import Effect
from solvent.chain.ledger import Ledger
from solvent.chain.network.messages import (
    BLOCK_RANGE,
    MAX_RANGE,
    MAX_RESPONSE_BYTES,
    BlockRequest,
    FromHash,
    FromNumber,
)
from solvent.chain.network.requests import PER_PEER, Requests
from solvent.chain.sync.block_sync import PeerState, read_blocks
from solvent.runtime.block import Header, header_hash

PAUSE_SECONDS = 5.0
"""How long a peer that lacks the wanted block is not asked again."""
RANGES_AT_ONCE = PER_PEER - 1
"""Leaves room for a status request."""
_HASH_BYTES = 32


@dataclass(frozen=True, slots=True)
class CheckpointConflict:
    """This node has finalized a chain that does not contain the checkpoint, so it cannot continue."""

    reason: str


@dataclass(frozen=True, slots=True)
class CheckpointUnchecked:
    """This node has no block at the checkpoint's height to compare it with, and continues on its own chain."""

    reason: str


CheckpointEffect = CheckpointConflict | CheckpointUnchecked


class TrustedChain:
    """The hashes of a checkpoint's ancestors. Mutable; call `advance` until `is_traced`."""

    def __init__(self, ledger: Ledger, requests: Requests[Any], peers: dict[str, PeerState], checkpoint: bytes) -> None:
        self._ledger = ledger
        self._requests = requests
        self._peers = peers
        self.checkpoint = self._wanted = checkpoint
        self.number: int | None = None
        """The checkpoint's height, once a peer has served it."""
        self._hashes = bytearray()
        """From the checkpoint downwards."""
        self._paused: dict[str, float] = {}
        self._is_asking = False
        self._are_ranges_whole = False
        """Whether the last response had all its blocks. If large blocks cut it short, ranges by height miss."""
        self.is_traced = False
        known = ledger.header(checkpoint)
        if known is not None and known.number <= ledger.finalized_number:
            self.number = known.number
            self.is_traced = True

    @property
    def is_reached(self) -> bool:
        """Whether this node's chain contains the checkpoint."""
        return self.is_traced and self._ledger.head_number >= (self.number or 0)

    @property
    def traced(self) -> int:
        """How many blocks, from the checkpoint downwards, are known."""
        return len(self._hashes) // _HASH_BYTES

    @property
    def is_final(self) -> bool:
        """Whether this node has finalized the checkpoint."""
        return self.is_traced and self._ledger.finalized_number >= (self.number or 0)

    def excludes(self, number: int, hash_: bytes) -> bool:
        """Return whether the checkpoint's chain is known to have another block at that height."""
        if self.number is None or not 0 <= self.number - number < self.traced:
            return False
        at = (self.number - number) * _HASH_BYTES
        return self._hashes[at : at + _HASH_BYTES] != hash_

    def advance(self, now: float) -> list[Effect]:
        """Request the next ancestors from one peer, unless requests are open."""
        self._paused = {peer: until for peer, until in self._paused.items() if peer in self._peers}
        free = [peer for peer in self._peers if self._paused.get(peer, 0) <= now and self._requests.has_room(peer)]
        if self._is_asking or not free:
            return []
        self._is_asking = True
        peer = min(free, key=lambda candidate: (self._paused.get(candidate, 0), candidate))
        starts = self._choose_starts()[: PER_PEER - self._requests.count(peer)]
        answers: dict[int, bytes | None] = {}

        def take(place: int, data: bytes | None, later: float) -> list[Effect | CheckpointEffect]:
            answers[place] = data
            if len(answers) < len(starts):
                return []
            return self._take(peer, [answers[index] for index in sorted(answers)], later)

        requests = [BlockRequest(start, MAX_RANGE) for start in starts]
        return [
            self._requests.ask(peer, BLOCK_RANGE, request, MAX_RESPONSE_BYTES, now, partial(take, place))
            for place, request in enumerate(requests)
        ]

    def _choose_starts(self) -> list[FromHash | FromNumber]:
        """Return the wanted block's range, and those below it by height, which saves round trips."""
        if self.number is None or not self._are_ranges_whole:
            return [FromHash(self._wanted)]
        lowest = self.number - self.traced - MAX_RANGE + 1
        below = range(lowest - MAX_RANGE, self._ledger.finalized_number, -MAX_RANGE)
        return [FromHash(self._wanted), *map(FromNumber, below[: RANGES_AT_ONCE - 1])]

    def _take(self, peer: str, answers: list[bytes | None], now: float) -> list[Effect | CheckpointEffect]:
        """Follow a peer's ranges, highest first, as far as each ends with the wanted block."""
        self._is_asking = False
        # Peers take turns, so that one that serves a single block at a time cannot set the pace.
        self._paused[peer] = now
        for place, data in enumerate(answers):
            blocks, fault = read_blocks(peer, data, lambda got: header_hash(got[-1].block.header) == self._wanted)
            self._are_ranges_whole = len(blocks) == MAX_RANGE
            if fault is not None and place > 0:
                return []  # a range by height may be cut short, or be of another fork
            if fault is not None:
                self._paused[peer] = now + PAUSE_SECONDS
                return [fault] if fault.points else []
            effects = self._descend([item.block.header for item in reversed(blocks)])
            if effects or self.is_traced:
                return [*effects]
        return []

    def _descend(self, headers: list[Header]) -> list[CheckpointEffect]:
        """Record linked headers, highest first, down to this node's finalized block."""
        if self.number is None:
            self.number = headers[0].number
        final = self._ledger.finalized_number
        for header in headers:
            if header.number <= final:
                return self._attach(header.number, self._wanted)
            self._hashes += self._wanted
            self._wanted = header.parent
            if header.number == final + 1:
                return self._attach(final, header.parent)
        return []

    def _attach(self, number: int, hash_: bytes) -> list[CheckpointEffect]:
        own = self._ledger.hash_at(number)
        if own is None:
            self.is_traced = True
            return [
                CheckpointUnchecked(
                    f"the checkpoint 0x{self.checkpoint.hex()} was not checked: this node has pruned or skipped block "
                    f"{number}. To check this node's chain, pass a more recent block to --checkpoint"
                )
            ]
        if own != hash_:
            self._is_asking = True
            return [
                CheckpointConflict(
                    f"the checkpoint 0x{self.checkpoint.hex()} is not on the chain that this node has finalized: they "
                    f"differ at block {number}. Check --checkpoint, --join and --chain, or start over with solvent "
                    "purge-chain"
                )
            ]
        self.is_traced = True
        return []

"""Block history download after a warp sync: older block bodies, from the newest to the oldest.

Each block is authenticated by its child's parent hash, and its body by its header, so nothing has to be executed and
nobody has to be trusted. One request is in flight at a time, and none while this node has new blocks to execute.
Receipts and events of these blocks are unavailable, because only executing a block gives them.

A warp's old set changes rest on former validators' signatures alone. Any that these blocks refute are deleted.
"""

from __future__ import annotations

from typing import Any

from solvent.chain.consensus.finality import FinalityBroken
from solvent.chain.effects import Commit, Effect, Punish
from solvent.chain.ledger import Ledger
from solvent.chain.network.messages import BLOCK_RANGE, MAX_RANGE, MAX_RESPONSE_BYTES, BlockData, BlockRequest, FromHash
from solvent.chain.network.requests import Requests
from solvent.chain.storage.columns import height_key
from solvent.chain.storage.db import Batch
from solvent.chain.storage.store import HEADER, JUSTIFICATION, PROOFS_FROM, Gap, changes_authorities
from solvent.chain.sync.block_sync import USELESS_POINTS, PeerState, read_blocks
from solvent.runtime.block import Header, extrinsics_root, header_hash

PAUSE_SECONDS = 20.0
FALSE_POINTS = 100
KNOWN_AT_ONCE = 512
"""Blocks of an earlier history that are stepped over at once."""


class History:
    """Downloads the blocks that a warp sync skipped. Mutable; call `advance` after each event."""

    def __init__(self, ledger: Ledger, requests: Requests[Any], peers: dict[str, PeerState]) -> None:
        self._ledger, self._requests, self._peers = ledger, requests, peers
        self._is_asking = False
        self._paused: dict[str, float] = {}
        self._gap = ledger.store.gap()

    @property
    def missing(self) -> int:
        """Blocks that are still to be downloaded, by what is on the disk: `on_jump` comes later than a jump."""
        gap = self._ledger.store.gap()
        return 0 if gap is None else max(gap.high + 1 - self._lowest(gap), 0)

    def on_jump(self) -> None:
        """Start on the gap that a warp sync has left."""
        self._gap = self._ledger.store.gap()

    def advance(self, now: float) -> list[Effect]:
        """Ask for the blocks at the upper end of the gap, or close it."""
        gap = self._gap
        if gap is None or self._is_asking:
            return []
        low = self._lowest(gap)
        if gap.high < low:
            return self._move(gap.low - 1, b"", {})
        if self._ledger.store.block(gap.hash) is not None:
            return self._step_over(gap, low)
        peer = self._choose(gap.high, now)
        if peer is None:
            return []
        self._is_asking = True
        request = BlockRequest(FromHash(gap.hash), min(gap.high - low + 1, MAX_RANGE))

        def take(data: bytes | None, later: float) -> list[Effect | FinalityBroken]:
            self._is_asking = False
            return self._take(gap, peer, data, later)

        return [self._requests.ask(peer, BLOCK_RANGE, request, MAX_RESPONSE_BYTES, now, take)]

    def _lowest(self, gap: Gap) -> int:
        """Return the lowest block worth downloading; lower ones would be pruned immediately."""
        window = self._ledger.store.block_window
        return gap.low if window is None else max(gap.low, self._ledger.finalized_number - window)

    def _choose(self, number: int, now: float) -> str | None:
        """Choose the peer that has these blocks and the fewest pending requests."""
        able = [
            (self._requests.count(peer), peer)
            for peer, state in self._peers.items()
            if state.oldest_block <= number and self._paused.get(peer, 0.0) <= now and self._requests.has_room(peer)
        ]
        return min(able)[1] if able else None

    def _take(self, gap: Gap, peer: str, data: bytes | None, now: float) -> list[Effect | FinalityBroken]:
        blocks, fault = read_blocks(peer, data, lambda blocks: header_hash(blocks[-1].block.header) == gap.hash)
        if fault is not None:
            self._paused[peer] = now + PAUSE_SECONDS
            return [fault] if fault.points > USELESS_POINTS else []
        for item in blocks:
            if item.block.header.extrinsics_root != extrinsics_root(item.block.body):
                return [
                    Punish(
                        peer, FALSE_POINTS, f"the body of block {item.block.header.number} does not match its header"
                    )
                ]
        first = blocks[0].block.header
        if first.number == gap.low and first.parent != self._ledger.store.hash_at(gap.low - 1):
            return [FinalityBroken(f"the parent of block {gap.low} is not this node's finalized block {gap.low - 1}")]
        return [*self._store(gap, blocks)]

    def _store(self, gap: Gap, blocks: tuple[BlockData, ...]) -> list[Effect]:
        batch: Batch = {}
        store = self._ledger.store
        hash_ = gap.hash
        for item in reversed(blocks):
            header = item.block.header
            if header.number >= gap.low:
                self._drop_false_step(batch, header, hash_)
                store.stage_block(batch, hash_, item.block)
                hash_ = header.parent
        return self._move(max(blocks[0].block.header.number, gap.low) - 1, hash_, batch)

    def _drop_false_step(self, batch: Batch, header: Header, hash_: bytes) -> None:
        """Delete what the warp has stored at a true block's height, if it differs, and note the hole in the proofs."""
        store = self._ledger.store
        proved = store.hash_at(header.number)
        if proved == hash_ or (proved is None and not changes_authorities(header)):
            return
        if proved is not None:
            batch[HEADER + proved] = None
            batch[JUSTIFICATION + height_key(header.number)] = None
        if header.number > store.proofs_from():
            batch.setdefault(PROOFS_FROM, height_key(header.number))  # blocks come highest first

    def _step_over(self, gap: Gap, low: int) -> list[Effect]:
        """Skip blocks that an earlier download has already stored."""
        number, hash_ = gap.high, gap.hash
        for _ in range(KNOWN_AT_ONCE):
            block = self._ledger.store.block(hash_)
            if block is None or number < low:
                break
            number, hash_ = number - 1, block.header.parent
        return self._move(number, hash_, {})

    def _move(self, high: int, hash_: bytes, batch: Batch) -> list[Effect]:
        """Move the gap's upper end to ``high``, or close the gap."""
        assert self._gap is not None
        self._gap = Gap(self._gap.low, high, hash_) if high >= self._gap.low else None
        self._ledger.store.stage_gap(batch, self._gap)
        return [Commit(batch)]

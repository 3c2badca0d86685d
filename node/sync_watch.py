"""A node's knowledge that it is behind: the stage of its sync, the target, and the time that remains."""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from typing import NamedTuple

from solvent.chain.consensus.slots import slot_of_header
from solvent.chain.network_node import ChainNode
from solvent.chain.sync.block_sync import FOLLOW_GAP, SyncStage, SyncState
from solvent.rpc.views.sync_status import stale_seconds

WINDOW_SECONDS = 60.0
"""Speed is measured over this long. A sync that has not moved for so long is not advancing."""


class _Sample(NamedTuple):
    """The work that is done and left at a time, in the unit of its stage. ``left`` is None if it is unknown."""

    time: float
    stage: SyncStage
    done: float
    left: float | None


class SyncWatch:
    """Measures a node's sync. Mutable; call `look` every few seconds.

    It only informs people and clients. If validators waited for it, a network that was off could never start again.
    """

    def __init__(self, chain: ChainNode) -> None:
        self._chain = chain
        self._samples: deque[_Sample] = deque()
        """Recent samples, all of one stage."""
        self._advanced_at = -float("inf")

    def get_state(self, now: float) -> SyncState:
        """Return the node's sync progress."""
        chain = self._chain
        state = chain.sync_state
        highest = state.highest
        if self._is_stale(chain.ledger.head, now):
            # Most peers may be new nodes too, so one that is ahead is believed. A request that times out lowers what
            # is recorded as a peer's best block, but not its finalized one.
            finalized = (peer.finalized_number for peer in chain.sync.peers.values())
            highest = max(highest, chain.sync.target, *finalized)
        stage = self._get_stage(highest, now)
        is_syncing = stage != "synced"
        return replace(
            state,
            highest=highest,
            is_syncing=is_syncing,
            stage=stage,
            proved=chain.warp.target if chain.warp is not None and chain.is_warping else 0,
            remaining_seconds=self._estimate_seconds(stage),
            is_advancing=is_syncing and now - self._advanced_at < WINDOW_SECONDS,
        )

    def look(self, now: float) -> None:
        """Record how far the sync has got."""
        sample = self._measure(now)
        samples = self._samples
        if samples and samples[-1].stage != sample.stage:
            samples.clear()
        if samples and sample.done > samples[-1].done:
            self._advanced_at = now
        samples.append(sample)
        while samples[0].time < now - WINDOW_SECONDS:
            samples.popleft()

    def _get_stage(self, highest: int, now: float) -> SyncStage:
        chain = self._chain
        # A validator that is cut off still authors, so its best block says nothing.
        if not chain.sync.peers and self._is_stale(chain.ledger.finalized, now):
            return "connecting"
        if chain.warp is not None and chain.is_warping:
            return chain.warp.stage
        if chain.seeks_checkpoint:
            return "checkpoint"
        if chain.is_behind or highest > chain.ledger.head_number + FOLLOW_GAP:
            return "blocks"
        return "synced"

    def _is_stale(self, hash_: bytes, now: float) -> bool:
        header = self._chain.ledger.header(hash_)
        assert header is not None
        clock = self._chain.clock
        return now - clock.start_of(slot_of_header(header)) > stale_seconds(clock.slot_milliseconds / 1000)

    def _measure(self, now: float) -> _Sample:
        state = self.get_state(now)
        trusted = self._chain.trusted
        match state.stage:
            case "blocks":
                return _Sample(now, state.stage, state.current, state.highest - state.current)
            case "proofs":
                return _Sample(now, state.stage, state.proved, state.highest - state.proved)
            case "state" if state.downloaded is not None:
                return _Sample(now, state.stage, state.downloaded, 1 - state.downloaded)
            case "checkpoint" if trusted is not None and trusted.number is not None:
                return _Sample(now, state.stage, trusted.traced, trusted.number - state.current - trusted.traced)
            case _:
                return _Sample(now, state.stage, 0, None)

    def _estimate_seconds(self, stage: SyncStage) -> float | None:
        """Estimate a stage's remaining time from how fast its gap shrinks, since the target moves too."""
        known = [(one.time, one.left) for one in self._samples if one.stage == stage and one.left is not None]
        if not known:
            return None
        earlier, left_earlier = known[0]
        latest, left = known[-1]
        if not 0 < left < left_earlier:
            return None
        return left * (latest - earlier) / (left_earlier - left)

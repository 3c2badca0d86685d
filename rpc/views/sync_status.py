"""Whether a node's answers are current."""

from __future__ import annotations

from solvent.rpc.answers.node import SyncStateJson
from solvent.rpc.node_view import NodeView
from solvent.runtime.pallets import system, timestamp

OLDEST_SLOTS = 30
OLDEST_SECONDS = 60.0
"""A best block older than both is stale."""


def stale_seconds(slot_seconds: float) -> float:
    """Return the age beyond which a chain's newest block is stale."""
    return max(OLDEST_SECONDS, OLDEST_SLOTS * slot_seconds)


def find_stale_seconds(node: NodeView) -> int | None:
    """Return the best block's age if a running network would have newer ones by now, and otherwise None."""
    if node.is_development:
        return None
    state = node.ledger.state()
    made_at = timestamp.NOW.get(state) / 1000
    if not made_at:
        return None
    age = int(node.wall_time() - made_at)
    slot_seconds = system.parameters(state).block.slot_milliseconds / 1000
    return age if age > stale_seconds(slot_seconds) else None


def render_sync_state(node: NodeView) -> SyncStateJson:
    """Render a node's sync progress."""
    progress = node.sync_state()
    return {
        "startingBlock": progress.starting,
        "currentBlock": progress.current,
        "highestBlock": progress.highest,
        "stage": progress.stage,
        "remainingSeconds": progress.remaining_seconds,
        "stateDownloaded": progress.downloaded,
        "missingBlocks": progress.missing,
        "staleSeconds": find_stale_seconds(node),
    }

"""The ``GET /health`` endpoint: 200 if the node is healthy, otherwise 503, for load balancers and operators.

With ``?syncing=ok``, for containers, it also answers 200 while a sync makes progress. The body is the same.
"""

from __future__ import annotations

from typing import Any

from solvent.rpc.node_view import NodeView
from solvent.rpc.views.blocks import time_at
from solvent.rpc.views.sync_status import stale_seconds
from solvent.runtime.pallets import system

LARGEST_LAG = 64
"""Blocks that finality may be behind."""


def check_health(node: NodeView) -> dict[str, Any]:
    """Return the node's health metrics. ``problems`` lists why it is unhealthy, and is empty if it is healthy."""
    ledger = node.ledger
    best, finalized = ledger.head_number, ledger.finalized_number
    time = time_at(ledger, best)
    age = None if time is None else max(node.wall_time() - time / 1000, 0.0)
    slot = system.parameters(ledger.state()).block.slot_milliseconds / 1000
    problems = []
    if node.is_syncing():
        problems.append("the node is syncing")
    if not node.is_development and node.peer_count() == 0:
        problems.append("the node has no peers")
    if age is not None and age > stale_seconds(slot):
        problems.append(f"the best block is {age:.0f} seconds old")
    offset = node.clock_offset()
    if abs(offset) > slot:
        problems.append(
            f"the clock is {abs(offset):.0f} seconds {'ahead' if offset > 0 else 'behind'}; synchronize it with NTP"
        )
    problems += node.timing_problems()
    if best - finalized > LARGEST_LAG:
        problems.append(f"finality is {best - finalized} blocks behind")
    return {
        "status": "unhealthy" if problems else "ok",
        "problems": problems,
        "best": best,
        "finalized": finalized,
        "bestAgeSeconds": None if age is None else round(age, 1),
        "peers": node.peer_count(),
        "isSyncing": node.is_syncing(),
        "clockOffsetSeconds": round(offset, 1),
    }

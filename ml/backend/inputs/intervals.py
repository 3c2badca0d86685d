"""The steps between two checkpoints of a task. A local run has those of a paid one, so that their specs agree."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

KEPT_BYTE_OPERATIONS = 200
"""Scalar operations that take as long as storing one byte of a checkpoint (`solvent bench protocol`)."""
DEFAULT_AUDITS = 3
"""The default number of segments that each verifier of a sampled audit replays."""
MINIMUM_EXACT_INTERVAL = 2
"""Steps per exact segment. One step has no inner state to witness, so a verifier could pass it without a replay."""


def cheapest_interval(bundle: Bundle, steps: int) -> int:
    """Return the checkpoint interval that minimizes replay plus storage: 10 to 100 segments, none of one step."""
    state_bytes = sum(tensor_type.bytes for _, _, tensor_type in bundle.programs.first.state)
    # With n segments, the audits cost replay_cost / n and the checkpoints n * checkpoint_cost.
    replay_cost = DEFAULT_AUDITS * bundle.mean_step_operations * steps
    checkpoint_cost = KEPT_BYTE_OPERATIONS * state_bytes
    best_segments = math.isqrt(replay_cost // checkpoint_cost)
    segments = min(max(best_segments, 10), 100)
    interval = max(-(-steps // segments), MINIMUM_EXACT_INTERVAL)
    return avoid_single_step(interval, steps)


def avoid_single_step(interval: int, steps: int) -> int:
    """Return the shortest checkpoint interval from ``interval`` on that leaves the last segment more than one step."""
    while steps > interval and steps % interval == 1:
        interval += 1
    return interval


def limit_interval(interval: int, steps: int, is_exact: bool = True) -> int:
    """Return the nearest checkpoint interval that a task with so many ``steps`` may have."""
    return min(max(interval, MINIMUM_EXACT_INTERVAL if is_exact else 1), steps)

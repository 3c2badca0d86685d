"""Names of 0.4.0's exploit search that it no longer uses. `solvent.moved` serves them from their old modules."""

from __future__ import annotations

from random import Random

from solvent.bench.market.profit.sampling import DIMENSIONS, TACTIC_WEIGHTS, TASK_COUNTS

SETTINGS = DIMENSIONS
CHANCES = TASK_COUNTS
TACTICS = TACTIC_WEIGHTS
VALUES = (0, 0, 500, 10_000)
"""Values that the coalition stated for its tasks, in tokens."""
DETERRED = (0, 0, 200, 2_000)
"""What tampering with an exact task was worth, in tokens."""
PROGRESS_STRATEGIES = 50
"""Strategies between two lines of progress."""


def draw_kind(dice: Random) -> str:
    """Draw a kind of tactic."""
    return dice.choices(list(TACTIC_WEIGHTS), list(TACTIC_WEIGHTS.values()))[0]

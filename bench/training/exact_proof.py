"""The cost of making a training step provable: checkpoint roots, a step trace, and the longest dispute."""

from __future__ import annotations

from typing import Any

from solvent.bench.training.disputes import SHAPES, count_model, play_model
from solvent.runtime.codec import encode
from solvent.runtime.dispute.moves import Reveal, Select
from solvent.runtime.trees import FAN_LEVELS

PLAYED_STEPS = 8
"""Steps of the segments that games are played about here; `solvent.bench.training.disputes` plays longer ones."""
OPENINGS, OPENING_BYTES = 3, 4700
"""Moves of a game that carry a chunk of 4 KiB and its path: the disputed chunk, a group of operations, an operand."""


def measure_disputes(played: int) -> list[dict[str, Any]]:
    """Return the most moves and bytes of a dispute by size of the model; of the first ``played`` models a game is
    played."""
    reveal = len(encode(Reveal((bytes(32),) * 2**FAN_LEVELS)))
    select = len(encode(Select(2**FAN_LEVELS - 1)))
    rows = []
    for number, shape in enumerate(SHAPES):
        row = count_model(shape)
        games = play_model(shape, PLAYED_STEPS, 1) if number < played else []
        bound = row["moves"] // 2 * (reveal + select) + OPENINGS * OPENING_BYTES
        rows.append({**row, "played_bytes": max((sum(game.sizes) for game in games), default=0), "most_bytes": bound})
    return rows

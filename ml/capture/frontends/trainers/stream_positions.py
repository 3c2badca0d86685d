"""Positions in the stream of a CPU generator, counted in the 32-bit words that it has drawn."""

from __future__ import annotations

import torch
from torch import Tensor

PIECE_WORDS = 2**24
"""The most words that are drawn at once."""
SCRIPT_WORDS = 2**29
"""How far a script's stream is searched: enough for the first weights of 500 million parameters."""
MARK_WORDS = 4
"""So many words identify a position."""


def find_position(seed: int) -> int:
    """Return how many words PyTorch's global generator has drawn since it got this seed; 0 if that is not known."""
    if torch.initial_seed() != seed:
        return 0
    return count_words(torch.Generator().manual_seed(seed).get_state(), torch.get_rng_state(), SCRIPT_WORDS)


def count_words(before: Tensor, after: Tensor, limit: int = PIECE_WORDS) -> int:
    """Return how many words a generator has drawn between two states; 0 if it was seeded, or drew over ``limit``."""
    if torch.equal(before, after):
        return 0
    mark = draw_words(torch.Generator().set_state(after), MARK_WORDS)
    generator = torch.Generator().set_state(before)
    drawn, piece = 0, b""
    while drawn < limit:
        count = min(max(8 * drawn, 64), PIECE_WORDS)
        piece = piece[-len(mark) :] + draw_words(generator, count)
        drawn += count
        if (offset := piece.find(mark)) >= 0:
            return drawn - (len(piece) - offset) // 4
    return 0


def skip_words(generator: torch.Generator, count: int) -> None:
    """Advance a generator by so many words."""
    for start in range(0, count, PIECE_WORDS):
        draw_words(generator, min(count - start, PIECE_WORDS))


def draw_words(generator: torch.Generator, count: int) -> bytes:
    """Return the next words of a generator."""
    return torch.empty(count, dtype=torch.int32, device="cpu").random_(generator=generator).numpy().tobytes()

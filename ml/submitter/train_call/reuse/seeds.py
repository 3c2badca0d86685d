"""What a fingerprint says about seeds (`solvent.ml.backend.objects.seeds`)."""

from __future__ import annotations

import torch

from solvent.ml.backend.objects.seeds import hash_seed
from solvent.ml.capture.frontends.trainers.stream_positions import draw_words
from solvent.ml.submitter.train_call.reuse.fingerprint import Fingerprint

NOTHING_DRAWN = "start"
"""The result of `mark_stream` if PyTorch has drawn nothing since it was seeded."""


def derive_task_seed(fingerprint: Fingerprint) -> int | None:
    """Return the seed of a training's tasks; None if it is the request's, or random.

    Each model of an ensemble gets its own, and so does each call of a loop. **If what is hashed here changes, seeded
    scripts train other models.**
    """
    if fingerprint.seed is None:
        return None
    return hash_seed(fingerprint.seed, fingerprint.draws, fingerprint.origin)


def mark_stream() -> str:
    """Return what identifies the position of PyTorch's generator in its stream, without advancing it."""
    next_words = draw_words(torch.default_generator.clone_state(), 2)
    first_words = draw_words(torch.Generator().manual_seed(torch.initial_seed()), 2)
    return NOTHING_DRAWN if next_words == first_words else next_words.hex()

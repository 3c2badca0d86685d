"""The seed that a script has set, and the seed that its task gets from it.

A task draws dropout, the order of the samples and any reinitialized layers from its own seed. That follows from the
script alone, not from the name, the account or the chain. Audits and keys do not depend on it, so it may be
predictable.
"""

from __future__ import annotations

import hashlib

import torch

from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.capture.frontends.trainers.stream_positions import draw_words
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.train_call.reuse.fingerprint import Fingerprint, digest_draws

CHOSEN_SEEDS = 2**32
"""A seed below this is the user's. PyTorch starts each process with a random one of 64 bits."""
TASK_SEEDS = 2**62
NOTHING_DRAWN = "start"
"""The result of `mark_stream` if PyTorch has drawn nothing since it was seeded."""


def find_user_seed(request: Request, own_seed: int | None) -> int | None:
    """Return the request's seed, else the trainer's own, else PyTorch's; None if the script has set none."""
    if request.seed is not None:
        return request.seed
    if own_seed is not None:
        return own_seed
    return torch.initial_seed() if torch.initial_seed() < CHOSEN_SEEDS else None


def derive_task_seed(fingerprint: Fingerprint) -> int | None:
    """Return the seed of a training's tasks; None if it is the request's, or random.

    Each model of an ensemble gets its own, and so does each call of a loop. **If what is hashed here changes, seeded
    scripts train other models.**
    """
    if fingerprint.seed is None:
        return None
    return _hash_seed(fingerprint.seed, fingerprint.draws, fingerprint.origin)


def derive_script_seed(objects: UserObjects, user_seed: int, origin: str) -> int:
    """Return `derive_task_seed` for a training without a fingerprint. ``origin`` is as `Fingerprint.origin`."""
    return _hash_seed(user_seed, digest_draws(objects), origin)


def _hash_seed(user_seed: int, draws: str, origin: str) -> int:
    text = f"solvent:task seed {user_seed} {draws} {origin}"
    return int.from_bytes(hashlib.blake2b(text.encode(), digest_size=8).digest()) % TASK_SEEDS


def mark_stream() -> str:
    """Return what identifies the position of PyTorch's generator in its stream, without advancing it."""
    next_words = draw_words(torch.default_generator.clone_state(), 2)
    first_words = draw_words(torch.Generator().manual_seed(torch.initial_seed()), 2)
    return NOTHING_DRAWN if next_words == first_words else next_words.hex()

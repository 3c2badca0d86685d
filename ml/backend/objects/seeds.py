"""The seed that a script has set, and the seeds that its recording and its task get from it.

A task draws dropout, the order of the samples and any reinitialized layers from its own seed. That follows from the
script alone, not from the name, the account or the chain. Audits and keys do not depend on it, so it may be
predictable.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace

import torch
from torch import nn

from solvent.ml.backend.objects.digests import (
    digest_draws,
)
from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop

CHOSEN_SEEDS = 2**32
"""A seed below this is the user's. PyTorch starts each process with a random one of 64 bits."""
TASK_SEEDS = 2**62
FIRST_CALL = ""
"""What stands for the start of a training that continues no other."""
SEED_MODULUS = 2**63


def find_user_seed(requested: int | None, own_seed: int | None) -> int | None:
    """Return the request's seed, else the trainer's own, else PyTorch's; None if the script has set none."""
    if requested is not None:
        return requested
    if own_seed is not None:
        return own_seed
    return torch.initial_seed() if torch.initial_seed() < CHOSEN_SEEDS else None


def derive_script_seed(objects: UserObjects, user_seed: int, origin: str) -> int:
    """Return the seed of a seeded script's task. ``origin`` has the digests of what it continues, or `FIRST_CALL`."""
    return hash_seed(user_seed, digest_draws(objects), origin)


def hash_seed(user_seed: int, draws: str, origin: str) -> int:
    """Combine what a task's seed follows from. **If this changes, seeded scripts train other models.**"""
    text = f"solvent:task seed {user_seed} {draws} {origin}"
    return int.from_bytes(hashlib.blake2b(text.encode(), digest_size=8).digest()) % TASK_SEEDS


@dataclass(frozen=True)
class RecordingSeed:
    """The seed under which a call's batches are recorded, and the ``key`` by which a repeated call finds it."""

    key: str
    value: int
    offset: int = 0
    """What a loop's later call adds to its first call's seed."""
    position: int = 0
    """Where in the seed's stream a trainer's batches begin."""

    @classmethod
    def choose(cls, model: nn.Module, start_weights: str, user_seed: int | None) -> RecordingSeed:
        """Return the user's seed, else PyTorch's.

        :param start_weights: the digest of the weights that a loop's later call starts from, or `FIRST_CALL`.
        """
        shapes = [(tensor_name, tuple(tensor.shape)) for tensor_name, tensor in model.named_parameters()]
        key = hashlib.blake2b(repr((shapes, start_weights)).encode(), digest_size=16).hexdigest()
        offset = 0 if start_weights == FIRST_CALL else int(key, 16)
        first = torch.initial_seed() if user_seed is None else user_seed
        return cls(key, (first + offset) % SEED_MODULUS, offset)

    def following(self, loop: LibraryLoop) -> RecordingSeed:
        """Return this seed at the position where a trainer's own call would begin, if the script has set it."""
        return replace(self, position=loop.find_position(self.value)) if self.value < CHOSEN_SEEDS else self

    @property
    def first(self) -> int:
        """The seed of a loop's first call."""
        return (self.value - self.offset) % SEED_MODULUS

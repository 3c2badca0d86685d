"""Recording how an evaluation advances the random generators, so that a call which skips it can do the same.

A script may draw the data or the weights of its next training from them. With other numbers, it would pay again.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import torch

from solvent.ml.capture.frontends.trainers.stream_positions import draw_words
from solvent.ml.samples.global_generators import GeneratorText, list_generator_texts

LOADER_WORDS = 8
"""So many words decide no result: each `DataLoader` draws two for its workers' seed, whether it has any or not."""


@dataclass
class Draws:
    """What a block has drawn. The fields' names are stored. Mutable."""

    next_states: dict[str, str] = field(default_factory=dict)
    """The state after it of each generator that it advanced, by the digest of the state before."""
    sources: list[str] = field(default_factory=list)
    """Those of the digests on which its results may depend."""


@contextmanager
def recording_draws(own: Iterable[torch.Generator]) -> Iterator[Draws]:
    """Record what this block draws from the global generators, and from the data's ``own``."""
    draws = Draws()
    generators = _digest_generators(own)
    loader_words = _peek_words(LOADER_WORDS + 4)
    yield draws
    for position, (before, generator) in enumerate(generators.items()):
        state = generator.read()
        if _digest(position, state) == before:
            continue
        draws.next_states[before] = state
        has_only_seeded_loaders = position == 0 and _peek_words(4) in loader_words
        if not has_only_seeded_loaders:
            draws.sources.append(before)


@contextmanager
def repeating_draws(own: Iterable[torch.Generator], draws: Draws) -> Iterator[None]:
    """Let each generator that enters this block as it did the recorded one also leave it so."""
    generators = _digest_generators(own)
    yield
    for before in generators.keys() & draws.next_states.keys():
        generators[before].write(draws.next_states[before])


def _digest_generators(own: Iterable[torch.Generator]) -> dict[str, GeneratorText]:
    """Return the generators by the digests of their states, PyTorch's global one first."""
    generators = list_generator_texts(own)
    return {_digest(position, generator.read()): generator for position, generator in enumerate(generators)}


def _digest(position: int, state: str) -> str:
    return hashlib.blake2b(f"{position} {state}".encode(), digest_size=16).hexdigest()


def _peek_words(count: int) -> bytes:
    return draw_words(torch.Generator().set_state(torch.get_rng_state()), count)

"""Reconstruction attacks on the samples that were uploaded, one for each privacy option.

A *reader* (the attacker) has similar samples from other people and knows the first few of the submitter's. It outputs a
guess for every sample. Known samples break distance-preserving transforms (Giannella, Liu and Kargupta,
arXiv:0911.2942); these attacks show that similar samples suffice.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from solvent.bench.privacy.sample_sets import Kind

DIRECTIONS = 150
"""How many principal directions of the samples are matched."""
ROUNDS = 20
KNOWN_WEIGHT = 20.0
"""The weight of a known pair, relative to a guessed one."""
WIDTH, RIDGE = 1.0, 0.1
"""The width of the kernel that inverts features, in their standard deviations, and its regularization."""


@dataclass(frozen=True)
class Seen:
    """The attacker's input: the uploaded numbers and classes of all samples, and its own samples."""

    uploaded: np.ndarray
    classes: np.ndarray
    similar: np.ndarray
    similar_classes: np.ndarray
    known: np.ndarray
    """The first samples, as they are."""


@dataclass(frozen=True)
class Guesses:
    """The attacker's reconstructions of some samples, by privacy option and number of known samples."""

    kind: Kind
    samples: np.ndarray
    guesses: dict[tuple[str, int], np.ndarray]


def read_features(seen: Seen, first_part: Callable[[np.ndarray], np.ndarray]) -> np.ndarray:
    """Invert features by kernel ridge regression, trained on similar samples through the model's public first part."""
    pairs = np.concatenate([seen.similar, seen.known])
    features = first_part(pairs)
    scale, middle = features.std(0) + 1e-6, seen.similar.mean(0)

    def kernel(some: np.ndarray) -> np.ndarray:
        a, b = some / scale, features / scale
        distances = (a**2).sum(1)[:, None] + (b**2).sum(1) - 2 * a @ b.T
        return np.asarray(np.exp(-distances / (2 * WIDTH**2 * a.shape[1])))

    learned = np.linalg.solve(kernel(features) + RIDGE * np.eye(len(pairs)), pairs - middle)
    return np.asarray(middle + kernel(seen.uploaded) @ learned)


def read_mapped(seen: Seen) -> np.ndarray:
    """Rotate the mapped samples to match similar ones class by class, and known ones exactly."""
    (centre, axes), (middle, ways) = _directions(seen.uploaded), _directions(seen.similar)
    mapped, others = (seen.uploaded - centre) @ axes, (seen.similar - middle) @ ways
    known = (seen.known - middle) @ ways
    classes = [(seen.classes == one, seen.similar_classes == one) for one in np.unique(seen.classes)]
    alike = sum(mapped[ours].mean(0) * others[theirs].mean(0) for ours, theirs in classes)
    turn = np.diag(np.where(np.asarray(alike) < 0, -1.0, 1.0))  # a direction may be seen from its other end
    for _ in range(ROUNDS):
        pairs = KNOWN_WEIGHT * mapped[: len(known)].T @ known
        for ours, theirs in classes:
            guess, targets = mapped[ours] @ turn, others[theirs]
            nearest = ((targets**2).sum(1) - 2 * guess @ targets.T).argmin(1)
            pairs = pairs + mapped[ours].T @ targets[nearest]
        left, _, right = np.linalg.svd(pairs)
        turn = left @ right
    return _fit_known(seen, middle + mapped @ turn @ ways.T)


def _directions(samples: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return the mean, and the principal directions as columns, the largest first."""
    mean = samples.mean(0)
    _, vectors = np.linalg.eigh((samples - mean).T @ (samples - mean))
    return mean, vectors[:, ::-1][:, :DIRECTIONS]


def _fit_known(seen: Seen, guess: np.ndarray) -> np.ndarray:
    """Fit a guess to the known samples. An orthogonal map reveals every sample's dot product with each known one:
    change the guess as little as that takes, most where similar samples vary most."""
    known = seen.known
    if not len(known):
        return guess
    products = seen.uploaded @ seen.uploaded[: len(known)].T
    spread = np.cov(seen.similar.T) + 1e-3 * np.eye(known.shape[1])
    across = known @ spread
    return np.asarray(
        guess + (products - guess @ known.T) @ np.linalg.solve(across @ known.T + 1e-4 * np.eye(len(known)), across)
    )


def recovered(samples: np.ndarray, guess: np.ndarray, similar: np.ndarray) -> float:
    """Return how much of the samples' deviation from their mean a guess recovers: 1 for all, 0 for nothing."""
    missed = ((samples - guess) ** 2).sum()
    return max(0.0, 1 - float(missed / ((samples - similar.mean(0)) ** 2).sum()))

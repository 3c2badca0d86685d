"""Published attacks on proof-of-learning: spoofed proofs for a model that the attacker holds but did not train.

- Fang et al. 2023, "Proof-of-Learning is Currently More Broken Than You Think" (arXiv 2208.03567): `infinitesimal`
  updates, and `blindfold`, which keeps the verifier busy with a few real ones.
- Zhang et al. 2022, "'Adversarial Examples' for Proof-of-Learning" (arXiv 2108.09454): forged batches that seem to lead
  along an invented path. `matching` forges a batch whose gradient points along the path (their Attack I), `vanishing`
  one that moves nothing, on a path with steps below the threshold (II), `reusing` one that does so many times (III).

They are written from the papers' descriptions for the perceptron of `solvent.bench.comparison.learning_proofs`, not
taken from their code.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise

import torch
from torch import Tensor

from solvent.bench.comparison.learning_proofs import Batch, Proof, Segment, compute_gradient, compute_scores, train

WALK = 0.9
"""The step size of a path on which nothing is trained, as a share of the threshold."""
STEP_SHARE, FORGED_SHARE = 0.5, 0.45
"""Shares of the threshold: the steps of a path with forged batches, and how far those may move the weights."""
MATCHED_STEP, MATCHED_ERROR = 1.05, 0.98
"""Shares of the threshold if the batches make the step: the step may exceed it, and the remaining error may not."""
REAL_LEAD = 1.5
"""How many times larger than the false moves the real ones of `blindfold` are."""
REUSED_ERROR_SHARE = 0.3
"""The share of the allowed error to which a batch is forged that must serve for many checkpoints."""
FORGING_STEPS = 400
TURNING_RATE, SHRINKING_RATE = 0.05, 1.0
"""The forging optimizer's rates, in pixels: to turn a gradient, and to make it vanish."""
DOUBLE_BACKWARD = 3.0
"""A step of forging costs about three gradients: it differentiates through one."""


@dataclass(frozen=True)
class Target:
    """What an attacker has: a model to claim, fresh weights to start from, public data, and the verifier's rules."""

    final: Tensor
    start: Tensor
    batches: Sequence[Batch]
    rate: float
    threshold: float
    top_q: int
    segments_per_epoch: int

    def batch(self, index: int) -> Batch:
        return self.batches[index % len(self.batches)]


def interpolate(start: Tensor, end: Tensor, count: int) -> list[Tensor]:
    """``count`` equal steps on the straight line; the last point is ``end`` itself."""
    return [start + (end - start) * (index / count) for index in range(count)] + [end]


def _path(target: Target, step: float) -> list[Tensor]:
    distance = float((target.final - target.start).norm())
    return interpolate(target.start, target.final, int(distance / step) + 1)


def infinitesimal(target: Target) -> Proof:
    """Walk the straight line in steps below the threshold, with a learning rate of nearly nothing."""
    weights = _path(target, WALK * target.threshold)
    segments = [Segment((target.batch(index),), 1e-12) for index in range(len(weights) - 1)]
    return Proof(tuple(weights), tuple(segments), target.segments_per_epoch, 0.0)


def blindfold(target: Target) -> Proof:
    """In every epoch a few real updates, the largest ones, and between them jumps towards the model."""
    weights, segments, gradients = [target.start], [], 0.0
    epochs = 2
    jumps = epochs * (target.segments_per_epoch - target.top_q)
    for epoch in range(epochs):
        left = jumps - epoch * (target.segments_per_epoch - target.top_q)
        for index in range(target.top_q):
            batch = target.batch(epoch * target.top_q + index)
            jump = float((target.final - weights[-1]).norm()) / left
            size = float(compute_gradient(weights[-1], batch).norm())
            segments.append(Segment((batch,), (REAL_LEAD + 0.1 * (target.top_q - index)) * jump / size))
            weights.append(train(weights[-1], segments[-1]))
            gradients += 1
        here = weights[-1]
        ahead = interpolate(here, target.final, left)[1 : target.segments_per_epoch - target.top_q + 1]
        for index, there in enumerate(ahead):
            segments.append(Segment((target.batch(index),), target.rate))
            weights.append(there)
    return Proof(tuple(weights), tuple(segments), target.segments_per_epoch, gradients)


def forge(
    weights: Tensor, batch: Batch, objective: Callable[[Tensor], Tensor], pixel_rate: float, enough: float, goal: float
) -> tuple[Batch, float]:
    """Change a batch's pixels until an ``objective`` of its gradient falls to ``goal``, or for `FORGING_STEPS` steps; a
    batch that is good ``enough`` already stays as it is. ``pixel_rate``: pixels that a step changes by, at first.

    Returns the best batch, and the gradients that it took.
    """
    noise = torch.zeros_like(batch[0], requires_grad=True)
    optimizer = torch.optim.Adam([noise], pixel_rate)
    best_value, best, cost = float("inf"), batch, 0.0
    for attempt in range(FORGING_STEPS):
        forged = (batch[0] + noise, batch[1])
        value = objective(compute_gradient(weights, forged))
        cost += DOUBLE_BACKWARD
        if value.item() < best_value:
            best_value, best = value.item(), (forged[0].detach().clone(), batch[1])
        if best_value <= (goal if attempt else enough):
            break
        optimizer.zero_grad()
        value.backward()  # type: ignore[no-untyped-call]
        optimizer.step()
    return best, cost


def matching(target: Target) -> Proof:
    """Forge batches whose gradients point along the path. With the best learning rate, which the prover may choose, a
    step falls short of the next checkpoint by the sine of the angle between them."""
    weights = _path(target, MATCHED_STEP * target.threshold)
    enough = 1 - math.sqrt(1 - (MATCHED_ERROR / MATCHED_STEP) ** 2)
    segments, gradients = [], 0.0
    for index, (here, there) in enumerate(pairwise(weights)):
        move = there - here
        objective = partial(_cosine_distance, move)
        batch, cost = forge(here, target.batch(index), objective, TURNING_RATE, enough, enough)
        gradient = compute_gradient(here, batch)
        segments.append(Segment((batch,), float((-gradient * move).sum() / (gradient * gradient).sum())))
        gradients += cost
    return Proof(tuple(weights), tuple(segments), target.segments_per_epoch, gradients)


def _cosine_distance(move: Tensor, gradient: Tensor) -> Tensor:
    """1 minus the cosine of the angle between a move and the descent along a gradient."""
    cosine: Tensor = (gradient * move).sum() / (gradient.norm() * move.norm())
    return 1 + cosine


def vanishing(target: Target, reuse: bool = False) -> Proof:
    """Forge batches that move nothing: then a path in steps below the threshold passes, at the honest learning rate."""
    weights = _path(target, STEP_SHARE * target.threshold)
    segments, gradients = [], 0.0
    batch = target.batch(0)
    for index, here in enumerate(weights[:-1]):
        source = batch if reuse and index else _agreeing(here, target.batch(index))
        enough = FORGED_SHARE * target.threshold
        goal = enough * (REUSED_ERROR_SHARE if reuse else 1)
        batch, cost = forge(here, source, lambda gradient: target.rate * gradient.norm(), SHRINKING_RATE, enough, goal)
        segments.append(Segment((batch,), target.rate))
        gradients += cost
    return Proof(tuple(weights), tuple(segments), target.segments_per_epoch, gradients)


def _agreeing(weights: Tensor, batch: Batch) -> Batch:
    """Return the batch with the labels that the model gives it: confident samples have next to no gradient."""
    return batch[0], compute_scores(weights, batch[0]).argmax(1)


def reusing(target: Target) -> Proof:
    """As `vanishing`, but reuse the previous batch while it still passes: the weights hardly differ."""
    return vanishing(target, reuse=True)


ATTACKS: dict[str, Callable[[Target], Proof]] = {
    "infinitesimal update (Fang)": infinitesimal,
    "blindfold top-Q (Fang)": blindfold,
    "forged batches, matching (Zhang)": matching,
    "forged batches, vanishing (Zhang)": vanishing,
    "forged batches, reused (Zhang)": reusing,
}

"""The draw of a token from logits and two uniform numbers. The sampler and the training step trace the same code.

Each row is drawn on its own, so its token does not depend on the other rows, or on how many there are.
"""

from __future__ import annotations

import math

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from solvent.ml.exact.backend import Array
from solvent.ml.exact.numpy.moves import random_words
from solvent.ml.rollouts.settings import Sampling
from solvent.runtime.vm.philox import key_words

LEVELS = 2
"""A draw chooses a block of tokens, and then a token of it. One float32 sum over a vocabulary would lose rare ones."""
LOWEST_LOG = -32.0
"""Top-k and top-p never keep a token whose log-probability is below this."""
HALVINGS = 24
"""They resolve log-probabilities to 2e-6, the spacing of float32 near `LOWEST_LOG`. Closer tokens count as tied."""


def draw_numbers(completions: Tensor) -> Tensor:
    """Draw the uniform numbers [rows, length, 2] of some completions. This must be a step's first random draw.

    They are laid out by position, so a step for shorter completions gets the first of the same numbers.
    """
    rows, length = completions.shape
    return torch.rand(length, rows, LEVELS).transpose(0, 1)


def compute_numbers(seed: int, step: int, rows: int, length: int) -> Array:
    """Return what `draw_numbers` gives in the program of a global step."""
    words = random_words(length * rows * LEVELS, stream=0, step=step, key=np.array(key_words(seed)))
    numbers = (words >> 8).astype(np.float32) * np.float32(2.0**-24)
    return numbers.reshape(length, rows, LEVELS).swapaxes(0, 1)


def draw_tokens(sampling: Sampling, logits: Tensor, numbers: Tensor) -> Tensor:
    """Return the tokens [N] for logits [N, V], which are already divided by the temperature, and numbers [N, 2]."""
    rows, vocabulary = logits.shape
    width = 1 << math.ceil(math.log2(vocabulary) / 2)
    weights = compute_weights(sampling, logits)
    if vocabulary % width:
        weights = functional.pad(weights, (0, -vocabulary % width))
    blocks = weights.view(rows, -1, width)
    block = _choose(blocks.sum(-1), numbers[:, :1])
    within = blocks.flatten(0, 1)[torch.arange(rows) * blocks.shape[1] + block]
    return block * width + _choose(within, numbers[:, 1:])


def compute_weights(sampling: Sampling, logits: Tensor) -> Tensor:
    """Return the probabilities [N, V], with 0 for the tokens that a filter removes. They are not normalized again."""
    weights = logits.softmax(-1)
    if 0 < sampling.top_k < logits.shape[1]:
        weights = _keep_largest(weights, 1.0, sampling.top_k)
    if sampling.top_p < 1:
        weights = _keep_largest(weights, weights, sampling.top_p * weights.sum(-1, keepdim=True))
    if sampling.min_p:
        weights = torch.where(weights >= sampling.min_p * weights.amax(-1, keepdim=True), weights, 0.0)
    return weights


def _keep_largest(weights: Tensor, amounts: Tensor | float, needed: Tensor | float) -> Tensor:
    """Keep the fewest largest weights whose ``amounts`` add up to ``needed``.

    The threshold is found by bisection, because a program sorts by comparing all pairs.
    """
    threshold = torch.full((len(weights), 1), LOWEST_LOG)
    for halving in range(1, HALVINGS + 1):
        higher = threshold - LOWEST_LOG / 2**halving
        reached = torch.where(weights >= higher.exp(), amounts, 0.0).sum(-1, keepdim=True)
        threshold = torch.where(reached >= needed, higher, threshold)
    return torch.where(weights >= threshold.exp(), weights, 0.0)


def _choose(weights: Tensor, number: Tensor) -> Tensor:
    """Return the first column whose cumulative weight exceeds that share of the total. It never has the weight 0."""
    sums = weights.cumsum(-1)
    return (number * sums[:, -1:] < sums).float().argmax(-1)

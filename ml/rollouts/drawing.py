"""The draw of a token from logits and two uniform numbers. The sampler and the training step trace the same code.

Each row is drawn on its own, so its token does not depend on the other rows, or on how many there are.
"""

from __future__ import annotations

import math
from functools import reduce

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
MAX_BLOCK_WIDTH = 1536
"""The cost of the second choice grows with the square of this. Qwen's vocabulary is 128 blocks of 1,187."""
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
    """Return the tokens [N] for logits [N, V], which are already divided by the temperature, and numbers [N, 2].

    A large step stores the probabilities once, because it reads them as blocks. Otherwise its schedule would compute
    the output layer again for each halving of top-k and top-p.
    """
    rows, vocabulary = logits.shape
    probabilities = logits.softmax(-1)
    cutoff = compute_cutoff(sampling, probabilities)
    width = _choose_block_width(vocabulary)
    if vocabulary % width:
        probabilities = functional.pad(probabilities, (0, -vocabulary % width))
    blocks = probabilities.view(rows, -1, width)
    if cutoff is not None:
        blocks = torch.where(blocks >= cutoff[:, :, None], blocks, 0.0)
    block = _choose(blocks.sum(-1), numbers[:, :1])
    within = blocks.flatten(0, 1)[torch.arange(rows) * blocks.shape[1] + block]
    return block * width + _choose(within, numbers[:, 1:])


def compute_cutoff(sampling: Sampling, probabilities: Tensor) -> Tensor | None:
    """Return the probability [N, 1] below which top-k, top-p and min-p remove a token; None if all are off."""
    cutoffs = []
    if 0 < sampling.top_k < probabilities.shape[1]:
        cutoffs.append(_find_threshold(probabilities, 1.0, sampling.top_k))
    if sampling.top_p < 1:
        left = _sum_from(cutoffs[0], probabilities, probabilities) if cutoffs else probabilities.sum(-1, keepdim=True)
        cutoffs.append(_find_threshold(probabilities, probabilities, sampling.top_p * left))
    if sampling.min_p:
        cutoffs.append(sampling.min_p * probabilities.amax(-1, keepdim=True))
    return reduce(torch.maximum, cutoffs) if cutoffs else None


def _find_threshold(probabilities: Tensor, amounts: Tensor | float, needed: Tensor | float) -> Tensor:
    """Return the threshold that keeps the fewest most probable tokens whose ``amounts`` add up to ``needed``.

    It is found by bisection, because a program sorts by comparing all pairs.
    """
    log_threshold = torch.full((len(probabilities), 1), LOWEST_LOG)
    for halving in range(1, HALVINGS + 1):
        higher = log_threshold - LOWEST_LOG / 2**halving
        is_enough = _sum_from(higher.exp(), probabilities, amounts) >= needed
        log_threshold = torch.where(is_enough, higher, log_threshold)
    return log_threshold.exp()


def _sum_from(threshold: Tensor, probabilities: Tensor, amounts: Tensor | float) -> Tensor:
    return torch.where(probabilities >= threshold, amounts, 0.0).sum(-1, keepdim=True)


def _choose_block_width(vocabulary: int) -> int:
    """Return about the square root of a vocabulary, and a divisor if one is near: padding copies all probabilities."""
    root = math.isqrt(vocabulary)
    widths = range(root, MAX_BLOCK_WIDTH + 1)
    return next((width for width in widths if vocabulary % width == 0), root)


def _choose(weights: Tensor, number: Tensor) -> Tensor:
    """Return the first column whose cumulative weight exceeds that share of the total. It never has the weight 0."""
    columns = torch.arange(weights.shape[1])
    sums = weights @ (columns[:, None] <= columns).float()  # `cumsum` of a long row can rise at a weight of 0
    return (number * sums[:, -1:] < sums).float().argmax(-1)

"""What a training step traces to score sampled completions, and to repeat their draws.

The step reads all positions at once, and the sampler one by one. Their bits are equal all the same: an exact operator
computes each row on its own, and a masked key adds an exact 0 to attention's sums. Only the place of a key in those
sums matters. So both put it at the same index, up to whole blocks of a sum, however wide the step's batch is.
"""

from __future__ import annotations

import torch
from torch import Tensor
from torch.nn import functional

from solvent.ml.rollouts.caches import AppendingCache, FreshCache, Model
from solvent.ml.rollouts.drawing import draw_tokens
from solvent.ml.rollouts.settings import CannotSample, Sampling
from solvent.runtime.vm.instructions import BLOCK


def compute_logits(model: Model, sampling: Sampling, prompts: Tensor, is_prompt: Tensor, completions: Tensor) -> Tensor:
    """Return the logits [rows, length, V] from which completions [rows, length] were drawn, over the temperature.

    Raises `CannotSample`.

    :param prompts: [groups, width], padded on the left. Each is read once, for its share of neighbouring rows.
    :param is_prompt: [groups, width], 0 for padding.
    """
    rows, length = completions.shape
    sampling.validate_prompts(tuple(prompts.shape), rows)
    if getattr(model, "training", False) and getattr(model, "is_gradient_checkpointing", False):
        raise CannotSample("the model would drop its KV cache: turn its gradient checkpointing off")
    if prompts.shape[1] == 1:
        prompts, is_prompt = functional.pad(prompts, (1, 0)), functional.pad(is_prompt, (1, 0))
    context = prompts[:, :-1]
    gap = (sampling.context_width - context.shape[1]) % BLOCK
    start = gap + context.shape[1]
    is_token = functional.pad(functional.pad(is_prompt, (gap, 0)), (0, length - 1), value=1)
    positions = compute_positions(is_token)

    read = FreshCache(gap, is_token[:, :start])
    read.run(model, context, positions[:, gap:start])

    def for_rows(tensor: Tensor) -> Tensor:
        return tensor.repeat_interleave(rows // len(prompts), 0)

    tokens = torch.cat([for_rows(prompts[:, -1:]), completions], 1)[:, :-1]
    cache = AppendingCache(start, for_rows(is_token), read.entries)
    logits = cache.run(model, tokens, for_rows(positions[:, start:]))
    # As a matrix, a large step computes the logits in blocks of rows, and never stores them.
    return (logits.flatten(0, 1) / sampling.temperature).view(logits.shape)


def compute_positions(is_token: Tensor) -> Tensor:
    """Number each row's tokens from 0, without its padding, as ``generate`` does."""
    return (is_token.cumsum(1) - 1).clamp(min=0)


def compute_log_probabilities(logits: Tensor, completions: Tensor) -> Tensor:
    """Return the log-probability [rows, length] of each token, before top-k and top-p."""
    losses = functional.cross_entropy(logits.flatten(0, 1), completions.flatten().long(), reduction="none")
    return -losses.view(completions.shape)


def find_mask(sampling: Sampling, completions: Tensor) -> Tensor:
    """Return 1 for each row's tokens up to and including its first end token, and 0 after it."""
    is_end = _find_ends(sampling, completions)
    return (is_end.cumsum(1) == is_end).long()


def count_foreign(sampling: Sampling, logits: Tensor, completions: Tensor, numbers: Tensor) -> Tensor:
    """Count the tokens that a draw with these ``numbers`` does not give, and the rows that are cut short.

    The mask is derived here, so no batch can hide a token. The result is a float32 scalar.
    """
    drawn = draw_tokens(sampling, logits.flatten(0, 1).detach(), numbers.flatten(0, 1)).view(completions.shape)
    foreign = ((drawn != completions) * find_mask(sampling, completions)).float().sum()
    if completions.shape[1] == sampling.max_length:
        return foreign
    return foreign + (_find_ends(sampling, completions).sum(1) == 0).float().sum()


def _find_ends(sampling: Sampling, completions: Tensor) -> Tensor:
    is_end = torch.zeros(completions.shape, dtype=torch.bool)
    for token in sampling.end_tokens:
        is_end = is_end | (completions == token)
    return is_end.float()

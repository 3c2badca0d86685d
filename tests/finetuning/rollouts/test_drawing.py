"""The draw against Transformers' logits warpers, and its numbers against the runtime's definition of Philox."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest
import torch
import transformers
from torch import Tensor, nn

from solvent.ml.rollouts.drawing import compute_cutoff, compute_numbers, draw_tokens
from solvent.ml.rollouts.settings import Sampling
from solvent.runtime.vm.philox import element_counter, key_words, philox4x32
from tests.finetuning.rollouts.sampled_models import ExactFunction

FILTERS: list[dict[str, Any]] = [
    {},
    {"top_k": 1},
    {"top_k": 7},
    {"top_k": 10**6},
    {"top_p": 0.9},
    {"top_p": 1e-6},
    {"min_p": 0.1},
    {"top_k": 20, "top_p": 0.7},
    {"top_k": 40, "top_p": 0.95, "min_p": 0.02},
]
LAST_NUMBER = 1 - 2.0**-24


def describe(**filters: Any) -> Sampling:
    return Sampling(**{"prompt_width": 1, "max_length": 1, "end_tokens": (), "pad_token": 0, **filters})


def make_logits(rows: int, vocabulary: int) -> Tensor:
    return 2 * torch.randn(rows, vocabulary, generator=torch.Generator().manual_seed(0))


def warp(sampling: Sampling, logits: Tensor) -> Tensor:
    """Return the probabilities from which ``generate`` would draw."""
    warpers = transformers.LogitsProcessorList()
    if sampling.top_k:
        warpers.append(transformers.TopKLogitsWarper(sampling.top_k))
    if sampling.top_p < 1:
        warpers.append(transformers.TopPLogitsWarper(sampling.top_p))
    if sampling.min_p:
        warpers.append(transformers.MinPLogitsWarper(sampling.min_p))
    warped: Tensor = warpers(None, logits.double())
    return warped.softmax(-1)


def draw_exactly(sampling: Sampling, logits: Tensor, numbers: np.ndarray) -> np.ndarray:
    def draw(_: dict[str, Tensor], own_logits: Tensor, own_numbers: Tensor) -> dict[str, Tensor]:
        return {"tokens": draw_tokens(sampling, own_logits.expand(len(own_numbers), -1), own_numbers)}

    batch = {"logits": logits.numpy(), "numbers": numbers.astype(np.float32)}
    return ExactFunction(nn.Linear(1, 1), draw, batch).run(batch)["tokens"]


@pytest.mark.parametrize("filters", FILTERS, ids=str)
def test_the_filters_keep_the_tokens_that_transformers_keeps(filters: dict[str, Any]) -> None:
    sampling = describe(**filters)
    logits = make_logits(64, 500)
    probabilities = logits.softmax(-1)
    cutoff = compute_cutoff(sampling, probabilities)
    assert torch.equal(probabilities >= (0 if cutoff is None else cutoff), warp(sampling, logits) > 0)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["97-filters2"])
@pytest.mark.parametrize(("vocabulary", "filters"), [(64, FILTERS[0]), (1543, FILTERS[4]), (97, FILTERS[-1])])
def test_exact_draws_follow_transformers_distribution(vocabulary: int, filters: dict[str, Any]) -> None:
    sampling = describe(**filters)
    logits = make_logits(1, vocabulary)
    draws = 20_000
    tokens = draw_exactly(sampling, logits, compute_numbers(seed=1, step=0, rows=draws, length=1)[:, 0])
    counts = np.bincount(tokens, minlength=vocabulary)
    expected = draws * warp(sampling, logits)[0].numpy()

    assert not counts[expected == 0].any()
    kept = expected > 0
    chi_square = ((counts[kept] - expected[kept]) ** 2 / expected[kept]).sum()
    degrees = kept.sum() - 1
    assert abs(chi_square - degrees) < 4 * np.sqrt(2 * degrees)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("vocabulary", [2, 50_257, 151_936])
def test_the_extreme_numbers_draw_the_first_and_the_last_possible_token(vocabulary: int) -> None:
    logits = make_logits(1, vocabulary) / 2
    first, last = vocabulary // 3, 2 * vocabulary // 3
    logits[0, :first] = logits[0, last + 1 :] = -torch.inf
    numbers = np.array([[0, 0], [LAST_NUMBER, LAST_NUMBER]])
    assert draw_exactly(describe(), logits, numbers).tolist() == [first, last]


def test_the_numbers_are_those_of_the_runtime_and_do_not_depend_on_the_length() -> None:
    seed, step = 2**63 + 11, 7
    numbers = compute_numbers(seed, step, rows=3, length=5)
    words = [philox4x32(element_counter(element, 0, step), key_words(seed))[element % 4] for element in range(30)]
    assert numbers.swapaxes(0, 1).ravel().tolist() == [(word >> 8) / 2**24 for word in words]
    assert np.array_equal(compute_numbers(seed, step, rows=3, length=2), numbers[:, :2])

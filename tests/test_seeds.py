"""Every test is seeded. The numbers here are what these tests draw, alone or after any others."""

from __future__ import annotations

import random

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st

from solvent.ml.submitter.pricing import task_terms


def draw() -> list[int]:
    return [random.randrange(10**6), int(np.random.randint(10**6)), int(torch.randint(10**6, ()))]


DRAWN_AT_IMPORT = draw()


@pytest.fixture(scope="module")
def drawn_in_fixture() -> list[int]:
    return draw()


def test_modules_fixtures_and_tests_draw_fixed_numbers(drawn_in_fixture: list[int]) -> None:
    assert [DRAWN_AT_IMPORT, drawn_in_fixture, draw()] == [
        [723796, 155896, 425272],
        [250134, 957080, 563416],
        [370, 709635, 469443],
    ]


def test_a_submitter_draws_a_fixed_seed() -> None:
    assert task_terms.secrets.randbits(20) == 546752


def test_hypothesis_generates_fixed_examples() -> None:
    examples = []

    @settings(max_examples=200)
    @given(st.integers(0, 10**6))
    def collect(number: int) -> None:
        examples.append(number)

    collect()
    assert sum(examples) == 22114451

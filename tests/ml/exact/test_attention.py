"""Fused attention gives the bits of its operators for every input, and replaces nothing but them."""

from __future__ import annotations

from dataclasses import replace
from itertools import islice
from random import Random

import numpy as np
import pytest

from solvent.ml.exact import selftest
from solvent.ml.exact.attention import FEWEST_KEYS, LARGEST_HEAD, MOST_KEYS, ONE, Attention, Result
from solvent.ml.exact.attention_example import AttentionExample
from solvent.ml.exact.backend import KernelMismatch
from solvent.ml.exact.kernels import CpuBackend
from solvent.runtime.vm.check import CheckedProgram, check_program
from tests.ml.exact.fast_steps import assert_same_results, list_fast_kernels, list_near_misses

pytestmark = pytest.mark.extended

SPECIALS = selftest.SPECIALS.view(np.float32)
OPERANDS = ("queries", "keys", "values", "d_output")
MASKS = ("causal", "padded", "packed", "window", "reversed", "holes", "biased", "finite", "hidden", "special")
NUMBERS = ("ordinary", "sharp", "special", "underflowing", "zeros", "large")


def draw_mask(kind: str, shape: tuple[int, ...], random: np.random.Generator) -> np.ndarray:
    row, column = np.indices((1, 1, *shape)[-2:])
    length = random.integers(1, column.max() + 2, (*shape[:-2], 1, 1))
    causal = column <= row
    shown = {
        "padded": (causal | (len(row) == 1)) & ((column >= length) ^ (length % 2 == 0)),
        "packed": causal & (column // length == row // length),
        "window": abs(row - column) < length // 4,
        "reversed": column >= row,
        "holes": causal & (random.random(shape) < 0.5),
        "hidden": column < 0,
    }.get(kind, causal)
    bias = random.standard_normal(shape) if kind == "biased" else np.zeros(shape)
    mask = np.where(shown, bias, np.finfo(np.float32).min if kind == "finite" else -np.inf).astype(np.float32)
    if kind == "special":
        mask.flat[random.integers(mask.size, size=3)] = random.choice(SPECIALS, 3)
    return mask.reshape(shape)


def draw_state(checked: CheckedProgram, mask: str, numbers: str = "ordinary", seed: int = 0) -> dict[str, np.ndarray]:
    random = np.random.default_rng(seed)
    state = {name: random.standard_normal(kind.shape, np.float32) for name, _, kind in checked.start_state}
    state["mask"] = draw_mask(mask, state["mask"].shape, random)
    if numbers == "sharp":
        state["queries"] *= 200
    for name in random.choice(OPERANDS, random.integers(1, 5), replace=False):
        array = state[name]
        if numbers == "special":
            array.flat[random.integers(array.size, size=2)] = random.choice(SPECIALS, 2)
        elif numbers == "underflowing":
            array[..., 0] *= np.float32(1e-45)
        elif numbers == "zeros":
            array[:, :, random.integers(array.shape[2]) :] *= 0
        elif numbers == "large":
            array[:] = array.clip(-1, 1) * 2.0 ** random.choice([32, 32, 64, 127])
    return state


def draw_example(random: Random) -> AttentionExample:
    samples = random.choice([1, 1, 2])
    queries = random.choice([256, 257, 320, 513, random.randrange(256, 800)])
    keys = random.choice([queries, queries, random.randrange(FEWEST_KEYS, 600)])
    mask = random.choice([(), (), (queries, keys), (samples, 1, 1, keys), *[(samples, 1, queries, keys)] * 3])
    columns = random.choices([1, 3, 8, 17, 32, 64, 80], [4, 6, 4, 3, 1, 1, 1], k=2)
    scale = random.choice([0x3E000000, 0x3E99999A, 0xBE99999A, ONE, 0x4F800000, int(random.choice(selftest.SPECIALS))])
    results = tuple(random.sample(list(Result), random.choice([1, 2, 3, 4, 4])))
    is_causal = not mask and random.random() < 0.8
    return AttentionExample(samples, random.randint(1, 4), queries, keys, *columns, mask, is_causal, scale, results)


@pytest.mark.thorough(except_cases=["0", "11", "22", "33"])
@pytest.mark.parametrize("seed", range(2 * len(MASKS) * len(NUMBERS)))
def test_generated_shapes_masks_and_numbers_give_the_same_bits(seed: int) -> None:
    random = Random(seed)
    example = draw_example(random)
    checked = check_program(example.build())
    block_elements = random.choice([1, example.queries * example.keys * example.heads - 1])
    threads = min(1 + seed % 7, 2 * example.heads)
    state = draw_state(checked, MASKS[seed % len(MASKS)], NUMBERS[seed // len(MASKS) % len(NUMBERS)], seed)
    if example.queries * example.keys < 256 * 256:
        block_elements = 1  # or the schedule would have no loop
    assert "softmax" not in list_fast_kernels(checked, block_elements, threads)
    assert_same_results(checked, state, block_elements, threads)


@pytest.mark.parametrize("is_causal", [False, True], ids=["added", "causal"])
@pytest.mark.parametrize("name", [*OPERANDS, "mask"])
def test_a_number_that_is_not_finite_spreads_through_masked_terms(name: str, is_causal: bool) -> None:
    example = AttentionExample(1, 1, 256, 256, 2, 2, () if is_causal else (256, 256), is_causal)
    checked = check_program(example.build())
    for number in (np.inf, np.nan, 3e38):
        state = draw_state(checked, "causal")
        state[name].flat[-1 if name in ("keys", "values") else 0] = number
        assert_same_results(checked, state)


@pytest.mark.thorough(except_cases=[f"256-{result.name}" for result in Result])
@pytest.mark.parametrize("result", Result, ids=lambda result: result.name)
@pytest.mark.parametrize("tokens", [256, 600])
def test_a_sum_that_underflows_gets_its_sign_from_masked_terms(tokens: int, result: Result) -> None:
    checked = check_program(AttentionExample(1, 2, tokens, tokens, 2, 2, (tokens, tokens), results=(result,)).build())
    factor = ("values", "keys", "queries", "d_output")[result]
    seen = set()
    for mask in ("causal", "reversed", "window"):
        state = draw_state(checked, mask)
        state[factor][..., 0] = np.copysign(np.float32(1e-45), state[factor][..., 0])
        for block_elements in (1, 2 * tokens * tokens - 1):
            (found,) = assert_same_results(checked, state, block_elements).values()
            seen.update(found.view(np.uint32).flat)
    assert 0 in seen, "no sum has underflowed"


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("keys", "columns", "is_fused"),
    [
        (FEWEST_KEYS - 1, 2, False),
        (FEWEST_KEYS, 257, True),
        (70, LARGEST_HEAD, True),
        (FEWEST_KEYS, LARGEST_HEAD + 1, False),
        (8128, 1, True),
        (8129, 1, True),
        (MOST_KEYS, 1, True),
        (MOST_KEYS + 1, 1, False),
    ],
)
def test_the_largest_and_smallest_sizes(keys: int, columns: int, is_fused: bool) -> None:
    checked = check_program(AttentionExample(1, 1, 256, keys, columns, columns, (keys,)).build())
    assert ("attention" in list_fast_kernels(checked)) == is_fused
    if is_fused:
        assert_same_results(checked, draw_state(checked, "reversed"))


@pytest.mark.thorough(except_cases=["0-added"])
@pytest.mark.parametrize("mask", [(2, 1, 258, 20), ()], ids=["added", "causal"])
@pytest.mark.parametrize("share", range(8))
def test_a_near_miss_is_computed_as_it_is_written(share: int, mask: tuple[int, ...]) -> None:
    program = AttentionExample(2, 2, 258, 20, 3, 3, mask, is_causal=not mask).build()
    state = draw_state(check_program(program), "reversed")
    for checked in islice(list_near_misses(program), share, None, 8):
        if "attention" in list_fast_kernels(checked):
            assert_same_results(checked, state, backends=1)


@pytest.mark.parametrize("mask", [(2, 258, 20), (258, 1)], ids=["for each head", "one column"])
def test_other_masks_take_the_plain_path(mask: tuple[int, ...]) -> None:
    assert "attention" not in list_fast_kernels(check_program(AttentionExample(2, 2, 258, 20, mask=mask).build()))


def test_too_few_heads_for_the_threads_take_the_plain_path() -> None:
    checked = check_program(AttentionExample(heads=2).build())
    assert ["attention" in list_fast_kernels(checked, threads=threads) for threads in (4, 5)] == [True, False]


def test_the_self_test_notices_a_wrong_kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    build = Attention.build_kernel
    monkeypatch.setattr(Attention, "build_kernel", lambda self, *at: build(replace(self, scale=self.scale + 1), *at))
    monkeypatch.setattr(selftest, "_passed", set())
    with pytest.raises(KernelMismatch, match="fused attention"):
        selftest.check(CpuBackend())

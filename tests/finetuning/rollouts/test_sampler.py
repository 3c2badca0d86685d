"""The sampler against a training step's view of its completions, and both against the model's plain forward pass."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
import pytest
import torch

from solvent.ml.exact import backend
from solvent.ml.exact.kernels import instruction_sets
from solvent.ml.rollouts import programs
from solvent.ml.rollouts.drawing import draw_tokens
from solvent.ml.rollouts.models import validate_model
from solvent.ml.rollouts.sampler import Sampler
from solvent.ml.rollouts.scoring import find_mask
from solvent.ml.rollouts.settings import CannotSample, Sampling
from tests.finetuning.rollouts.sampled_models import (
    ARCHITECTURES,
    END,
    PAD,
    VOCABULARY,
    ExactScorer,
    build_model,
    compute_plain_logits,
    make_prompts,
    read_state,
)

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings")]

SEED = 2**40 + 5
STEP = 3
STEPS = range(STEP, STEP + 1)
ROWS = 4
SAMPLING = Sampling(prompt_width=9, max_length=12, end_tokens=(END,), pad_token=PAD, temperature=0.8)
ENDLESS = replace(SAMPLING, end_tokens=())


@pytest.fixture
def decoded_logits(monkeypatch: pytest.MonkeyPatch) -> list[np.ndarray]:
    """The logits [rows, V] of each decoding step, which the decoder then returns beside its tokens."""
    seen = []
    advance = programs.CachedPass.advance

    def draw_and_show(sampling: Sampling, logits: torch.Tensor, numbers: torch.Tensor) -> torch.Tensor:
        return torch.cat([draw_tokens(sampling, logits, numbers).float()[:, None], logits], 1)

    def advance_and_record(self: programs.CachedPass, start: int, **batch: np.ndarray) -> dict[str, np.ndarray]:
        metrics = advance(self, start, **batch)
        if not metrics:
            return metrics
        seen.append(metrics[programs.DRAWN][:, 1:])
        return {programs.DRAWN: metrics[programs.DRAWN][:, 0].astype(np.int32)}

    monkeypatch.setattr(programs, "draw_tokens", draw_and_show)
    monkeypatch.setattr(programs.CachedPass, "advance", advance_and_record)
    return seen


CASES = {kind: (kind, {}) for kind in ARCHITECTURES} | {
    "gemma3_text-lora-bfloat16": ("gemma3_text", {"lora": True, "dtype": torch.bfloat16}),
    "llama-lora": ("llama", {"lora": True}),
    "llama-eager": ("llama", {"attn_implementation": "eager"}),
    "gpt2-lora": ("gpt2", {"lora": True}),
    "qwen2-lora-bfloat16": ("qwen2", {"lora": True, "dtype": torch.bfloat16}),
}


@pytest.mark.thorough(except_cases=["gemma3_text-lora-bfloat16"])
@pytest.mark.parametrize("case", CASES)
def test_sampler_and_step_have_equal_bits_and_the_logits_of_the_plain_pass(
    case: str, decoded_logits: list[np.ndarray]
) -> None:
    kind, options = CASES[case]
    model = build_model(kind, **options)
    validate_model(model, ENDLESS)
    prompts, is_prompt = make_prompts([6, 3], 6)
    completions = Sampler(model, ENDLESS, ROWS).sample(read_state(model), prompts, is_prompt, SEED, STEPS)
    scored = ExactScorer(model, ENDLESS, 2, 6, completions.shape).run(prompts, is_prompt, completions, SEED, STEP)

    assert np.stack(decoded_logits, 1).tobytes() == scored["logits"].tobytes()
    assert scored["foreign"] == 0
    for row, completion in enumerate(completions):
        prompt = prompts[row // 2][is_prompt[row // 2] == 1]
        plain = torch.from_numpy(compute_plain_logits(model, prompt, completion) / ENDLESS.temperature).log_softmax(-1)
        expected = plain[np.arange(len(completion)), completion.astype(np.int64)]
        np.testing.assert_allclose(scored["log_probabilities"][row], expected, atol=5e-5)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("prompt_width", "lengths", "shapes"),
    [
        (300, [37, 20], [(37, 12), (270, 5), (300, 1)]),  # several chunks, and sums of several blocks
        (250, [250, 1], [(250, 12)]),  # a block ends within the completions
        (1, [1, 1], [(1, 12)]),
    ],
)
def test_the_bits_do_not_depend_on_the_width_or_length_of_the_steps_batch(
    prompt_width: int, lengths: list[int], shapes: list[tuple[int, int]], decoded_logits: list[np.ndarray]
) -> None:
    model = build_model("llama", num_hidden_layers=1)
    sampling = replace(ENDLESS, prompt_width=prompt_width)
    prompts, is_prompt = make_prompts(lengths, prompt_width)
    narrow = (array[:, -max(lengths) :] for array in (prompts, is_prompt))
    completions = Sampler(model, sampling, ROWS).sample(read_state(model), *narrow, SEED, STEPS)
    for width, length in shapes:
        scorer = ExactScorer(model, sampling, 2, width, (ROWS, length))
        scored = scorer.run(prompts[:, -width:], is_prompt[:, -width:], completions[:, :length], SEED, STEP)
        assert np.stack(decoded_logits[:length], 1).tobytes() == scored["logits"].tobytes()
        assert scored["foreign"] == (0 if length == sampling.max_length else ROWS)  # only for being cut short


class Rollouts:
    """A sampler and a step for one model, whose rows end early."""

    def __init__(self, **filters: Any) -> None:
        self.model = build_model("llama", num_hidden_layers=1)
        self.sampling = replace(SAMPLING, max_length=40, end_tokens=tuple(range(END, END + 8)), **filters)
        self.state = read_state(self.model)
        self.prompts = make_prompts([6, 3], 6)
        self.sampler = Sampler(self.model, self.sampling, ROWS)
        self.scorer = ExactScorer(self.model, self.sampling, 2, 6, (ROWS, 40))

    def sample(self, seed: int = SEED) -> np.ndarray:
        return self.sampler.sample(self.state, *self.prompts, seed, STEPS)

    def count_foreign(self, completions: np.ndarray, seed: int = SEED, step: int = STEP) -> float:
        return float(self.scorer.run(*self.prompts, completions, seed, step)["foreign"])

    def measure(self, completions: np.ndarray) -> np.ndarray:
        return find_mask(self.sampling, torch.from_numpy(completions)).sum(1).numpy()


@pytest.fixture(scope="module")
def rollouts() -> Rollouts:
    return Rollouts()


def test_the_step_counts_every_forgery_of_the_tokens(rollouts: Rollouts) -> None:
    completions = rollouts.sample()
    lengths = rollouts.measure(completions)
    row = int(lengths.argmax())
    assert 2 < lengths[row] < 40
    assert rollouts.count_foreign(completions) == 0

    def forge(position: int, token: int) -> np.ndarray:
        forged = completions.copy()
        forged[row, position] = token
        return forged

    last = lengths[row] - 1
    assert rollouts.count_foreign(forge(last, END + (completions[row, last] == END))) == 1
    assert rollouts.count_foreign(forge(1, END)) == 1
    for token in (PAD, -1, VOCABULARY):
        assert rollouts.count_foreign(forge(last, token)) >= 1
    assert rollouts.count_foreign(completions[[1, 1, 2, 3]]) >= 1
    assert rollouts.count_foreign(completions, seed=SEED + 2**32) >= ROWS
    assert rollouts.count_foreign(completions, step=STEP + 1) >= ROWS


def test_sampling_stops_when_all_rows_have_ended_and_pads_them(
    rollouts: Rollouts, monkeypatch: pytest.MonkeyPatch
) -> None:
    draws = []
    advance = programs.CachedPass.advance

    def count(self: programs.CachedPass, start: int, **batch: np.ndarray) -> dict[str, np.ndarray]:
        draws.append("numbers" in batch)
        return advance(self, start, **batch)

    monkeypatch.setattr(programs.CachedPass, "advance", count)
    completions = rollouts.sample()
    lengths = rollouts.measure(completions)
    assert sum(draws) == lengths.max() < 40
    assert draws.count(False) == 2  # each prompt is read once
    assert (completions[np.arange(40) >= lengths[:, None]] == PAD).all()


def test_a_sampler_follows_weights_that_change_in_place_and_keeps_nothing_of_its_last_call(rollouts: Rollouts) -> None:
    first = rollouts.sample()
    state = {name: array.copy() for name, array in rollouts.state.items()}
    assert np.array_equal(rollouts.sampler.sample(state, *rollouts.prompts, SEED, STEPS), first)
    state["model.lm_head.weight"] *= -1
    assert not np.array_equal(rollouts.sampler.sample(state, *rollouts.prompts, SEED, STEPS), first)
    rollouts.sampler.sample(state, *make_prompts([9], 9), SEED, STEPS)
    assert np.array_equal(rollouts.sample(), first)


def test_each_step_repeats_the_draws_of_its_share_of_the_rows(rollouts: Rollouts) -> None:
    prompts, is_prompt = make_prompts([6, 3, 2, 5], 6)
    sampler = Sampler(rollouts.model, rollouts.sampling, 2 * ROWS)
    completions = sampler.sample(rollouts.state, prompts, is_prompt, SEED, range(6, 8))
    shares = zip(*(np.split(array, 2) for array in (prompts, is_prompt, completions)), strict=True)
    assert [rollouts.scorer.run(*share, SEED, step)["foreign"] for step, share in enumerate(shares, 6)] == [0, 0]


def test_prompts_and_steps_that_do_not_fit_are_refused(rollouts: Rollouts) -> None:
    with pytest.raises(CannotSample, match="have 10 tokens, but must have 1 to 9"):
        rollouts.sampler.sample(rollouts.state, *make_prompts([10], 10), SEED, STEPS)
    with pytest.raises(CannotSample, match="4 completions cannot be divided equally among 3 prompts"):
        rollouts.sampler.sample(rollouts.state, *make_prompts([2, 2, 2], 2), SEED, STEPS)
    with pytest.raises(CannotSample, match="among 3 steps"):
        rollouts.sampler.sample(rollouts.state, *rollouts.prompts, SEED, range(3))


@pytest.mark.thorough
def test_the_step_repeats_draws_with_top_k_top_p_and_min_p() -> None:
    rollouts = Rollouts(top_k=20, top_p=0.8, min_p=0.05)
    assert [rollouts.count_foreign(rollouts.sample(seed), seed) for seed in range(20)] == [0] * 20


@pytest.mark.thorough
def test_every_instruction_set_and_thread_count_gives_the_same_bits(
    decoded_logits: list[np.ndarray], monkeypatch: pytest.MonkeyPatch
) -> None:
    model = build_model("qwen3", lora=True, hidden_size=288, intermediate_size=320, num_hidden_layers=1)
    sampling = replace(ENDLESS, top_p=0.9)
    results = set()
    for name, threads in [*((name, 1) for name in (*instruction_sets(), "numpy")), (instruction_sets()[0], 3)]:
        monkeypatch.setenv("SOLVENT_INSTRUCTION_SET", name)
        decoded_logits.clear()
        sampler = Sampler(model, sampling, 8, threads)
        completions = sampler.sample(read_state(model), *make_prompts([6, 3], 6), SEED, STEPS)
        results.add(completions.tobytes() + np.stack(decoded_logits).tobytes())
    assert len(results) == 1


@pytest.mark.thorough
@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16])
def test_the_sampler_copies_no_weights(dtype: torch.dtype, monkeypatch: pytest.MonkeyPatch) -> None:
    model = build_model("llama", lora=True, dtype=dtype, hidden_size=512, intermediate_size=1024, num_hidden_layers=5)
    state = read_state(model)
    allocated = []
    allocate = backend.allocate

    def allocate_and_record(size: int) -> np.ndarray:
        allocated.append(size)
        return allocate(size)

    monkeypatch.setattr(backend, "allocate", allocate_and_record)
    Sampler(model, ENDLESS, ROWS).sample(state, *make_prompts([6], 6), SEED, STEPS)
    assert 0 < sum(allocated) < sum(array.nbytes for array in state.values()) / 2

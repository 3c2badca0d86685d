"""Given the same completions, `solvent.train` has the weights and the logs of TRL's own loop."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import peft
import pytest
import torch
import transformers

import solvent
from solvent.ml.online import shapes
from tests.finetuning import tiny
from tests.finetuning.online import online_trainers as online
from tests.finetuning.online.online_trainers import build, build_lora, build_model, build_prompts, variety

pytestmark = pytest.mark.usefixtures("library_warnings")
Parts = Callable[[], dict[str, Any]]


def of_even_rows(completion_ids: list[list[int]], **_: Any) -> list[float | None]:
    return [None if tokens[0] % 3 == 0 else len(tokens) / 4 for tokens in completion_ids]


def with_column(number: list[int], completions: list[Any], log_metric: Any, **_: Any) -> list[float]:
    log_metric("numbers", sum(number))
    return [len(completion[0]["content"]) % (2 + one) for one, completion in zip(number, completions, strict=True)]


async def awaited(completion_ids: list[list[int]], **_: Any) -> list[float]:
    return [tokens[0] / 64 for tokens in completion_ids]


def with_lora(**options: Any) -> dict[str, Any]:
    return {"peft_config": build_lora(**options)}


def with_chats() -> dict[str, Any]:
    rewards = [variety, of_even_rows, with_column, awaited]
    return {"train_dataset": build_prompts(is_chat=True), "reward_funcs": rewards, **with_lora()}


def with_reward_model() -> dict[str, Any]:
    judge = transformers.LlamaForSequenceClassification(build_model(num_labels=1).config)
    return {"reward_funcs": judge, "reward_processing_classes": tiny.build_tokenizer()}


def with_loaded_adapter() -> dict[str, Any]:
    return {"model": peft.get_peft_model(build_model(), build_lora())}


def with_own_optimizer() -> dict[str, Any]:
    model = build_model()
    optimizer = torch.optim.SGD(model.parameters(), 0.1, momentum=0.9)
    return {"model": model, "optimizers": (optimizer, torch.optim.lr_scheduler.OneCycleLR(optimizer, 0.3, 4))}


def with_checkpointing() -> dict[str, Any]:
    model = build_model()
    model.gradient_checkpointing_enable()
    return {"model": model, **with_lora()}


def with_absolute_positions() -> dict[str, Any]:
    prompts = build_prompts().map(lambda row: {"prompt": " ".join(row["prompt"].split()[:3])})
    return {"model": build_model("GPT2", attn_pdrop=0, embd_pdrop=0, resid_pdrop=0), "train_dataset": prompts}


def with_model(kind: str, **options: Any) -> Parts:
    return lambda: {"model": build_model(kind, **options)}


ACCUMULATING = {"gradient_accumulation_steps": 2}
FILTERS = {"temperature": 0.7, "top_k": 20, "top_p": 0.9, "min_p": 0.02}
SLIDING = {"sliding_window": 4, "num_hidden_layers": 2, "layer_types": ["sliding_attention", "full_attention"]}
CASES: dict[str, tuple[str, Parts, dict[str, Any]]] = {
    "chats": ("GRPO", with_chats, {"beta": 0.1, "reward_weights": [1, 0.5, 0.2, 2], **ACCUMULATING, **FILTERS}),
    "rloo": ("RLOO", lambda: {"reward_funcs": of_even_rows, **with_lora()}, {"beta": 0.3, **ACCUMULATING}),
    "defaults": ("GRPO", dict, {}),
    "adamw": (
        "GRPO",
        dict,
        {"optim": "adamw_torch_fused", "learning_rate": 0.01, "weight_decay": 0.1, "warmup_steps": 1},
    ),
    "own-optimizer": ("GRPO", with_own_optimizer, {"max_grad_norm": 0}),
    "split-groups": ("GRPO", dict, {"per_device_train_batch_size": 3, "gradient_accumulation_steps": 4}),
    "short-last-update": (
        "GRPO",
        lambda: {"train_dataset": build_prompts(3)},
        {"steps_per_generation": 1, "max_steps": -1, "num_train_epochs": 2, **ACCUMULATING},
    ),
    "stream": ("GRPO", lambda: {"train_dataset": build_prompts().to_iterable_dataset()}, ACCUMULATING),
    "reward-model": ("GRPO", with_reward_model, {"scale_rewards": "batch", "pad_to_multiple_of": 16}),
    "loaded-adapter": ("GRPO", with_loaded_adapter, {"beta": 0.5, "use_bias_correction_kl": False}),
    "checkpointing": ("GRPO", with_checkpointing, {"beta": 0.1}),
    "truncated": ("GRPO", with_lora, {"mask_truncated_completions": True, "beta": 0.1, **ACCUMULATING}),
    "gspo": ("GRPO", dict, {"loss_type": "grpo", "importance_sampling_level": "sequence", **ACCUMULATING}),
    "dr_grpo": ("GRPO", dict, {"loss_type": "dr_grpo", "scale_rewards": "none", "delta": 1.5, **ACCUMULATING}),
    "bnpo": ("GRPO", dict, {"loss_type": "bnpo", "entropy_coef": 0.3, "steps_per_generation": 1, **ACCUMULATING}),
    "cispo": ("GRPO", dict, {"loss_type": "cispo", "off_policy_mask_threshold": 0.5, **ACCUMULATING}),
    "sapo": ("GRPO", with_chats, {"loss_type": "sapo", "multi_objective_aggregation": "normalize_then_sum"}),
    "vespo": ("GRPO", dict, {"loss_type": "vespo", "generation_kwargs": {"max_new_tokens": 5, "top_k": 9}}),
    "luspo": ("GRPO", dict, {"loss_type": "luspo", "importance_sampling_level": "sequence", **ACCUMULATING}),
    "float32-head": ("GRPO", with_model("Llama", tie_word_embeddings=True), {"cast_lm_head_to_fp32": True}),
    "no-dropout": ("GRPO", partial(with_lora, lora_dropout=0.5), {"disable_dropout": True}),
    "sliding-window": ("GRPO", with_model("Gemma3Text", **SLIDING), {}),
    "qwen3": ("GRPO", with_model("Qwen3"), {}),
    "gpt2": ("GRPO", with_absolute_positions, {"max_completion_length": 1}),
    "rloo-plain": ("RLOO", dict, {"beta": 0, "normalize_advantages": True, "reward_clip_range": (0.2, 1)}),
    "rloo-split": ("RLOO", dict, {"beta": 0, "per_device_train_batch_size": 2, **ACCUMULATING}),
    "rloo-truncated": ("RLOO", with_lora, {"mask_truncated_completions": True, "num_generations": 2}),
}


@pytest.mark.thorough(except_cases=["chats", "rloo"])
@pytest.mark.parametrize("name", CASES)
def test_weights_and_logs_are_those_of_trl(name: str, tmp_path: Path) -> None:
    method, parts, arguments = CASES[name]
    own, reference, gap = online.train_both(lambda: build(tmp_path, method, parts, **arguments))
    assert gap < 1e-3
    is_penalized = method == "RLOO" and own.beta
    online.assert_equal_logs(own, reference, ("frac_reward_zero_std",) if is_penalized else ())
    assert list(own._logs["advantages"]) == pytest.approx(list(reference._logs["advantages"]), abs=1e-3)


@pytest.mark.thorough
def test_short_batches_get_shorter_programs_and_the_same_completions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make = partial(build, tmp_path / "out", max_completion_length=48, max_steps=4, **ACCUMULATING)
    single = make()
    rounds = online.watch_completions(single)
    solvent.train(single, local=True)

    monkeypatch.setattr(shapes, "OPERATIONS_PER_LAYER", 4 * 150 * single.model.num_parameters())
    own, reference, gap = online.train_both(make, certify=tmp_path / "model", include_data=True)
    assert gap < 1e-3
    online.assert_equal_logs(own, reference)
    assert own.state.log_history[0]["completions/max_length"] == max(map(len, rounds[0]))
    assert len(online.read_programs(tmp_path / "model")) > 1
    online.assert_replays(tmp_path / "model")


@pytest.mark.thorough
@pytest.mark.parametrize(
    "parts",
    [partial(with_lora, lora_dropout=0.02), with_model("Llama", attention_dropout=0.02)],
    ids=["lora", "attention"],
)
def test_under_dropout_the_tokens_are_drawn_again_and_only_the_masks_differ(parts: Parts, tmp_path: Path) -> None:
    *_, gap = online.train_both(lambda: build(tmp_path, parts=parts, max_steps=1))
    assert 1e-3 < gap < 0.7


@pytest.mark.thorough
def test_a_bfloat16_base_under_mixed_precision_differs_only_by_rounding(tmp_path: Path) -> None:
    def parts() -> dict[str, Any]:
        return {"model": build_model().bfloat16(), **with_lora()}

    own, _, gap = online.train_both(lambda: build(tmp_path, parts=parts, bf16=True, beta=0.1))
    assert gap < 0.1
    assert {parameter.dtype for parameter in own.model.parameters() if not parameter.requires_grad} == {torch.bfloat16}


@pytest.mark.thorough
def test_a_later_call_draws_other_numbers(tmp_path: Path) -> None:
    trainer = build(tmp_path, max_steps=1, learning_rate=1e-6)
    rounds = online.watch_completions(trainer)
    for _ in range(2):
        solvent.train(trainer, local=True)
    assert rounds[0] != rounds[1]

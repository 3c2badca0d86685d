"""Models that cannot be sampled from exactly are refused, and the others are left as they were."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import peft
import pytest
import torch
import transformers

from solvent.ml.rollouts.models import validate_model
from solvent.ml.rollouts.scoring import compute_logits
from solvent.ml.rollouts.settings import CannotSample, Sampling
from tests.finetuning.rollouts.sampled_models import END, GROUPED, PAD, VOCABULARY, build_model, make_prompts

pytestmark = pytest.mark.usefixtures("library_warnings")

SAMPLING = Sampling(prompt_width=9, max_length=12, end_tokens=(END,), pad_token=PAD)
LONG_ROPE = {"rope_type": "longrope", "rope_theta": 1e4, "short_factor": [1.0] * 4, "long_factor": [4.0] * 4}
REFUSED: dict[str, tuple[dict[str, Any], str]] = {
    "mamba": ({}, "recurrent"),
    "lfm2": ({"layer_types": ["conv", "full_attention"], "num_key_value_heads": 2}, r"recurrent or other .*conv"),
    "gpt2": ({"n_positions": 20}, "take 21 positions, and beyond 20 the model has no position embeddings"),
    "phi3": (
        {"rope_parameters": LONG_ROPE, "original_max_position_embeddings": 16, "max_position_embeddings": 64},
        "beyond 16 the model rescales its rotary embedding",
    ),
    "gpt_neo": ({"attention_types": [[["global", "local"], 1]], "window_size": 4}, "differ from those of its plain"),
    "llama4_text": (  # it scales its queries by their index, padding included
        GROUPED | {"intermediate_size_mlp": 8, "no_rope_layers": [1, 0], "floor_scale": 8},
        "differ from those of its plain",
    ),
    "llama": ({"is_causal": False}, "differ from those of its plain"),
}


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["mamba", "gpt_neo"])
@pytest.mark.parametrize("kind", REFUSED)
def test_a_model_that_would_differ_is_refused(kind: str) -> None:
    options, message = REFUSED[kind]
    with pytest.raises(CannotSample, match=message):
        validate_model(build_model(kind, **options), SAMPLING)


@pytest.mark.extended
def test_virtual_tokens_and_encoders_are_refused() -> None:
    adapter = peft.PromptTuningConfig(task_type="CAUSAL_LM", num_virtual_tokens=2)
    with pytest.raises(CannotSample, match="virtual tokens"):
        validate_model(peft.get_peft_model(build_model("llama"), adapter), SAMPLING)
    config = transformers.T5Config(vocab_size=VOCABULARY, d_model=8, d_ff=8, d_kv=4, num_layers=1, num_heads=2)
    with pytest.raises(CannotSample, match="an encoder and a decoder"):
        validate_model(transformers.T5ForConditionalGeneration(config), SAMPLING)


@pytest.mark.extended
def test_validation_leaves_the_model_and_the_generator_as_they_were() -> None:
    model = build_model("gpt2", lora=True, dtype=torch.bfloat16).train()

    def describe() -> list[Any]:
        parameters = [(own.dtype, own.requires_grad, own.tolist()) for own in model.parameters()]
        return [parameters, [layer.training for layer in model.modules()], torch.get_rng_state().tolist()]

    before = describe()
    validate_model(model, replace(SAMPLING, prompt_width=1, max_length=1))
    assert describe() == before


@pytest.mark.extended
def test_scoring_refuses_gradient_checkpointing_which_drops_the_cache() -> None:
    model = build_model("llama").train()
    model.gradient_checkpointing_enable()
    prompts, is_prompt = map(torch.from_numpy, make_prompts([4], 4))
    with pytest.raises(CannotSample, match="turn its gradient checkpointing off"):
        compute_logits(model, SAMPLING, prompts, is_prompt, prompts)

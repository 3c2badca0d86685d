"""Which models can be sampled from: those that give their own logits through the caches of this package.

The sampler and the training step would agree on a wrong mask too. So the judge is the model's plain forward pass.
"""

from __future__ import annotations

from typing import Any

import torch
from torch import Tensor

from solvent.ml.capture.evaluation.config import as_evaluated
from solvent.ml.rollouts.caches import AppendingCache, FreshCache, WritingCache
from solvent.ml.rollouts.scoring import compute_positions
from solvent.ml.rollouts.settings import CannotSample, Sampling

ATTENTION_LAYERS = frozenset({"attention", "full_attention", "sliding_attention", "chunked_attention"})
TOLERANCE = 1e-3
"""By how much of their spread a position's logits may differ. Rounding makes about 1e-5."""
SHORT = 3
"""The tokens of a short prompt, and of its completion."""
REMEDY = "use a decoder-only model whose layers all have softmax attention, such as Llama, Qwen3 or Gemma 3"


def validate_model(model: Any, sampling: Sampling) -> None:
    """Raise `CannotSample` unless a Transformers model, with or without adapters, can be sampled from exactly.

    It takes about two forward passes over one row of the greatest length, and leaves the model as it was.
    """
    _validate_layers(model)
    _validate_length(model, sampling)
    width = sampling.context_width + sampling.max_length
    with as_evaluated(model), torch.no_grad(), torch.random.fork_rng(devices=[]):
        _compare_with_plain_pass(model, 0, sampling.context_width, width)
        if width > 2 * SHORT:  # a short row at the cache's end shows whether padding moves the model's positions
            _compare_with_plain_pass(model, width - 2 * SHORT, width - SHORT, width)


def find_rotary_limit(model: Any) -> int | None:
    """Return the positions beyond which a model rescales its rotary embedding, for the earlier tokens too."""
    config = model.config.get_text_config()
    parameters = getattr(config, "rope_parameters", None) or {}
    by_layer_type = [rope for rope in parameters.values() if isinstance(rope, dict)]
    limits = []
    for rope in by_layer_type or [parameters]:
        if rope.get("rope_type") == "longrope":
            limits.append(rope["original_max_position_embeddings"])
        elif rope.get("rope_type") == "dynamic":
            limits.append(config.max_position_embeddings)
    return min(limits, default=None)


def _validate_layers(model: Any) -> None:
    kind = model.config.model_type
    if model.config.is_encoder_decoder:
        raise CannotSample(f"the model ({kind}) has an encoder and a decoder: {REMEDY}")
    layer_types = set(getattr(model.config.get_text_config(), "layer_types", None) or ())
    if others := sorted(layer_types - ATTENTION_LAYERS):
        raise CannotSample(f"the model ({kind}) has recurrent or other layers ({', '.join(others)}): {REMEDY}")
    if getattr(model, "_is_stateful", False):
        raise CannotSample(f"the model ({kind}) has recurrent layers: {REMEDY}")
    adapters = getattr(model, "peft_config", {}).values()
    if any(adapter.is_prompt_learning for adapter in adapters):
        raise CannotSample("the model's adapter adds virtual tokens to each row, which is not supported: use LoRA")


def _validate_length(model: Any, sampling: Sampling) -> None:
    config = model.config.get_text_config()
    is_rotary = bool(getattr(config, "rope_parameters", None))
    limit = find_rotary_limit(model) if is_rotary else getattr(config, "max_position_embeddings", None)
    length = sampling.prompt_width + sampling.max_length
    if limit is not None and length > limit:
        why = "rescales its rotary embedding" if is_rotary else "has no position embeddings"
        raise CannotSample(
            f"a prompt of {sampling.prompt_width:,} tokens and a completion of {sampling.max_length:,} take "
            f"{length:,} positions, and beyond {limit:,} the model {why}: shorten the prompts or the completions"
        )


def _compare_with_plain_pass(model: Any, empty: int, start: int, width: int) -> None:
    """Compare the logits of a random completion from index ``start`` to ``width``, as step and sampler compute them.

    The cache begins with ``empty`` positions, and the prompt after them with a padding token if it has room for one.
    """
    first = min(empty + 1, start - 1)
    vocabulary = model.config.get_text_config().vocab_size
    tokens = torch.randint(vocabulary, (1, width), generator=torch.Generator().manual_seed(0))
    is_token = (torch.arange(width) >= first).long()[None]
    positions = compute_positions(is_token)
    unpadded = model(input_ids=tokens[:, first:], attention_mask=is_token[:, first:], use_cache=False)
    plain = unpadded.logits[:, start - first :]
    kind = model.config.model_type
    try:
        read = FreshCache(empty, is_token[:, :start])
        read.run(model, tokens[:, empty:start], positions[:, empty:start])
        scored = AppendingCache(start, is_token, read.entries)
        whole = scored.run(model, tokens[:, start:], positions[:, start:])
        decoded = WritingCache(torch.tensor(start), is_token, scored.entries, 1)
        single = decoded.run(model, tokens[:, start, None], positions[:, start, None])
    except Exception as error:  # whatever the model's code raises
        raise CannotSample(f"the model ({kind}) fails with a KV cache of fixed size ({error}): {REMEDY}") from error
    for gap in (_measure_gap(whole, plain), _measure_gap(single, plain[:, :1])):
        if not gap <= TOLERANCE:
            raise CannotSample(
                f"with a KV cache of fixed size, the logits of the model ({kind}) differ from those of its plain "
                f"forward pass by {gap:.1%}, so it masks or numbers positions in a way of its own: {REMEDY}"
            )


def _measure_gap(logits: Tensor, plain: Tensor) -> float:
    """Return the largest distance of a position's logits, as a part of their spread."""
    spread = (plain - plain.mean(-1, keepdim=True)).norm(dim=-1)
    return float(((logits - plain).norm(dim=-1) / spread.clamp(min=torch.finfo().tiny)).max())

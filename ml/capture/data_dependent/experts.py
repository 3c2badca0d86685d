"""Mixture-of-experts layers of `transformers`, as a static graph.

The library routes each token to its chosen experts, so their loads vary from step to step. While tracing, all experts
see all tokens instead, and those not chosen get weight 0. The function is the same, at the cost of all experts.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch import Tensor

LIBRARY = "transformers.integrations.moe"
IMPLEMENTATIONS = ("eager", "auto", "grouped_mm", "batched_mm")
"""The library's selectable expert implementations."""


@contextmanager
def asking_every_expert() -> Iterator[None]:
    """Replace the library's expert implementations, if it is loaded."""
    functions = getattr(sys.modules.get(LIBRARY), "ALL_EXPERTS_FUNCTIONS", None)
    if functions is None:
        yield
        return
    for name in IMPLEMENTATIONS:
        functions[name] = ask_every_expert  # beside the library's own, which come back when this is deleted
    try:
        yield
    finally:
        for name in IMPLEMENTATIONS:
            del functions[name]


def ask_every_expert(layer: Any, tokens: Tensor, chosen: Tensor, routing_weights: Tensor) -> Tensor:
    """Tokens [T, H], the k experts chosen for each [T, k] and their weights [T, k] give [T, H]."""
    expert_ids = torch.arange(layer.num_experts, device=chosen.device)
    weights = ((chosen.unsqueeze(-1) == expert_ids) * routing_weights.unsqueeze(-1)).sum(1)
    name = "gate_up_proj" if layer.has_gate else "up_proj"
    inner = _linear(layer, name, tokens.unsqueeze(0).expand(layer.num_experts, -1, -1))
    inner = layer._apply_gate(inner) if layer.has_gate else layer.act_fn(inner)
    outputs = _linear(layer, "down_proj", inner)
    if getattr(layer, "has_post_expert_norm", False):
        expert_ids = expert_ids.repeat_interleave(len(tokens))
        outputs = layer._apply_post_expert_norm(outputs.flatten(0, 1), expert_ids).unflatten(0, outputs.shape[:2])
    mixed: Tensor = (outputs * weights.t().unsqueeze(-1)).sum(0)
    return mixed.to(tokens.dtype)


def _linear(layer: Any, name: str, tokens: Tensor) -> Tensor:
    """[E, T, in] times every expert's weights."""
    weight = getattr(layer, name)
    result: Tensor = tokens @ (weight if layer.is_transposed else weight.transpose(1, 2))
    return result + getattr(layer, f"{name}_bias").unsqueeze(1) if layer.has_bias else result

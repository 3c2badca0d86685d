"""The gradient error of other definitions of the int8 matmul, emulated in PyTorch on pretrained language models."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, partial
from statistics import median
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn

from solvent.bench.training.int8_trainings import compute_gradients, load_pretrained, load_text
from solvent.runtime.vm.operators_int8 import GROUP, ROTATION


class Variant(NamedTuple):
    """A definition; by default Solvent's. The ``output`` layer is ``centered``, ``plain`` int8, or ``float32``."""

    group: int = GROUP
    rotation: int = ROTATION
    signs: bool = True
    stochastic: bool = False
    output: str = "centered"


VARIANTS = {
    "bfloat16 autocast": None,
    "Solvent's int8": Variant(),
    "groups of 64": Variant(group=64),
    "groups of 256": Variant(group=256),
    "no rotation": Variant(rotation=1),
    "rotation 32": Variant(rotation=32),
    "rotation 128": Variant(rotation=128),
    "rotation without signs": Variant(signs=False),
    "stochastic rounding": Variant(stochastic=True),
    "output layer not centered": Variant(output="plain"),
    "output layer in float32": Variant(output="float32"),
}


@cache
def _build_rotation(size: int, signs: bool) -> Tensor:
    flips = [(i & i >> 1).bit_count() * signs for i in range(size)]
    entries = [[(-1.0) ** ((i & j).bit_count() + flips[i]) for j in range(size)] for i in range(size)]
    return torch.tensor(entries).mul(size**-0.5)


def _round(x: Tensor, variant: Variant) -> Tensor:
    padded = nn.functional.pad(x, (0, -x.shape[1] % variant.group)).reshape(-1, variant.rotation)
    groups = (padded @ _build_rotation(variant.rotation, variant.signs)).view(len(x), -1, variant.group)
    scales = groups.abs().amax(2, keepdim=True).clamp_min_(1e-35) / 127
    groups /= scales
    levels = groups.add_(torch.rand_like(groups)).floor_() if variant.stochastic else groups.round_()
    return levels.mul_(scales).view(len(x), -1)


def multiply(a: Tensor, b: Tensor, variant: Variant) -> Tensor:
    """Return a @ b.T of the rounded operands. The sums are not exact, which is near enough to judge accuracy."""
    return _round(a, variant) @ _round(b, variant).t()


class _Linear(torch.autograd.Function):
    @staticmethod
    def forward(ctx: Any, x: Tensor, weight: Tensor, variant: Variant, centered: bool) -> Tensor:
        ctx.save_for_backward(x, weight)
        ctx.variant, mean = variant, x.mean(0, keepdim=True)
        return multiply(x - mean, weight, variant) + mean @ weight.t() if centered else multiply(x, weight, variant)

    @staticmethod
    def backward(ctx: Any, *gradients: Tensor) -> tuple[Tensor, Tensor, None, None]:
        (x, weight), (output_gradient,) = ctx.saved_tensors, gradients
        return (
            multiply(output_gradient, weight.t(), ctx.variant),
            multiply(output_gradient.t(), x.t(), ctx.variant),
            None,
            None,
        )


def _forward(layer: Any, variant: Variant, centered: bool, x: Tensor) -> Tensor:
    weight = layer.weight if isinstance(layer, nn.Linear) else layer.weight.t()
    apply: Any = _Linear.apply
    y: Tensor = apply(x.flatten(0, -2), weight, variant, centered).unflatten(0, x.shape[:-1])
    return y if layer.bias is None else y + layer.bias


def _route(model: nn.Module, variant: Variant | None) -> None:
    for name, layer in model.named_modules():
        vars(layer).pop("forward", None)
        is_output = name == "lm_head"
        if variant and type(layer).__name__ in ("Linear", "Conv1D") and not (is_output and variant.output == "float32"):
            vars(layer)["forward"] = partial(_forward, layer, variant, is_output and variant.output == "centered")


def measure_variants(name: str) -> Iterator[tuple[str, dict[str, float]]]:
    """Yield each variant's median and largest relative error of the weight gradients, and its change of the loss."""
    torch.manual_seed(0)
    model, batch = load_pretrained(name), {field: rows[:2] for field, rows in load_text(name, 16)[0].items()}
    matrices: list[Any] = [parameter for parameter in model.parameters() if parameter.dim() == 2]
    loss, wanted = compute_gradients(model, batch), [matrix.grad for matrix in matrices]
    for label, variant in VARIANTS.items():
        _route(model, variant)
        change = compute_gradients(model, batch, bfloat16=variant is None) - loss
        pairs = zip(matrices, wanted, strict=True)
        errors = [float((matrix.grad - true).norm() / true.norm()) for matrix, true in pairs]
        yield label, {"median": median(errors), "largest": max(errors), "loss_change": change}

"""Layers whose own ``train()`` changes their weights. Those of loralib merge the adapter in ``eval()``.

A training's state has the weights of training mode, and only a model in that mode holds the same.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext

import torch
from torch import Tensor, nn

from solvent.ml.capture.user_step.modes import keeping_modes, training_mode

KEEP_WEIGHTS = ("torch", "transformers")
"""Libraries whose ``train()`` changes no tensor."""


def has_own_modes(model: nn.Module) -> bool:
    """Return whether switching a model's mode may change its weights."""
    return any(map(_has_own_switch, model.modules()))


def with_training_weights(model: nn.Module) -> AbstractContextManager[None]:
    """Give a model the weights of training mode in this block. An exported one, which has no modes, is left alone."""
    return training_mode(model) if has_own_modes(model) else nullcontext()


def find_changed_in_eval(model: nn.Module) -> str:
    """Return the name of a tensor that has other values only while the model is in ``eval()``; empty if none has."""
    before = _copy_switched(model)
    if not before:
        return ""
    with keeping_modes(model):
        model.eval()
        changed = {name: tensor.clone() for name, tensor in _list_changed(model, before)}
    tensors = dict(_list_switched(model))
    names = [name for name in changed if _differs(tensors[name], changed[name])]
    for name in names:  # undoing the change leaves rounding errors
        tensors[name].copy_(before[name])
    return next(iter(names), "")


def find_changed_in_train(model: nn.Module) -> str:
    """Return the name of a tensor that switching to training mode changes; empty if none.

    Switching back may leave rounding errors, so the caller must restore the tensors.
    """
    before = _copy_switched(model)
    with with_training_weights(model):
        return next((name for name, _ in _list_changed(model, before)), "")


def _has_own_switch(layer: nn.Module) -> bool:
    modules = (getattr(method, "__module__", None) or "" for method in (layer.train, layer.eval))
    return any(module.partition(".")[0] not in KEEP_WEIGHTS for module in modules)


def _list_switched(model: nn.Module) -> Iterator[tuple[str, Tensor]]:
    """Yield the tensors of the layers that have their own ``train()`` or ``eval()``."""
    for prefix, layer in model.named_modules():
        if _has_own_switch(layer):
            for name, tensor in (*layer.named_parameters(prefix), *layer.named_buffers(prefix)):
                if tensor.layout == torch.strided and not tensor.is_meta:
                    yield name, tensor.detach()


def _copy_switched(model: nn.Module) -> dict[str, Tensor]:
    return {name: tensor.clone() for name, tensor in dict(_list_switched(model)).items()}


def _list_changed(model: nn.Module, before: dict[str, Tensor]) -> Iterator[tuple[str, Tensor]]:
    """Yield the tensors that differ from an earlier result of `_copy_switched`."""
    for name, tensor in _list_switched(model):
        if name in before and _differs(tensor, before[name]):
            yield name, tensor


def _differs(first: Tensor, second: Tensor) -> bool:
    if (first.shape, first.dtype) != (second.shape, second.dtype):
        return True
    return not torch.equal(first, second) and not torch.allclose(first, second, rtol=0, atol=0, equal_nan=True)

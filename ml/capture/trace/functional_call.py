"""Functional calls: run a model with substituted tensors while it is traced."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from torch import Tensor, nn


@contextmanager
def holding(model: nn.Module, tensors: dict[str, Tensor]) -> Iterator[None]:
    """Substitute ``tensors`` by name in a model, including tied weights and layers shared under several names.

    `torch.func.functional_call` does not restore shared layers. After the block, ``tensors`` holds whatever the layers
    assigned in their place.
    """
    names = {id(own): name for name, own in (*model.named_parameters(), *model.named_buffers()) if name in tensors}
    kinds: list[dict[str, Any]] = [held for layer in model.modules() for held in (layer._parameters, layer._buffers)]
    places = [(held, key, own, names[id(own)]) for held in kinds for key, own in held.items() if id(own) in names]
    given = dict(tensors)
    for held, key, _, name in places:
        held[key] = given[name]
    try:
        yield
    finally:
        for held, key, own, name in places:
            if held.get(key) is not given[name]:
                tensors[name] = held[key]
            held[key] = own


def with_tensors(model: nn.Module, tensors: dict[str, Tensor]) -> Callable[..., Any]:
    """Return the model with these parameters and buffers; its own stay as they are."""

    def call(*given: Any, **named: Any) -> Any:
        with holding(model, tensors):
            return model(*given, **named)

    return call

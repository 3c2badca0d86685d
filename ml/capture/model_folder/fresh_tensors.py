"""Which tensors around a pretrained model hold nothing that was learned, so that a folder may publish them unasked.

That a base model lacks a tensor shows nothing: it may come from the user's own earlier training. So a tensor counts
only with evidence that a constructor made it. One that is missed here is still written with ``include_data``.
"""

from __future__ import annotations

import math
import re
import sys
from collections.abc import Iterator
from typing import Any

from torch import Tensor, nn

from solvent.ml.capture.init.distributions import Normal
from solvent.ml.capture.init.lazy_weights import is_unknown
from solvent.ml.capture.model_folder.saving import MODULE_COPY

LOADED = "_is_hf_initialized"
"""The attribute with which Transformers marks each parameter that it has read from a checkpoint."""
SAVED_COPY = re.compile(r"\.modules_to_save\.[^.]+\.")
"""A part of the names in the copy that PEFT trains in place of a module, such as a head."""
DEFAULT_DEVIATION = 0.02
"""That of a new layer of Transformers, unless the configuration has another."""
MAX_DEVIATIONS = 7
"""How far from zero a drawn value can be."""
DRAWN_ADAPTERS = (True, "gaussian")
"""The values of ``init_lora_weights`` that use neither the data nor the base model."""


def list_fresh_tensors(model: nn.Module) -> list[str]:
    """Return the names of a model's new layers, untrained adapters and computed buffers; none without a base model."""
    tensors = dict([*model.named_parameters(), *model.named_buffers()])
    bases = [module for module in model.modules() if vars(module).get("name_or_path")]
    if not bases or any(map(is_unknown, tensors.values())):
        return []
    found = [*_find_new_layers(model, bases), *_find_untrained_adapters(model), *_find_computed_buffers(model)]
    fresh = {id(tensor) for tensor in found}

    def is_fresh(name: str) -> bool:
        tensor = tensors[name]
        if not SAVED_COPY.search(name):
            return id(tensor) in fresh
        original = tensors.get(SAVED_COPY.sub(MODULE_COPY, name))  # a copy has no history of its own
        return original is not None and id(original) in fresh and tensor.float().equal(original.float())

    return sorted(filter(is_fresh, tensors))


def _find_new_layers(model: nn.Module, bases: list[Any]) -> Iterator[Tensor]:
    """Yield the parameters of the layers that are as Transformers or PyTorch initialized them."""
    if not all(map(_is_as_loaded, bases)):
        return
    configured = [getattr(getattr(base, "config", None), "initializer_range", None) for base in bases]
    deviations = {DEFAULT_DEVIATION, *(value for value in configured if isinstance(value, float))}
    for layer in model.modules():
        parameters = dict(layer.named_parameters(recurse=False))
        weight = parameters.get("weight")
        if weight is None or not all(map(_is_written_once, parameters.values())):
            continue
        has_zero_bias = not any(other.any() for other in parameters.values() if other is not weight)
        is_from_transformers = has_zero_bias and any(_may_be_drawn(weight, deviation) for deviation in deviations)
        is_from_pytorch = all(_may_be_drawn(parameter, _default_deviation(weight)) for parameter in parameters.values())
        if is_from_transformers or is_from_pytorch:
            yield from parameters.values()


def _is_as_loaded(base: nn.Module) -> bool:
    """Return whether a base is no copy, which loses its history, and has had no checkpoint or update since."""
    loaded = [parameter for parameter in base.parameters() if hasattr(parameter, LOADED)]
    return any(parameter._version == 0 for parameter in loaded)


def _is_written_once(parameter: Tensor) -> bool:
    """An initializer writes once. ``load_state_dict`` and optimizers write again, and unpickling leaves hooks."""
    is_loaded = hasattr(parameter, LOADED) or parameter._backward_hooks is not None
    return parameter._version == 1 and parameter.grad is None and not is_loaded


def _find_untrained_adapters(model: nn.Module) -> Iterator[Tensor]:
    """Yield the random factors of PEFT's adapters whose other factor is still zero. Any update would change that."""
    adapted_layer = getattr(sys.modules.get("peft.tuners.tuners_utils"), "BaseTunerLayer", ())
    configs = [config for module in model.modules() for config in vars(module).get("peft_config", {}).values()]
    if any(getattr(config, "init_lora_weights", True) not in DRAWN_ADAPTERS for config in configs):
        return
    for layer in model.modules():
        if not isinstance(layer, adapted_layer):
            continue
        for factors in _group_factors(layer).values():
            if all(factor.any() for factor in factors):
                continue
            for factor in factors:
                deviations = (_default_deviation(factor), 1 / len(factor), DEFAULT_DEVIATION, 1.0)
                if any(_may_be_drawn(factor, deviation) for deviation in deviations):
                    yield factor


def _group_factors(layer: Any) -> dict[str, list[Tensor]]:
    """Return an adapted layer's matrices by adapter. Their names are like ``lora_A.default.weight``."""
    factors: dict[str, list[Tensor]] = {}
    for name, parameter in layer.named_parameters():
        table, _, rest = name.partition(".")
        if table in layer.adapter_layer_names and parameter.dim() > 1 and parameter.numel():
            factors.setdefault(rest.partition(".")[0], []).append(parameter)
    return factors


def _find_computed_buffers(model: nn.Module) -> Iterator[Tensor]:
    """Yield the buffers that the layers of Transformers compute from their configuration, and never save."""
    for layer in model.modules():
        # A whole model is where a script would register a buffer of its own, such as class weights.
        if type(layer).__module__.startswith("transformers.") and "name_or_path" not in vars(layer):
            buffers = layer.named_buffers(recurse=False)
            yield from (buffer for name, buffer in buffers if name in layer._non_persistent_buffers_set)


def _default_deviation(weight: Tensor) -> float:
    """Return the standard deviation with which PyTorch initializes a linear or convolutional layer."""
    return 1 / math.sqrt(3 * max(1, math.prod(weight.shape[1:])))


def _may_be_drawn(tensor: Tensor, deviation: float) -> bool:
    """Compare only moments and range, which hold for uniform draws too, and after rounding to half precision."""
    if not tensor.is_floating_point() or not tensor.numel():
        return False
    values = tensor.detach().cpu().float()
    return float(values.abs().max()) < MAX_DEVIATIONS * deviation and Normal(0.0, deviation).fits(values)

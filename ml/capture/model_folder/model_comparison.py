"""Compare a model or a tokenizer with the one that a loader rebuilt from its files.

Models are compared by their layers, not by their outputs: before training, an adapter or a new head may have no effect
on those. Every difference counts, unless it is known not to change the outputs in evaluation mode.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from functools import partial
from operator import attrgetter
from types import FunctionType
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.utils.parametrize import type_before_parametrizations

from solvent.formats.model_format import ADAPTER_NAME
from solvent.ml.capture.init.lazy_weights import find_stored
from solvent.ml.capture.model_folder.saving import UNSAVED
from solvent.ml.capture.user_step.operation_digest import bytes_of, have_same_bytes

TRUSTED_PACKAGES = ("torch", "transformers", "peft", "sentence_transformers", "trl", "accelerate", "solvent")
"""The packages whose hooks and wrappers only serve training, such as those of gradient checkpointing."""
TRAINING_FUNCTIONS = ("_loss_function", "_gradient_checkpointing_func")
"""The functions that a user may give a Transformers model, and that its outputs do not depend on."""
TRAINING_ONLY = re.compile(r"_.*|training|gradient_checkpointing|.*drop(out|_?path|_prob|_rate).*|layerdrop")
"""The attributes that are private, or that evaluation does not read."""
ADAPTER_SWITCH = "_disable_adapters"
"""A private attribute that PEFT's public ``enable_adapters`` sets, and that is not saved."""
STALE_COPIES = ("name_or_path", "padding_idx", "vocab_size", "num_labels", "loss_type", "is_gradient_checkpointing")
"""What a Transformers model copies from its configuration when it is built, and does not use for its outputs."""
OPTIONS_OF_USE = re.compile(r"trust_remote_code|backend|module_kwargs|unpad_inputs|track_media_counts|.*name_or_path")
"""The attributes of a Sentence Transformer that say how it was loaded, or how a trainer uses it."""
PROBE_TEXTS = (
    "The Quick brown fox doesn't JUMP over 12345.67 lazy dogs!",
    "  two  spaces,\ta tab\nand a new line ",
    "Café naïve Straße ﬁ １２ 中文 Привет \U0001f600",
    "snake_case(camelCase) <b>a-b</b> https://example.org/a?b=c",
)
PROBE_TOKENS = 256
"""How many entries of a tokenizer's vocabulary are encoded too, so that a small vocabulary is probed as well."""


def compare_layers(model: nn.Module, loaded: nn.Module) -> Iterator[str]:
    """Yield how the layers of a loaded model differ from the original's, apart from the tensors' values."""
    spare = list_spare_adapters(model)
    layers = dict(_list_layers(model, spare))
    loaded_layers = dict(_list_layers(loaded, spare))
    for name, layer in layers.items():
        if not _list_own_functions(layer) <= _list_own_functions(loaded_layers.get(name, nn.Module())):
            yield f"{name or type(model).__name__} has a hook, or a function of its own"

    layers = _without_inert(layers)
    loaded_layers = _without_inert(loaded_layers)
    for name in sorted(layers.keys() ^ loaded_layers.keys()):
        yield f"only one of them has the layer {name}"
    for name, layer in layers.items():
        if name in loaded_layers:
            yield from _compare_layer(name or type(model).__name__, layer, loaded_layers[name], spare)
    yield from _compare_shared_configurations(layers, loaded_layers)


def list_spare_adapters(model: nn.Module) -> set[str]:
    """Name PEFT's adapters that neither run nor are published, such as the frozen ``ref`` that TRL adds for DPO."""
    tuners = [layer for layer in model.modules() if isinstance(vars(layer).get("peft_config"), dict)]
    names = {name for tuner in tuners for name in vars(tuner)["peft_config"]}
    adapted: list[Any] = [layer for layer in model.modules() if hasattr(type(layer), "adapter_layer_names")]
    return names - {ADAPTER_NAME} - {name for layer in adapted for name in layer.active_adapters}


def _without_spare(table: Any, spare: Collection[str]) -> Any:
    """Return a table that is by adapter without the ``spare`` ones, and any other value as it is."""
    is_by_adapter = isinstance(table, dict) and ADAPTER_NAME in table
    return {key: value for key, value in table.items() if key not in spare} if is_by_adapter else table


def _compare_shared_configurations(layers: dict[str, nn.Module], loaded_layers: dict[str, nn.Module]) -> Iterator[str]:
    """Yield the layers that have a configuration of their own, and load with an outer layer's. Only that is saved."""
    outermost: dict[int, Any] = {}  # by the id of the loaded configuration
    for name, loaded in loaded_layers.items():
        configuration = vars(layers[name]).get("config") if name in layers else None
        if configuration is None or "config" not in vars(loaded):
            continue
        outer = outermost.setdefault(id(loaded.config), configuration)
        if configuration is not outer and configuration != outer:
            yield f"{name} has another configuration than the one that is saved"


def _list_layers(module: nn.Module, spare: Collection[str], name: str = "") -> Iterator[tuple[str, nn.Module]]:
    """Yield a module and its descendants, without those that are no part of the result."""
    yield name, module
    for key, child in _without_spare(module._modules, spare).items():
        if child is not None and key not in vars(module).get(UNSAVED, ()):
            yield from _list_layers(child, spare, f"{name}.{key}" if name else key)


def _without_inert(layers: dict[str, nn.Module]) -> dict[str, nn.Module]:
    """Return the layers that do something in evaluation mode. A subclass of an inert one may."""
    return {name: layer for name, layer in layers.items() if type(layer) not in (nn.Identity, nn.Dropout)}


def _compare_layer(name: str, layer: nn.Module, loaded: nn.Module, spare: Collection[str]) -> Iterator[str]:
    # A parametrized layer has a class of its own. Its parametrizations are compared as its children.
    if type_before_parametrizations(layer) is not type_before_parametrizations(loaded):
        yield f"{name} is a {type(layer).__name__}, and loads as a {type(loaded).__name__}"
        return
    for key, loaded_value in vars(loaded).items():
        value = _without_spare(vars(layer).get(key, loaded_value), spare)
        if _is_setting(value) and _is_setting(loaded_value) and value != loaded_value and _is_read(layer, key):
            yield f"{name}.{key} is {value!r}, and loads as {loaded_value!r}"
    if _without_spare(_list_shapes(layer), spare) != _list_shapes(loaded):
        yield f"{name} has other tensors or shapes"


def _list_own_functions(layer: nn.Module) -> set[str]:
    """Name a layer's hooks, replaced methods and other functions that are not from `TRUSTED_PACKAGES`."""
    output_hooks = {key: hook for key, hook in layer._forward_hooks.items() if not _only_requires_gradient(hook)}
    hooks = {**layer._forward_pre_hooks, **output_hooks}
    functions = {f"hook {key}": hook for key, hook in hooks.items()}
    functions |= {key: value for key, value in vars(layer).items() if callable(value) and key not in TRAINING_FUNCTIONS}
    return {key for key, function in functions.items() if not _is_trusted(function)}


def _only_requires_gradient(hook: Any) -> bool:
    """Return whether a forward hook is the one line that recipes add for gradient checkpointing of a frozen base."""

    def known(_layer: nn.Module, _inputs: Any, output: Tensor) -> None:
        output.requires_grad_(True)

    read_body = attrgetter("co_argcount", "co_code", "co_names", "co_consts")
    return isinstance(hook, FunctionType) and read_body(hook.__code__) == read_body(known.__code__)


def _is_trusted(function: Any) -> bool:
    if isinstance(function, partial):
        return _is_trusted(function.func)
    # `functools.wraps` gives a wrapper the ``__module__`` of what it wraps, but not its globals.
    module = getattr(function, "__globals__", {}).get("__name__") or getattr(function, "__module__", "")
    if str(module).partition(".")[0] not in TRUSTED_PACKAGES:
        return False
    wrapped = getattr(function, "__wrapped__", None)
    return wrapped is None or _is_trusted(wrapped)


def _is_setting(value: Any) -> bool:
    """Return whether a value is plain data or a function of a module, which ``==`` compares reliably."""
    if isinstance(value, dict):
        return all(map(_is_setting, value.values()))
    if isinstance(value, list | tuple):
        return all(map(_is_setting, value))
    is_function = callable(value) and getattr(value, "__qualname__", "<").isidentifier()
    return is_function or isinstance(value, int | float | str | None)


def _is_read(layer: nn.Module, key: str) -> bool:
    """Return whether an attribute may change a layer's outputs in evaluation mode."""
    if key == ADAPTER_SWITCH:
        return True
    if TRAINING_ONLY.fullmatch(key) or OPTIONS_OF_USE.fullmatch(key):
        return False
    is_container = isinstance(layer, nn.Embedding) or hasattr(type(layer), "config_class")
    return not (is_container and key in STALE_COPIES)


def _list_shapes(layer: nn.Module) -> dict[str, torch.Size]:
    tensors = {**layer._parameters, **layer._buffers}
    return {key: tensor.shape for key, tensor in tensors.items() if tensor is not None}


def have_same_values(tensor: Tensor, loaded: Tensor) -> bool:
    """Return whether two tensors have the same bits or equal values, in the coarser of their dtypes.

    A meta tensor has no values that differ.
    """
    if tensor.is_meta or loaded.is_meta:
        return True
    stored = find_stored(tensor)
    loaded_stored = find_stored(loaded)
    if stored is not None and loaded_stored is not None and _have_same_bits(stored, loaded_stored):
        return True  # without widening two lazy weights
    tensor = tensor.detach().cpu()
    loaded = loaded.detach().cpu()
    if not tensor.is_floating_point():
        return torch.equal(tensor, loaded)
    dtype = min(tensor.dtype, loaded.dtype, key=lambda dtype: dtype.itemsize)
    tensor = tensor.to(dtype)
    loaded = loaded.to(dtype)
    # Bytes are compared several times as fast as numbers in half precision.
    return _have_same_bits(tensor, loaded) or torch.equal(tensor, loaded)


def _have_same_bits(tensor: Tensor, other: Tensor) -> bool:
    has_same_type = tensor.shape == other.shape and tensor.dtype == other.dtype
    return has_same_type and have_same_bytes(bytes_of(tensor), bytes_of(other))


def compare_tokenizers(tokenizer: Any, loaded: Any) -> Iterator[str]:
    """Yield the texts that a loaded tokenizer encodes, pads or decodes in another way than the original."""
    with _borrowing(tokenizer) as borrowed:
        differences = list(_list_tokenizer_differences(borrowed, loaded))
    yield from differences


@contextmanager
def _borrowing(tokenizer: Any) -> Iterator[Any]:
    """Yield a tokenizer whose calls do not change this one for good. Each sets a fast one's truncation and padding."""
    backend = getattr(tokenizer, "backend_tokenizer", None)
    if backend is None:
        yield copy.deepcopy(tokenizer)
        return
    truncation, padding = backend.truncation, backend.padding
    borrowed = copy.copy(tokenizer)  # a deep copy would serialize the vocabulary, and parse that again
    borrowed.deprecation_warnings = {}  # those that are given only once
    try:
        yield borrowed
    finally:
        backend.no_truncation()
        backend.no_padding()
        if truncation:
            backend.enable_truncation(**truncation)
        if padding:
            backend.enable_padding(**padding)


def _list_tokenizer_differences(tokenizer: Any, loaded: Any) -> Iterator[str]:
    vocabulary = tokenizer.get_vocab()
    if vocabulary != loaded.get_vocab():
        yield "the tokenizer loads with another vocabulary"
    tokens = sorted(vocabulary)
    words = " ".join(tokens[:: max(1, len(tokens) // PROBE_TOKENS)])
    for texts in (*zip(PROBE_TEXTS), PROBE_TEXTS[:2], (words,), (words.upper(),), (words.replace(" ", ""),)):
        if _encode(tokenizer, texts) != _encode(loaded, texts):
            yield f"the tokenizer loads as a {type(loaded).__name__} that encodes {texts[0][:40]!r} differently"
        elif _decode(tokenizer, texts) != _decode(loaded, texts):
            yield f"the tokenizer loads as a {type(loaded).__name__} that decodes {texts[0][:40]!r} differently"
    batch = ([words, tokens[0]],)
    if _encode(tokenizer, batch, padding=True, truncation=True) != _encode(
        loaded, batch, padding=True, truncation=True
    ):
        yield f"the tokenizer loads as a {type(loaded).__name__} that pads or truncates differently"


def _encode(tokenizer: Any, texts: tuple[Any, ...], **options: bool) -> object:
    try:
        return dict(tokenizer(*texts, **options))
    except Exception:  # such as for an unknown word, if there is no token for those
        return None


def _decode(tokenizer: Any, texts: tuple[str, ...]) -> object:
    try:
        return tokenizer.decode(tokenizer(*texts)["input_ids"])
    except Exception:  # as in `_encode`
        return None

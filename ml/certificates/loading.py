"""Loading the model of a verified folder into PyTorch, for a spot check."""

from __future__ import annotations

import copy
import json
import math
import re
from collections import Counter
from typing import Any

import torch
from torch import nn

from solvent.certificates import Verified
from solvent.certificates.findings import show_some
from solvent.certificates.redirects import MODULES_FILE
from solvent.certificates.weights import read_model_leaves
from solvent.formats.four_bit import BY_SCALES_NAME, find_codes
from solvent.formats.half_precision import split_name
from solvent.formats.model_format import ADAPTER_FILE, MODEL_CONFIG
from solvent.ml.backend.trained_state import MODEL, TrainedState
from solvent.ml.capture.evaluation.programs import list_tensors
from solvent.ml.capture.init.lazy_weights import SUFFIXES
from solvent.ml.capture.model_folder.saving import ADAPTER_PREFIX
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.certificates.folder_tensors import map_model
from solvent.runtime.errors import SolventError

HEADS = ("classifier.weight", "classifier.out_proj.weight", "score.weight")
"""How the name of a classifier's last matrix ends in Transformers."""
TIED_HEAD = "lm_head"
"""The layer that may share the embedding's weight, and then has no tensor in a state."""
HALF_DTYPES = {suffix: dtype for dtype, suffix in SUFFIXES.items()}


class CannotLoad(SolventError):
    """A folder's model cannot be loaded on this machine. That proves nothing about it."""


def has_library(verified: Verified) -> bool:
    """Return whether Transformers or PEFT loads a folder's model from its certified configuration."""
    model_format = verified.weights.model_format
    return model_format.has_configuration and MODULES_FILE not in model_format.companions


def load_with_library(verified: Verified) -> nn.Module:
    """Load a folder as its users would, in `find_dtype` and without code from it. Raises `CannotLoad`.

    An adapter's base model comes from where its configuration says. Run the model within `as_evaluated`, which
    computes in float32 as the task did.
    """
    dtype = find_dtype(verified)
    is_adapter = verified.weights.model_format.weights_file == ADAPTER_FILE
    try:
        model = _load_adapter(verified, dtype) if is_adapter else _load_whole(verified, dtype)
    except Exception as error:  # a loader may raise anything
        cause = str(error).partition("\n")[0]
        raise CannotLoad(f"the library does not load the folder: {type(error).__name__}: {cause}") from None
    if dtype != torch.float32:
        _undo_rounding(verified, model)
    return model


def find_dtype(verified: Verified) -> torch.dtype:
    """Return the dtype in which most of a folder's model was evaluated, or most of an adapter's base.

    A loader rounds to it what it computes or reads from elsewhere, such as the scale of Gemma's embedding.
    """
    weights_file = verified.weights.model_format.weights_file
    leaves = verified.weights.omitted
    if weights_file != ADAPTER_FILE:
        leaves = read_model_leaves(verified.folder / weights_file, verified.certified)
    sizes = Counter({torch.float32: 0})
    for name, leaf in leaves.items():
        _, half_format = split_name(name, leaf.dtype, leaf.shape)
        if half_format:
            sizes[HALF_DTYPES[half_format]] += math.prod(leaf.shape[:-1])
        elif leaf.dtype == "f32" and name.rpartition(".")[2] not in BY_SCALES_NAME:
            sizes[torch.float32] += math.prod(leaf.shape)
    return sizes.most_common(1)[0][0]


def _undo_rounding(verified: Verified, model: nn.Module) -> None:
    """Give a half-precision model the folder's tensors of another dtype unrounded, such as a trained head."""
    loaded = list_tensors(model)
    for name, stored in TrainedState(verified.certified.last.id, map_model(verified), None).model().items():
        components = name.split(".")
        endings = (".".join(components[start:]) for start in range(len(components)))  # the folder leaves out a wrapper
        tensor = next((loaded[ending] for ending in endings if ending in loaded), None)
        if tensor is not None and tensor.dtype != stored.dtype and torch.equal(tensor, stored.to(tensor.dtype)):
            tensor.data = stored.clone()


def _load_whole(verified: Verified, dtype: torch.dtype) -> nn.Module:
    import transformers

    settings = json.loads((verified.folder / MODEL_CONFIG).read_bytes())
    model_class = getattr(transformers, settings["architectures"][0])
    if not issubclass(model_class, transformers.PreTrainedModel):
        raise TypeError("its architecture is no model")
    # The automatic classes go by the model type, so they would load another model than the one that is checked.
    if model_class.config_class is not transformers.CONFIG_MAPPING[settings["model_type"]]:
        raise TypeError("its architecture is not of its model type")
    model: nn.Module = model_class.from_pretrained(verified.folder.absolute(), dtype=dtype)
    return model


def _load_adapter(verified: Verified, dtype: torch.dtype) -> nn.Module:
    import peft

    options: dict[str, Any] = {"dtype": dtype, "trust_remote_code": False}  # a stranger names the base
    options |= _find_quantizing_options(verified)
    heads = [tensor for name, tensor in _map_saved(verified).items() if name.endswith(HEADS)]
    if heads:  # the base model's configuration does not have their number
        options["num_labels"] = len(heads[0])
    task_type = peft.PeftConfig.from_pretrained(str(verified.folder.absolute())).task_type
    loaders = {
        "CAUSAL_LM": peft.AutoPeftModelForCausalLM,
        "SEQ_2_SEQ_LM": peft.AutoPeftModelForSeq2SeqLM,
        "SEQ_CLS": peft.AutoPeftModelForSequenceClassification,
        "TOKEN_CLS": peft.AutoPeftModelForTokenClassification,
    }
    loader = loaders.get(task_type, peft.AutoPeftModel)
    model: nn.Module = loader.from_pretrained(str(verified.folder.absolute()), **options)
    return model


def _find_quantizing_options(verified: Verified) -> dict[str, Any]:
    """Return the options that load an adapter's base in 4 bits, if it was certified so. No configuration has them."""
    import transformers

    omitted = verified.weights.omitted
    codes = find_codes(omitted)
    if not codes:
        return {}
    quantization = min(codes.values())
    unquantized = {TIED_HEAD, *map(_name_base_layer, omitted)} - set(map(_name_base_layer, codes))
    settings = transformers.BitsAndBytesConfig(
        load_in_4bit=True,
        bnb_4bit_quant_type=quantization.quant_type,
        bnb_4bit_use_double_quant=quantization.is_double,
        # Transformers reads these as patterns, and a stranger chose the names.
        llm_int8_skip_modules=sorted(f"{re.escape(layer)}$" for layer in unquantized),
    )
    return {"quantization_config": settings, "device_map": "cpu"}


def _name_base_layer(state_name: str) -> str:
    """Return the name that a tensor's layer had before PEFT wrapped it."""
    layer = state_name.split(ADAPTER_PREFIX, 1)[-1].rpartition(".")[0]
    return layer.removesuffix(".base_layer").replace(".original_module", "")


def _map_saved(verified: Verified) -> dict[str, Any]:
    tensors = map_model(verified)
    return {name: tensors[source] for name, source in verified.weights.certified.items()}


def with_certified_weights(verified: Verified, model: nn.Module) -> nn.Module:
    """Return a float32 copy of a task file's model with the folder's weights. Raises `CannotLoad`."""
    loaded: nn.Module = copy.deepcopy(unwrap(model)).float()
    targets = list_tensors(loaded)
    certified = TrainedState(verified.certified.last.id, map_model(verified), None).model()
    omitted = {
        split_name(name, leaf.dtype, leaf.shape)[0].removeprefix(MODEL)
        for name, leaf in verified.weights.omitted.items()
    }
    shapes = {(name, tensor.shape) for name, tensor in targets.items() if name not in omitted}
    differing = shapes ^ {(name, tensor.shape) for name, tensor in certified.items()}
    if differing:
        raise CannotLoad(f"your file's model has other tensors: {show_some(sorted(dict(differing)))}")
    with torch.no_grad():
        for name, tensor in certified.items():
            targets[name].copy_(tensor)
    return loaded

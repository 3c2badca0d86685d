"""The user's tensors that stand for those of an exact state."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np
import torch
from torch import Tensor, nn

from solvent.formats.half_precision import join_name
from solvent.ml.capture.init.lazy_weights import SUFFIXES, as_state_array
from solvent.ml.capture.optim.kinds import STATE_PREFIXES, find_kind
from solvent.ml.capture.user_step.eager import KEPT

MODEL = "model."


def list_mirrors(model: nn.Module, optimizer: torch.optim.Optimizer | None = None) -> dict[str, Tensor]:
    """Return the model's tensors and the optimizer's moments by their names in an exact state, without copies."""
    tensors = dict([*model.named_parameters(), *model.named_buffers()])
    mirrors: dict[str, Tensor] = {MODEL + name: tensor for name, tensor in tensors.items()}
    if optimizer is None:
        return mirrors
    prefixes = STATE_PREFIXES.get(find_kind(optimizer), KEPT)
    for name, tensor in tensors.items():
        kept = optimizer.state.get(tensor, {})
        mirrors |= {f"{prefix}.{name}": kept[key] for key, prefix in prefixes.items() if kept.get(key) is not None}
    return mirrors


def find_different(mirrors: Mapping[str, Tensor], state: Mapping[str, np.ndarray]) -> str | None:
    """Return the name of a tensor that a state lacks, or has with other values; None if there is none."""
    for name, mirror in mirrors.items():
        tensor = mirror.detach().cpu()
        half_name = join_name(name, SUFFIXES.get(tensor.dtype, ""))
        if half_name != name and half_name in state:
            is_same = np.array_equal(as_state_array(tensor), state[half_name])
        else:
            values = (tensor.float() if tensor.is_floating_point() else tensor).numpy()
            is_same = name in state and np.array_equal(values, state[name], equal_nan=True)
        if not is_same:
            return name
    return None

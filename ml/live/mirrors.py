"""The user's tensors that stand for those of an exact state."""

from __future__ import annotations

import zlib
from collections.abc import Mapping, Sequence

import numpy as np
import torch
from torch import Tensor, nn

from solvent.formats.half_precision import join_name
from solvent.ml.capture.init.lazy_weights import SUFFIXES, as_state_array
from solvent.ml.capture.optim.kinds import STATE_PREFIXES, find_kind
from solvent.ml.capture.user_step.eager import KEPT

MODEL = "model."
MARKED_ELEMENTS = 64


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


def round_to(array: np.ndarray, dtype: torch.dtype) -> np.ndarray:
    """Return the values that a mirror of this dtype has for a tensor of the state."""
    return torch.tensor(array).to(dtype).float().numpy() if dtype in SUFFIXES else array


def find_different(mirrors: Mapping[str, Tensor], state: Mapping[str, np.ndarray]) -> str | None:
    """Return the name of a tensor that a state lacks, or has with other values; None if there is none."""
    for name, mirror in mirrors.items():
        tensor = mirror.detach().cpu()
        half_name = join_name(name, SUFFIXES.get(tensor.dtype, ""))
        if half_name != name and half_name in state:
            is_same = np.array_equal(as_state_array(tensor), state[half_name])
        else:
            values = (tensor.float() if tensor.is_floating_point() else tensor).numpy()
            is_same = name in state and np.array_equal(values, round_to(state[name], tensor.dtype), equal_nan=True)
        if not is_same:
            return name
    return None


class Marker:
    """Computes the *mark* of a state: a checksum of a few elements, by which a model's update is looked up."""

    def __init__(self, model: nn.Module, trained: Sequence[str]) -> None:
        parameters = dict(model.named_parameters())
        names = dict.fromkeys((trained[0], trained[len(trained) // 2], trained[-1]))
        self._parameters = {MODEL + name: parameters[name] for name in names}

    def mark_state(self, state: Mapping[str, np.ndarray]) -> int:
        """Return the mark of an exact state."""
        checksum = 0
        for name, parameter in self._parameters.items():
            elements = state[name].ravel()
            some = elements[:: len(elements) // MARKED_ELEMENTS + 1]
            checksum = zlib.crc32(round_to(some, parameter.dtype).tobytes(), checksum)
        return checksum

    def mark_model(self) -> int:
        """Return the mark of a state that the model mirrors."""
        return self.mark_state({name: own.detach().cpu().float().numpy() for name, own in self._parameters.items()})

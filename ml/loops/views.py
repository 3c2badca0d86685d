"""The tensors of a model and its optimizer as NumPy arrays, which serve for many updates."""

from __future__ import annotations

from itertools import chain
from operator import attrgetter
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.live.mirrors import list_mirrors

REGISTRIES = attrgetter("_parameters", "_buffers", "_modules")
LAYOUT = (Tensor.data_ptr, Tensor.size, Tensor.stride, attrgetter("dtype"))


def as_array(tensor: Tensor) -> np.ndarray:
    """Return a view of a tensor's memory; for bfloat16, which NumPy lacks, a copy."""
    return (tensor.float() if tensor.dtype is torch.bfloat16 else tensor).numpy(force=True)


class Views:
    """Mutable. Call `refresh` before reading them, since the loop may replace any tensor, or only its memory."""

    def __init__(self, model: nn.Module, optimizer: torch.optim.Optimizer) -> None:
        self.mirrors: dict[str, Tensor] = {}
        """As `list_mirrors` returns them."""
        self.arrays: dict[str, np.ndarray] = {}
        self._model = model
        self._optimizer = optimizer
        self._modules: list[nn.Module] = []
        self._members: list[Any] = []
        """Holding these keeps their identities from being used again."""
        self._description: object = None

    def refresh(self) -> None:
        """List the tensors again, unless all are where they were."""
        if self._description == self._describe(self._list_members()):
            return
        self.mirrors = list_mirrors(self._model, self._optimizer)
        self.arrays = {name: as_array(tensor) for name, tensor in self.mirrors.items()}
        self._modules = list(self._model.modules())
        self._members = self._list_members()
        has_copies = any(tensor.dtype is torch.bfloat16 or not tensor.is_cpu for tensor in self.mirrors.values())
        self._description = None if has_copies else self._describe(self._members)

    def _list_members(self) -> list[Any]:
        """Return each table that `list_mirrors` reads, followed by its keys and its values."""
        state = self._optimizer.state
        members: list[Any] = []
        for table in (*chain.from_iterable(map(REGISTRIES, self._modules)), state, *state.values()):
            if table:
                members += (table, *table, *table.values())
        return members

    def _describe(self, members: list[Any]) -> object:
        return list(map(id, members)), [list(map(read, self.mirrors.values())) for read in LAYOUT]

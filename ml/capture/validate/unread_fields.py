"""Detection of fields that a model accepts by ``**kwargs`` and never reads, such as a row's index."""

from __future__ import annotations

import warnings
from typing import Any

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode
from torch.utils._pytree import tree_leaves

from solvent.ml.capture.init.lazy_weights import is_unknown
from solvent.ml.capture.user_step.eager import Training, as_tensors, restoring_state
from solvent.ml.capture.user_step.modes import training_mode
from solvent.ml.training.datasets.data import Dataset


class _AllRead(Exception):
    """Stops a forward pass that has nothing more to show."""


class _Reads(TorchFunctionMode):
    """Mutable: removes from ``unread`` every tensor that a function of PyTorch gets."""

    def __init__(self) -> None:
        super().__init__()
        self.unread: dict[str, Tensor] = {}

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        operand_ids = set(map(id, tree_leaves((args, kwargs))))
        self.unread = {name: tensor for name, tensor in self.unread.items() if id(tensor) not in operand_ids}
        if not self.unread:
            raise _AllRead
        return func(*args, **(kwargs or {}))


def find_unread(training: Training, batch: Dataset) -> frozenset[str]:
    """Return the offered fields that a forward pass in training mode does not touch; none if the pass fails."""
    offered = training.objective.offered
    reads = _Reads()
    if not offered or any(map(is_unknown, training.tensors.values())):
        return frozenset()
    read = set[str]()

    def watched(*places: Any, **named: Any) -> Any:
        reads.unread = {name: named[name] for name in offered if name in named}
        if not reads.unread:
            raise _AllRead
        try:
            with reads:
                return training.model(*places, **named)
        finally:
            read.clear()
            read.update(offered & named.keys() - reads.unread.keys())

    with restoring_state(training), training_mode(training.model), warnings.catch_warnings(), torch.no_grad():
        warnings.simplefilter("ignore")
        try:
            training.objective.output(watched, as_tensors(batch.fields))
        except _AllRead:
            pass
        except Exception:  # whatever the user's code raises: the trace reports it
            return frozenset()
    return offered - read

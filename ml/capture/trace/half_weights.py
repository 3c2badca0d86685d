"""Choosing the frozen weights that stay in half precision, and the tensors to upload with them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import torch
from torch import Tensor, nn

from solvent.formats.half_precision import join_name
from solvent.ml.capture.init.lazy_weights import SUFFIXES, as_state_array, find_stored
from solvent.ml.capture.trace.standard_step import CapturedTask
from solvent.ml.exact.halves import widen_halves
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.weights.start_weights import find_drawn, find_untouched
from solvent.runtime.vm.check import MAX_NAME, check_program
from solvent.runtime.vm.operator_base import MAX_RANK

Halves = Mapping[str, Tensor]
"""The half-precision values of frozen weights, by their plain names in the state."""


def choose_halves(captured: CapturedTask, tensors: Mapping[str, Tensor], asked: Sequence[torch.dtype]) -> Halves:
    """Return the weights that no step changes, and that are stored in half precision. None unless one is uploaded.

    The capture ignores a task file's casts to the dtypes that it ``asked`` for. A frozen parameter that such a cast
    would not round counts as stored in that dtype.
    """
    halves = {}
    if asked or any(find_stored(tensor) is not None for tensor in tensors.values()):
        frozen = find_untouched(check_program(captured.train)) - set(find_drawn(check_program(captured.init)))
        for name, tensor in tensors.items():
            fits = tensor.dim() < MAX_RANK and len(join_name(f"model.{name}", "bf16")) <= MAX_NAME
            if fits and f"model.{name}" in frozen and (half := _as_half(tensor, asked)) is not None:
                halves[f"model.{name}"] = half
    return halves if halves.keys() & captured.brought.keys() else {}


def _as_half(tensor: Tensor, asked: Sequence[torch.dtype]) -> Tensor | None:
    if (stored := find_stored(tensor)) is not None and stored.dtype in SUFFIXES:
        return stored
    if not isinstance(tensor, nn.Parameter) or tensor.requires_grad or tensor.dtype != torch.float32:
        return None
    with torch._C.DisableTorchFunction():  # which would ignore these casts, too
        casts = (tensor.detach().to(dtype) for dtype in reversed(asked))
        return next((half for half in casts if torch.equal(half.float(), tensor)), None)


def formats_of(halves: Halves) -> dict[str, str]:
    """Return the format of each weight."""
    return {name: SUFFIXES[half.dtype] for name, half in halves.items()}


def build_start(captured: CapturedTask, tensors: Mapping[str, Tensor], halves: Halves) -> Tensors:
    """Return the tensors to upload: the ``halves`` as bytes, and all other floats as float32."""
    start = {join_name(name, SUFFIXES[half.dtype]): as_state_array(half) for name, half in halves.items()}
    for name in captured.brought.keys() - halves.keys():
        own = captured.model_tensors.get(name)
        array = captured.brought[name]
        stored = None if own is None else find_stored(tensors[own])  # an optimizer's tensor is float32
        is_half = stored is not None and stored.dtype in SUFFIXES
        start[name] = widen_halves(array, SUFFIXES[stored.dtype]) if stored is not None and is_half else array
    return dict(sorted(start.items()))

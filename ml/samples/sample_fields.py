"""Conversion of a sample to its fields, which are named arrays."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import numpy as np
import torch

from solvent.ml.samples.tables import is_field_name
from solvent.ml.training.datasets.data import DataMalformed, Dataset
from solvent.ml.training.datasets.dtypes import narrow, type_in_torch
from solvent.runtime.vm.check import MAX_NAME

Array = np.ndarray
PASS_BATCHES = "pass DataLoader(batches, batch_size=None)"
COLOUR_CHANNELS = 3
PLAIN_ITEMS = frozenset({torch.Tensor, Array, int, float})
"""The types of a sample's items that are one field each."""


def as_array(value: Any) -> Array:
    """Convert a tensor, array, image, number or list of them to an array. Raises `DataMalformed`."""
    if type(value) is torch.Tensor and value.is_cpu and value.layout == torch.strided and value.dtype != torch.bfloat16:
        return value.numpy(force=True)  # as below, in one call: this runs for every sample
    if isinstance(value, torch.Tensor):
        tensor = value.detach().to("cpu")
        if value.layout != torch.strided:
            tensor = tensor.to_dense()
        if tensor.dtype == torch.bfloat16:  # NumPy has no such type
            tensor = tensor.float()
        return tensor.resolve_conj().resolve_neg().numpy()
    try:
        return np.asarray(value)
    except ValueError as error:
        raise DataMalformed(
            "a list holds items of different lengths: pad them to one length (for tokenizers, pass padding=True)"
        ) from error


def field_names(count: int) -> list[str]:
    """Name the fields of a tuple sample. The last one is the target."""
    if count < 3:
        return ["input", "target"][:count]
    return [*(f"input{number}" for number in range(1, count)), "target"]


def describe_even_split(names: Iterable[str]) -> str:
    """Return a hint to append to a message about four unnamed fields, which may be a 50/50 split; empty for others."""
    if list(names) != field_names(4):
        return ""
    return (
        " (four arrays of equal length are read as four fields; if they come from train_test_split, pass them as "
        "((x_train, y_train), (x_test, y_test)))"
    )


def fields_of(sample: Any) -> dict[str, Array]:
    """Return the fields of a sample or a batch. Raises `DataMalformed`."""
    if type(sample) is tuple and len(sample) == 2 and PLAIN_ITEMS.issuperset(map(type, sample)):  # most samples
        return {"input": as_array(sample[0]), "target": as_array(sample[1])}
    if isinstance(sample, Mapping):
        return {str(name): as_array(value) for name, value in sample.items()}
    if isinstance(sample, torch.Tensor | Array):
        return {field_names(1)[0]: as_array(sample)}
    if not isinstance(sample, Sequence) or len(sample) < 1:
        raise DataMalformed(f"a sample must be a tuple (input, target) or a mapping, got {type(sample).__name__}")
    if len(sample) == 2 and isinstance(sample[0], Mapping) and not isinstance(sample[1], Mapping):
        return {**fields_of(sample[0]), "target": as_array(sample[1])}
    flat: list[Any] = []
    for item in sample:
        if _is_input_tuple(item):
            flat.extend(item)
        else:
            flat.append(item)
    return dict(zip(field_names(len(flat)), map(as_array, flat), strict=True))


def is_like_batch(item: Any) -> bool:
    """Return whether an item of a list looks like a batch: all its fields have the same number of rows."""
    try:
        arrays = list(fields_of(item).values())
    except DataMalformed:
        return False
    sizes = {len(array) if array.ndim else 0 for array in arrays}
    if len(sizes) != 1 or max(sizes) < 2:
        return False
    ranks = {array.ndim for array in arrays}
    if ranks == {1}:  # tokens and their labels are one sample, but a list of tensors is what a loader yields
        return isinstance(item, list) and isinstance(item[0], torch.Tensor)
    is_image = ranks == {3} and sizes == {COLOUR_CHANNELS}
    return not is_image


def _is_input_tuple(item: Any) -> bool:
    """Return whether part of a sample is a tuple of separate inputs, as in ((image, age), label)."""
    return isinstance(item, tuple) and any(isinstance(item, torch.Tensor | Array) and item.ndim for item in item)


def build_fields(fields: Mapping[Any, Any], of_torch: bool = False) -> Dataset:
    """Convert named arrays to the chain's number types. ``of_torch`` marks those of a PyTorch dataset."""
    for name in map(str, fields):
        if not is_field_name(name):
            raise DataMalformed(f"invalid field name {name!r}: use 1 to {MAX_NAME} printable ASCII characters")
    originals = {str(name): as_array(array) for name, array in fields.items()}
    torch_types = {}
    for name, array in originals.items():
        torch_type = _torch_type(array, of_torch)
        if torch_type:
            torch_types[name] = torch_type
    arrays = {name: narrow(name, array) for name, array in originals.items()}
    for name, array in arrays.items():
        if array.ndim == 0:
            raise DataMalformed(f"{name} is a scalar; every field needs a first dimension that indexes samples")
    return Dataset(arrays, torch_types)


def _torch_type(array: np.ndarray, of_torch: bool) -> str:
    """Return the dtype that a model expects for an array; empty if it is the stored one.

    uint8 from a PyTorch dataset reaches the model unchanged. From other sources it is divided by 255.
    """
    return type_in_torch(array.dtype) or ("uint8" if of_torch and array.dtype == np.uint8 else "")

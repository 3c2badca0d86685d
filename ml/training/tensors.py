"""Named tensors and their *layout*: the names, dtypes and shapes that a checked program prescribes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import numpy as np

from solvent.formats.half_precision import split_name
from solvent.ml.exact.halves import widen_halves
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.job import Field

Layout = Mapping[str, tuple[str, tuple[int, ...]]]
"""Name to (dtype, shape) of every tensor of a state or data set."""
Tensors = dict[str, np.ndarray]

DTYPES: dict[str, np.dtype[Any]] = {
    "f32": np.dtype("<f4"),
    "i32": np.dtype("<i4"),
    "u32": np.dtype("<u4"),
    "u8": np.dtype("u1"),
}


class ArtifactError(SolventError):
    """An artifact's bytes do not match its name, layout or root."""


def dtype_name(array: np.ndarray) -> str:
    """Solvent's name of an array's dtype; `ArtifactError` when there is none."""
    for name, dtype in DTYPES.items():
        if array.dtype == dtype:
            return name
    raise ArtifactError(f"dtype {array.dtype} is not supported; use one of {', '.join(DTYPES)}")


def layout_of(tensors: Mapping[str, np.ndarray]) -> dict[str, tuple[str, tuple[int, ...]]]:
    """Return the layout that these tensors have."""
    return {name: (dtype_name(array), tuple(array.shape)) for name, array in sorted(tensors.items())}


def samples_layout(fields: Iterable[Field], count: int) -> dict[str, tuple[str, tuple[int, ...]]]:
    """Return the layout of ``count`` samples: one array [count, *field shape] for each field."""
    return {field.name: (field.dtype, (count, *field.shape)) for field in fields}


def split_tensor_name(name: str, array: np.ndarray) -> tuple[str, str]:
    """Return a tensor's plain name and half-precision format, if any. A local tensor may have any dtype."""
    return split_name(name, "u8", array.shape) if array.dtype == DTYPES["u8"] else (name, "")


def widen_tensor(name: str, array: np.ndarray) -> tuple[str, np.ndarray]:
    """Return a half-precision tensor's plain name and float32 values; any other tensor as it is."""
    plain, suffix = split_tensor_name(name, array)
    return plain, widen_halves(array, suffix) if suffix else array


def require_layout(actual: Tensors, layout: Layout) -> Tensors:
    """Return the tensors if they match ``layout`` exactly. Raises `ArtifactError` otherwise."""
    require_kinds(layout_of(actual), layout)
    return actual


def require_kinds(actual: Layout, layout: Layout) -> None:
    """Raise `ArtifactError` unless the names, dtypes and shapes are equal."""
    if set(actual) != set(layout):
        raise ArtifactError(f"tensors {sorted(set(actual) ^ set(layout))} are missing or unexpected")
    for name, (dtype, shape) in layout.items():
        if actual[name] != (dtype, tuple(shape)):
            raise ArtifactError(
                f"tensor {name} is {actual[name][0]}{list(actual[name][1])}, expected {dtype}{list(shape)}"
            )


def has_nan(tensors: Tensors) -> bool:
    """Return whether a state holds a NaN. That is divergence, unlike the NaN loss of a batch without labels."""
    return any(array.size and np.isnan(array.min()) for array in tensors.values() if array.dtype.kind == "f")

"""Checking a data file against a task's data root.

The spec has one root for the samples and one for their file. Nothing on chain links the two, so a holder checks that
before it signs.

The file is safetensors with one tensor [samples, *field shape] for each field, as workers read it
(``solvent.ml.training.tensor_files``). Here it is read without NumPy, which nodes do not need.
"""

from __future__ import annotations

import json
import mmap
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import Any

from solvent.runtime.commitments import sample_roots, tensor_bytes
from solvent.runtime.errors import SolventError
from solvent.runtime.trees import root_of
from solvent.runtime.vm.job import DataSource

LENGTH_BYTES = 8
MAXIMUM_HEADER = 1024 * 1024
"""Bytes of names, shapes and offsets that workers allow beside the samples."""


class WrongSamples(SolventError):
    """The file does not match the task's data root."""


def check_samples(path: Path, data: DataSource) -> None:
    """Raise `WrongSamples` unless a file holds exactly the samples of ``data``. It reads all of them."""
    if not path.stat().st_size:
        raise WrongSamples("it is empty")
    with (
        path.open("rb") as file,
        mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content,
        memoryview(content) as view,
    ):
        actual_root = root_of(_sample_roots(view, _find_fields(view, data), data.sample_count))
    if actual_root != data.root:
        raise WrongSamples(f"the samples in it have the root {actual_root.hex()}, and the task names {data.root.hex()}")


def _sample_roots(view: memoryview, fields: list[tuple[int, int]], samples: int) -> Iterator[bytes]:
    """Return the root of every field of every sample, given where each field begins, and its bytes in one sample."""
    columns = (sample_roots(view[start : start + samples * size], samples) for start, size in fields)
    return chain.from_iterable(zip(*columns, strict=True))


def _find_fields(view: memoryview, data: DataSource) -> list[tuple[int, int]]:
    """Return each field's offset and its bytes per sample. The fields' tensors must fill the file."""
    length = int.from_bytes(view[:LENGTH_BYTES], "little")
    start = LENGTH_BYTES + length
    if length > min(len(view) - LENGTH_BYTES, MAXIMUM_HEADER) or view[LENGTH_BYTES:start].tobytes()[:1] != b"{":
        raise WrongSamples("it is no safetensors file, or has a header that is too long")
    try:
        header: dict[str, Any] = json.loads(view[LENGTH_BYTES:start].tobytes())
    except (ValueError, RecursionError) as error:
        raise WrongSamples(f"its header is not JSON: {error}") from None
    header.pop("__metadata__", None)
    if set(header) != {field.name for field in data.fields}:
        raise WrongSamples(f"it has tensors {sorted(header)}, and the task {[field.name for field in data.fields]}")
    fields, spans = [], []
    for field in data.fields:
        size = tensor_bytes(field.dtype, field.shape)
        begin = _find_begin(header[field.name], field.dtype.upper(), [data.sample_count, *field.shape])
        fields.append((start + begin, size))
        spans.append((begin, begin + data.sample_count * size))
    ends = [0, *(end for _, end in sorted(spans))]
    if [begin for begin, _ in sorted(spans)] != ends[:-1] or ends[-1] != len(view) - start:
        raise WrongSamples(f"its {len(view) - start} bytes after the header are not the tensors one after the other")
    return fields


def _find_begin(entry: Any, dtype: str, shape: list[int]) -> int:
    """Return the offset of a tensor, which must have the given dtype and shape."""
    match entry:
        case {"dtype": str(kind), "shape": list(sizes), "data_offsets": [int(begin), int()]}:
            if (kind, sizes) == (dtype, shape):
                return begin
    raise WrongSamples(f"it has {entry}, where the task has {dtype}{shape}")

"""Finding a task's start tensors in the safetensors files of a published base model.

Tensors are found by content, so their names do not matter, and nothing in a file has to be trusted. Submitters and
workers use the same search: what a submitter finds, it need not upload.
"""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from operator import index, itemgetter
from pathlib import Path
from typing import NamedTuple

import numpy as np

from solvent.formats.half_precision import split_name
from solvent.ml.exact.halves import narrow_floats, widen_halves
from solvent.ml.training.hashing import view_content
from solvent.ml.training.large_arrays import page_out
from solvent.ml.training.tensor_files import LENGTH_BYTES, file_limit, map_file
from solvent.ml.training.tensors import DTYPES, ArtifactError, Layout, layout_of
from solvent.runtime.commitments import tensor_bytes, tensor_root
from solvent.runtime.vm.operators_widening import HALF_FORMATS

INDEX_ENDING = ".index.json"
"""The ending of the file that lists the shards of a model."""
MAX_INDEX_BYTES = 4 * 1024 * 1024
MAX_HEADER_BYTES = 4 * 1024 * 1024
MAX_SHARDS = 256
SHARD_NAME = re.compile(r"\w[\w.-]{0,127}", re.ASCII)
FLOATS = ("f32", *HALF_FORMATS)
SIZE_FACTOR = 3
"""How much larger than a start state the files may be: they may be float32, and have heads that it lacks."""
Missing = dict[tuple[str, tuple[int, ...]], set[bytes]]
"""The roots that were not found yet, by format and shape."""


class TensorIdentity(NamedTuple):
    """A tensor to find: its format (``bf16``, ``f16`` or a state's dtype), its shape in that format, and its root."""

    format: str
    shape: tuple[int, ...]
    root: bytes

    @classmethod
    def of(cls, name: str, dtype: str, shape: tuple[int, ...], root: bytes = b"") -> TensorIdentity:
        """Describe a tensor of a state."""
        suffix = split_name(name, dtype, shape)[1]
        return cls(suffix or dtype, tuple(shape[:-1] if suffix else shape), root)

    @property
    def as_stored(self) -> tuple[str, tuple[int, ...]]:
        """Its dtype and shape in a state."""
        return ("u8", (*self.shape, 2)) if self.format in HALF_FORMATS else (self.format, self.shape)


def compute_size_limit(start: Layout) -> int:
    """Return the most bytes of a base model's files that a worker downloads for a start state."""
    return SIZE_FACTOR * file_limit(start)


def parse_index(data: bytes) -> list[str]:
    """Return the names of the shards that an index lists, which lie beside it. Raises `ArtifactError`."""
    try:
        names = sorted(set(json.loads(data)["weight_map"].values()))
        if 0 < len(names) <= MAX_SHARDS and all(map(SHARD_NAME.fullmatch, names)):
            return names
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        pass
    raise ArtifactError(f"not a safetensors index: its `weight_map` must name 1 to {MAX_SHARDS} files in its folder")


def find_tensors(path: Path, wanted: Iterable[TensorIdentity]) -> Iterator[tuple[bytes, np.ndarray]]:
    """Yield the root and the content of each wanted tensor that a file has, as it is or cast to another float format.

    Raises `ArtifactError` if it is not a safetensors file.
    """
    missing = _group(wanted)
    stored = map_file(path, skip_unsupported=True)
    for name, kind in layout_of(stored).items():
        yield from _match(missing, TensorIdentity.of(name, *kind), stored[name])
        page_out(stored[name])


class Search:
    """`find_tensors` for files that arrive in pieces. Mutable. It holds one tensor at a time, of a wanted shape."""

    def __init__(self, wanted: Iterable[TensorIdentity], keep: Callable[[bytes, np.ndarray], None]) -> None:
        self._missing = _group(wanted)
        self._keep = keep
        self._ranges = deque[tuple[int, int, Callable[[bytearray], None]]]()
        """The byte ranges that are still to be read, in order, each with its reader."""
        self._buffer = bytearray()

    @property
    def is_complete(self) -> bool:
        """Whether all tensors were found."""
        return not any(self._missing.values())

    def take(self, offset: int, piece: bytes) -> None:
        """Read the next piece of a file, or at ``offset`` 0 the first of another. Raises `ArtifactError`."""
        if not offset:
            self._ranges = deque([(0, LENGTH_BYTES, self._read_length)])
            self._buffer = bytearray()
        while self._ranges:
            begin, end, read = self._ranges[0]
            self._buffer += memoryview(piece)[max(begin - offset, 0) : end - offset]
            if end > offset + len(piece):
                return
            data = self._buffer
            self._buffer = bytearray()
            self._ranges.popleft()
            read(data)

    def _read_length(self, data: bytearray) -> None:
        length = int.from_bytes(data, "little")
        if length > MAX_HEADER_BYTES:
            raise ArtifactError(f"not a safetensors file: its header would have {length} bytes")
        self._ranges.append((LENGTH_BYTES, LENGTH_BYTES + length, self._read_header))

    def _read_header(self, data: bytearray) -> None:
        start = LENGTH_BYTES + len(data)
        last = 0
        try:
            entries = (entry for name, entry in json.loads(data).items() if name != "__metadata__")
            for entry in sorted(entries, key=itemgetter("data_offsets")):
                source = TensorIdentity(entry["dtype"].lower(), tuple(map(index, entry["shape"])), b"")
                begin, end = map(index, entry["data_offsets"])
                if any(self._missing.get((target, source.shape)) for target in _list_targets(source.format)):
                    if begin < last or end - begin != tensor_bytes(*source.as_stored):
                        raise ValueError(f"a tensor of shape {list(source.shape)} has the bytes {begin} to {end}")
                    self._ranges.append((start + begin, start + end, partial(self._read_tensor, source)))
                    last = end
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            raise ArtifactError(f"not a safetensors file: {error}") from None

    def _read_tensor(self, source: TensorIdentity, data: bytearray) -> None:
        dtype, shape = source.as_stored
        for root, array in _match(self._missing, source, np.frombuffer(data, DTYPES[dtype]).reshape(shape)):
            self._keep(root, array)


def _group(wanted: Iterable[TensorIdentity]) -> Missing:
    missing = Missing()
    for tensor in wanted:
        missing.setdefault((tensor.format, tensor.shape), set()).add(tensor.root)
    return missing


def _list_targets(source: str) -> tuple[str, ...]:
    return FLOATS if source in FLOATS else (source,)


def _match(missing: Missing, source: TensorIdentity, stored: np.ndarray) -> Iterator[tuple[bytes, np.ndarray]]:
    """Yield the forms of a file's tensor that are ``missing``, and remove their roots."""
    for target in _list_targets(source.format):
        roots = missing.get((target, source.shape))
        if not roots:
            continue
        for array in _cast(stored, source.format, target):
            root = tensor_root(view_content(array))
            if root in roots:
                roots.remove(root)
                yield root, array
                break


def _cast(array: np.ndarray, source: str, target: str) -> Iterator[np.ndarray]:
    """Yield what loading may have made of a tensor. Weights that train are float32, also if loading rounded them."""
    if source == target:
        yield array
    if source not in FLOATS or source == target != "f32":
        return
    wide = array if source == "f32" else widen_halves(array, source)
    if source != target:
        yield wide if target == "f32" else narrow_floats(wide, target)
    if target == "f32":
        yield from (widen_halves(narrow_floats(wide, half), half) for half in HALF_FORMATS if half != source)

"""Finding a task's start tensors in the safetensors files of a published base model.

Tensors are found by content, so their names do not matter, and nothing in a file has to be trusted. Submitters and
workers use the same search: what a submitter finds, it need not upload.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np

from solvent.half_names import split_name
from solvent.ml.exact.halves import narrow_floats, widen_halves
from solvent.ml.training.hashing import view_content
from solvent.ml.training.large_arrays import page_out
from solvent.ml.training.tensor_files import file_limit, map_file
from solvent.ml.training.tensors import ArtifactError, Layout, layout_of
from solvent.runtime.commitments import tensor_root
from solvent.runtime.vm.operators_widening import HALF_FORMATS

INDEX_ENDING = ".index.json"
"""The ending of the file that lists the shards of a model."""
MOST_INDEX_BYTES, MOST_SHARDS = 4 * 1024 * 1024, 256
SHARD_NAME = re.compile(r"\w[\w.-]{0,127}", re.ASCII)
FLOATS = ("f32", *HALF_FORMATS)
SIZE_FACTOR = 3
"""How much larger than a start state the files may be: they may be float32, and have heads that it lacks."""


class Wanted(NamedTuple):
    """A tensor to find: its format (``bf16``, ``f16`` or a state's dtype), its shape in that format, and its root."""

    format: str
    shape: tuple[int, ...]
    root: bytes

    @classmethod
    def of(cls, name: str, dtype: str, shape: tuple[int, ...], root: bytes = b"") -> Wanted:
        """Describe a tensor of a state."""
        suffix = split_name(name, dtype, shape)[1]
        return cls(suffix or dtype, tuple(shape[:-1] if suffix else shape), root)


def compute_size_limit(start: Layout) -> int:
    """Return the most bytes of a base model's files that a worker downloads for a start state."""
    return SIZE_FACTOR * file_limit(start)


def parse_index(data: bytes) -> list[str]:
    """Return the names of the shards that an index lists, which lie beside it. Raises `ArtifactError`."""
    try:
        names = sorted(set(json.loads(data)["weight_map"].values()))
        if 0 < len(names) <= MOST_SHARDS and all(map(SHARD_NAME.fullmatch, names)):
            return names
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        pass
    raise ArtifactError(f"not a safetensors index: its `weight_map` must name 1 to {MOST_SHARDS} files in its folder")


def find_tensors(path: Path, wanted: Iterable[Wanted]) -> Iterator[tuple[bytes, np.ndarray]]:
    """Yield the root and the content of each wanted tensor that a file has, as it is or cast to another float format.

    Raises `ArtifactError` if it is not a safetensors file.
    """
    missing = dict[tuple[str, tuple[int, ...]], set[bytes]]()
    for one in wanted:
        missing.setdefault((one.format, one.shape), set()).add(one.root)
    stored = map_file(path, skip_unsupported=True)
    for name, kind in layout_of(stored).items():
        source, shape, _ = Wanted.of(name, *kind)
        for target in FLOATS if source in FLOATS else (source,):
            roots = missing.get((target, shape))
            for array in _cast(stored[name], source, target) if roots else ():
                if roots and (root := tensor_root(view_content(array))) in roots:
                    roots.remove(root)
                    yield root, array
                    break
        page_out(stored[name])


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

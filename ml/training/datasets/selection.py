"""Which rows of a run's samples a shard has, so that its deleted copy of them can be made again."""

from __future__ import annotations

import os
from pathlib import Path

import numpy as np

from solvent.ml.training.large_arrays import allocate_array
from solvent.ml.training.tensor_files import map_file, write_tensors
from solvent.ml.training.tensors import ArtifactError, Tensors

SELECTION_FILE = "selection.safetensors"


def save_selection(folder: Path, source: Path, rows: np.ndarray) -> None:
    """Note in a bundle's folder that its samples are these rows of the data file ``source``."""
    path = np.frombuffer(os.fsencode(source.absolute()), np.uint8)
    write_tensors(folder / SELECTION_FILE, {"source": path, "rows": rows.astype(np.uint32)})


def read_selection(folder: Path) -> Tensors:
    """Select a bundle's samples again. Raises `ArtifactError` if it has no selection, or the source is gone."""
    selection = map_file(folder / SELECTION_FILE)
    rows = selection["rows"]
    source = Path(os.fsdecode(selection["source"].tobytes()))
    samples = {}
    for name, array in map_file(source).items():
        if rows.max() >= len(array):
            raise ArtifactError(f"{source} has only {len(array):,} samples")
        samples[name] = allocate_array((len(rows), *array.shape[1:]), array.dtype)
        np.take(array, rows, axis=0, out=samples[name], mode="clip")  # the default mode buffers all rows
    return samples

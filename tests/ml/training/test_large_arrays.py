"""Reading a mapped file in pieces gives what reading it at once does."""

from __future__ import annotations

import threading
from pathlib import Path

import numpy as np
import pytest

from solvent.ml.training import large_arrays
from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere
from solvent.ml.training.datasets.data import data_tree_of
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.training.weights.mapped_blobs import map_blob
from solvent.runtime.commitments import CHUNK_BYTES, tensor_root
from solvent.runtime.trees import Tree
from solvent.runtime.vm.job import Field


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    is_counted = threading.Event()
    is_counted.set()
    monkeypatch.setattr(large_arrays, "MAPPED_PAGES_COUNT", is_counted)
    monkeypatch.setattr(large_arrays, "RESIDENT_BYTES", 3 * CHUNK_BYTES + 5)
    monkeypatch.setattr(large_arrays, "FAULT_BYTES", CHUNK_BYTES)


@pytest.mark.parametrize("shape", [(1100, 1001), (70, 20_001), (5, 0), (3, 7)])
def test_roots_and_rows_do_not_depend_on_the_pieces(shape: tuple[int, int], tmp_path: Path) -> None:
    generator = np.random.Generator(np.random.PCG64(1))
    samples = generator.integers(0, 256, shape, dtype=np.uint8)
    (tmp_path / "blob").write_bytes(samples.tobytes())
    root = tensor_root(samples.tobytes())
    mapped = map_blob(tmp_path / "blob", Elsewhere("x", "u8", shape, root, root, samples.nbytes, 0, b""))
    indices = generator.integers(0, len(samples), 51)
    assert np.array_equal(large_arrays.take_rows(mapped, indices), samples[indices])
    expected = Tree([tensor_root(sample.tobytes()) for sample in samples]).root
    assert data_tree_of({"x": mapped}, (Field("x", "u8", shape[1:]),)).root == expected


def test_damage_in_the_last_piece_is_found(tmp_path: Path) -> None:
    size = 2**20 + 1
    root = tensor_root(bytes(size))
    (tmp_path / "blob").write_bytes(bytes(size - 1) + b"\1")
    with pytest.raises(ArtifactError, match="does not hold"):
        map_blob(tmp_path / "blob", Elsewhere("x", "u8", (size,), root, root, size, 0, b""))

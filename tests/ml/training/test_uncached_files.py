"""Tensors of a mapped file are hashed and copied without mapping its pages, with the same bytes."""

import errno
import os
import random
from pathlib import Path
from unittest import mock

import numpy as np
import pytest

from solvent.ml.capture.host.tensor_copies import copy_to_tensor
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.training.uncached_files import BLOCK_BYTES, map_uncached, read_uncached
from solvent.runtime.commitments import tensor_root

CONTENT = random.Random(0).randbytes(5 * BLOCK_BYTES + 12)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "file").write_bytes(CONTENT)
    return tmp_path / "file"


@pytest.fixture
def mapped(path: Path) -> np.ndarray:
    return np.frombuffer(map_uncached(path), np.uint8)


def test_every_range_reads_as_it_is_mapped(mapped: np.ndarray) -> None:
    edges = [0, 1, 32, 64, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 5 * BLOCK_BYTES, len(CONTENT)]
    for number, start in enumerate(edges):
        for end in edges[number + 1 :]:
            copy = read_uncached(mapped[start:end])
            assert (copy.tobytes(), copy.ctypes.data % 64) == (CONTENT[start:end], 0)


def test_a_copy_has_the_dtype_and_shape_and_is_writable(mapped: np.ndarray) -> None:
    for array in (mapped[4:52].view("<i4").reshape(3, 4), mapped[8:12].view("<i4").reshape(())):
        copy = read_uncached(array)
        np.testing.assert_array_equal(copy, array, strict=True)
        copy[...] = 0
    assert mapped.tobytes() == CONTENT


def test_a_replaced_or_deleted_file_still_reads_as_it_was(mapped: np.ndarray, path: Path) -> None:
    path.unlink()
    path.write_bytes(bytes(len(CONTENT)))
    assert read_uncached(mapped).tobytes() == CONTENT


@pytest.mark.parametrize("fault", ["overwritten", "truncated", "disk"])
def test_a_changed_or_unreadable_file_is_refused(path: Path, monkeypatch: pytest.MonkeyPatch, fault: str) -> None:
    os.utime(path, (0, 0))  # the clock of file times is coarse
    array = np.frombuffer(map_uncached(path), np.uint8)
    if fault == "disk":
        monkeypatch.setattr(os, "preadv", mock.Mock(side_effect=OSError(errno.EIO, "Input/output error")))
    else:
        path.write_bytes(bytes(len(CONTENT) if fault == "overwritten" else 1))
    with pytest.raises(ArtifactError, match="Input/output error" if fault == "disk" else "has changed"):
        copy_to_tensor(array)


def test_short_reads_are_continued(mapped: np.ndarray, monkeypatch: pytest.MonkeyPatch) -> None:
    preadv = os.preadv
    monkeypatch.setattr(os, "preadv", lambda file, buffers, offset: preadv(file, [buffers[0][:BLOCK_BYTES]], offset))
    assert read_uncached(mapped[3:]).tobytes() == CONTENT[3:]


def test_other_arrays_are_not_read(mapped: np.ndarray) -> None:
    assert [read_uncached(array) for array in (mapped[::2], mapped[:0], mapped.copy())] == [None] * 3


def test_the_descriptor_is_closed_with_the_last_array(path: Path) -> None:
    content = map_uncached(path)
    descriptor = content.obj.descriptor
    array = np.frombuffer(content, np.uint8)[:8]
    del content
    assert read_uncached(array).tobytes() == CONTENT[:8]
    del array
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(descriptor)


@pytest.mark.parametrize("refused", [None, "open", "preadv"])
def test_roots_and_copies_are_right_with_and_without_direct_io(
    path: Path, monkeypatch: pytest.MonkeyPatch, refused: str | None
) -> None:
    if refused == "open":
        monkeypatch.delattr(os, "O_DIRECT", raising=False)
    elif refused == "preadv":
        monkeypatch.setattr(os, "preadv", mock.Mock(side_effect=OSError(errno.EINVAL, "Invalid argument")))
    array = np.frombuffer(map_uncached(path), "<i4")[5:]
    assert hash_tensors({"weight": array}) == {"weight": tensor_root(CONTENT[20:])}
    assert copy_to_tensor(array).numpy().tobytes() == CONTENT[20:]


def test_an_empty_file_has_no_bytes(path: Path) -> None:
    path.write_bytes(b"")
    assert bytes(map_uncached(path)) == b""

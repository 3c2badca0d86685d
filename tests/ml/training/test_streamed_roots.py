"""A state file's tensors are hashed while it is written, with the roots that reading it gives."""

import os
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import numpy as np
import pytest

from solvent.machine.atomic_files import PRIVATE, writing_atomically
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.streamed_roots import HashingSink
from solvent.ml.training.tensor_files import LARGEST_HEADER_ALLOWANCE, encode_header, encode_tensors, view_tensors
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.training.uncached_files import map_uncached

STATE = {f"t{size}": np.random.default_rng(size).random(size, np.float32) for size in (0, 1, 1023, 1024, 1025, 5000)}
CONTENT = encode_tensors(STATE)


@pytest.fixture
def sink(tmp_path: Path) -> Iterator[HashingSink]:
    with writing_atomically(tmp_path / "state", PRIVATE, is_cached=False) as file:
        yield HashingSink(file)


def receive(sink: HashingSink, content: bytes, piece_bytes: int = 1000) -> memoryview:
    buffer = memoryview(bytearray(piece_bytes))  # it is overwritten, as a download's is
    for start in range(0, len(content), piece_bytes):
        piece = content[start : start + piece_bytes]
        buffer[: len(piece)] = piece
        sink.write(buffer[: len(piece)])
    sink.finish()
    os.utime(sink.path, (0, 0))  # the clock of file times is coarse
    return map_uncached(sink.path, sink.roots)


@pytest.mark.parametrize("piece_bytes", [1, 7, 4095, 4096, 4097, 10_000, len(CONTENT)])
def test_roots_are_known_without_reading_the_file(sink: HashingSink, piece_bytes: int) -> None:
    state = view_tensors(receive(sink, CONTENT, piece_bytes))
    with mock.patch.object(os, "preadv", side_effect=AssertionError):
        assert hash_tensors(state) == hash_tensors(STATE)


def test_a_restarted_download_keeps_no_earlier_roots(sink: HashingSink) -> None:
    sink.write(CONTENT[:-5])
    sink.clear()
    assert not sink.roots
    other = {name: -array for name, array in STATE.items()}
    assert hash_tensors(view_tensors(receive(sink, encode_tensors(other)))) == hash_tensors(other)


def test_other_views_of_a_tensor_get_their_own_roots(sink: HashingSink) -> None:
    array = view_tensors(receive(sink, CONTENT))["t1024"]
    views = {"start": array[:5], "transposed": array.reshape(32, 32).T, "swapped": array.view(">u4")}
    assert hash_tensors(views) == hash_tensors({name: view.copy() for name, view in views.items()})


def test_a_changed_file_is_refused(sink: HashingSink) -> None:
    state = view_tensors(receive(sink, CONTENT))
    sink.path.write_bytes(CONTENT[:-4] + bytes(4))
    with pytest.raises(ArtifactError, match="has changed"):
        hash_tensors(state)


def test_a_file_with_a_long_header_is_hashed_from_the_disk(sink: HashingSink) -> None:
    header = encode_header({"t1": ("f32", (1,))}, metadata={"note": "x" * LARGEST_HEADER_ALLOWANCE})
    state = view_tensors(receive(sink, header + STATE["t1"].tobytes()))
    assert not sink.roots
    assert hash_tensors(state) == hash_tensors({"t1": STATE["t1"]})


@pytest.mark.parametrize(
    "content",
    [b"", bytes(20), b"\xff" * 20, CONTENT[:-1], CONTENT + b"x", encode_header({"t": ("u8", (2**63 - 1,))}) + b"x"],
    ids=["empty", "zeros", "endless header", "short", "long", "endless tensor"],
)
def test_an_invalid_file_is_written_and_refused_by_its_reader(sink: HashingSink, content: bytes) -> None:
    written = receive(sink, content)
    assert written == content
    with pytest.raises(ArtifactError):
        view_tensors(written)

"""Checkpoints reach the disk while training continues, whole and in order."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from threading import Event
from unittest import mock

import numpy as np
import pytest

from solvent.connection.blobs import root_of_file
from solvent.formats.state_files import StoredState
from solvent.machine.atomic_files import write_pieces
from solvent.ml.training.checkpoints import checkpoint_writer as saving
from solvent.ml.training.checkpoints.checkpoint_writer import CheckpointWriter
from solvent.ml.training.checkpoints.full_manifests import rebuild_full_manifest
from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere, PartialCheckpointStore
from solvent.ml.training.checkpoints.store import CheckpointStore, Manifest, encode_manifest
from solvent.ml.training.hashing import compute_state_root, hash_tensors
from solvent.ml.training.tensor_files import decode_state, parse_tensors
from solvent.ml.training.tensors import Tensors, layout_of
from solvent.runtime import commitments

SHAPES = {
    "table": ("f4", (1031, 17)),
    "whole": ("f4", (2, 1024)),
    "frozen": ("f4", (3, 1024)),
    "odd": ("f4", (1025,)),
    "bytes": ("u1", (7,)),
    "none": ("f4", (0, 3)),
    "count": ("i4", ()),
    "frozen too": ("u4", (5, 5)),
}
FROZEN = {"frozen", "frozen too"}


def states(count: int) -> Iterator[Tensors]:
    """States of one training, which leaves what is frozen as it is."""
    draw = np.random.default_rng(7)
    state = {name: draw.integers(0, 99, shape).astype(dtype) for name, (dtype, shape) in SHAPES.items()}
    for _ in range(count):
        yield state
        state = {name: array if name in FROZEN else array + array.dtype.type(1) for name, array in state.items()}


@pytest.fixture
def store(tmp_path: Path) -> CheckpointStore:
    return CheckpointStore(tmp_path / "task", layout_of(next(states(1))))


def test_every_checkpoint_is_stored_under_its_root_and_the_files_root_is_reported(store: CheckpointStore) -> None:
    first, *later = states(4)
    reported: dict[int, tuple[bytes, bytes]] = {}

    def saved(step: int, root: bytes, blob: bytes) -> None:
        assert root_of_file(store.path(step, root)) == blob
        reported[step] = root, blob

    with CheckpointWriter(store, FROZEN) as saver:
        saver.begin(first)
        saver.save(0, saved)
        for step, state in enumerate(later, 1):
            saver.take(lambda room, state=state: state)  # type: ignore[misc]
            saver.save(step, saved)
    assert list(reported) == [0, 1, 2, 3]
    assert store.roots() == {step: compute_state_root(state) for step, state in enumerate((first, *later))}
    for step, state in enumerate((first, *later)):
        found = store.load(step, reported[step][0])
        assert all(np.array_equal(found[name], state[name]) for name in state)


def test_training_continues_while_a_state_is_written_and_may_use_its_memory_only_then(
    store: CheckpointStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = states(2)
    may_write, write = Event(), saving.write_pieces

    def slow(path: Path, pieces: Iterator[bytes], is_cached: bool) -> None:
        assert may_write.wait(30)
        write(path, pieces, is_cached=is_cached)

    def read(room: Tensors) -> Tensors:
        assert list(store.roots()) == [0]
        for name, array in second.items():
            room[name][...] = array
        return room

    monkeypatch.setattr(saving, "write_pieces", slow)
    with CheckpointWriter(store, ()) as saver:
        saver.begin(first)
        saver.save(0, lambda *_: None)
        saver.check()
        assert store.roots() == {}
        may_write.set()
        saver.take(read)
        saver.save(1, lambda *_: None)
    assert store.roots() == {0: compute_state_root(first), 1: compute_state_root(second)}


def test_a_disk_that_is_full_ends_the_training(store: CheckpointStore, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(path: Path, pieces: Iterator[bytes], is_cached: bool) -> None:
        raise OSError(28, "No space left on device")

    def train() -> None:
        with CheckpointWriter(store, ()) as saver:
            saver.begin(next(states(1)))
            saver.save(0, lambda *_: None)
            saver.take(lambda room: room)
            monkeypatch.setattr(saving, "write_pieces", full)
            saver.save(1, lambda *_: None)
            with pytest.raises(OSError, match="No space"):
                saver.take(lambda room: room)
            with pytest.raises(OSError, match="No space"):
                saver.check()
            monkeypatch.undo()
            saver.save(2, lambda *_: None)

    with pytest.raises(OSError, match="No space"):
        train()
    assert list(store.roots()) == [0]


def test_a_file_that_cannot_be_written_leaves_nothing_on_the_disk(tmp_path: Path) -> None:
    def pieces() -> Iterator[bytes]:
        yield b"half"
        raise OSError(28, "No space left on device")

    (tmp_path / "file").write_bytes(b"before")
    with pytest.raises(OSError, match="No space"):
        write_pieces(tmp_path / "file", pieces())
    assert [path.name for path in tmp_path.iterdir()] == ["file"]
    assert (tmp_path / "file").read_bytes() == b"before"


@pytest.mark.parametrize(
    ("names", "registered"),
    [
        (list(SHAPES), "47fab5c3e12d6494f221a78095e09087165415f008dd1c43ae1770b6477adc24"),
        (["bytes", "count"], "2078a3022e16c3bc9074162267e3dd52fa7f85d42b2fb52a451bcd7c925c9f95"),
    ],
    ids=["of every kind", "less than a chunk"],
)
def test_a_partial_checkpoint_has_the_root_of_its_state_and_its_full_manifest_is_rebuilt(
    names: list[str], registered: str, tmp_path: Path
) -> None:
    """``registered`` is the root of the full manifest that release 0.7.0 built for the same file."""
    state = {name: array for name, array in next(states(1)).items() if name in names}
    frozen = {name: state[name] for name in (*FROZEN, "bytes") if name in state}
    layout, roots = layout_of(state), hash_tensors(frozen)
    left_out = [Elsewhere(name, *layout[name], root, root, 0, 0, b"") for name, root in roots.items()]

    def find(wanted: Sequence[Elsewhere]) -> Tensors:
        return {one.name: frozen[one.name] for one in wanted}

    store, root = PartialCheckpointStore(tmp_path, layout, find), compute_state_root(state)
    with CheckpointWriter(store, frozen, left_out) as saver:
        saver.begin(state)
        saver.save(0, lambda *_: None)
    assert frozen.keys().isdisjoint(parse_tensors(store.read(0, root)))
    assert store.load(0, root).keys() == state.keys()
    manifest = Manifest(bytes(32), (StoredState(0, root, bytes(32), 0),), "")
    assert commitments.tensor_root(encode_manifest(rebuild_full_manifest(manifest, tmp_path, find))).hex() == registered


def test_embeddings_that_end_within_a_chunk_are_hashed_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shapes = {f"embedding{number}": (522, 384) for number in range(3)}
    shapes |= {f"bias{number}": (384,) for number in range(14)}
    draw = np.random.default_rng(0)
    state = {name: draw.random(shape, np.float32) for name, shape in shapes.items()}
    state |= {"mask": np.ones(70_001, np.uint8), "flags": np.ones(1024, np.uint8), "empty": np.ones(0, np.float32)}
    image = saving.FileImage(layout_of(state), ())
    image.take(state)

    with monkeypatch.context() as patch:
        patch.setattr(commitments, "hash_rows", hashed := mock.Mock(wraps=commitments.hash_rows))
        root, file_root = image.hash()
    assert sum(len(call.args[1]) for call in hashed.call_args_list) < 1.05 * len(image.content)

    image.write(tmp_path / "file")
    content = (tmp_path / "file").read_bytes()
    assert file_root == commitments.tensor_root(content)
    assert root == compute_state_root(state)
    assert decode_state(content, layout_of(state), root).keys() == state.keys()
    assert all(array.flags.aligned for array in image.tensors.values())

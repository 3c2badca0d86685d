"""State files and manifests: what is written reads back, and what is not promised is refused."""

import json
import random
from contextlib import suppress
from pathlib import Path

import numpy as np
import pytest
import safetensors.numpy

from solvent.formats.state_files import StoredState
from solvent.ml.training import hashing, tensor_files
from solvent.ml.training.checkpoints.store import CheckpointStore, Manifest, decode_manifest, encode_manifest
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.tensor_files import decode_state, decode_tensors, encode_tensors, map_tensors, write_tensors
from solvent.ml.training.tensors import ArtifactError, layout_of
from solvent.runtime.commitments import tensor_root

STATE = {
    "weight": np.arange(6, dtype=np.float32).reshape(2, 3),
    "bias": np.array([1.5, -0.0], dtype=np.float32),
    "count": np.array(7, dtype=np.int32),
}
LAYOUT = layout_of(STATE)


def test_a_state_reads_back_bit_for_bit() -> None:
    found = decode_state(encode_tensors(STATE), LAYOUT, compute_state_root(STATE))
    assert {name: array.tobytes() for name, array in found.items()} == {n: a.tobytes() for n, a in STATE.items()}


def test_tensors_that_training_does_not_change_are_hashed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    hashed = list[int]()
    monkeypatch.setattr(hashing, "tensor_root", lambda data: hashed.append(len(data)) or tensor_root(data))
    keeper, later = hashing.RootKeeper({"weight"}), STATE | {"bias": np.zeros(2, np.float32)}
    assert [keeper.root_of(state) for state in (STATE, later)] == [compute_state_root(STATE), compute_state_root(later)]
    assert hashed[:5] == [24, 8, 4, 8, 4]


def test_a_file_that_is_written_piece_by_piece_is_the_same_and_stays_on_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tensor_files, "PIECE_BYTES", 5)
    tensors = STATE | {
        "ü": np.arange(7, dtype=np.uint8),
        "none": np.zeros((0, 3), np.int32),
        "turned": STATE["weight"].T,
    }
    write_tensors(tmp_path / "file", tensors)
    assert (tmp_path / "file").read_bytes() == encode_tensors(tensors)
    found = map_tensors(tmp_path / "file", layout_of(tensors))
    assert all(np.array_equal(found[name], array) for name, array in tensors.items())
    assert not found["weight"].flags.writeable
    for layout in (LAYOUT, layout_of(tensors | {"bias": np.zeros(3, np.float32)})):
        with pytest.raises(ArtifactError, match=r"unexpected|expected f32"):
            map_tensors(tmp_path / "file", layout)
    (tmp_path / "file").write_bytes(encode_tensors(tensors)[:-1])
    with pytest.raises(ArtifactError, match="not a safetensors file"):
        map_tensors(tmp_path / "file", layout_of(tensors))


def test_equal_states_give_equal_bytes_whatever_their_order() -> None:
    assert encode_tensors(STATE) == encode_tensors(dict(reversed(STATE.items())))


def test_a_state_with_another_root_is_refused() -> None:
    changed = STATE | {"bias": np.array([1.5, 0.0], dtype=np.float32)}
    with pytest.raises(ArtifactError, match="expected"):
        decode_state(encode_tensors(changed), LAYOUT, compute_state_root(STATE))


@pytest.mark.parametrize(
    "other",
    [
        {"weight": STATE["weight"]},
        STATE | {"extra": STATE["bias"]},
        STATE | {"bias": np.array([1.5, 0.0], dtype=np.int32)},
        STATE | {"bias": np.array([[1.5, 0.0]], dtype=np.float32)},
    ],
)
def test_tensors_outside_the_layout_are_refused(other: dict[str, np.ndarray]) -> None:
    with pytest.raises(ArtifactError):
        decode_tensors(encode_tensors(other), LAYOUT)


@pytest.mark.parametrize("data", [b"", b"\x80\x04K\x01.", b"\xff" * 16, b"\x08" + b"\0" * 7 + b"notjson!"])
def test_bytes_that_are_not_safetensors_are_refused(data: bytes) -> None:
    with pytest.raises(ArtifactError):
        decode_tensors(data, LAYOUT)


def test_an_oversize_file_is_refused_before_it_is_parsed() -> None:
    with pytest.raises(ArtifactError, match="at most"):
        decode_tensors(bytes(3 * 1024 * 1024), LAYOUT)


def test_a_manifest_reads_back_and_garbage_does_not() -> None:
    manifest = Manifest(task=bytes(32), states=(StoredState(step=0, root=b"r" * 32, blob=b"b" * 32, size=9),), url="")
    assert decode_manifest(encode_manifest(manifest)) == manifest
    with pytest.raises(ArtifactError):
        decode_manifest(encode_manifest(manifest) + b"\0")


def test_the_last_undamaged_checkpoint_is_found_after_a_crash(tmp_path: Path) -> None:
    store = CheckpointStore(tmp_path / "task", LAYOUT)
    assert store.last() is None
    first = store.save(0, STATE)
    later = STATE | {"count": np.array(8, dtype=np.int32)}
    second = store.save(100, later)
    assert store.roots() == {0: first, 100: second}
    store.path(100, second).write_bytes(b"torn")
    found = store.last()
    assert found is not None
    assert found[:2] == (0, first)
    assert store.roots() == {0: first}


def test_tensors_are_views_of_their_file() -> None:
    file = encode_tensors(STATE | {"none": np.zeros((0, 3), np.int32)})
    buffer = memoryview(bytearray(file))
    for data in (file, buffer):
        tensors = tensor_files.view_tensors(data)
        assert encode_tensors(tensors) == file
        assert tensors["weight"].flags.writeable == (data is buffer)
        assert np.shares_memory(tensors["weight"], np.frombuffer(data, np.uint8))


@pytest.mark.parametrize(
    "entry",
    [
        None,
        {"dtype": "F32", "shape": [1]},
        {"dtype": "F16", "shape": [2], "data_offsets": [0, 4]},
        {"dtype": "F32", "shape": [-1, -1], "data_offsets": [0, 4]},
        {"dtype": "F32", "shape": [1.0], "data_offsets": [0, 4]},
        {"dtype": "F32", "shape": [1] * 100, "data_offsets": [0, 4]},
        {"dtype": "F32", "shape": [2], "data_offsets": [0, 8]},
        {"dtype": "U8", "shape": [3], "data_offsets": [1, 4]},
        {"dtype": "U8", "shape": [3], "data_offsets": [0, 3]},
    ],
)
def test_a_header_that_does_not_describe_its_file_is_refused(entry: object) -> None:
    header = json.dumps({"t": entry}).encode()
    with pytest.raises(ArtifactError):
        tensor_files.view_tensors(len(header).to_bytes(8, "little") + header + bytes(4))


def test_a_damaged_file_is_refused_or_read_as_safetensors_reads_it() -> None:
    draw = random.Random(0)
    readable = 0
    for _ in range(1000):
        file = bytearray(encode_tensors(STATE))
        file[draw.randrange(len(file))] = draw.choice(b'0123456789",:[]{}-. Ff\\\xff')
        with suppress(ArtifactError):
            viewed = tensor_files.view_tensors(bytes(file))
            assert encode_tensors(viewed) == encode_tensors(safetensors.numpy.load(bytes(file)))
            readable += 1
    assert 0 < readable < 1000


def test_a_file_is_mapped_exactly_if_safetensors_reads_it(tmp_path: Path) -> None:
    foreign = {"ids": np.arange(3, dtype=np.int64), "mask": np.ones(2, bool)}
    original = safetensors.numpy.save(STATE | foreign, {"format": "pt"})
    draw = random.Random(0)
    readable = 0
    for number in range(500):
        file = bytearray(original)
        file[draw.randrange(len(file))] = draw.choice(b'0123456789",:[]{}-. FfU\\\xff')
        path = tmp_path / str(number)
        path.write_bytes(file)
        try:
            loaded = safetensors.numpy.load(bytes(file))
        except safetensors.SafetensorError:
            with pytest.raises(ArtifactError):
                tensor_files.map_file(path, skip_unsupported=True)
        else:
            supported = {name: array for name, array in loaded.items() if array.itemsize == 4}
            assert encode_tensors(tensor_files.map_file(path, skip_unsupported=True)) == encode_tensors(supported)
            readable += 1
    assert 0 < readable < 500

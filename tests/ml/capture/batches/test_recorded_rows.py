"""Large recorded fields are not copied, and do not stay in memory."""

import sys
from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn

from solvent.ml.capture.batches import arrangement
from solvent.ml.capture.batches.fixed_shape import arrange, arrange_unchecked
from solvent.ml.capture.validate import samples
from solvent.ml.training import large_arrays
from solvent.ml.training.datasets.repeated_rows import RepeatedRows, repeat_rows, write_all_samples
from solvent.ml.training.tensor_files import encode_tensors
from tests.ml.capture.batches.recorded import record


def record_images(sizes, dtype=torch.float32, widths=(6,)):
    def draw(number, size):
        pixels = 200 * torch.rand(size, 2, widths[number % len(widths)])
        return {"pixels": pixels.to(dtype), "labels": torch.randint(3, (size,))}

    return record([[(draw(number, size), 1.0)] for number, size in enumerate(sizes)])


def compute_loss(model, batch):
    return nn.functional.cross_entropy(model(batch["pixels"].float().sum(1) / 200), batch["labels"])


def arrange_filled(recording):
    model = nn.Linear(6, 3)
    return arrange(recording, model, compute_loss, torch.optim.SGD(model.parameters(), 0.1))


@pytest.mark.parametrize("dtype", [torch.float32, torch.uint8])
@pytest.mark.parametrize("arranging", [arrange_filled, arrange_unchecked])
@pytest.mark.parametrize("sizes", [[4, 4, 4], [4, 4, 3, 4, 4, 3], [1, 4, 2]])
def test_a_large_field_is_a_view_of_its_recording_with_the_root_and_file_of_a_copy(
    sizes, arranging, dtype, monkeypatch, tmp_path
):
    recording = record_images(sizes, dtype)
    copied = arranging(recording).data
    monkeypatch.setattr(arrangement, "SHARED_BYTES", 1)
    shared = arranging(recording).data

    assert np.shares_memory(shared.fields["pixels"].rows, recording.values["pixels"])
    assert (shared.root, shared.layout, shared.types) == (copied.root, copied.layout, copied.types)
    write_all_samples(tmp_path / "data", shared.fields)
    assert (tmp_path / "data").read_bytes() == encode_tensors(copied.fields)


@pytest.mark.parametrize("options", [{"dtype": torch.float64}, {"widths": (6, 3)}])
def test_a_field_that_is_converted_or_padded_is_copied(options, monkeypatch):
    recording = record_images([4, 4, 4], **options)
    root = arrange_unchecked(recording).data.root
    monkeypatch.setattr(arrangement, "SHARED_BYTES", 1)
    data = arrange_unchecked(recording).data
    assert isinstance(data.fields["pixels"], np.ndarray)
    assert data.root == root


def test_the_check_of_extreme_samples_does_not_expand_shared_rows(monkeypatch):
    recording = record_images([4, 4, 3])
    expected = list(samples._extremes(arrange_unchecked(recording).data, 4))
    monkeypatch.setattr(arrangement, "SHARED_BYTES", 1)
    monkeypatch.delattr(RepeatedRows, "__array__")
    np.testing.assert_equal(list(samples._extremes(arrange_unchecked(recording).data, 4)), expected)


@pytest.mark.parametrize("extreme", [np.min, np.max])
@pytest.mark.parametrize("options", [{}, {"axis": 0}, {"axis": 0, "keepdims": True}, {"axis": 1}])
def test_the_extremes_of_repeated_rows_are_those_of_all_samples(extreme, options, monkeypatch):
    monkeypatch.setattr("solvent.ml.training.datasets.repeated_rows.PIECE_BYTES", 50)
    rows = np.random.default_rng(0).normal(size=(5, 3))
    index = np.array([4, 0, 1, 1, 3, 2, 4])
    for last in (0.0, np.nan):
        rows[-1, -1] = last
        found = extreme(repeat_rows(rows, index), **options)
        np.testing.assert_array_equal(found, extreme(rows[index], **options), strict=True)


def count_resident_bytes(array):
    """Return how much of the mapping that holds an array is in this process's memory."""
    is_inside = False
    for first, *rest in map(str.split, Path("/proc/self/smaps").read_text().splitlines()):
        if not first.endswith(":"):
            start, end = (int(address, 16) for address in first.split("-"))
            is_inside = start <= array.ctypes.data < end
        elif is_inside and first == "Rss:":
            return 1024 * int(rest[0])
    raise AssertionError("the array is not mapped")


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_neither_a_recording_nor_its_copy_stays_in_memory(monkeypatch):
    monkeypatch.setattr(large_arrays, "LARGE", 1)
    monkeypatch.setattr(arrangement, "RESIDENT_BYTES", 1)
    recording = record_images([4] * 8, widths=(5_000, 4_000))
    arranged = arrange_unchecked(recording)

    assert count_resident_bytes(recording.values["pixels"]) == 0
    assert count_resident_bytes(arranged.data.fields["pixels"]) == 0
    np.testing.assert_array_equal(arranged.batch(6)["pixels"], recording.batches[6].fields["pixels"])


@pytest.mark.parametrize("arranging", [arrange_filled, arrange_unchecked])
def test_shards_read_a_large_field_with_short_batches_from_its_recording(arranging, monkeypatch):
    recording = record_images([4, 3, 4, 3])
    copied = arrangement.drop_filling(arranging(recording))
    monkeypatch.setattr(arrangement, "SHARED_BYTES", 1)
    shared = arrangement.drop_filling(arranging(recording))

    assert np.shares_memory(shared.fields["pixels"].rows, recording.values["pixels"])
    for name, values in recording.values.items():
        np.testing.assert_array_equal(np.asarray(shared.fields[name]).reshape(-1), values)
    assert (shared.root, shared.types) == (copied.root, copied.types)

"""What a task file may call ``DATA``: the same samples, whatever holds them."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch.nn.utils.rnn import pad_sequence
from torch.utils.data import (
    DataLoader,
    Subset,
    SubsetRandomSampler,
    TensorDataset,
)

from solvent.ml.samples.sources import TaskFileError, load_data
from solvent.ml.training.datasets.data import DataMalformed, DataMissing, Dataset

X = np.arange(24).reshape(8, 3) / 8
Y = np.arange(8) % 3
PAIR = (torch.from_numpy(X), torch.from_numpy(Y))


TEXTS = [torch.arange(1, 3 + row % 3) for row in range(8)]


class Samples(torch.utils.data.Dataset[Any]):
    """A data set that somebody wrote, of what ``sample`` makes of a row."""

    def __init__(self, sample: Callable[[int], Any]) -> None:
        self.sample = sample

    def __len__(self) -> int:
        return 8

    def __getitem__(self, row: int) -> Any:
        return self.sample(row)


@pytest.mark.parametrize(
    "data",
    [
        {"input": X, "target": Y},
        {"input": torch.from_numpy(X).requires_grad_(), "target": Y.tolist()},
        {"input": X.astype(">f8"), "target": Y.astype(object)},
        (X, Y),
        PAIR,
        [X, Y],
        (X.tolist(), Y.tolist()),
        DataLoader(TensorDataset(*PAIR) + TensorDataset(*PAIR), sampler=SubsetRandomSampler(range(8))),
        TensorDataset(*PAIR),
        Subset(TensorDataset(*PAIR), range(8)),
        DataLoader(TensorDataset(*PAIR), batch_size=4, shuffle=True),
        Samples(lambda row: (X[row], int(Y[row]))),
        Samples(lambda row: {"input": X[row].tolist(), "target": Y[row]}),
        [(X[row], Y[row]) for row in range(8)],
        lambda: (TensorDataset(*PAIR), TensorDataset(PAIR[0][:2], PAIR[1][:2])),
        lambda: ({"input": X, "target": Y}, None),
        lambda: ({"input": X, "target": Y}, {"target": Y, "input": X}),
        (TensorDataset(*PAIR), TensorDataset(*PAIR), TensorDataset(PAIR[0][:2], PAIR[1][:2])),
        [X, X[:2], Y, Y[:2]],
        (X, Y, X[:2], Y[:2]),
        Samples(lambda row: ({"input": X[row]}, Y[row])),
        {"train": TensorDataset(*PAIR), "validation": TensorDataset(*PAIR)},
    ],
)
def test_the_same_samples_come_out_of_every_form(data: Any, tmp_path: Path) -> None:
    train, test = load_data(data, tmp_path)
    assert [(one.name, one.dtype, one.shape) for one in train.layout] == [("input", "f32", (3,)), ("target", "i32", ())]
    assert train.layout == test.layout
    assert np.array_equal(train.fields["input"], X)
    assert np.array_equal(train.fields["target"], Y)


def test_arrays_may_come_from_a_file(tmp_path: Path) -> None:
    np.savez(tmp_path / "samples.npz", x=X, y=Y)
    train, test = load_data("samples.npz", tmp_path)
    assert (len(train), len(test)) == (7, 1)
    assert train.fields["y"].dtype == np.int32


def test_a_file_of_arrays_holds_out_what_is_named_so_and_never_a_whole_class(tmp_path: Path) -> None:
    np.savez(tmp_path / "named.npz", x_train=X, y_train=Y, x_test=X[:3], y_test=Y[:3])
    assert [len(part.fields["y"]) for part in load_data("named.npz", tmp_path)] == [8, 3]
    np.savez(tmp_path / "sorted.npz", x=np.ones(50), y=np.arange(50) // 10)
    assert set(load_data("sorted.npz", tmp_path)[0].fields["y"]) == set(range(5))


def test_a_dataset_is_passed_through_unchanged(tmp_path: Path) -> None:
    given = Dataset({"x": X.astype(np.float32), "y": Y.astype(np.int32)})
    assert load_data(lambda: (given, {}), tmp_path)[0] is given


def test_a_sample_may_be_one_tensor(tmp_path: Path) -> None:
    train, _ = load_data(Samples(lambda row: PAIR[0][row]), tmp_path)
    assert list(train.fields) == ["input"]
    assert load_data(X, tmp_path)[0].root == train.root


def test_a_tuple_of_inputs_stays_apart_as_in_a_loader(tmp_path: Path) -> None:
    train, _ = load_data(Samples(lambda row: ((X[row], -X[row]), Y[row])), tmp_path)
    assert list(train.fields) == ["input1", "input2", "target"]
    assert np.array_equal(train.fields["input2"], -X)


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (Samples(lambda row: (np.zeros(3 + (row == 5)), 1)), r"input\[5\] has shape \[4\], .* \[3\]"),
        (Samples(lambda row: (1.0, 0 if row < 6 else 0.5)), r"target\[6\] is float64, .* int64"),
        (Samples(lambda row: (1.0,) * (2 + (row == 4))), r"sample 4 .* input1, input2, target, but"),
        (DataLoader(TensorDataset(*PAIR), collate_fn=len), "a sample .* got int"),
        (DataLoader(TEXTS, collate_fn=lambda texts: pad_sequence(texts)), r"input of shape \[2, 1\] for 1 sample"),
        ({"x": [[1, 2], [3]], "y": [0, 1]}, "different lengths"),
        ({"x": X, "y": Y[:7]}, "same number of samples"),
        ({"x": X, "y": 3}, "y is a scalar"),
        ({"gr\u00f6\u00dfe": X, "y": Y}, "1 to 128 printable ASCII"),
        (({"x": X}, {"x": X[:, :2]}), r"the training samples have x f32\[3\], .* x f32\[2\]"),
    ],
)
def test_samples_that_cannot_be_stored_are_named(data: Any, words: str, tmp_path: Path) -> None:
    with pytest.raises(DataMalformed, match=words):
        load_data(data, tmp_path)


def test_a_path_without_data_is_reported(tmp_path: Path) -> None:
    with pytest.raises(DataMissing, match="there is no file or folder"):
        load_data("pictures", tmp_path)
    (tmp_path / "pictures").mkdir()
    with pytest.raises(DataMissing, match="pictures holds no data"):
        load_data("pictures", tmp_path)


def test_an_unsupported_data_source_is_refused(tmp_path: Path) -> None:
    with pytest.raises(TaskFileError, match="DATA is int; use"):
        load_data(7, tmp_path)

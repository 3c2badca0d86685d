"""The rows of a ``TensorDataset`` are scored from its own tensors, and are those that reading each would give."""

from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn
from torch.utils.data import DataLoader, Subset, TensorDataset

from solvent.ml.capture.evaluation import rows
from solvent.ml.samples.torch_data import read_samples
from solvent.ml.training.datasets.data import DataMalformed


def read(source):
    return rows.read_rows(source, nn.Identity(), Path())


@pytest.mark.parametrize("wrap", [lambda samples: samples, lambda samples: DataLoader(samples, 4, shuffle=True)])
@pytest.mark.parametrize("others", [(), (torch.int64,), (torch.bool, torch.uint8, torch.bfloat16, torch.float64)])
def test_the_tensors_are_neither_copied_nor_read_row_by_row(wrap, others, monkeypatch):
    samples = TensorDataset(torch.rand(10, 3), *(torch.randint(2, (10,)).to(dtype) for dtype in others))
    expected = read(wrap(Subset(samples, range(10))))
    monkeypatch.delattr(rows, "_iterate")
    found = read(wrap(samples))

    assert np.shares_memory(next(iter(found.data.fields.values())), samples.tensors[0].numpy())
    assert (found.data.root, found.data.layout) == (expected.data.root, expected.data.layout)
    assert (found.data.types, found.lengths) == (expected.data.types, expected.lengths)
    np.testing.assert_equal(found.batches, expected.batches)


def test_a_sampler_a_collator_and_a_subclass_still_decide_the_rows():
    class Doubled(TensorDataset):
        def __getitem__(self, row):
            return (2 * self.tensors[0][row],)

    values = torch.arange(6.0)
    samples = TensorDataset(values)
    sources = (
        DataLoader(samples, 2, sampler=[0, 2, 4]),
        DataLoader(TensorDataset(values[:3]), 2, collate_fn=lambda batch: 2 * torch.stack([one for (one,) in batch])),
        Doubled(values[:3]),
    )
    assert [read(source).data.fields["input"].tolist() for source in sources] == [[0, 2, 4]] * 3


def test_a_subclass_with_fewer_rows_is_scored_and_trained_on_those():
    class FirstThree(TensorDataset):
        def __len__(self):
            return 3

    samples = FirstThree(torch.arange(6.0))
    for source in (samples, DataLoader(samples, 2)):
        assert read(source).data.fields["input"].tolist() == [0, 1, 2]
        assert read_samples(source)["input"].tolist() == [0, 1, 2]


def test_no_rows_are_refused():
    with pytest.raises(DataMalformed, match="no rows"):
        read(TensorDataset(torch.empty(0, 3)))

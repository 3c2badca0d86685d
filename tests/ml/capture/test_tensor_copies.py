"""A copy has the values, dtype and strides of its original, and shares no memory with it."""

import numpy as np
import pytest
import torch

from solvent.ml.capture.host.tensor_copies import HUGE_PAGES_FROM, copy_tensor, copy_to_tensor
from solvent.ml.capture.init.lazy_weights import LazyWeight, find_stored


def make_large():
    return torch.arange(HUGE_PAGES_FROM // 2, dtype=torch.float32).reshape(-1, 256)


@pytest.mark.parametrize(
    "make",
    [
        make_large,
        lambda: torch.nn.Parameter(make_large()),
        lambda: make_large().t(),
        lambda: make_large().double(),
        lambda: torch.tensor(3),
    ],
    ids=["large", "parameter", "transposed", "float64", "scalar"],
)
def test_a_tensors_copy_is_equal_and_independent(make):
    original = make()
    copy = copy_tensor(original)
    assert torch.equal(copy, original)
    assert (copy.dtype, copy.stride(), copy.requires_grad) == (original.dtype, original.stride(), False)
    copy.add_(1)
    assert torch.equal(original, make())


def test_a_large_copy_is_in_numpys_memory():
    assert not copy_tensor(make_large()).untyped_storage().resizable()


def test_a_lazy_weights_copy_is_not_widened():
    stored = make_large().bfloat16()
    assert find_stored(copy_tensor(LazyWeight.of(stored))).data_ptr() == stored.data_ptr()


@pytest.mark.parametrize("shape", [(), (0,), (2, 3)])
def test_a_read_only_arrays_copy_can_be_written(shape):
    array = np.ones(shape, np.float32)
    array.flags.writeable = False
    assert torch.equal(copy_to_tensor(array).add_(1), torch.full(shape, 2.0))
    assert (array == 1).all()

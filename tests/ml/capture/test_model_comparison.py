"""When a reloaded tensor counts as the model's own."""

from __future__ import annotations

import tracemalloc

import pytest
import torch

from solvent.ml.capture.model_folder.model_comparison import have_same_values
from solvent.ml.capture.user_step.operation_digest import COMPARED_BYTES, have_same_bytes


@pytest.mark.parametrize(
    ("tensor", "loaded", "is_same"),
    [
        (torch.ones(1, 3)[:, 1], torch.ones(1), True),
        (torch.tensor([0.1, 0.2]), torch.tensor([0.1, 0.2]).bfloat16(), True),
        (torch.tensor([0.0]), torch.tensor([-0.0]), True),
        (torch.tensor([torch.nan]), torch.tensor([torch.nan]), True),
        (torch.arange(4.0).view(2, 2), torch.arange(4.0).view(2, 2).t(), False),
        (torch.ones(2, 3), torch.ones(3, 2), False),
    ],
)
def test_tensors_are_the_same_by_their_bits_or_values(
    tensor: torch.Tensor, loaded: torch.Tensor, is_same: bool
) -> None:
    assert have_same_values(tensor, loaded) == is_same


@pytest.mark.parametrize("position", [0, COMPARED_BYTES - 1, COMPARED_BYTES, 2 * COMPARED_BYTES])
def test_one_other_byte_is_found_in_any_piece(position: int) -> None:
    zeros = memoryview(bytes(2 * COMPARED_BYTES + 1))
    changed = memoryview(bytearray(zeros))
    assert have_same_bytes(zeros, changed)
    changed[position] = 1
    assert not have_same_bytes(zeros, changed)
    assert not have_same_bytes(zeros[:position], zeros)


def test_a_large_tensor_is_compared_without_memory_of_its_size() -> None:
    tensor = torch.ones(4 * COMPARED_BYTES)
    loaded = tensor.clone()
    tracemalloc.start()
    try:
        assert have_same_values(tensor, loaded)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < tensor.nbytes / 4

"""When a reloaded tensor counts as the model's own."""

from __future__ import annotations

import pytest
import torch

from solvent.ml.capture.model_folder.model_comparison import have_same_values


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

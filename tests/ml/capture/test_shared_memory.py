"""Which tensors share memory with one that a training writes to."""

from __future__ import annotations

import pytest
import torch

from solvent.ml.capture.validate.shared_memory import find_shared_memory

MATRIX = torch.zeros(4, 6)


@pytest.mark.parametrize(
    "other",
    [MATRIX.detach(), MATRIX.t(), MATRIX[1, 2], MATRIX.view(torch.uint8)[0, :1], torch.from_numpy(MATRIX.numpy()[1:])],
)
def test_a_view_of_a_written_tensor_is_found(other: torch.Tensor) -> None:
    tensors = {"other": other, "written": MATRIX[:2], "apart": torch.zeros(3), "later": MATRIX[3]}
    assert find_shared_memory(tensors, {"written"}) == ("written", "other")


def test_disjoint_views_and_unwritten_aliases_are_not_reported() -> None:
    columns = {"left": MATRIX[:, :3], "right": MATRIX[:, 3:]}
    assert find_shared_memory(columns, columns) is None
    rows = dict(zip("abcd", MATRIX, strict=True))
    assert find_shared_memory(rows, rows) is None
    assert find_shared_memory({"frozen": MATRIX, "alias": MATRIX.detach(), "own": MATRIX.clone()}, {"own"}) is None


def test_tensors_without_memory_share_none() -> None:
    tensors = {name: torch.empty(3, device="meta") for name in "ab"}
    tensors |= {"empty": MATRIX[:0], "sparse": MATRIX.to_sparse(), "dense": MATRIX}
    assert find_shared_memory(tensors, tensors) is None

"""Advice about memory changes no value."""

from __future__ import annotations

import mmap
from pathlib import Path

import torch

from solvent.ml.capture.host import allocator


def test_paging_out_keeps_what_was_written_to_a_private_mapping(tmp_path: Path) -> None:
    size = 8 * mmap.PAGESIZE
    (tmp_path / "weights").write_bytes(b"\1" * size)
    mapped = torch.from_file(str(tmp_path / "weights"), shared=False, size=size, dtype=torch.uint8)
    mapped[size // 2 :] = 2
    expected = mapped.clone()
    allocator.page_out_tensor(mapped[3:])
    assert torch.equal(mapped, expected)

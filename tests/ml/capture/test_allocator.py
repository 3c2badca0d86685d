"""Advice about memory saves page faults, and changes no value."""

from __future__ import annotations

import mmap
import platform
import resource
from pathlib import Path
from unittest import mock

import pytest
import torch

from solvent.ml.capture.host import allocator

LOGITS_BYTES = 40 * 2**20


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc gets advice")
@pytest.mark.extended
def test_large_tensors_reuse_the_pages_of_a_reserved_heap() -> None:
    tensor_count = 30
    with allocator.reserving_heap(20 * LOGITS_BYTES):
        before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
        for _ in range(tensor_count):
            torch.ones(LOGITS_BYTES, dtype=torch.uint8)
        faults = resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before
    # Without huge pages, the first few tensors fault: the hole that one leaves may be too small to align the next.
    assert faults < tensor_count * LOGITS_BYTES / mmap.PAGESIZE / 2


@pytest.mark.parametrize(("limit", "allocations"), [(resource.RLIM_INFINITY, 4), (2**40, 0)])
def test_a_heap_is_freed_after_an_error_and_takes_nothing_of_a_limited_address_space(
    limit: int, allocations: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    addresses = [number * allocator.BLOCK_BYTES for number in range(1, 5)]
    glibc = mock.Mock(malloc=mock.Mock(side_effect=addresses))
    monkeypatch.setattr(allocator, "_open_glibc", lambda: glibc)
    monkeypatch.setattr(resource, "getrlimit", lambda _: (limit, limit))
    with pytest.raises(KeyError), allocator.reserving_heap(3 * allocator.BLOCK_BYTES):
        raise KeyError
    assert glibc.malloc.call_count == allocations
    assert sorted(call.args[0] for call in glibc.free.call_args_list) == addresses[:allocations]
    assert glibc.method_calls[-1] == mock.call.malloc_trim(0)


def test_paging_out_keeps_what_was_written_to_a_private_mapping(tmp_path: Path) -> None:
    size = 8 * mmap.PAGESIZE
    (tmp_path / "weights").write_bytes(b"\1" * size)
    mapped = torch.from_file(str(tmp_path / "weights"), shared=False, size=size, dtype=torch.uint8)
    mapped[size // 2 :] = 2
    expected = mapped.clone()
    allocator.page_out_tensor(mapped[3:])
    assert torch.equal(mapped, expected)

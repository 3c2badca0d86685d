"""Advice to glibc's allocator and to Linux about the memory of PyTorch's tensors. It never changes a value.

On other systems these functions do nothing.
"""

from __future__ import annotations

import ctypes
import mmap
import platform
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path

from torch import Tensor

HUGE_PAGES_SETTING = Path("/sys/kernel/mm/transparent_hugepage/enabled")
BLOCK_BYTES = 30 * 2**20
"""The heap is grown in blocks of this size. From 32 MiB on, glibc would give each a mapping of its own."""
MAX_RESERVED_BYTES = 8 * 2**30
MADV_PAGEOUT = 21
"""Linux's advice to reclaim pages now. Unlike ``MADV_DONTNEED``, it keeps what was written to them."""


@cache
def _open_glibc() -> ctypes.CDLL | None:
    if platform.libc_ver()[0] != "glibc":
        return None
    glibc = ctypes.CDLL(None)
    glibc.malloc.argtypes = (ctypes.c_size_t,)
    glibc.malloc.restype = ctypes.c_void_p
    glibc.free.argtypes = (ctypes.c_void_p,)
    glibc.madvise.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
    return glibc


def release_memory() -> None:
    """Return freed memory to the system. glibc keeps the holes that large tensors leave between small objects."""
    if glibc := _open_glibc():
        glibc.malloc_trim(0)


def page_out_tensor(tensor: Tensor) -> None:
    """Drop a CPU tensor that is mapped from a file out of memory. Its pages come back when they are read."""
    if tensor.is_contiguous():
        _advise(tensor.data_ptr(), tensor.nbytes, MADV_PAGEOUT)


@contextmanager
def reserving_heap(size: int) -> Iterator[None]:
    """Give this block's tensors a free heap of up to ``size`` bytes in huge pages, and `release_memory` afterwards.

    Without it, a first step has a page fault for every 4 kB of its activations, and every step for its logits, which
    glibc maps and unmaps. Only the part that tensors use takes memory. ``mallopt`` could not be undone.
    """
    with ExitStack() as stack:
        stack.callback(release_memory)
        glibc = _open_glibc()
        if glibc and (blocks := _allocate_blocks(glibc, min(size, MAX_RESERVED_BYTES) // BLOCK_BYTES)):
            *free_blocks, top_block = sorted(blocks)
            stack.callback(glibc.free, top_block)  # until then, the heap cannot shrink
            needs_advice = _are_huge_pages_on_request()
            for block in free_blocks:
                if needs_advice:
                    _advise(block, BLOCK_BYTES, mmap.MADV_HUGEPAGE)
                    # Otherwise Linux would later fill up each huge page in which a small object remains.
                    stack.callback(_advise, block, BLOCK_BYTES, mmap.MADV_NOHUGEPAGE)
                glibc.free(block)
        yield


def _allocate_blocks(glibc: ctypes.CDLL, count: int) -> list[int]:
    """Return the addresses of so many untouched blocks of the heap; none if the process may not have them."""
    if not count or _is_address_space_limited():
        return []
    glibc.free(glibc.malloc(BLOCK_BYTES))  # glibc takes a size from the heap once it has unmapped a block of it
    return [block for _ in range(count) if (block := glibc.malloc(BLOCK_BYTES))]


def _is_address_space_limited() -> bool:
    """Return whether untouched memory counts against a limit, as under ``ulimit -v``."""
    import resource  # which Windows lacks

    limits = (resource.getrlimit(kind)[0] for kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA))
    return any(limit != resource.RLIM_INFINITY for limit in limits)


def _are_huge_pages_on_request() -> bool:
    with suppress(OSError):
        return "[madvise]" in HUGE_PAGES_SETTING.read_text("ascii")
    return False


def _advise(address: int, size: int, advice: int) -> None:
    """Give advice about the pages that hold some bytes. A kernel may refuse it, which is harmless."""
    if glibc := _open_glibc():
        offset = address % mmap.PAGESIZE
        glibc.madvise(address - offset, size + offset, advice)

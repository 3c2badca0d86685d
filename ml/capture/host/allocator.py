"""Advice to glibc's allocator and to Linux about the memory of PyTorch's tensors. It never changes a value.

On other systems these functions do nothing.
"""

from __future__ import annotations

import ctypes
import mmap
import platform
from functools import cache

from torch import Tensor

MADV_PAGEOUT = 21
"""Linux's advice to reclaim pages now. Unlike ``MADV_DONTNEED``, it keeps what was written to them."""


@cache
def _open_glibc() -> ctypes.CDLL | None:
    if platform.libc_ver()[0] != "glibc":
        return None
    glibc = ctypes.CDLL(None)
    glibc.madvise.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
    return glibc


def release_memory() -> None:
    """Return freed memory to the system. glibc keeps the holes that large tensors leave between small objects."""
    if glibc := _open_glibc():
        glibc.malloc_trim(0)


def page_out_tensor(tensor: Tensor) -> None:
    """Drop a CPU tensor that is mapped from a file out of memory. Its pages come back when they are read."""
    if tensor.is_contiguous() and (glibc := _open_glibc()):
        offset = tensor.data_ptr() % mmap.PAGESIZE
        # A kernel may refuse or ignore this, as for another user's file, which is harmless.
        glibc.madvise(tensor.data_ptr() - offset, tensor.nbytes + offset, MADV_PAGEOUT)

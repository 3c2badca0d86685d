"""PyTorch's thread count on a CPU that is shared, for example with the workers of a development chain."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager

import torch

from solvent.machine.resources import count_cores
from solvent.ml.vector_math import initialize_vector_math

# On import, since the guards and fingerprints compare constants bit for bit before the compiler runs.
initialize_vector_math()


@contextmanager
def using_idle_cores() -> Iterator[None]:
    """Limit PyTorch to the idle cores, and at least one.

    Its threads spin while they wait for each other: on shared cores, two take three times as long as one.
    """
    load = os.getloadavg()[0] if hasattr(os, "getloadavg") else 0.0
    free = min(count_cores(), (os.cpu_count() or 1) - load)
    with using_threads(max(1, min(torch.get_num_threads(), round(free)))):
        yield


@contextmanager
def using_threads(count: int | None) -> Iterator[None]:
    """Give PyTorch this many threads, if a count is given, and restore its own count after this block."""
    before = torch.get_num_threads()
    torch.set_num_threads(count or before)
    try:
        yield
    finally:
        torch.set_num_threads(before)

"""Finality that lags behind the head of a `TestChain`, stalls and then jumps, as on a public network."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from solvent.runtime.pallets import system


@contextmanager
def finalized_by(height: Callable[[int], int]) -> Iterator[None]:
    """Inside the block, a new block on top of number n counts block ``height(n)`` as the last final one. The function
    must neither fall nor pass n."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(system, "finalized", lambda _, parent: height(parent))
        yield

"""Cheaper garbage collection while a training is recorded and compiled."""

from __future__ import annotations

import gc
import threading
from collections.abc import Iterator
from contextlib import contextmanager

IMMORTALS = 10_000
"""More objects than Python 3.12 freezes by itself."""
_IS_FROZEN = threading.Event()
"""Set once the process is seen to freeze objects itself, which must stay frozen. Counting them again would be slow."""


@contextmanager
def collecting_only_new_objects() -> Iterator[None]:
    """Hide the objects that exist now from the garbage collector in this block.

    A full collection walks all that PyTorch and Transformers have imported, and compiling causes many of them.
    """
    if _IS_FROZEN.is_set() or gc.get_freeze_count() > IMMORTALS:
        _IS_FROZEN.set()
        yield
        return
    gc.freeze()
    try:
        yield
    finally:
        gc.unfreeze()


@contextmanager
def pausing_collection() -> Iterator[None]:
    """Pause garbage collection in a block whose new objects nearly all stay alive."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()

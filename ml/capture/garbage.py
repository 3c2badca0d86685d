"""Cheaper garbage collection while a training is recorded and compiled."""

from __future__ import annotations

import gc
import threading
from collections.abc import Iterator
from contextlib import contextmanager

IMMORTALS = 10_000
"""More objects than Python 3.12 freezes by itself."""
_IS_FROZEN = threading.Event()
"""Set within a block, and for good once the process is seen to freeze objects itself: counting them again is slow."""


@contextmanager
def collecting_only_new_objects() -> Iterator[None]:
    """Hide the objects that exist now from the garbage collector in this block.

    A full collection walks all that PyTorch and Transformers have imported, and compiling causes many of them. A nested
    block joins the outer one.
    """
    if _IS_FROZEN.is_set():
        yield
        return
    _IS_FROZEN.set()
    if gc.get_freeze_count() > IMMORTALS:  # the process's own, which must stay frozen
        yield
        return
    gc.freeze()
    try:
        yield
    finally:
        gc.unfreeze()
        _IS_FROZEN.clear()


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

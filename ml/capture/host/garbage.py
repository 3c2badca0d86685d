"""Cheaper garbage collection while a training is recorded, compiled and replayed."""

from __future__ import annotations

import gc
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import torch

IMMORTALS = 10_000
"""More objects than Python 3.12 freezes by itself."""
YOUNG_OBJECTS = 20_000
"""The new objects after which the collector runs. With Python's 700, it walks each graph and snapshot many times."""
_IN_BLOCK = threading.Lock()
"""Held within `collecting_only_new_objects`."""
_PROCESS_HAS_FROZEN = threading.Event()
"""Set for good once the process is seen to freeze objects itself. They must stay frozen, and counting them is slow."""
_HAS_TRAINED = threading.Event()
"""Set for good by the first `collect_earlier_trainings`."""


@contextmanager
def collecting_only_new_objects() -> Iterator[None]:
    """Hide the objects that exist now from the garbage collector in this block, and run it less often.

    A full collection walks all that PyTorch and Transformers have imported, and compiling causes many of them. A nested
    block joins the outer one. What the block itself freezes is unfrozen at its end too.
    """
    with ExitStack() as stack:
        if _IN_BLOCK.acquire(blocking=False):
            stack.callback(_IN_BLOCK.release)
            stack.enter_context(_collecting_less_often())
            if not _has_process_frozen():
                gc.freeze()
                stack.callback(gc.unfreeze)
        yield


@contextmanager
def _collecting_less_often() -> Iterator[None]:
    threshold = gc.get_threshold()[0]
    if 0 < threshold < YOUNG_OBJECTS:  # 0 turns collection off
        gc.set_threshold(YOUNG_OBJECTS)
    try:
        yield
    finally:
        gc.set_threshold(threshold)


def collect_earlier_trainings() -> None:
    """Free discarded trainers before `collecting_only_new_objects` hides them for a whole call.

    A trainer is in reference cycles with its model, so the models of a sweep would pile up otherwise. A process's first
    call seldom has any to free, so it saves that time, unless they could hold a GPU's memory. A script that discards
    a large model before its first call should run ``gc.collect()`` itself.
    """
    if _HAS_TRAINED.is_set() or torch.cuda.is_initialized():  # type: ignore[no-untyped-call]
        gc.collect()
    _HAS_TRAINED.set()


def _has_process_frozen() -> bool:
    if not _PROCESS_HAS_FROZEN.is_set() and gc.get_freeze_count() > IMMORTALS:
        _PROCESS_HAS_FROZEN.set()
    return _PROCESS_HAS_FROZEN.is_set()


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

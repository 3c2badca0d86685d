"""Names of 0.2.0's capture that Solvent no longer uses. `solvent.moved` serves them under their old names."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

from solvent.ml.capture.compiler import on_cpu
from solvent.ml.capture.config import DEFAULT_BATCH_SIZE
from solvent.ml.progress import TERMINAL, stage

USUAL_BATCH, on_processor = DEFAULT_BATCH_SIZE, on_cpu


def telling(what: str, total: int) -> AbstractContextManager[Callable[[int], None]]:
    """Report a stage that counts samples."""
    return stage(what, total, "samples")


@contextmanager
def lending_terminal() -> Iterator[tuple[tuple[int, ...], dict[str, str]]]:
    """Yield the descriptors and variables with which a child shows its stages on this process's terminal, if any."""
    if not sys.stderr.isatty():
        yield (), {}
        return
    terminal = os.dup(sys.stderr.fileno())
    try:
        yield (terminal,), {TERMINAL: str(terminal)}
    finally:
        os.close(terminal)

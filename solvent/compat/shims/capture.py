"""Names of capture up to 0.4.0 that Solvent no longer uses."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

from torch import nn, optim

from solvent.formats.model_format import ModelFormat
from solvent.ml.capture.model_folder.companions import save_wrapper
from solvent.ml.capture.optim.schedules import Row, read_schedule
from solvent.ml.progress import TERMINAL, stage

WRAPPER = "SentenceTransformer"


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


def save_companions(model: nn.Module, found: ModelFormat | None, folder: Path) -> None:
    """Replace a folder with what a Sentence Transformer saves besides its inner model, whose format is ``found``."""
    shutil.rmtree(folder, ignore_errors=True)
    if found and found.files and any(kind.__name__ == WRAPPER for kind in type(model).__mro__):
        save_wrapper(model, folder)


def scheduled_rates(scheduler: Any, optimizer: optim.Optimizer, steps: int) -> list[Row]:
    """Return only the learning rates of `read_schedule`."""
    return read_schedule(scheduler, optimizer, steps)[0]

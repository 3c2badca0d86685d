"""Where the current job's large arrays are allocated (`solvent.ml.exact.backend.allocate`). It needs no NumPy."""

from __future__ import annotations

from contextvars import ContextVar
from pathlib import Path

SPILL_FOLDER: ContextVar[Path | None] = ContextVar("spill_folder", default=None)
"""If set, they are temporary files in this folder, which the system can page out, in place of memory."""

"""The loss of every step of a task, kept with its checkpoints so that a resumed training has the whole curve."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from pathlib import Path

from solvent.runtime.pallets.tasks.curves import UNKNOWN_LOSS

LOSS_FILE = "losses.f32"


class LossLog:
    """Losses in the format of `solvent.runtime.pallets.tasks.curves`. Mutable.

    Training resumes after ``done`` steps. Later entries are dropped, and missing earlier ones are marked as unknown.
    """

    def __init__(self, folder: Path, done: int) -> None:
        self._path, self._pending = folder / LOSS_FILE, bytearray()
        folder.mkdir(parents=True, exist_ok=True)
        with self._path.open("ab") as file:
            kept = min(file.tell() // len(UNKNOWN_LOSS), done)
            file.truncate(kept * len(UNKNOWN_LOSS))
            file.write(UNKNOWN_LOSS * (done - kept))

    def extend(self, losses: Sequence[float]) -> None:
        """Record the losses of the next steps."""
        self._pending += struct.pack(f"<{len(losses)}f", *losses)

    def flush(self) -> None:
        """Write the recorded losses. Call it before the checkpoint of the same step is saved."""
        with self._path.open("ab") as file:
            file.write(self._pending)
        self._pending.clear()

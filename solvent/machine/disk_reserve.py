"""The free space that blobs and workers leave on a disk, since a node stops if it cannot write its database."""

from __future__ import annotations

import shutil
from pathlib import Path

DATABASE_RESERVE = 1024**3
"""In bytes; on a small disk, a quarter of its size."""
FLOOR_DIVISOR = 16
"""What is owed to the chain may take all of the reserve but this fraction, since withholding it is fined."""


def measure_spare_disk(folder: Path, is_owed: bool = False) -> int:
    """Return the free bytes beyond the reserve on a folder's disk. May be negative."""
    disk = shutil.disk_usage(folder)
    reserve = min(DATABASE_RESERVE, disk.total // 4)
    return disk.free - (reserve // FLOOR_DIVISOR if is_owed else reserve)

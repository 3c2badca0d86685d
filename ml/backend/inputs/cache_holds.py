"""The size limit of this machine's cache of weights, and the temporary folders whose weights are never pruned."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from solvent.machine.directories import data_path
from solvent.machine.file_locks import lock_file
from solvent.machine.sizes import InvalidSize, parse_size
from solvent.ml.errors import InvalidRequest

LIMIT_VARIABLE = "SOLVENT_CACHE_GIB"
DEFAULT_GIB = 20
HOLD_PREFIX = "call-"
"""The name prefix of the folders that `holding_weights` makes among the runs."""
TEMPORARY_PREFIX = "solvent-"
"""The name prefix of the temporary folder to which such a folder links."""
LOCK_FILE = "lock"


def read_limit() -> int:
    """Return the cache's size limit in bytes. Raises `InvalidRequest`."""
    text = os.environ.get(LIMIT_VARIABLE) or str(DEFAULT_GIB)
    try:
        return parse_size(text, default_unit=2**30)
    except InvalidSize:
        raise InvalidRequest(
            f"{LIMIT_VARIABLE} is {text!r}; it must be a number of GiB, such as {DEFAULT_GIB}, or a size such as 500MB"
        ) from None


@contextmanager
def holding_weights() -> Iterator[Path]:
    """Yield a temporary folder for a compiled task. During this block, the weights that it lists count as needed."""
    runs = data_path("runs")
    runs.mkdir(parents=True, exist_ok=True)
    _remove_abandoned_holds(runs)
    with (
        TemporaryDirectory(prefix=TEMPORARY_PREFIX) as folder,
        TemporaryDirectory(prefix=HOLD_PREFIX, dir=runs, ignore_cleanup_errors=True) as hold,
        Path(hold, LOCK_FILE).open("w") as lock,
    ):
        lock_file(lock)
        Path(hold, "task").symlink_to(folder)  # a link, so that a kill leaves no samples among the runs
        yield Path(folder)


def _remove_abandoned_holds(runs: Path) -> None:
    for hold in runs.glob(f"{HOLD_PREFIX}*"):
        with suppress(OSError):  # another process has deleted it
            if (hold / "task").is_symlink():  # a call links its folder only once it has the lock
                remove_if_abandoned(hold)


def remove_if_abandoned(hold: Path) -> bool:
    """Delete both folders of a `holding_weights` block whose process has ended. Return False if it still runs."""
    try:
        with (hold / LOCK_FILE).open("w") as lock:
            lock_file(lock)
            temporary = (hold / "task").readlink()
            if temporary.name.startswith(TEMPORARY_PREFIX):
                shutil.rmtree(temporary, ignore_errors=True)
            shutil.rmtree(hold)
    except BlockingIOError:
        return False
    return True

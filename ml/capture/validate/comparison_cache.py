"""The latest comparison of each task file, so that pricing a task and then submitting it compares once.

The key is a digest of the programs, their inputs, and every Python file that is loaded. A script's objects are compared
every time: they depend on its arguments and on what it has run, and two trainings have the same program precisely if
the capture has missed their difference.
"""

from __future__ import annotations

import hashlib
import os
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

import numpy as np

from solvent.machine.atomic_files import write_atomically
from solvent.machine.directories import data_path
from solvent.ml.capture.validate.comparison import Compared
from solvent.ml.training.bundle import BundleRecord, hash_weights
from solvent.ml.training.hashing import join_roots
from solvent.runtime.codec import encode


def comparing_once(
    record: BundleRecord,
    scalars: bytes,
    start: Mapping[str, np.ndarray],
    file: str | None,
    compare: Callable[[], Compared],
) -> Compared:
    """Return the result of ``compare``, cached for the task ``file``, if there is one."""
    if file is None:
        return compare()
    digest = hashlib.blake2b(digest_size=32)
    for piece in (encode(record), scalars, join_roots(start, hash_weights(start)), *sorted(_loaded_files(file))):
        digest.update(hashlib.blake2b(piece).digest())
    latest = data_path("compared") / hashlib.blake2b(os.fsencode(Path(file).resolve()), digest_size=16).hexdigest()
    with suppress(OSError, ValueError):
        known, steps, is_unpadded, is_loop, note = latest.read_text("utf-8").split(" ", 4)
        if known == digest.hexdigest():
            return Compared(int(steps), note, bool(int(is_unpadded)), bool(int(is_loop)))
    compared = compare()
    with suppress(OSError):
        entry = f"{digest.hexdigest()} {compared.steps} {compared.is_unpadded:d} {compared.is_loop:d} {compared.note}"
        write_atomically(latest, entry.encode())
    return compared


def _loaded_files(file: str) -> set[bytes]:
    """Return the user's file and those of all modules, each with its size and the time of its last change."""
    paths = {file, *(path for module in [*sys.modules.values()] if (path := getattr(module, "__file__", None)))}
    stamps = set()
    for path in paths:
        with suppress(OSError):
            status = os.stat(path)  # noqa: PTH116 - there are thousands, and a Path takes as long again
            stamps.add(f"{path} {status.st_size} {status.st_mtime_ns}".encode())
    return stamps

"""Comparisons with PyTorch that need no second run: pricing a task, and then submitting it, compares it once.

For each file, the latest comparison is kept, with a digest of everything that could change its outcome: the programs,
the numbers that they are given, and every file of Python that is loaded, the user's as well as PyTorch's and ours.
"""

from __future__ import annotations

import hashlib
import os
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

import numpy as np

from solvent.ml.training.artifacts import join_roots, write_atomically
from solvent.ml.training.bundle import BundleRecord, hash_weights
from solvent.places import data_path
from solvent.runtime.codec import encode


def comparing_once(
    record: BundleRecord, scalars: bytes, start: Mapping[str, np.ndarray], file: str | None, compare: Callable[[], int]
) -> int:
    """What ``compare`` gives, or gave before. ``file`` is the user's; what is typed in a notebook is in none, and is
    compared every time."""
    if file is None:
        return compare()
    digest = hashlib.blake2b(digest_size=32)
    for part in (encode(record), scalars, join_roots(start, hash_weights(start)), *sorted(_loaded_files(file))):
        digest.update(hashlib.blake2b(part).digest())
    latest = data_path("compared") / hashlib.blake2b(os.fsencode(Path(file).resolve()), digest_size=16).hexdigest()
    with suppress(OSError, ValueError):
        known, steps = latest.read_text("ascii").split()
        if known == digest.hexdigest():
            return int(steps)
    found = compare()
    with suppress(OSError):
        write_atomically(latest, f"{digest.hexdigest()} {found}".encode())
    return found


def _loaded_files(file: str) -> set[bytes]:
    """The user's file and those of all modules, each with its size and the time of its last change."""
    paths = {file, *(path for module in [*sys.modules.values()] if (path := getattr(module, "__file__", None)))}
    found = set()
    for path in paths:
        with suppress(OSError):
            status = Path(path).stat()
            found.add(f"{path} {status.st_size} {status.st_mtime_ns}".encode())
    return found

"""The size limit of the submitter's cache of weights (`solvent.ml.training.weights.weight_cache`), and pruning it."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from solvent.machine.directories import data_path
from solvent.machine.sizes import InvalidSize, parse_size
from solvent.ml import training
from solvent.ml.submitter.engine.journal import JOURNAL_FILE, Journal
from solvent.ml.submitter.errors import InvalidRequest, JournalUnreadable
from solvent.ml.submitter.plan import Single

LIMIT_VARIABLE, USUAL_GIB = "SOLVENT_CACHE_GIB", 20
STARTING_SECONDS = 24 * 3600
"""How long a run without a journal may still be waiting for its user's confirmation."""


class Cached(NamedTuple):
    """A cached tensor's file, its size in bytes, and whether a run still has to read it."""

    path: Path
    size: int
    is_needed: bool


def read_limit() -> int:
    """Return the cache's size limit in bytes. Raises `InvalidRequest`."""
    text = os.environ.get(LIMIT_VARIABLE) or str(USUAL_GIB)
    try:
        return parse_size(text, default_unit=2**30)
    except InvalidSize:
        raise InvalidRequest(
            f"{LIMIT_VARIABLE} is {text!r}; it must be a number of GiB, such as {USUAL_GIB}, or a size such as 500MB"
        ) from None


def list_weights() -> list[Cached]:
    """List the cached tensors, the least recently used first."""
    needed, found = _find_needed(), []
    for path in training.weights.weight_cache.cache_folder().glob("[0-9a-f]*"):
        with suppress(FileNotFoundError):  # another process has pruned it
            status = path.stat()
            found.append((status.st_mtime_ns, Cached(path, status.st_size, path.name in needed)))
    return [one for _, one in sorted(found)]


def prune_weights(limit: int) -> int:
    """Delete unneeded tensors, the least recently used first, down to ``limit`` bytes. Return the bytes freed."""
    cached, freed = list_weights(), 0
    excess = sum(one.size for one in cached) - limit
    for one in cached:
        if freed < excess and not one.is_needed:
            one.path.unlink(missing_ok=True)
            freed += one.size
    return freed


def _find_needed() -> set[str]:
    """Return the roots, in hex, of the tensors that runs may still upload."""
    needed = set[str]()
    for path in data_path("runs").glob(f"*/*/{training.bundle.START_FILE}"):
        with suppress(OSError, training.tensors.ArtifactError):
            if _may_upload(path.parents[1]):
                needed |= {one.root.hex() for one in training.weights.weight_cache.list_shared(path)}
    return needed


def _may_upload(run: Path) -> bool:
    if not (run / JOURNAL_FILE).exists():
        return time.time() - run.stat().st_mtime < STARTING_SECONDS
    try:
        journal = Journal.read(run)
    except JournalUnreadable:
        return True
    is_submitted = any(not one.spec for one in journal.get_round(0).values())
    return not journal.is_finished and not (is_submitted and journal.plan[0].endswith(f":{Single.__name__}"))

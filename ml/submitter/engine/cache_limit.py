"""Pruning the cache of weights (`solvent.ml.training.weights.weight_cache`). What a paid run needs is never deleted."""

from __future__ import annotations

import glob
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from solvent.errors import ClientError
from solvent.machine.atomic_files import write_atomically
from solvent.machine.directories import data_path
from solvent.ml import training
from solvent.ml.backend.inputs.cache_holds import (
    HOLD_PREFIX,
    read_limit,
    remove_if_abandoned,
)
from solvent.ml.submitter.accounting.journal import JOURNAL_FILE, EntryState, Journal, describe_plan
from solvent.ml.submitter.errors import JournalUnreadable, NoResult
from solvent.ml.submitter.plan import Single
from solvent.ml.submitter.tasks.results import kept_folder
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks.frozen import locate_frozen
from solvent.runtime.pallets.tasks.programs import check_bytes

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

STARTING_SECONDS = 24 * 3600
"""How long a run without a journal may still be waiting for its user's confirmation."""
FROZEN_FILE = "frozen-weights.txt"
"""The file in a result's folder that lists the cached tensors without which its model is incomplete."""


class CachedTensor(NamedTuple):
    """A cached tensor's file, its size in bytes, and whether a run or a kept model needs it."""

    path: Path
    size: int
    is_needed: bool


def list_weights() -> list[CachedTensor]:
    """List the cached tensors, the least recently used first."""
    needed_roots = _find_needed_roots()
    tensors_by_time = []
    for path in training.weights.weight_cache.cache_folder().glob("[0-9a-f]*"):
        with suppress(FileNotFoundError):  # another process has pruned it
            status = path.stat()
            tensor = CachedTensor(path, status.st_size, is_needed=path.name in needed_roots)
            tensors_by_time.append((status.st_mtime_ns, tensor))
    return [tensor for _, tensor in sorted(tensors_by_time)]


def prune_weights(limit: int) -> int:
    """Delete unneeded tensors, the least recently used first, down to ``limit`` bytes. Return the bytes freed."""
    tensors = list_weights()
    excess = sum(tensor.size for tensor in tensors) - limit
    freed = 0
    for tensor in tensors:
        if freed < excess and not tensor.is_needed:
            tensor.path.unlink(missing_ok=True)
            freed += tensor.size
    return freed


@contextmanager
def pruning_on_refusal() -> Iterator[None]:
    """Prune the cache if this block refuses a call. Creating a run prunes it, and such a call may have created none."""
    limit = read_limit()
    try:
        yield
    except (NoResult, ClientError):
        raise  # the run goes on later, and a lost task then needs its weights again
    except SolventError:
        with suppress(OSError):
            prune_weights(limit)
        raise


def keep_frozen_weights(bundle: Bundle, task_id: bytes) -> None:
    """Keep a task's frozen weights in the cache until its result is deleted: the network keeps only the others."""
    start_file = bundle.folder / training.bundle.START_FILE
    if not start_file.exists():
        return
    program = bundle.programs.first
    init = check_bytes(bundle.record.init) if bundle.record.init else None
    frozen = set(locate_frozen(program, init))
    changing = {name for index, (name, _, _) in enumerate((init or program).start_state) if index not in frozen}
    shared = training.weights.weight_cache.list_shared(start_file)
    roots = [tensor.root.hex() for tensor in shared if tensor.name not in changing]
    if roots:
        write_atomically(kept_folder() / task_id.hex() / FROZEN_FILE, "\n".join(roots).encode())


def forget_frozen_weights(task_id: bytes) -> None:
    """Undo `keep_frozen_weights` for a task that has ended without a model."""
    with suppress(OSError):
        (kept_folder() / task_id.hex() / FROZEN_FILE).unlink()


def _find_needed_roots() -> set[str]:
    """Return the roots, in hex, of the tensors that runs may still upload, and of the frozen weights of results."""
    roots: set[str] = set()
    for name in glob.glob(f"*/{FROZEN_FILE}", root_dir=kept_folder()):  # noqa: PTH207
        with suppress(OSError):
            roots.update((kept_folder() / name).read_bytes().decode(errors="replace").split())
    runs = data_path("runs")
    # Unlike Path.glob in Python 3.11, this skips a run that is discarded meanwhile.
    for name in glob.glob(f"*/*/{training.bundle.START_FILE}", root_dir=runs):  # noqa: PTH207
        start_file = runs / name
        with suppress(OSError, training.tensors.ArtifactError):
            if _may_upload(run_folder=start_file.parents[1]):
                roots |= {tensor.root.hex() for tensor in training.weights.weight_cache.list_shared(start_file)}
    return roots


def _may_upload(run_folder: Path) -> bool:
    if run_folder.name.startswith(HOLD_PREFIX):
        return not remove_if_abandoned(run_folder)
    if not (run_folder / JOURNAL_FILE).exists():
        return time.time() - run_folder.stat().st_mtime < STARTING_SECONDS
    try:
        journal = Journal.read(run_folder)
    except JournalUnreadable:  # its user may restore it
        return True
    if journal.is_finished:
        return False
    has_one_task = journal.plan == describe_plan(Single())
    is_submitted = any(entry.state is EntryState.SUBMITTED for entry in journal.get_round(0).values())
    return not (has_one_task and is_submitted)

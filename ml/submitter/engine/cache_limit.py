"""The size limit of the submitter's cache of weights (`solvent.ml.training.weights.weight_cache`), and pruning it."""

from __future__ import annotations

import glob
import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, NamedTuple

from solvent.errors import ClientError
from solvent.machine.atomic_files import write_atomically
from solvent.machine.directories import data_path
from solvent.machine.sizes import InvalidSize, parse_size
from solvent.ml import training
from solvent.ml.submitter.accounting.journal import JOURNAL_FILE, EntryState, Journal, describe_plan, locked
from solvent.ml.submitter.errors import InvalidRequest, JournalUnreadable, NoResult, RunBusy
from solvent.ml.submitter.plan import Single
from solvent.ml.submitter.tasks.results import kept_folder
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks.frozen import locate_frozen
from solvent.runtime.pallets.tasks.programs import check_bytes

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

LIMIT_VARIABLE = "SOLVENT_CACHE_GIB"
DEFAULT_GIB = 20
STARTING_SECONDS = 24 * 3600
"""How long a run without a journal may still be waiting for its user's confirmation."""
HOLD_PREFIX = "call-"
"""The name prefix of the folders that `holding_weights` makes among the runs."""
TEMPORARY_PREFIX = "solvent-"
"""The name prefix of the temporary folder to which such a folder links."""
FROZEN_FILE = "frozen-weights.txt"
"""The file in a result's folder that lists the cached tensors without which its model is incomplete."""


class CachedTensor(NamedTuple):
    """A cached tensor's file, its size in bytes, and whether a run or a kept model needs it."""

    path: Path
    size: int
    is_needed: bool


def read_limit() -> int:
    """Return the cache's size limit in bytes. Raises `InvalidRequest`."""
    text = os.environ.get(LIMIT_VARIABLE) or str(DEFAULT_GIB)
    try:
        return parse_size(text, default_unit=2**30)
    except InvalidSize:
        raise InvalidRequest(
            f"{LIMIT_VARIABLE} is {text!r}; it must be a number of GiB, such as {DEFAULT_GIB}, or a size such as 500MB"
        ) from None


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
def holding_weights() -> Iterator[Path]:
    """Yield a temporary folder for a compiled task. During this block, the weights that it lists count as needed.

    Creating a run prunes the cache. A refused call may have created none, so a refusal prunes it too.
    """
    limit = read_limit()
    runs = data_path("runs")
    runs.mkdir(parents=True, exist_ok=True)
    _remove_abandoned_holds(runs)
    try:
        with (
            TemporaryDirectory(prefix=TEMPORARY_PREFIX) as folder,
            TemporaryDirectory(prefix=HOLD_PREFIX, dir=runs, ignore_cleanup_errors=True) as hold,
            locked(Path(hold), name=HOLD_PREFIX),
        ):
            Path(hold, "task").symlink_to(folder)  # a link, so that a kill leaves no samples among the runs
            yield Path(folder)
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
    program = check_bytes(bundle.record.train)
    init = check_bytes(bundle.record.init) if bundle.record.init else None
    frozen = set(locate_frozen(program, init))
    changing = {name for index, (name, _, _) in enumerate((init or program).start_state) if index not in frozen}
    shared = training.weights.weight_cache.list_shared(start_file)
    roots = [tensor.root.hex() for tensor in shared if tensor.name not in changing]
    if roots:
        write_atomically(kept_folder() / task_id.hex() / FROZEN_FILE, "\n".join(roots).encode())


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


def _remove_abandoned_holds(runs: Path) -> None:
    for hold in runs.glob(f"{HOLD_PREFIX}*"):
        with suppress(OSError):  # another process has deleted it
            if (hold / "task").is_symlink():  # a call links its folder only once it has the lock
                _remove_if_abandoned(hold)


def _remove_if_abandoned(hold: Path) -> bool:
    """Delete both folders of a `holding_weights` block whose process has ended. Return False if it still runs."""
    try:
        with locked(hold, name=HOLD_PREFIX):
            temporary = (hold / "task").readlink()
            if temporary.name.startswith(TEMPORARY_PREFIX):
                shutil.rmtree(temporary, ignore_errors=True)
            shutil.rmtree(hold)
    except RunBusy:
        return False
    return True


def _may_upload(run_folder: Path) -> bool:
    if run_folder.name.startswith(HOLD_PREFIX):
        return not _remove_if_abandoned(run_folder)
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

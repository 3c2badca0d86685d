"""``solvent cache``: list all that Solvent has stored, and prune the submitter's weights and the workers' files."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

import click

from solvent.chain.consensus.slots import is_primary
from solvent.chain.ledger import Ledger
from solvent.chain.storage.db import Database
from solvent.chain.storage.store import Store
from solvent.cli.chains import has_database
from solvent.cli.options import JSON, SizeType
from solvent.cli.output import fail, print_json, print_table, say
from solvent.cli.paths import UserPath
from solvent.cli.stored_files import Stored, find_work_dirs, list_stored, list_unused_downloads
from solvent.cli.worker_folders import WORKERS, list_worker_folders, locking
from solvent.ml.live.journal_folders import prune_journals
from solvent.ml.local.saved_states import prune_states
from solvent.ml.submitter.engine.cache_limit import prune_weights
from solvent.ml.workers.resources.task_folders import (
    CHECKPOINTS,
    delete_files,
    delete_task_folder,
    list_task_folders,
    read_end_time,
)
from solvent.node.config import DEVELOPMENT_WINDOW
from solvent.runtime.crypto import from_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.state import State

WORK_DIR = click.option(
    "--work-dir",
    type=UserPath(file_okay=False),
    help="Look for workers' files in this folder: their --work-dir, or a development chain's --base-path. "
    "Default: anywhere in ~/.local/share/solvent.",
)
LIMITS = {
    "checkpoints": "--max-disk",
    "final states": "one day",
    "downloads": "--max-disk",
    "blobs": "--blob-capacity",
}
"""Kind of files -> what bounds them, if no setting of this command says."""
ADVICE = {
    "states": "Local runs resume from the states. After `solvent cache prune`, they train again.",
    "checkpoints": "Workers delete a task's checkpoints once they have seen it end in a finalized block.",
    "final states": "`solvent cache prune --workers` deletes the solvers' final states. Nodes keep their own copies.",
    "results": "`solvent cache prune` leaves the results. Delete a task's folder there once you have saved its model.",
    "blobs": "`solvent purge-chain --base-path DIR` deletes a chain with its blobs, which include the models.",
}
PRUNED = ("weights", "states", "checkpoints", "final states", "downloads")
"""The kinds of which it is known how much is in use. Only their owner knows that of the others."""
SMALLEST_ROW = 2**20 // 20
"""The table leaves out fewer bytes than this, which would show as 0.0 MiB."""


@click.group(name="cache")
def command() -> None:
    """List and prune what Solvent has stored.

    Tasks that you submit share one copy of their uploaded weights, up to SOLVENT_CACHE_GIB. Workers delete a task's
    checkpoints when it has ended, and keep its final state and downloads for a day. Downloaded results and nodes'
    models are listed too, but not pruned: they may be the only copy.
    """


@command.command("list")
@WORK_DIR
@JSON
def list_caches(work_dir: Path | None, as_json: bool) -> None:
    """Show what submitter, workers and nodes have stored, and how much of it is in use."""
    stored = list_stored(work_dir)
    if as_json:
        print_json({"caches": [asdict(entry) | {"folder": str(entry.folder)} for entry in stored]})
        return
    shown = [entry for entry in stored if entry.bytes >= SMALLEST_ROW or entry.kind == "weights"]
    rows = [_format_row(entry) for entry in shown]
    print_table("", ["role", "cache", ">files", ">size", ">in use", ">limit", "folder"], rows)
    say(f"In total: {_show(sum(entry.bytes for entry in stored))}.")
    for kind, advice in ADVICE.items():
        if any(entry.kind == kind for entry in shown):
            say(advice)
    if work_dir is None:
        say("For a chain or a worker with a folder of its own, add --work-dir FOLDER.")


@command.command()
@click.option(
    "--keep", default="0MiB", type=SizeType(), help="Keep this much of the latest weights, and of states, such as 5GiB."
)
@click.option(
    "--workers",
    is_flag=True,
    help="Also delete the final states of ended tasks, and the downloads of workers that are not running. "
    "The files of open tasks stay.",
)
@WORK_DIR
@JSON
def prune(keep: int, workers: bool, work_dir: Path | None, as_json: bool) -> None:
    """Delete the cached weights that no unfinished run needs, and the files from which local runs resume.

    The frozen weights of a result are then downloaded from the node, for as long as it has them. Downloaded results
    are not deleted.
    """
    work_dirs = find_work_dirs(work_dir) if workers else []
    notes = []
    try:
        freed = prune_weights(keep) + prune_journals(keep) + prune_states(keep)
        for worker_folder in (folder for found in work_dirs for folder in list_worker_folders(found)):
            with locking(worker_folder) as is_stopped:
                freed += _prune_stopped(worker_folder) if is_stopped else _prune_running(worker_folder)
            notes += _describe_kept(worker_folder, is_stopped)
    except OSError as error:
        fail(str(error))
    if as_json:
        print_json({"freed": freed})
    else:
        say(f"Freed {_show(freed)}.", *notes)


def _format_row(entry: Stored) -> list[str]:
    in_use = _show(entry.needed) if entry.kind in PRUNED else "-"
    limit = LIMITS.get(entry.kind, "none") if entry.limit is None else _show(entry.limit)
    return [entry.role, entry.kind, f"{entry.files:,}", _show(entry.bytes), in_use, limit, str(entry.folder)]


def _prune_stopped(worker_folder: Path) -> int:
    """Delete all of a stopped worker's files that no open task can need, and return the bytes freed."""
    freed = _close_by_own_chain(worker_folder)
    for folder in list_task_folders(worker_folder):
        if read_end_time(folder) is not None:
            freed += delete_task_folder(folder)
    return freed + delete_files(list_unused_downloads(worker_folder, _list_open(worker_folder)))


def _prune_running(worker_folder: Path) -> int:
    """Delete a running worker's final states, and return the bytes freed. It deletes the rest itself."""
    freed = 0
    for folder in list_task_folders(worker_folder):
        states = list(folder.glob(CHECKPOINTS))  # listed first, so that none is of a task that has only now begun
        if read_end_time(folder) is not None:
            freed += delete_files(states)
    return freed


def _close_by_own_chain(worker_folder: Path) -> int:
    """Close the folders of tasks that have ended on the stopped chain in whose data directory a worker is.

    The worker may have been killed before it saw that, or be of a release that deleted nothing. Return the bytes freed.
    """
    work_dir = worker_folder.absolute().parents[1]
    open_folders = _list_open(worker_folder)
    if not open_folders or work_dir.name != WORKERS or not has_database(work_dir.parent):
        return 0
    from solvent.ml.workers.service.retention import close_ended, find_ended  # which needs NumPy

    freed = 0
    # A database that is in use or damaged shows no task to have ended.
    with suppress(SolventError), Database(work_dir.parent / "db", create=False) as database:
        account = from_ss58(worker_folder.name)
        ledger = Ledger(Store(database, DEVELOPMENT_WINDOW), is_primary)
        finalized = State(ledger.state_at(ledger.finalized))

        def read_finalized(descriptor: Any, key: Any) -> Any:
            return descriptor.get(finalized, key)

        for folder in open_folders:
            task = find_ended(read_finalized, account, bytes.fromhex(folder.name))
            if task is not None:
                freed += close_ended(folder, account, task)
    return freed


def _list_open(worker_folder: Path) -> list[Path]:
    return [folder for folder in list_task_folders(worker_folder) if read_end_time(folder) is None]


def _describe_kept(worker_folder: Path, is_stopped: bool) -> list[str]:
    """Say what pruning has left of a worker's files, if anything, and why."""
    worker = f"The {worker_folder.parent.name} in {worker_folder}"
    if not is_stopped:
        return [f"{worker} is running, so its downloads and open tasks stay."]
    count = len(_list_open(worker_folder))
    if not count:
        return []
    tasks = "1 task" if count == 1 else f"{count:,} tasks"
    return [f"{worker} keeps the files of {tasks} that may be open. Start it: it deletes those that have ended."]


def _show(size: int) -> str:
    return f"{size / 2**30:,.1f} GiB" if size >= 2**30 else f"{size / 2**20:,.1f} MiB"

"""``solvent cache``: list and prune the submitter's cached weights and the workers' downloads."""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

from solvent.cli.options import JSON, SizeType
from solvent.cli.output import print_json, print_table, say
from solvent.cli.paths import UserPath
from solvent.machine.directories import data_path
from solvent.machine.sizes import measure_files
from solvent.ml import training
from solvent.ml.submitter.engine.cache_limit import list_weights, prune_weights, read_limit
from solvent.ml.submitter.outputs.results import kept_folder
from solvent.ml.workers.common.limits import BLOBS

WORK_DIR = click.option(
    "--work-dir",
    type=UserPath(file_okay=False),
    help="Look for workers' downloads in this folder. Default: that of `solvent worker`.",
)


@click.group(name="cache")
def command() -> None:
    """List and prune cached weights and downloads.

    Tasks that you submit share one copy of their uploaded weights, up to SOLVENT_CACHE_GIB. Each worker keeps its
    downloads for later tasks, up to its --max-disk. Downloaded results are listed too, but not pruned: you may have the
    only copy.
    """


@command.command("list")
@WORK_DIR
@JSON
def list_caches(work_dir: Path | None, as_json: bool) -> None:
    """Show each cache's size, and how much of it unfinished runs or a running worker need."""
    cached = list_weights()
    sizes = [file.size for file in cached]
    needed = sum(file.size for file in cached if file.is_needed)
    caches = [_describe("weights", training.weights.weight_cache.cache_folder(), sizes, needed, read_limit())]
    for folder in _find_downloads(work_dir):
        with _locking(folder) as is_stopped:
            sizes = [path.stat().st_size for path in folder.glob("[0-9a-f]*")]
        caches.append(_describe("downloads", folder, sizes, 0 if is_stopped else sum(sizes), None))
    result_sizes = measure_files(kept_folder())
    if result_sizes:
        caches.append(_describe("results", kept_folder(), result_sizes, needed=sum(result_sizes), limit=None))
    if as_json:
        print_json({"caches": caches})
        return
    rows = [_format_row(cache) for cache in caches]
    print_table("", ["cache", ">files", ">size", ">in use", ">limit", "folder"], rows)
    if result_sizes:
        say("`solvent cache prune` leaves the results. Delete a task's folder there once you have saved its model.")


@command.command()
@click.option("--keep", default="0MiB", type=SizeType(), help="Keep this much of the latest weights, such as 5GiB.")
@click.option("--workers", is_flag=True, help="Also delete the downloads of workers that are not running.")
@WORK_DIR
@JSON
def prune(keep: int, workers: bool, work_dir: Path | None, as_json: bool) -> None:
    """Delete the cached weights that no unfinished run needs.

    The frozen weights of a result are then downloaded from the node, for as long as it has them. Downloaded results
    are not deleted.
    """
    freed = prune_weights(keep)
    if workers:
        for folder in _find_downloads(work_dir):
            freed += _delete_unless_in_use(folder)
    if as_json:
        print_json({"freed": freed})
    else:
        say(f"Freed {_show(freed)}.")


def _describe(kind: str, folder: Path, sizes: list[int], needed: int, limit: int | None) -> dict[str, Any]:
    return {
        "kind": kind,
        "folder": str(folder),
        "files": len(sizes),
        "bytes": sum(sizes),
        "needed": needed,
        "limit": limit,
    }


def _format_row(cache: dict[str, Any]) -> list[str]:
    in_use = _show(cache["needed"])
    if cache["kind"] == "results":
        in_use = "-"  # only their owner knows which models are saved elsewhere
        limit = "none"
    elif cache["kind"] == "downloads":
        limit = "--max-disk"
    else:
        limit = _show(cache["limit"])
    return [cache["kind"], f"{cache['files']:,}", _show(cache["bytes"]), in_use, limit, cache["folder"]]


def _find_downloads(work_dir: Path | None) -> list[Path]:
    """Return each worker's folder of downloads: ``ROLE/ACCOUNT/blobs``, beside the worker's lock."""
    folders = (work_dir or data_path("workers")).glob(f"*/*/{BLOBS}")
    return sorted(folder for folder in folders if folder.with_name("lock").is_file())


def _delete_unless_in_use(downloads: Path) -> int:
    """Delete a worker's downloads unless it is running, and return the bytes freed."""
    freed = 0
    with _locking(downloads) as is_stopped:
        if is_stopped:
            for path in downloads.iterdir():
                freed += path.stat().st_size
                path.unlink()
    return freed


@contextmanager
def _locking(downloads: Path) -> Iterator[bool]:
    """Keep a worker from starting in this block, and yield whether it is stopped."""
    with downloads.with_name("lock").open() as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            yield False
        else:
            yield True


def _show(size: int) -> str:
    return f"{size / 2**30:,.1f} GiB" if size >= 2**30 else f"{size / 2**20:,.1f} MiB"

"""``solvent purge-chain``: delete a node's blocks and state, and a development chain's workers' files. Keys stay."""

from __future__ import annotations

import os
import shutil
from collections.abc import Collection
from contextlib import ExitStack, suppress
from pathlib import Path

import click

from solvent.chain.consensus.signing_memory import signing_memory
from solvent.chain.storage.db import Batch, Database, DatabaseError, DatabaseLocked
from solvent.cli.chains import (
    PEERS,
    PINNED,
    chain_options,
    data_of,
    fail_without_chain,
    pin_genesis,
    recall_test_network,
)
from solvent.cli.output import fail, say
from solvent.cli.prompts import confirm
from solvent.cli.worker_folders import WORKERS, list_worker_folders, locking
from solvent.machine.directories import data_path
from solvent.machine.sizes import measure_size
from solvent.node.config import DEVELOPMENT_ACCOUNTS
from solvent.node.keystore import development_signer
from solvent.runtime.crypto import to_ss58

GOES = ("db", "index", "blobs")
GOES_WITH_NETWORK = (PINNED, PEERS)
SUBMITTER_FOLDERS = ("results", "tasks", "runs", "weights")


def rescue_signing_history(database: Path) -> Batch | None:
    """Read a validator's signing history; None if the database is too damaged. Raises `DatabaseLocked`."""
    try:
        with Database(database, create=False) as opened:
            return signing_memory(opened)
    except DatabaseLocked:
        raise
    except DatabaseError:
        return None


def _list_development_workers(folder: Path) -> list[Path]:
    """List the folders of a development chain's own workers, whose bonds end with the chain.

    A node with a network identity syncs the same chain again, and a worker with a key of its own may work on another
    chain. In both cases a bond may still depend on the files.
    """
    work_dir = folder / WORKERS
    if (folder / "network").exists() or work_dir.resolve() == data_path(WORKERS).resolve():
        return []
    addresses = {to_ss58(development_signer(name).public) for name in DEVELOPMENT_ACCOUNTS}
    return [worker for worker in list_worker_folders(work_dir) if worker.name in addresses]


def _print_kept(folder: Path, doomed: Collection[Path]) -> None:
    """Name all that stays in a data directory, and the submitter's files."""
    workers = list_worker_folders(folder / WORKERS)
    for path in sorted(folder.iterdir()):
        if path not in doomed and not (workers and path.name == WORKERS):
            say(f"Keeps    {path}")
    for worker in workers:
        if worker not in doomed:
            say(f"Keeps    {worker} ({_show_size([worker])}): a bond may depend on this worker's files")
    submitted = [data_path(name) for name in SUBMITTER_FOLDERS if data_path(name).is_dir()]
    if submitted:
        names = ", ".join(path.name for path in submitted)
        say(f"Keeps    the submitter's {names} in {data_path('')} ({_show_size(submitted)}); see `solvent cache list`")


def _show_size(paths: Collection[Path]) -> str:
    return f"{sum(measure_size(path) for path in paths) / 2**20:.1f} MiB"


def _delete(path: Path, folder: Path) -> None:
    """Delete a file or folder in the data directory ``folder``, and the work directory with its last worker."""
    if path.is_file():
        path.unlink()
        return
    # A directory that is half deleted must not look like a chain.
    gone = path.with_name(f".{path.name}.purged.{os.getpid()}")
    path.rename(gone)
    shutil.rmtree(gone)
    if path.is_relative_to(folder / WORKERS):
        with suppress(OSError):  # another worker is left
            path.parent.rmdir()
            (folder / WORKERS).rmdir()


@click.command(name="purge-chain")
@chain_options
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--leave-network",
    is_flag=True,
    help="Also delete the pinned genesis, the peers' addresses and the signing history, to begin a new network, or to "
    "join one that was reset or another one. A validator that returns to the same chain without its history can be "
    "slashed.",
)
def command(chain: str | None, base_path: Path | None, yes: bool, leave_network: bool = False) -> None:
    """Delete a node's blocks, state, index and blobs, but not its keys.

    On a development chain, the files of the workers that `solvent dev --workers` ran are deleted too.

    The node then syncs again from its peers. A validator's signing history is kept, so that it cannot equivocate. If
    the database is too damaged to read that history, give the validator a new session key
    (docs/guides/running-a-validator.md).
    """
    folder = data_of(chain, base_path)
    doomed = [folder / name for name in GOES if (folder / name).is_dir()]
    if leave_network:
        doomed += [folder / name for name in GOES_WITH_NETWORK if (folder / name).is_file()]
    workers = _list_development_workers(folder)
    doomed += workers
    if not doomed:
        fail_without_chain(folder)
    locks = ExitStack()
    try:
        memory = rescue_signing_history(folder / "db") if (folder / "db").is_dir() else {}
        for worker in workers:
            if not locks.enter_context(locking(worker)):
                fail(f"the {worker.parent.name} in {worker} is running; stop it first. Nothing was deleted")
        for path in doomed:
            say(f"Deletes  {path} ({_show_size([path])})")
        if leave_network:
            if memory:
                say(f"Deletes  the validator's signing history ({len(memory)} records)")
            memory = {}
        _print_kept(folder, doomed)
        if memory:
            say(f"Keeps    the validator's signing history ({len(memory)} records)")
        if memory is None and any((folder / "keystore").glob("*.json")):
            say(
                "The database is damaged and the signing history is lost. Give the validator a new session key "
                "before it runs."
            )
        if not yes and not confirm("Delete?", "pass --yes to delete without confirmation"):
            fail("nothing was deleted")
        if not leave_network and (genesis := recall_test_network(chain, folder)):
            pin_genesis(genesis, folder)
        for path in doomed:
            _delete(path, folder)
        if memory:
            with Database(folder / "db") as fresh:
                fresh.write(memory, sync=True)
    except (DatabaseError, OSError) as error:
        fail(str(error))
    finally:
        locks.close()
    say("Deleted.")

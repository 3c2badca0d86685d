"""``solvent index``: rebuild the node's index, which is derived entirely from the stored chain."""

from __future__ import annotations

import shutil
from pathlib import Path

import click

from solvent.chain.ledger import Ledger
from solvent.chain.storage.db import Database
from solvent.chain.storage.store import Store
from solvent.cli.chains import fail_without_chain
from solvent.cli.output import fail, progress_bar, say
from solvent.cli.paths import UserPath, default_base_path
from solvent.rpc.index.follower import Indexes
from solvent.runtime.errors import SolventError


@click.group(name="index")
def command() -> None:
    """Manage the index behind the block explorer and account histories."""


@command.command()
@click.option(
    "--base-path",
    type=UserPath(file_okay=False),
    help="Use this data directory. Default: ~/.local/share/solvent/<chain id>.",
)
@click.option("--chain", default="dev", show_default=True, help="Use the default data directory of this chain id.")
def rebuild(base_path: Path | None, chain: str) -> None:
    """Delete the index and rebuild it from the stored blocks. The node must be stopped."""
    folder = base_path or default_base_path(chain)
    if not (folder / "db").is_dir():
        fail_without_chain(folder)
    try:
        with Database(folder / "db", create=False) as database:
            ledger = Ledger(Store(database))
            shutil.rmtree(folder / "index", ignore_errors=True)
            indexes = Indexes(folder / "index", ledger)
            try:
                with progress_bar("Indexing", ledger.head_number) as advance:
                    while indexes.advance():
                        advance(indexes.cursor.number)
            finally:
                indexes.close()
    except (SolventError, OSError) as error:
        fail(str(error))
    say(f"Indexed {indexes.cursor.number - indexes.cursor.first} blocks, up to block {indexes.cursor.number}.")

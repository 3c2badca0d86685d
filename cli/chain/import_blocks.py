"""``solvent import-blocks``: verify and import blocks from a file."""

from __future__ import annotations

import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from solvent.chain.consensus.slots import is_primary
from solvent.chain.effects import Commit, ReportDefect
from solvent.chain.ledger import Ledger, open_ledger
from solvent.chain.storage.archive import ArchiveError, ArchiveImport, Contents, read_archive, survey
from solvent.chain.storage.db import Database
from solvent.chain.storage.state_window import restore_window
from solvent.chain.storage.store import Store
from solvent.cli.chains import chain_options, data_of, is_used, load_chain_for, log_runtime_defect, pin_genesis
from solvent.cli.output import fail, progress_bar, say
from solvent.cli.paths import UserPath
from solvent.node.config import DEVELOPMENT_WINDOW
from solvent.node.networks import TEST_NETWORKS, starting_on
from solvent.runtime.errors import InvalidBlock, SolventError
from solvent.runtime.releases import DIGESTS


@click.command(name="import-blocks")
@chain_options
@click.argument("file", type=UserPath(exists=True, dir_okay=False))
def command(chain: str | None, base_path: Path | None, file: Path) -> None:
    """Verify and import the blocks in FILE, written by export-blocks.

    The node must be stopped. Seals, slots, state roots and finality proofs are all verified, so FILE need not be
    trusted. If the import is interrupted, run it again to resume.
    """
    folder = data_of(chain, base_path)
    is_new = not (folder / "db").is_dir()
    if is_new and chain is None:
        fail(f"{folder} holds no chain yet; specify its genesis file with --chain")
    try:
        genesis = load_chain_for(chain or "dev", folder) if chain is not None or base_path is None else None
        if genesis is not None and chain in TEST_NETWORKS and not is_used(folder):
            genesis = _match_first_block(TEST_NETWORKS[chain](), file) or genesis
            pin_genesis(genesis, folder)
        with Database(folder / "db") as database:
            if genesis is not None:
                ledger = open_ledger(database, genesis, DEVELOPMENT_WINDOW, is_primary)
            else:
                ledger = Ledger(Store(database, DEVELOPMENT_WINDOW), is_primary)
            restore_window(ledger.store)
            import_file(ledger, database, file)
    except ArchiveError as error:
        fail(f"{file}: {error}")
    except (SolventError, OSError) as error:
        fail(str(error))


def _match_first_block(genesis: dict[str, Any], file: Path) -> dict[str, Any] | None:
    """Return a test network's genesis on the runtime that made the file's first block; None if none accepts it."""
    with file.open("rb") as source:
        head, blocks = read_archive(source)
        first = next(blocks, None)
    if first is None:
        return None
    for version in sorted(DIGESTS, reverse=True):
        candidate = starting_on(version, genesis)
        with tempfile.TemporaryDirectory() as scratch, Database(Path(scratch) / "db") as database:
            ledger = open_ledger(database, candidate, DEVELOPMENT_WINDOW, is_primary)
            with suppress(InvalidBlock):
                ArchiveImport(ledger, Contents(head, last=1, proven=1, broken="")).take(first, time.time())
                return candidate
    return None


def import_file(ledger: Ledger, database: Database, file: Path) -> None:
    """Import the file's new blocks and print the result. A damaged file is imported up to the damage, then fails."""
    with file.open("rb") as source:
        contents = survey(source)
    archive_import = ArchiveImport(ledger, contents)
    head = contents.head
    start = ledger.head_number
    left_to_network = 0
    total = contents.last - head.first + 1
    with file.open("rb") as source, progress_bar("Importing", total) as advance:
        _, blocks = read_archive(source)
        for count in range(1, total + 1):
            data = next(blocks)
            effects = archive_import.take(data, time.time())
            if effects is None:
                left_to_network = data.block.header.number
                break
            for effect in effects:
                match effect:
                    case Commit(batch):
                        database.write(batch, sync=data.justification != b"")
                    case ReportDefect(block, defect):
                        log_runtime_defect(block, defect)
            advance(count)
    database.write({}, sync=True)
    if start >= head.first:
        say(f"Resumed after block {start}, which was already imported")
    say(f"Imported {archive_import.imported} blocks: best #{ledger.head_number}, final #{ledger.finalized_number}")
    if left_to_network:
        say(f"Blocks from {left_to_network} on are too recent to import from a file; the node will sync them.")
    if contents.broken:
        fail(f"{file} is damaged: {contents.broken}; the blocks before that were imported")

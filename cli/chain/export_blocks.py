"""``solvent export-blocks``: write blocks of a chain to a file."""

from __future__ import annotations

import os
from pathlib import Path

import click

from solvent.chain.storage.archive import ArchiveHead, export_blocks, write_block, write_head
from solvent.cli.chains import chain_options, describe_blocks, existing_chain
from solvent.cli.output import fail, say, with_progress_bar
from solvent.cli.paths import UserPath
from solvent.machine.atomic_files import replacing


@click.command(name="export-blocks")
@chain_options
@click.option("--from", "first", type=click.IntRange(1), help="Start at this block. Default: the oldest stored block.")
@click.option("--to", "last", type=click.IntRange(1), help="End at this block. Default: the latest finalized block.")
@click.option(
    "--binary/--json",
    "binary",
    default=True,
    help="Write the compact binary format (default), or one JSON object per line.",
)
@click.argument("file", type=UserPath(dir_okay=False))
def command(
    chain: str | None, base_path: Path | None, first: int | None, last: int | None, binary: bool, file: Path
) -> None:
    """Export blocks and their finality proofs to FILE, for import-blocks.

    The node must be stopped.
    """
    if file.exists():
        fail(f"{file} exists already; choose another name, or remove it first")
    with existing_chain(chain, base_path) as ledger:
        oldest = ledger.store.oldest_block()
        start = oldest if first is None else first
        end = ledger.finalized_number if last is None else last
        if not oldest <= start <= end <= ledger.head_number:
            asked = f"blocks {start} to {end} cannot be exported: " if ledger.head_number else ""
            fail(asked + describe_blocks(ledger))
        proven = 0
        with replacing(file) as unfinished, unfinished.open("wb") as output:
            write_head(output, ArchiveHead(ledger.genesis_hash, start, end), not binary)
            for data in with_progress_bar("Exporting", export_blocks(ledger, start, end), end - start + 1):
                write_block(output, data, not binary)
                proven = data.block.header.number if data.justification else proven
            output.flush()
            os.fsync(output.fileno())
        say(f"Wrote blocks {start} to {end} to {file}")
        if proven and proven < end:
            say(f"The finality proofs reach block {proven}; the network will finalize the later blocks.")

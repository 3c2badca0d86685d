"""``solvent revert``: revert blocks that are not finalized."""

from __future__ import annotations

from pathlib import Path

import click

from solvent.chain.storage.maintenance import revert
from solvent.cli.chains import chain_options, existing_chain
from solvent.cli.output import say


@click.command(name="revert")
@chain_options
@click.argument("blocks", type=click.IntRange(1), metavar="N")
def command(chain: str | None, base_path: Path | None, blocks: int) -> None:
    """Revert the N latest blocks, none of which may be finalized.

    The node must be stopped. Use this if it cannot continue from its best block; it then syncs the blocks again.
    """
    with existing_chain(chain, base_path) as ledger:
        before = ledger.head_number
        target, batch = revert(ledger, blocks)
        ledger.store.database.write(batch, sync=True)
        say(f"Reverted {before - target} blocks: best #{target}, final #{ledger.finalized_number}")

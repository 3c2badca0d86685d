"""``solvent validator export-signing-history`` and ``import-signing-history``: move a validator to another machine."""

from __future__ import annotations

import json
from pathlib import Path

import click

from solvent.chain.consensus.signing_memory import MemoryRefused, export_memory, import_memory
from solvent.chain.storage.db import Database, DatabaseError
from solvent.cli.chains import CHAIN_HELP, chain_options, existing_chain, load_chain_for, pin_if_new
from solvent.cli.output import fail, say
from solvent.cli.paths import UserPath
from solvent.node.keystore import write_private
from solvent.node.networks import compute_genesis_hash
from solvent.runtime.crypto import to_ss58
from solvent.text.files import read_text_file


@click.command(name="export-signing-history")
@chain_options
@click.argument("file", type=UserPath(dir_okay=False))
def export_command(chain: str | None, base_path: Path | None, file: Path) -> None:
    """Export this node's signing history (slashing protection) to FILE.

    Stop the node for good first. Import FILE on the new machine before its node starts, or the keys may equivocate.
    """
    with existing_chain(chain, base_path) as ledger:
        document = export_memory(ledger.store.database, ledger.genesis_hash)
    try:
        write_private(file, json.dumps(document, indent=1).encode())
    except OSError as error:
        fail(str(error))
    say(f"Wrote {file}: {len(document['signed'])} votes, last block in slot {document['lastSlot']}.")
    say("Never start this node again with these keys.")


@click.command(name="import-signing-history")
@click.option("--chain", required=True, help=CHAIN_HELP)
@click.option(
    "--base-path",
    required=True,
    type=UserPath(file_okay=False),
    help="Import into this data directory.",
)
@click.argument("file", type=UserPath(exists=True, dir_okay=False))
def import_command(chain: str, base_path: Path, file: Path) -> None:
    """Import a signing history from FILE, before the node's first start."""
    genesis = load_chain_for(chain, None)
    genesis_hash = compute_genesis_hash(genesis)
    try:
        document = json.loads(read_text_file(file))
        pin_if_new(chain, genesis, base_path)
        (base_path / "db").mkdir(parents=True, exist_ok=True, mode=0o700)
        with Database(base_path / "db") as database:
            batch, keys = import_memory(database, document, genesis_hash)
            database.write(batch, sync=True)
    except ValueError as error:
        fail(f"{file} is not JSON from solvent validator export-signing-history: {error}")
    except MemoryRefused as error:
        fail(f"{file}: {error}")
    except (DatabaseError, OSError) as error:
        fail(str(error))
    say(f"Imported the signing history of {', '.join(sorted(map(to_ss58, keys))) or 'no key'}.")

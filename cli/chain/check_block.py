"""``solvent check-block``: re-execute stored blocks and compare the results."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import click

from solvent.chain.ledger import Ledger
from solvent.chain.storage.maintenance import check_block, check_state
from solvent.cli.chains import chain_options, describe_blocks, existing_chain, log_runtime_defect
from solvent.cli.options import JSON
from solvent.cli.output import fail, format_amount, print_json, say, with_progress_bar


def parse_blocks(ledger: Ledger, text: str) -> Iterator[bytes]:
    """Return the hashes that ``0x...``, ``7`` or ``1..7`` name."""
    if text.startswith("0x") and len(text) == 66:
        yield bytes.fromhex(text[2:])
        return
    first, _, last = text.partition("..")
    if not (first.isdecimal() and (not last or last.isdecimal())):
        raise click.BadParameter(f"{text!r} is neither a height, nor FIRST..LAST, nor 0x and 64 hex digits")
    for number in range(int(first), int(last or first) + 1):
        hash_ = ledger.hash_at(number)
        if hash_ is None or number == 0:
            fail(f"there is no block {number} to execute: {describe_blocks(ledger)}")
        yield hash_


@click.command(name="check-block")
@chain_options
@click.argument("block")
@click.option(
    "--invariants",
    is_flag=True,
    help="Also check the invariants of the resulting state: balances, stakes, escrows and deadlines.",
)
@JSON
def command(chain: str | None, base_path: Path | None, block: str, invariants: bool, as_json: bool) -> None:
    """Re-execute BLOCK and compare its state root, receipts and events.

    BLOCK is a height, a hash, or a range FIRST..LAST. The node must be stopped. If a block's parent state was pruned,
    check it with export-blocks and import-blocks into another directory.
    """
    with existing_chain(chain, base_path) as ledger:
        hashes = list(parse_blocks(ledger, block))
        documents = []
        for hash_ in with_progress_bar("Checking", hashes, len(hashes)):
            started = time.perf_counter()
            layer = check_block(ledger, hash_)
            milliseconds = round((time.perf_counter() - started) * 1000, 1)
            for defect in layer.defects:
                log_runtime_defect(layer.block, defect)
            header, outcome = layer.header, layer.outcome
            documents.append(
                {
                    "number": header.number,
                    "hash": "0x" + hash_.hex(),
                    "stateRoot": "0x" + header.state_root.hex(),
                    "extrinsics": len(layer.block.body),
                    "events": len(outcome.events),
                    "milliseconds": milliseconds,
                    "final": header.number <= ledger.finalized_number,
                }
                | ({"issuance": str(check_state(ledger, hash_))} if invariants else {})
            )
        if as_json:
            print_json(documents if ".." in block else documents[0])
            return
        if len(documents) <= 20:
            for document in documents:
                say(
                    f"Block {document['number']} {document['hash']}: state root matches, "
                    f"{document['extrinsics']} extrinsics, {document['events']} events, {document['milliseconds']} ms"
                )
        else:
            total = sum(float(str(document["milliseconds"])) for document in documents)
            say(f"{len(documents)} blocks match in state roots, receipts and events ({total / 1000:.1f} s)")
        if invariants:
            issued = " to ".join(dict.fromkeys(format_amount(int(str(document["issuance"]))) for document in documents))
            say(f"Every pallet's invariants hold; total issuance {issued}")

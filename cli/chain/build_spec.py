"""``solvent build-spec``: print a network's complete genesis file (chain spec), to inspect, edit or distribute."""

from __future__ import annotations

from typing import Any

import click

from solvent.chain.rules import rules_of_block
from solvent.cli.chains import CHAIN_HELP, load_chain, refuse_old_name
from solvent.cli.output import fail, print_document, say
from solvent.node.config import has_one_author, require_development_genesis
from solvent.node.genesis_check import validate_startable
from solvent.node.networks import compute_genesis_hash
from solvent.runtime.errors import SolventError
from solvent.runtime.genesis import (
    build_genesis,
    build_parameters,
    canonical_json,
    expand_parameters,
    planned_upgrades,
    raw_genesis,
)


@click.command(name="build-spec")
@click.option("--chain", default="dev", show_default=True, help=CHAIN_HELP)
@click.option(
    "--raw", is_flag=True, help="Print the raw genesis state, which gives the same chain with every later release."
)
def command(chain: str, raw: bool) -> None:
    """Print a network's genesis file (chain spec), with all parameters.

    dev has one author and instant blocks, and dev-large is dev with another genesis hash. local has four validators
    with publicly known keys, epochs of 30 slots and short deadlines; testnet has six. canary and mainnet are templates
    for tokens of real value: add authorities and balances, check the file with build-spec --chain FILE, and distribute
    it. All of them start on the newest runtime.
    """
    refuse_old_name(chain)
    genesis = load_chain(chain, template=True)
    if "raw" not in genesis:
        parameters = build_parameters(genesis["preset"], genesis["parameters"])
        genesis = {**genesis, "parameters": expand_parameters(parameters)}
        if not genesis["authorities"]:
            if raw:
                fail(f"{chain} is a template without authorities, so it has no state yet")
            print_document(canonical_json(genesis))
            say("This is a template: add authorities and balances before you start a node with it.", err=True)
            return
    try:
        _validate_for_new_node(genesis)
        hash_ = compute_genesis_hash(genesis)
        document = raw_genesis(genesis) if raw else genesis
    except SolventError as error:
        fail(f"{chain}: {error}")
    print_document(canonical_json(document))
    say(f"Genesis 0x{hash_.hex()}", err=True)


def _validate_for_new_node(genesis: dict[str, Any]) -> None:
    """Raise the error with which a node would refuse to start this chain."""
    if has_one_author(genesis):
        require_development_genesis(genesis)
    validate_startable(genesis)
    rules_of_block(build_genesis(genesis), 1, planned_upgrades(genesis))

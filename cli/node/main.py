"""``solvent node``: run a full node or a validator, or check that one can run."""

from __future__ import annotations

import logging
import os
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import click

from solvent.chain.ledger import Ledger
from solvent.chain.runtime_upgrades.schedule import upgrades_to_come
from solvent.chain.sync.block_sync import SyncState
from solvent.cli.chains import CHAIN_HELP, is_used, load_chain, load_chain_for, pin_genesis, pin_if_new, refuse_old_name
from solvent.cli.checks import print_checks
from solvent.cli.node.dev import base_path_of, run_development
from solvent.cli.node.invitation import Invitation, load_invited
from solvent.cli.node.joining import Joining, expand_address_lists, joining_options
from solvent.cli.node.logs import configure_logging
from solvent.cli.node.serving import SERVING_SECTIONS
from solvent.cli.node.status_lines import StatusLines, describe_sync
from solvent.cli.node_packages import require_node
from solvent.cli.options import JSON, combine, option_with_default
from solvent.cli.output import fail, say, warn
from solvent.cli.paths import UserPath, default_base_path
from solvent.cli.service import ServiceGroup
from solvent.connection.outdated_runtime import describe_outdated_runtime
from solvent.node.config import has_one_author, http_url, local_url
from solvent.node.genesis_check import validate_startable
from solvent.node.networks import NUMBERED_NAMES, TEST_NETWORKS, NetworkConfig, describe_known_keys
from solvent.node.upgrades import describe_rules
from solvent.p2p.addresses import ALL_INTERFACES, parse_address
from solvent.reads.known_networks import confirm_network, reset_network
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import system

logger = logging.getLogger("solvent.node")

SECTIONS = {
    "Chain": ("--join", "--chain", "--dev", "--base-path", "--tmp", "--name"),
    "Validator": ("--validator", "--session-key", "--password-file", "--quiet-slots"),
    "Test validators": ("--alice", "--bob", "--charlie", "--dave", "--eve", "--ferdie"),
    "Peers": (
        *("--bootnodes", "--reserved-nodes", "--reserved-only"),
        *("--port", "--listen-addr", "--public-addr", "--connections-per-address", "--relay-bandwidth"),
    ),
    "Syncing and pruning": ("--sync", "--checkpoint", "--state-pruning", "--blocks-pruning"),
    **SERVING_SECTIONS,
}
_node_options = combine(
    click.option("--chain", help=CHAIN_HELP),
    click.option(
        "--dev",
        is_flag=True,
        help="Run a development chain, like solvent dev. Implies --tmp unless --base-path is given.",
    ),
    click.option(
        "--base-path",
        type=UserPath(file_okay=False),
        help="Use this data directory. Default: ~/.local/share/solvent/<chain id>.",
    ),
    click.option("--tmp", "temporary", is_flag=True, help="Use a temporary data directory, removed on exit."),
    click.option("--name", help="Show this name in the startup summary."),
    joining_options,
    option_with_default(
        "--log-level", "warning", click.Choice(["debug", "info", "warning"]), "Log messages of this level and above."
    ),
)


class _NodeGroup(ServiceGroup):
    """``solvent node``, whose address options also take lists."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return super().parse_args(ctx, expand_address_lists(args))


@click.group(name="node", cls=_NodeGroup, sections=SECTIONS, invoke_without_command=True, subcommand_metavar="")
@_node_options
def command(
    chain: str | None,
    dev: bool,
    base_path: Path | None,
    temporary: bool,
    log_level: str,
    name: str | None,
    joining: Joining,
) -> None:
    """Run a full node or a validator.

    Without --validator the node syncs the chain, serves RPC, and relays blocks and transactions. Never run two nodes
    with the same session key: they would equivocate, and the stake would be slashed.

    \b
    solvent node --join URL                                              join a network with a full node
    solvent node --chain genesis.json --bootnodes ADDRESS                run a full node from a genesis file
    solvent node --chain genesis.json --bootnodes ADDRESS --validator    author and finalize blocks
    solvent node --chain genesis.json --bootnodes ADDRESS --sync warp    warp sync to the finalized head
    solvent node --chain genesis.json --bootnodes ADDRESS --holder @KEY  store tasks' blobs for pay
    solvent node --chain local --alice --tmp                             run one of four test validators
    solvent node --dev                                                   run a development chain
    solvent node check --chain genesis.json --bootnodes ADDRESS ...      check the setup first

    Without --base-path the chain is kept in $XDG_DATA_HOME/solvent/<chain id> (~/.local/share/solvent/<chain id>), or
    with --join in joined-<genesis hash> there.
    """
    if click.get_current_context().invoked_subcommand is not None:
        return
    known, join = joining.validating.known, joining.invitation
    if chain is None and join is None and not dev:
        raise click.UsageError("specify the network with --chain or --join, or --dev for a development chain")
    if dev and (join or chain not in (None, "dev")):
        raise click.UsageError("--dev cannot be combined with another --chain, or with --join")
    genesis, default_folder = _load_genesis(chain, join, base_path, temporary)
    if has_one_author(genesis):
        if joining.validating.validator or joining.bootnodes or joining.reserved_nodes or known not in (None, "Alice"):
            raise click.UsageError("a development chain has one author, Alice, and no network to join")
        is_temporary = temporary or (dev and base_path is None)
        run_development(genesis, base_path, is_temporary, quiet=False, serving=joining.serving)
        return
    require_node(has_peers=True)
    validate_startable(genesis)
    if known is not None and genesis["id"] not in ("local", "testnet"):
        raise click.UsageError(f"--{known.lower()} is a validator of --chain local or testnet only")
    configure_logging(joining.serving.log_format, log_level)
    if (join or joining.public_addr) and (danger := describe_known_keys(genesis)):
        warn(danger)
    with base_path_of(base_path, temporary, default_folder) as folder:
        if not is_used(folder):
            refuse_old_name(chain)
        is_pinned = join is not None or (chain in TEST_NETWORKS and chain not in NUMBERED_NAMES)
        try:
            config = joining.configure(folder, genesis)
            pin_if_new(chain, genesis, folder)
            _run(config, name or known or folder.name, is_pinned, join)
        except (SolventError, OSError) as error:
            fail(str(error))
    say("Stopped; all finalized blocks are on disk." if not temporary else "Stopped.")


def _load_genesis(
    chain: str | None, join: Invitation | None, base_path: Path | None, temporary: bool
) -> tuple[dict[str, Any], str]:
    """Return the genesis that the options name, and the name of its default data directory."""
    if join is None:
        genesis = load_chain(chain or "dev")
        folder = None if temporary else base_path or default_base_path(str(genesis["id"]))
        return load_chain_for(chain or "dev", folder), str(genesis["id"])
    if chain is not None:
        raise click.UsageError("--join and --chain cannot be combined")
    try:
        folder = None if temporary else base_path or default_base_path(join.folder_name)
        return load_invited(join, folder), join.folder_name
    except (SolventError, OSError) as error:
        fail(str(error))


@command.command(sections=SECTIONS)
@_node_options
@JSON
def check(
    chain: str | None, base_path: Path | None, temporary: bool, joining: Joining, as_json: bool, **_: Any
) -> None:
    """Check that a node can run here: keys, disk, ports, peers and clock.

    Takes the same options as `solvent node`. The check lasts a few seconds, changes nothing, and works while the node
    runs. Exits with 1 if it finds a problem.
    """
    from solvent.cli.node.readiness import check_node

    if chain is None and joining.invitation is None:
        raise click.UsageError("specify the network with --chain or --join")
    if temporary and base_path is not None:
        raise click.UsageError("--tmp and --base-path cannot be combined")
    # No check needs a test network's upgrades, which may be in a database that the running node has locked.
    genesis, default_folder = _load_genesis(chain, joining.invitation, base_path, temporary or chain in TEST_NETWORKS)
    if has_one_author(genesis):
        raise click.UsageError("a development chain has no network, so there is nothing to check")
    validate_startable(genesis)
    with ExitStack() as stack:
        if temporary:  # not `base_path_of`, which also deletes the chains of killed commands
            folder = Path(stack.enter_context(TemporaryDirectory()))
        else:
            folder = base_path or default_base_path(default_folder)
        if not is_used(folder):
            refuse_old_name(chain)
        print_checks(check_node(joining, genesis, folder), "solvent node", as_json)


def _run(config: NetworkConfig, name: str, is_pinned: bool, join: Invitation | None) -> None:
    from solvent.node.base import run_node
    from solvent.node.network_service import NetworkNode  # the network library takes a second to load

    lines = StatusLines()

    def show_status(*_: object) -> None:
        if lines.is_due:
            progress = describe_sync(node.sync_state())
            lines.show(node.ledger.finalized_number, node.ledger.head_number, node.peer_count(), progress)

    def show_sync(state: SyncState) -> None:
        if state.is_syncing or lines.progress != describe_sync(state):  # so that the end of a sync is printed too
            show_status()

    node = NetworkNode(config, show_status)
    node.on_sync_state = show_sync
    if is_pinned:  # only now is the data directory known to be this chain's
        pin_genesis(config.node.genesis, config.node.base_path)
    warn_of_outdated_runtime(node.ledger)

    def welcome() -> None:
        _record_genesis(config, node.rpc_port, node.ledger.genesis_hash, join)
        say(f"{node.chain_name}  solvent {node.version}, genesis 0x{node.ledger.genesis_hash.hex()}")
        say(f"Name     {name}, {'full node' if config.keys is None else 'validator'}, process {os.getpid()}")
        for signer in config.keys.signers if config.keys else ():
            say(f"Key      {to_ss58(signer.public)}")
        lost_key = node.describe_lost_key()
        if lost_key:
            say("Key      missing: see the warning")
        elif config.keys is not None and not config.keys.signers:
            say("Key      none yet: generate and register one with solvent validator rotate-key")
        say(f"RPC      {http_url(config.node.rpc_host, node.rpc_port)}")
        for address in node.host.addresses():
            say(f"Network  {address}")
        if config.reserved or config.reserved_only:
            others = "no others" if config.reserved_only else "others"
            say(f"Peers    {len(node.host.reserved.addresses)} reserved, and {others}")
        say(f"Data     {config.node.base_path}")
        say(f"Runtime  {describe_rules(node.ledger, node.rules_heard() or None)}")
        say(f"Block    {node.ledger.head_number}, of which {node.ledger.finalized_number} are final", "")
        if lost_key:
            logger.warning("%s", lost_key)
        if node.chain.is_quiet and config.keys and config.keys.signers:
            say("Before signing, listening to peers for a few slots in case another machine uses the same key.")
        if node.chain.is_warping and (config.warp or config.checkpoint):  # an inviter's checkpoint is logged later
            say("Warp sync: if the chain is far ahead, its blocks are not executed, and their events will be missing.")

    run_node(node, welcome)


def _record_genesis(config: NetworkConfig, rpc_port: int, genesis: bytes, join: Invitation | None) -> None:
    """Let this user's clients know the genesis of a node that has started, and of the node that it has joined."""
    is_named = join is None or join.genesis_hash is not None
    reset_network(local_url(config.node.rpc_host, rpc_port), genesis, is_named)
    if is_named and config.node.rpc_host in ALL_INTERFACES:  # then it also serves RPC at the address that peers dial
        confirm_network(http_url(parse_address(config.listen).host, rpc_port), genesis)
    if is_named and join is not None:
        confirm_network(join.url, genesis)


def warn_of_outdated_runtime(ledger: Ledger) -> None:
    """Warn if the runtime is outdated, and will still be after all scheduled upgrades."""
    state = ledger.state()
    scheduled = [upgrade.version for upgrade in upgrades_to_come(state, ledger.head_number, ledger.upgrades)]
    warning = describe_outdated_runtime(max([system.RUNTIME_VERSION.get(state), *scheduled]))
    if warning:
        # The node has not synced yet, so it cannot know of a later vote.
        logger.warning("unless a vote after block %d has upgraded this chain, its %s", ledger.head_number, warning)

"""``solvent dev``: a single-node development chain that makes a block as soon as a transaction arrives."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from solvent.cli.chains import load_chain
from solvent.cli.node.accounts import DEVELOPMENT_SECRETS
from solvent.cli.node.dev_workers import DevWorker
from solvent.cli.node.logs import configure_logging
from solvent.cli.node.serving import SERVING_SECTIONS, Serving, serving_options
from solvent.cli.node.temporary_chains import keep_chain, temporary_chain
from solvent.cli.node.workers import WORKERS, require_workers, watch_workers, worker_arguments
from solvent.cli.node_packages import require_node
from solvent.cli.options import option_with_default
from solvent.cli.output import Styled, fail, format_amount, say
from solvent.cli.paths import UserPath, default_base_path
from solvent.cli.processes import ChildProcesses
from solvent.cli.service import Service
from solvent.machine.resources import MAX_THREADS, count_cores
from solvent.node.config import (
    DEVELOPMENT_ACCOUNTS,
    DEVELOPMENT_BALANCE,
    http_url,
    local_url,
    require_development_genesis,
)
from solvent.node.genesis_check import validate_startable
from solvent.node.keystore import development_signer
from solvent.node.service import BlockReport, Node, run_node
from solvent.node.upgrades import describe_rules
from solvent.reads.known_networks import forget_network
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError

BLOCK_SECONDS = 1.0


@contextlib.contextmanager
def base_path_of(base_path: Path | None, temporary: bool, chain_id: str) -> Iterator[Path]:
    """Return the data directory; a temporary one is removed at the end."""
    if temporary and base_path is not None:
        raise click.UsageError("--tmp and --base-path cannot be combined")
    if not temporary:
        folder = base_path or default_base_path(chain_id)
        keep_chain(folder)
        yield folder
        return
    with temporary_chain(chain_id) as folder:
        yield folder


def print_report(report: BlockReport) -> None:
    """Print the status line of a block."""
    content = f"{report.extrinsics} extrinsic{'' if report.extrinsics == 1 else 's'}" if report.extrinsics else "empty"
    failed = f", {report.failed} failed" if report.failed else ""
    waiting = f", {report.pool} in the pool" if report.pool else ""
    milliseconds = round(report.seconds * 1000)
    say(f"#{report.number:<6} 0x{report.hash.hex()[:8]}  {content}{failed}{waiting}  ({milliseconds} ms)")


def print_welcome(node: Node, base_path: Path) -> None:
    """Print the startup summary: RPC URL, data directory, runtime version and accounts."""
    say((Styled(node.chain_name, "bold"), f"  solvent {node.version}, genesis 0x{node.ledger.genesis_hash.hex()}"))
    say(f"RPC      {http_url(node.config.rpc_host, node.rpc_port)}")
    say(f"Data     {base_path}")
    say(f"Runtime  {describe_rules(node.ledger)}")
    if node.ledger.head_number:
        say(f"Resumes  at block {node.ledger.head_number}")
    else:
        say(f"Accounts {format_amount(DEVELOPMENT_BALANCE)} each, with publicly known keys:")
        for name in DEVELOPMENT_ACCOUNTS:
            say(f"         //{name:<14} {to_ss58(development_signer(name).public)}")
    say("Ctrl-C stops the node.", "")


SECTIONS = {
    "Chain": ("--tmp", "--base-path", "--chain", "--block-time"),
    "Workers": ("--workers", "--threads"),
    **SERVING_SECTIONS,
}


@click.command(name="dev", cls=Service, sections=SECTIONS)
@click.option(
    "--base-path",
    type=UserPath(file_okay=False),
    help="Use this data directory. Default: ~/.local/share/solvent/<chain id>.",
)
@click.option("--tmp", "temporary", is_flag=True, help="Use a temporary data directory, removed on exit.")
@click.option(
    "--chain",
    default="dev",
    help="Run a genesis file of the dev preset, as solvent build-spec prints it, or a named development chain. "
    "Default: dev.",
)
@serving_options
@click.option("--workers", is_flag=True, help="Also run a solver, a verifier and a whistleblower.")
@click.option(
    "--threads",
    type=click.IntRange(1, MAX_THREADS),
    help="With --workers: let each worker use this many CPU cores per job. Default: all that this process may use.",
)
@click.option("--quiet", is_flag=True, help="Do not print a line per block. Implied by --workers.")
@option_with_default(
    "--block-time",
    BLOCK_SECONDS,
    click.FloatRange(0.05, 60),
    "Make an empty block after this many idle seconds. A lower value shortens waits, and workers' deadlines.",
)
def command(
    base_path: Path | None, temporary: bool, chain: str, workers: bool, quiet: bool, serving: Serving, **options: Any
) -> None:
    """Run a single-node development chain.

    The node makes a block when a transaction arrives, and otherwise every second (--block-time). Some blocks that
    tasks wait for come sooner, and others later while its --workers need the time. Blocks are final immediately.
    The chain is not secure: its keys are publicly known.

    \b
    solvent dev --tmp --workers              run a temporary chain that can train models
    solvent dev --base-path DIR              keep the chain; the same command resumes it
    solvent purge-chain --base-path DIR      start over

    Without --base-path the chain dev is kept in $XDG_DATA_HOME/solvent/dev (~/.local/share/solvent/dev).
    """
    if options["threads"] and not workers:
        raise click.UsageError("--threads is for the workers: add --workers")
    threads = (options["threads"] or min(count_cores(), MAX_THREADS)) if workers else 0
    run_development(load_chain(chain), base_path, temporary, quiet, serving, options["block_time"], threads)


def start_workers(
    children: ChildProcesses,
    folder: Path,
    url: str,
    log_format: str,
    threads: int,
    offers: Mapping[str, Sequence[str]] | None = None,
) -> None:
    """Start one worker of each role. They work one after another, so each may use all ``threads``.

    :param offers: further options, by role.
    """
    shared = ["--threads", str(threads), "--log-format", log_format]
    for role in WORKERS:
        offer = offers[role] if offers else ()
        children.start(role, *worker_arguments(folder, role, url), *shared, *offer)


def run_development(
    genesis: dict[str, Any],
    base_path: Path | None,
    temporary: bool,
    quiet: bool,
    serving: Serving,
    block_time: float = BLOCK_SECONDS,
    threads: int = 0,
) -> None:
    """Run the one node of a development chain until it is told to stop, and workers if they get ``threads``."""
    require_node(has_peers=False)
    if workers := threads > 0:
        require_workers()
    if serving.faucet is None and genesis.get("preset") == "dev":
        serving = replace(serving, faucet=DEVELOPMENT_SECRETS["faucet"])
    configure_logging(serving.log_format)
    with base_path_of(base_path, temporary, str(genesis["id"])) as folder, ChildProcesses(None) as children:
        try:
            require_development_genesis(genesis)
            validate_startable(genesis)
            config = replace(serving.configure(folder, genesis, index=True), seal_seconds=block_time)
            on_block = (lambda report: None) if quiet or workers else print_report
            own_workers = [DevWorker(role, folder, children) for role in WORKERS] if workers else []
            node = Node(config, on_block, watch_workers(folder) if workers else None, own_workers)

            def start() -> None:
                forget_network(local_url(serving.rpc_interface, node.rpc_port))
                print_welcome(node, folder)
                node.seal_first_block()
                if workers:
                    url = local_url(serving.rpc_interface, node.rpc_port)
                    offers = {worker.role: worker.choose_offer(node.ledger.state()) for worker in own_workers}
                    start_workers(children, folder, url, serving.log_format, threads, offers)

            run_node(node, start, children.stop_all)
        except (SolventError, OSError) as error:
            fail(str(error))
    say("Stopped; all finalized blocks are on disk." if not temporary else "Stopped.")

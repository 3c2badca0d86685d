"""The ``solvent`` command: finds the families of subcommands in their files and imports one only when it is used."""

from __future__ import annotations

import importlib
import importlib.util
import io
import os
import sys
from difflib import get_close_matches

import click
from click.shell_completion import CompletionItem

from solvent.cli.interrupts import interrupted_at_once
from solvent.cli.paths import KEYSTORE_VARIABLE
from solvent.node import VERSION
from solvent.runtime.errors import SolventError
from solvent.runtime.releases import DRAFT_VARIABLE

FAMILIES = {
    "dev": ("node.dev", "Run a development chain: one node, blocks at once."),
    "node": ("node.main", "Run one node of a network with several validators."),
    "testnet": ("node.testnet", "Make a network of one's own, and run it on this machine."),
    "demo": ("demo.main", "The whole story on this machine: train, prove, cheat, get caught."),
    "examples": ("examples", "Copy the files that the guides use to a folder."),
    "validator": ("client.validator", "Stake, announce a session key, stand for election."),
    "task": ("task.main", "Estimate, submit and follow training tasks."),
    "worker": ("worker.main", "Earn by training, checking, or checking the checkers."),
    "group": ("client.group", "Lists of workers that people trust with their data."),
    "tx": ("client.tx", "Sign and send transactions."),
    "gov": ("client.gov", "Decide together: propose, vote, elect the council, ask the treasury."),
    "query": ("client.query", "Read the chain."),
    "rpc": ("client.rpc", "Call any method of a node by hand."),
    "index": ("chain.index", "The index behind the explorer: build it again."),
    "key": ("client.key", "Make and keep keys."),
    "build-spec": ("chain.build_spec", "Print the genesis file of a network."),
    "export-blocks": ("chain.export_blocks", "Write blocks of a chain to a file."),
    "import-blocks": ("chain.import_blocks", "Take blocks from a file, checking everything."),
    "check-block": ("chain.check_block", "Execute stored blocks again, and compare."),
    "upgrade": ("chain.upgrade", "Which rules a chain runs, and what the next ones would change."),
    "revert": ("chain.revert", "Take blocks back that are not final."),
    "purge-chain": ("chain.purge_chain", "Delete a node's blocks and state; keys stay."),
    "simulate": ("simulate", "Networks in virtual time, with crashes, partitions and liars."),
    "bench": ("bench", "Measure speed, costs, equal bits, and whether honesty pays."),
}
"""Family -> (the module in ``cli`` that holds it as ``command``, its line in the list)."""


COMPLETION = """Completion, in ~/.bashrc: eval "$(_SOLVENT_COMPLETE=bash_source solvent)"; in zsh and fish, zsh_source
and fish_source."""


click.IntRange.name, click.FloatRange.name = "integer", "number"
"""In click's messages no value would be a valid *integer range*."""


def module_of(family: str) -> str:
    return f"solvent.cli.{FAMILIES[family][0]}"


class Families(click.Group):
    """Subcommands by family, imported on first use."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return [name for name in FAMILIES if importlib.util.find_spec(module_of(name)) is not None]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in self.list_commands(ctx):
            return None
        with interrupted_at_once():
            command = importlib.import_module(module_of(cmd_name)).command
        assert isinstance(command, click.Command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """As click does, which would look for a command that was meant among those that are imported."""
        known = self.list_commands(ctx)
        if args[0] not in known and not args[0].startswith("-") and not ctx.resilient_parsing:
            meant = get_close_matches(args[0], known, 1)
            ctx.fail(f"No such command {args[0]!r}." + (f" Did you mean {meant[0]!r}?" if meant else ""))
        return super().resolve_command(ctx, args)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """What a shell offers; without importing every family, as click would for its help."""
        names = [name for name in self.list_commands(ctx) if name.startswith(incomplete)]
        families = [CompletionItem(name, help=FAMILIES[name][1]) for name in names]
        return [*families, *click.Command.shell_complete(self, ctx, incomplete)]

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl([(name, FAMILIES[name][1]) for name in self.list_commands(ctx)])


@click.group(cls=Families, epilog=COMPLETION)
@click.version_option(VERSION, prog_name="solvent")
@click.option(
    "--keystore",
    type=click.Path(file_okay=False),
    envvar=KEYSTORE_VARIABLE,
    show_envvar=True,
    help="Folder of the keys that addresses stand for, for every command. Default: ~/.local/share/solvent/keystore.",
)
@click.option(
    "--draft-runtime",
    is_flag=True,
    envvar=DRAFT_VARIABLE,
    show_envvar=True,
    help="For developers: let new chains run this build's unsealed runtime. No other build can open them.",
)
def solvent(keystore: str | None, draft_runtime: bool) -> None:
    """Solvent: trustless deep-learning training on a chain that decides quarrels down to one scalar operation."""
    if keystore:
        os.environ[KEYSTORE_VARIABLE] = keystore  # for the processes that a command starts, too
    if draft_runtime:
        os.environ[DRAFT_VARIABLE] = "1"


ML_LIBRARIES = {"torch", "numpy", "safetensors", "cffi", "_cffi_backend"}
"""What ``pip install .`` leaves out and ``pip install '.[ml]'`` brings."""
ML_ADVICE = (
    "needs the machine-learning part of Solvent: run `pip install '.[ml]'` in a clone of it, or install its wheel "
    "or URL again with the extra [ml]. Without it, solvent dev, node, testnet, tx, query and key work."
)
ADVICE = {
    **dict.fromkeys(ML_LIBRARIES, ML_ADVICE),
    **dict.fromkeys(("pytest", "tests", "matplotlib"), "runs only in a clone of Solvent, after `./run install`."),
}
"""Missing module -> what a command that imports it needs."""


def run() -> None:
    """Run the command line; errors that Solvent defines end in one line and exit code 1."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="replace")  # a terminal without Unicode gets question marks, not a traceback
    try:
        solvent(prog_name="solvent")
    except SolventError as error:
        click.echo(f"Error: {error}", err=True)
        sys.exit(1)
    except ModuleNotFoundError as error:
        advice = ADVICE.get((error.name or "").partition(".")[0])
        if advice is None:
            raise
        click.echo(f"Error: this command {advice} (There is no {error.name} here.)", err=True)
        sys.exit(1)

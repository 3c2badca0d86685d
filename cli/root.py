"""The root ``solvent`` command group, which imports each subcommand only when it is used."""

from __future__ import annotations

import importlib
import importlib.util
import io
import os
import sys
from difflib import get_close_matches
from pathlib import Path
from typing import TYPE_CHECKING

import click
from click.shell_completion import CompletionItem

from solvent.cli.commands import Group
from solvent.cli.interrupts import exit_interrupted, interrupted_at_once
from solvent.cli.node_packages import NODE_MODULES, explain_missing
from solvent.cli.paths import KEYSTORE_VARIABLE, UserPath
from solvent.connection.observing import observe_first_answer
from solvent.node import VERSION
from solvent.runtime.errors import SolventError
from solvent.runtime.releases import DRAFT_VARIABLE
from solvent.text.terminal import printable_message

if TYPE_CHECKING:
    from solvent.connection.endpoint import Endpoint

COMMANDS = {
    "dev": ("node.dev", "Run a single-node development chain."),
    "node": ("node.main", "Run a full node or a validator."),
    "testnet": ("node.testnet", "Create a test network, and run it on this machine."),
    "invite": ("client.invite", "Print the URL with which others join a network."),
    "faucet": ("client.faucet", "Get tokens on a test network."),
    "setup": ("client.setup", "Set up the account of a submitter, worker or validator."),
    "demo": ("demo.main", "Train on a local chain, then catch a cheating solver."),
    "examples": ("examples", "Copy the files that the guides use to a folder."),
    "validator": ("client.validator", "Manage a validator's stake, session keys and candidacy."),
    "task": ("task.main", "Train and evaluate models, and fetch the results."),
    "verify": ("verify", "Verify a trained model's certificate, offline."),
    "diff": ("diff", "Say why two certified models differ."),
    "cache": ("cache", "List and prune cached weights and downloads."),
    "worker": ("worker.main", "Run a solver, verifier or whistleblower."),
    "group": ("client.group", "Manage worker allowlists for private tasks."),
    "proxy": ("client.proxy", "Manage proxy keys, which sign for an account up to a cap."),
    "tx": ("client.tx", "Sign and send transactions."),
    "gov": ("client.gov", "Take part in referenda, the council and the treasury."),
    "query": ("client.query", "Read balances, blocks, events and storage."),
    "rpc": ("client.rpc", "Call a node's JSON-RPC methods."),
    "index": ("chain.index", "Rebuild the block explorer's index."),
    "key": ("client.key", "Generate, inspect and store keys."),
    "build-spec": ("chain.build_spec", "Print the genesis file of a network."),
    "export-blocks": ("chain.export_blocks", "Export blocks to a file."),
    "import-blocks": ("chain.import_blocks", "Verify and import blocks from a file."),
    "check-block": ("chain.check_block", "Re-execute stored blocks and compare the results."),
    "upgrade": ("chain.upgrade", "Show the runtime version, or dry-run a runtime upgrade."),
    "revert": ("chain.revert", "Revert blocks that are not finalized."),
    "purge-chain": ("chain.purge_chain", "Delete a node's chain data, but not its keys."),
    "simulate": ("simulate", "Simulate networks with faults and Byzantine validators."),
    "bench": ("bench", "Benchmark speed, cost, determinism and incentives."),
}
"""Command name -> (the module in ``cli`` that holds it as ``command``, its line in ``--help``)."""

SECTIONS = {
    "Train": ("demo", "examples", "task", "verify", "diff", "faucet", "group", "cache"),
    "Work": ("setup", "worker", "proxy", "key"),
    "Operate": (
        *("node", "testnet", "invite", "validator", "gov", "upgrade", "build-spec"),
        *("export-blocks", "import-blocks", "check-block", "index", "revert", "purge-chain"),
    ),
    "Develop": ("dev", "query", "tx", "rpc", "simulate", "bench"),
}

GUESSES = {
    **{name: f"task {name}" for name in ("train", "evaluate", "submit", "estimate", "compile", "sweep", "run")},
    **{name: f"task {name}" for name in ("list", "watch", "result", "resume", "cancel", "losses", "lineage")},
    **{name: f"query {name}" for name in ("balance", "account", "block", "events", "history", "workers", "validators")},
    **{name: f"worker {name}" for name in ("solver", "verifier", "whistleblower", "earnings")},
    **{name: f"gov {name}" for name in ("vote", "propose", "council", "treasury")},
    "eval": "task evaluate",
    "transfer": "tx transfer",
    "send": "tx transfer",
    "replay": "verify --replay",
    "help": "--help",
    "version": "--version",
}
"""What users type as a command -> what does it. Searching the groups instead would import every one of them."""

COMPLETION = """For shell completion, add eval "$(_SOLVENT_COMPLETE=bash_source solvent)" to ~/.bashrc. For zsh and
fish, use zsh_source and fish_source."""


click.IntRange.name, click.FloatRange.name = "integer", "number"
"""Otherwise click reports a bad value as "not a valid integer range"."""


def module_of(family: str) -> str:
    return f"solvent.cli.{COMMANDS[family][0]}"


def summarize_subcommands(command: click.Command) -> None:
    """List subcommands by the whole first sentence of their help, which click would cut off at the line's end."""
    if not isinstance(command, click.Group):
        return
    for child in command.commands.values():
        child.short_help = child.short_help or child.get_short_help_str(limit=sys.maxsize)
        summarize_subcommands(child)


def suggest_command(typed: str, known: list[str]) -> str:
    """Return a question that names the command which was probably meant, or "" if none is similar."""
    matches = get_close_matches(typed, [*known, *GUESSES], 1)
    if not matches:
        return ""
    (match,) = matches
    meant = match if match in known else f"solvent {GUESSES[match]}"
    return f"Did you mean {meant!r}?"


def is_interruption(error: BaseException) -> bool:
    """Return whether Ctrl-C caused an error. Trio wraps it in a group, and a prompt of click raises `Abort` for it."""
    if isinstance(error, BaseExceptionGroup):
        return all(is_interruption(member) for member in error.exceptions)
    cause = error.__context__ if isinstance(error, click.Abort) else error
    return isinstance(cause, KeyboardInterrupt)


class LazyGroup(Group):
    """Subcommands by family, imported on first use."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return [name for name in COMMANDS if importlib.util.find_spec(module_of(name)) is not None]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in self.list_commands(ctx):
            return None
        with interrupted_at_once():
            command = importlib.import_module(module_of(cmd_name)).command
        assert isinstance(command, click.Command)
        summarize_subcommands(command)
        return command

    def invoke(self, ctx: click.Context) -> object:
        try:
            return super().invoke(ctx)
        except click.ClickException as error:
            # Click prints these itself. A group without arguments raises its help as an error.
            if not isinstance(error, click.exceptions.NoArgsIsHelpError):
                error.message = printable_message(error.message)  # type: ignore[misc]
            raise
        except BaseException as error:
            if is_interruption(error):  # click would exit with 1, as after an error
                exit_interrupted()
            raise

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve a subcommand, suggesting a close match. Click would search only those already imported."""
        known = self.list_commands(ctx)
        if args[0] not in known and not args[0].startswith("-") and not ctx.resilient_parsing:
            ctx.fail(f"No such command {args[0]!r}. {suggest_command(args[0], known)}".rstrip())
        return super().resolve_command(ctx, args)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete a subcommand's name without importing every subcommand, as click would."""
        names = [name for name in self.list_commands(ctx) if name.startswith(incomplete)]
        families = [CompletionItem(name, help=COMMANDS[name][1]) for name in names]
        return [*families, *click.Command.shell_complete(self, ctx, incomplete)]

    def summarize(self, name: str) -> str:
        return COMMANDS[name][1]


@click.group(
    cls=LazyGroup, sections=SECTIONS, epilog=COMPLETION, context_settings={"help_option_names": ["--help", "-h"]}
)
@click.version_option(VERSION, prog_name="solvent")
@click.option(
    "--keystore",
    type=UserPath(file_okay=False),
    envvar=KEYSTORE_VARIABLE,
    show_envvar=True,
    help="Look up keys given by address in this folder. Default: ~/.local/share/solvent/keystore.",
)
@click.option(
    "--draft-runtime",
    is_flag=True,
    envvar=DRAFT_VARIABLE,
    show_envvar=True,
    help="Run new chains on this build's unreleased runtime (for developers). No other build can open them.",
)
def solvent(keystore: Path | None, draft_runtime: bool) -> None:
    """Solvent: train deep-learning models so that others can check the training, locally or on a blockchain.

    Start with `solvent demo`, and see `solvent COMMAND --help` for each command. Amounts are in SOLV, the token,
    unless an option says otherwise.
    """
    if keystore:
        os.environ[KEYSTORE_VARIABLE] = str(keystore)  # for the processes that a command starts, too
    if draft_runtime:
        os.environ[DRAFT_VARIABLE] = "1"
    click.get_current_context().with_resource(observe_first_answer(_check_node))


def _check_node(node: Endpoint) -> None:
    """Warn if the node of a client command is behind. Services, which have a log, report that there."""
    from solvent.cli.node_warnings import warn_if_behind

    options = {option.name for option in click.get_current_context().command.params}
    if "url" in options and "log_format" not in options:
        warn_if_behind(node)


ML_LIBRARIES = {"torch", "numpy", "safetensors", "cffi", "_cffi_backend"}
"""What ``pip install .`` leaves out and ``pip install '.[ml]'`` brings."""
ML_ADVICE = (
    "needs Solvent's ML dependencies: run `pip install '.[ml]'` in a clone, or reinstall the wheel or URL with the "
    "extra [ml]."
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
        sys.exit(printable_message(f"Error: {error}"))
    except ModuleNotFoundError as error:
        module = (error.name or "").partition(".")[0]
        if module in NODE_MODULES:
            sys.exit(f"Error: {explain_missing(module)}")
        advice = ADVICE.get(module)
        if advice is None:
            raise
        sys.exit(f"Error: this command {advice} (Missing module: {error.name}.)")

"""Every command that signs takes ``--from``, and every command that pays for tasks takes ``--budget``."""

from __future__ import annotations

import click

from tests.cli.tree import get_options, walk

SIGN_NOTHING = {
    "": "build-spec check-block diff examples export-blocks faucet import-blocks invite purge-chain revert upgrade "
    "verify",
    "gov": "account council parameters show status treasury",
    "group": "show",
    "proxy": "list",
    "setup": "account",
    "task": "compile disputes estimate lineage list losses run tolerance",
    "validator": "earnings export-signing-history import-signing-history status",
    "worker": "earnings finish status",
}
"""Group -> its commands that sign no transaction."""
GROUPS_THAT_SIGN_NOTHING = {"cache", "index", "key", "query", "rpc"}
RUN_CHAINS = {"bench", "demo", "dev", "node", "simulate", "testnet"}
"""These sign with keys that they create, or with one for each role, such as a node's --holder and --faucet."""
BUY_NO_TASK = {"cancel", "keys", "result", "verify", "watch"}
"""The task commands that sign, but submit no task."""


def list_signing() -> dict[str, click.Command]:
    """Return the commands that are not known to do without a signer. A new command is among them."""
    signing = {}
    for path, command in walk():
        group, _, name = path.rpartition(" ")
        is_exempt = path.split()[0] in GROUPS_THAT_SIGN_NOTHING | RUN_CHAINS
        if not is_exempt and not isinstance(command, click.Group) and name not in SIGN_NOTHING.get(group, "").split():
            signing[path] = command
    return signing


def test_every_command_that_signs_takes_from() -> None:
    taking = set()
    for path, command in walk():
        option = get_options(command).get("--from")
        if option is not None and option.name == "suri":
            taking.add(path)
    assert "worker solver" in taking
    assert taking == list_signing().keys(), "add signer_option(), or list the command in SIGN_NOTHING"


def test_every_command_that_pays_for_tasks_takes_a_budget() -> None:
    task_commands = {path for path in list_signing() if path.startswith("task ")}
    paying = task_commands - {f"task {name}" for name in BUY_NO_TASK}
    assert "task sweep" in paying
    assert {path for path, command in walk() if "--budget" in get_options(command)} == paying


def test_export_blocks_still_takes_a_height_as_from() -> None:
    command = dict(walk())["export-blocks"]
    assert command.make_context("export-blocks", ["blocks.bin", "--from", "7"]).params["first"] == 7

"""Tasks for chosen workers: the option that names them, and the keys of such a task."""

from __future__ import annotations

from typing import Any

import click
from rich.markup import escape

from solvent.cli.options import NODE_URL
from solvent.cli.output import ACCOUNT, say
from solvent.cli.suri import SURI_HELP, read_secret
from solvent.cli.task.options import TASK_ARGUMENT, in_options
from solvent.client import Client
from solvent.ml.submitter.private import (
    Chosen,
    change_keys,
    describe_readers,
    find_chosen,
    find_lacking,
    keys_folder,
    restore_keys,
    stays_at_home,
)
from solvent.ml.submitter.run import Run
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets.groups import is_name


class ReaderType(click.ParamType[str]):
    """An account, or the name of a group."""

    name = "worker"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        return str(value) if is_name(str(value)) else to_ss58(ACCOUNT.convert(value, param, ctx))


for_option = click.option(
    "--for",
    "readers",
    multiple=True,
    type=ReaderType(),
    metavar="WORKER",
    help="Only this worker and you can read the data and the model; its address, repeatable, or the name of a group.",
)


def tell_readers(run: Run) -> Chosen | None:
    """Say who will be able to read what, and what is missing if that are chosen workers; returns these."""
    client, request, given = run.client, run.request, run.builder.bundle
    chosen = find_chosen(client, request.readers, run.journal.account)
    if lacking := find_lacking(client, chosen, request.verifiers):
        say(lacking)
    if stays_at_home(given):
        say(escape(given.comparison_note))
    say(describe_readers(chosen, stays_at_home(given)))
    return chosen


@click.command(name="keys")
@TASK_ARGUMENT
@click.option(
    "--suri", required=True, help=f"Secret of the submitter, or of a worker that the task is for, {SURI_HELP}."
)
@click.option(
    "--without",
    multiple=True,
    type=ACCOUNT,
    metavar="WORKER",
    help="Let this worker read nothing that is stored from now on; repeatable.",
)
@NODE_URL
def keys_command(name: bytes, suri: str, without: tuple[bytes, ...], url: str) -> None:
    """Get the keys of TASK, which is for chosen workers, back from the chain, or change them."""
    seed = read_secret(suri)
    with Client(url) as client, in_options():
        if without:
            left = change_keys(client, seed, name, without)
            say(f"The task has another key; {left} workers can read what is stored from now on.")
        else:
            restore_keys(client, seed, name)
    say(f"Its keys are in {escape(str(keys_folder() / name.hex()))}")

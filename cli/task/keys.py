"""``solvent task keys``: restore or rotate the keys of a private task."""

from __future__ import annotations

import click
from click import option

from solvent.cli.commands import Command
from solvent.cli.options import NODE_URL
from solvent.cli.output import ACCOUNT, say
from solvent.cli.suri import read_secret, signer_option
from solvent.cli.task.options import TASK_ARGUMENT, in_options
from solvent.client import Client
from solvent.ml.submitter.tasks.key_rotation import change_keys, rescue_task
from solvent.ml.submitter.tasks.private_tasks import keys_folder, restore_keys


@click.command(name="keys", cls=Command)
@TASK_ARGUMENT
@signer_option("Sign with the task's submitter, or an allowlisted worker.")
@option(
    "--without", multiple=True, type=ACCOUNT, metavar="WORKER", help="Rotate the key to exclude WORKER; repeatable."
)
@NODE_URL
def keys_command(name: bytes, suri: str, without: tuple[bytes, ...], url: str) -> None:
    """Restore the keys of the private task TASK from the chain, or rotate them.

    If your open task has the untagged key of an older release, this also rotates that, for one transaction fee.
    """
    secret_key = read_secret(suri)
    with Client(url) as client, in_options():
        if without:
            reader_count = change_keys(client, secret_key, name, without)
            say(f"Rotated the key; {reader_count} workers can read new checkpoints.")
        else:
            restore_keys(client, secret_key, name)
            rescue_task(client, secret_key, name)
    say(f"Its keys are in {keys_folder() / name.hex()}")

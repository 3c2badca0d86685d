"""``solvent task cancel``: withdraw a task before its training starts."""

from __future__ import annotations

import click

from solvent.cli.commands import Command
from solvent.cli.output import print_json, say, show_amount
from solvent.cli.suri import read_secret, signer_option
from solvent.cli.task.options import task_command
from solvent.cli.task.report import task_document
from solvent.client import Client
from solvent.ml.submitter.engine.submission import cancel_task
from solvent.ml.submitter.tasks.snapshots import take_snapshot


@click.command(cls=Command)
@task_command
@signer_option("Sign with the task's submitter.")
def cancel(name: bytes, suri: str, url: str, as_json: bool) -> None:
    """Cancel TASK before training starts.

    The escrow is refunded, minus the listing fee and, if a solver is assigned, its compensation.
    """
    with Client(url) as client:
        take_snapshot(client, name)  # report an unknown task before asking for a password
        refund = cancel_task(client, read_secret(suri), name)
        if as_json:
            print_json({**task_document(name, take_snapshot(client, name).task), "refund": str(refund)})
        else:
            say(f"Cancelled; {show_amount(refund)} refunded.")

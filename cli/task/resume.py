"""``solvent task resume``: continue an interrupted run."""

from __future__ import annotations

from pathlib import Path

import click
from click import option
from click.core import ParameterSource

from solvent.cli.commands import Command
from solvent.cli.options import NODE_URL
from solvent.cli.output import AMOUNT
from solvent.cli.suri import read_secret, signer_option
from solvent.cli.task.options import JSON, OUTPUT_FILE, in_options
from solvent.cli.task.run_steps import follow_run, require_writable, show_resumed
from solvent.ml.submitter.request import to_solv
from solvent.ml.submitter.run import Run


@click.command(cls=Command)
@click.argument("name")
@signer_option("Pay from the run's account. Default on a development chain: //Submitter.", required=False)
@option("--budget", type=AMOUNT, help="Change the run's budget, in SOLV. It includes fees and past payments.")
@option("--out", type=OUTPUT_FILE, help="Write the model to this file. Default: the one that the run started with.")
@NODE_URL
@JSON
@in_options()
def resume(name: str, suri: str | None, budget: int | None, out: Path | None, url: str, as_json: bool) -> None:
    """Resume the run NAME and write its model. By default it uses the node at which it started.

    Nothing is paid twice. A task that has failed, expired or was cancelled is submitted again.
    """
    is_default_url = click.get_current_context().get_parameter_source("url") is ParameterSource.DEFAULT
    secret_key = read_secret(suri) if suri else None
    run = Run.open(name, secret_key, None if is_default_url else url)
    if out is None:
        out = Path(run.journal.extras.get("out", "model.safetensors"))
    require_writable(out)
    with run.client:
        if budget is not None:
            run.set_budget(to_solv(budget))
        run.retry()
        show_resumed(run, as_json)
        follow_run(run, out, as_json, suri)

"""``solvent task sweep``: search hyperparameters by successive halving."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click
from click import option

from solvent.cli.commands import Command
from solvent.cli.suri import read_secret
from solvent.cli.task import options as shared
from solvent.cli.task.options import SECTIONS, take_request
from solvent.cli.task.run_steps import follow_run, require_writable, start_run
from solvent.client import Client
from solvent.ml.submitter.launch.cost_cap import create_within_budget
from solvent.ml.submitter.run import Run
from solvent.ml.workloads.sweep import Sweep


@click.command(cls=Command, sections=SECTIONS)
@option(
    "--set",
    "choices",
    multiple=True,
    required=True,
    metavar="NAME=VALUE,VALUE",
    help="Values of an optimizer option (lr=0.001,0.003) or a constant (BATCH_SIZE=32,64); repeat it for a grid.",
)
@shared.task_options
@shared.paying_options
@shared.ACCEPT
@shared.model_option(help="Write the best model to this file, and a plot of all losses next to it as .svg.")
def sweep(file: Path | str, choices: Sequence[str], url: str, as_json: bool, out: Path, **options: Any) -> None:
    """Search FILE's hyperparameters by successive halving.

    All variants train the first part of the schedule, the better half trains the next, and so on until one has
    finished it. A variant that is dropped costs only the parts that it trained.
    """
    require_writable(out)
    secret_key = read_secret(options["suri"])
    request = take_request(options, file)
    budget = options["budget"]
    with Client(url) as client:
        plan = Sweep.parse(choices)
        sizes = options["steps"], options["batch_size"]
        create = partial(Run.create, secret_key, client, file, plan, request, "", *sizes, accept=options["accept"])
        run = create_within_budget(client, request, plan, budget, create)
        start_run(run, out, as_json, budget, options["yes"])
        follow_run(run, out, as_json, options["suri"])

"""``solvent task train``: train in parts or data-parallel, with early stopping."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import click
from click import option

from solvent.cli.commands import Command
from solvent.cli.output import fail
from solvent.cli.suri import read_secret
from solvent.cli.task import options as shared
from solvent.cli.task.options import COUNT, SECTIONS, take, take_request
from solvent.cli.task.run_steps import follow_run, require_writable, show_resumed, start_run
from solvent.client import Client
from solvent.ml.submitter.launch.continued_parts import create_in_parts
from solvent.ml.submitter.launch.cost_cap import create_within_budget
from solvent.ml.submitter.plan import Parts, Rule, Single
from solvent.ml.submitter.run import Run


@click.command(cls=Command, sections=SECTIONS)
@option("--part", type=COUNT, help="Steps per part. Default: a fifth of the schedule.")
@option("--parallel", "shards", type=click.IntRange(2, 64), help="Train data-parallel, in this many shards.")
@option(
    "--rounds",
    type=COUNT,
    help="Merge the shards this many times. Default: 40 with momentum, else 5, but at most once in 10 steps.",
)
@option(
    "--merge",
    "merging",
    type=click.Choice(["mean", "momentum"]),
    help="Merge shards by their mean, or with outer momentum after a warm-up on one solver. Default: momentum for "
    "Adam-like optimizers and at most 8 epochs, else the mean.",
)
@option("--stop-at", "accuracy", type=click.FloatRange(0, 1), help="Stop at this test accuracy, such as 0.97.")
@option("--stop-below", "loss", type=click.FloatRange(0, min_open=True), help="Stop below this loss on the test set.")
@shared.task_options
@shared.paying_options
@shared.ACCEPT
@shared.model_option(help="Write the model to this file after every part.")
@shared.threads_option(help="Threads for scoring the model.")
def train(file: Path | str, url: str, as_json: bool, out: Path, threads: int, **options: Any) -> None:
    """Train FILE in parts or data-parallel, with early stopping.

    Each part is a task that continues the previous one, and is paid when it settles. The total is shown first, and
    --budget caps it; only one part's fee is in escrow at a time. Without --stop-at or --stop-below, the whole
    schedule is trained. After an interruption, use `solvent task resume`.
    """
    from solvent.ml.workloads.resuming import resume_shards
    from solvent.ml.workloads.shards import Shards

    require_writable(out)
    secret_key = read_secret(options["suri"])
    request = take_request(options, file)
    rule = take(Rule, options)
    part_steps = options["part"]
    budget = options["budget"]
    sizes = options["steps"], options["batch_size"]
    with Client(url) as client:
        run = resume_shards(secret_key, client, options, rule, request, budget)
        is_parallel = run is not None or bool(options["shards"])
        has_parallel_options = options["rounds"] or options["merging"]
        if (is_parallel and part_steps) or (not is_parallel and has_parallel_options):
            fail("--rounds and --merge need --parallel, and --part cannot be combined with it")

        if run is not None:
            show_resumed(run, as_json)
        elif is_parallel:
            shards = Shards(options["shards"], options["rounds"], options["merging"], rule)
            create = partial(
                Run.create, secret_key, client, file, shards, request, "", *sizes, accept=options["accept"]
            )
            run = create_within_budget(client, request, Single(), budget, create)  # one shard's price is a lower bound
            start_run(run, out, as_json, budget, options["yes"])
        else:
            plan = Parts(part_steps, rule)
            create = partial(create_in_parts, secret_key, client, file, plan, request, *sizes, options["accept"])
            run = create_within_budget(client, request, plan, budget, create)
            start_run(run, out, as_json, budget, options["yes"])
        run.threads = threads
        follow_run(run, out, as_json, options["suri"])

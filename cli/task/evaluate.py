"""``solvent task evaluate``: score a model on the network."""

from __future__ import annotations

import math
import sys
from contextlib import nullcontext, redirect_stdout
from functools import partial
from pathlib import Path
from typing import Any

import click
from click import option

from solvent.cli.commands import Command
from solvent.cli.options import NODE_URL
from solvent.cli.output import fail, format_amount, print_json
from solvent.cli.paths import UserPath
from solvent.cli.prompts import confirm
from solvent.cli.suri import read_secret
from solvent.cli.task.options import (
    ACCEPT,
    BUDGET,
    COUNT,
    JSON,
    PAYER,
    SECTIONS,
    YES,
    ExistingPath,
    TaskType,
    declared_options,
    in_options,
    take,
)
from solvent.client import Client
from solvent.ml.api.backends import UNPAID
from solvent.ml.backend.acceptance import read_accept
from solvent.ml.submitter import Request, Start
from solvent.text.terminal import print_line

TERMS = (
    "checkpoint_interval",
    "audits",
    "verifiers",
    "value",
    "price_limit",
    "challenge_blocks",
    "min_speed",
    "readers",
    "public",
)


@click.command(cls=Command, sections=SECTIONS)
@click.argument("file", type=ExistingPath(dir_okay=False))
@option(
    "--weights",
    type=TaskType(for_weights=True),
    help="Evaluate this settled task's weights. Default: those that FILE builds.",
)
@option("--data", type=UserPath(exists=True), help="Evaluate these rows instead of FILE's test set.")
@option("--certify", metavar="DIR", type=UserPath(), help="Add the score to this certified folder, or write a new one.")
@option("--include-data", is_flag=True, help="Publish the scored rows in DIR, and in a new DIR the training's inputs.")
@option("--dataset", help="What the model card calls the data.")
@option("--name", "called", help="Local name of the run, or the id of the task to take if the command asks for one.")
@option("--batch-size", type=COUNT, help="Rows per step; it changes no result. Default: EVALUATION_BATCH, or up to 32.")
@option(
    "--assurance",
    type=click.Choice(["sampled", "full"]),
    default="full",
    show_default=True,
    help="full: verifiers replay every segment. sampled: only a random sample of them.",
)
@declared_options(TERMS)
@ACCEPT
@PAYER
@BUDGET
@YES
@NODE_URL
@JSON
@in_options()
def evaluate(file: Path, url: str, as_json: bool, **options: Any) -> None:
    """Score the model that FILE builds on every row of its test set, and print the metrics.

    FILE is a training's task file, or one whose build() returns only the model. The same command again resumes an
    interrupted evaluation, and pays nothing again. With --json, the output also has each row's results.
    """
    from solvent.ml.capture.evaluation.task_files import read_evaluation_file
    from solvent.ml.submitter.evaluate_call.evaluator import NetworkEvaluator, with_requested_weights
    from solvent.ml.submitter.evaluate_call.runs import Payment
    from solvent.ml.train.evaluation import open_folder, require_intended, run_evaluations

    def confirm_price(limit: int) -> None:
        if as_json or options["yes"]:
            return
        if not confirm(f"Spend up to {format_amount(limit)}?", "--yes submits without asking"):
            fail("nothing was submitted")

    secret_key = read_secret(options["suri"])
    request = take(Request, options, start=Start(fine_tunes=options["weights"]))
    folder = open_folder(options["certify"], options["dataset"], include_data=options["include_data"], unpaid=UNPAID)
    with Client(url) as client, redirect_stdout(sys.stderr) if as_json else nullcontext():
        built = read_evaluation_file(file)
        model = with_requested_weights(client, built.model, request)
        config = built.describe(model, options["data"], batch_size=options["batch_size"])
        payment = Payment(secret_key, client, options["budget"], confirm_price)
        accepted = read_accept(options["accept"])
        validate = partial(
            require_intended, config, built.trainer, accepted, lambda text: print_line(f"Warning: {text}.")
        )
        (evaluation,) = run_evaluations(
            NetworkEvaluator(payment, request, options["called"]), [config], folder, validate
        )
    if as_json:
        print_json(
            {
                "task": "0x" + evaluation.task.hex(),
                "scorer": evaluation.scorer,
                "metrics": {name: _as_json(value) for name, value in evaluation.metrics.items()},
                "data": "0x" + evaluation.data_root.hex(),
                "rows": {name: _as_json(column.tolist()) for name, column in evaluation.rows.items()},
                "cost": str(evaluation.cost),
            }
        )


def _as_json(value: Any) -> Any:
    """Return a number, or nested lists of them, with null for what is not finite."""
    if isinstance(value, list):
        return [_as_json(item) for item in value]
    return value if math.isfinite(value) else None

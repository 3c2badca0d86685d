"""``solvent task train``, ``sweep`` and ``resume``: they make a `Run`, ask before it pays, and show its events."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from solvent.cli.asking import confirm
from solvent.cli.options import NODE_URL
from solvent.cli.output import AMOUNT, fail, format_amount
from solvent.cli.suri import SURI_HELP, read_secret
from solvent.cli.task.options import JSON, OUTPUT_FILE, in_options, model_option, name_options, take, threads_option
from solvent.cli.task.plans import Curves, show_quote, show_result
from solvent.cli.task.readers import tell_readers
from solvent.cli.task.submission import paying_options, take_request, task_options
from solvent.client import Client
from solvent.ml.submitter.events import RoundFinished, RunFinished, TaskProgress, TaskReplaced
from solvent.ml.submitter.plan import Parts, Rule
from solvent.ml.submitter.progress import Display
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.submitter import create_in_parts, limit_of
from solvent.ml.submitter.waiting import Waiting, log
from solvent.ml.workloads.sweep import Sweep
from solvent.runtime.errors import SolventError


@click.command()
@click.option("--part", type=click.IntRange(1), help="Steps of each part. Default: a fifth of the schedule.")
@click.option(
    "--parallel", "shards", type=click.IntRange(2, 64), help="Let so many train side by side, each on its own samples."
)
@click.option(
    "--rounds", type=click.IntRange(1),
    help="How often what they have learned is merged, with --parallel. Default: 40 with momentum, else 5.",
)  # fmt: skip
@click.option(
    "--merge", "merging", type=click.Choice(["mean", "momentum"]),
    help="What a round of --parallel starts from: the mean of the models, or, after a start by one trainer, momentum "
    "beyond it. Default: momentum for Adam and its kin if each sample is seen 8 times at most, else the mean.",
)  # fmt: skip
@click.option(
    "--stop-at", "accuracy", type=click.FloatRange(0, 1), help="Stop at this accuracy on the test set, such as 0.97."
)
@click.option(
    "--stop-below",
    "loss",
    type=click.FloatRange(0, min_open=True),
    help="Stop when the loss on the test set, computed as in training, is below this: for models that are no "
    "classifiers, too.",
)
@task_options
@paying_options
@model_option(help="The model, rewritten after every part.")
@threads_option(help="For scoring the model.")
def train(file: Path | str, url: str, as_json: bool, out: Path, threads: int, **options: Any) -> None:
    """Have FILE trained in parts until the model is good enough, and pay for no more than that took.

    Each part is a task that continues the one before, and is paid when it settles. The fee of all parts is shown first,
    and --max-fee bounds it; only that of one part is held at a time. Without --stop-at and --stop-below the whole
    schedule is done. After an interruption, `solvent task resume` goes on.
    """
    from solvent.ml.workloads.released import Division, create_shards, resume_shards

    _require_writable(out)
    seed, request, rule = read_secret(options["suri"]), take_request(options, file), take(Rule, options)
    part, asked = options["part"], take(Division, options)
    with Client(url) as client:
        run = resume_shards(seed, client, asked, rule, request, options["max_fee"])
        if part if run or asked.shards else asked.rounds or asked.merging:
            fail("--rounds and --merge go with --parallel, and --part without it")
        if run is not None:
            _tell_resumed(run, as_json)
        elif asked.shards:
            run = _start(create_shards(seed, client, file, asked, rule, request), out, as_json, options)
        else:
            run = create_in_parts(seed, client, file, Parts(part, rule), request, asked.steps, asked.batch_size)
            _start(run, out, as_json, options)
        run.threads = threads
        _follow(run, out, as_json, options["suri"])


@click.command()
@click.option(
    "--set", "choices", multiple=True, required=True, metavar="NAME=VALUE,VALUE",
    help="Values to compare: of an option of the optimizer, as in lr=0.001,0.003, or of a constant of the file, as in "
    "BATCH_SIZE=32,64. Repeatable; every combination is tried.",
)  # fmt: skip
@task_options
@paying_options
@model_option(help="The best model. A picture of all losses lies beside it, as .svg.")
def sweep(file: Path | str, choices: Sequence[str], url: str, as_json: bool, out: Path, **options: Any) -> None:
    """Train FILE with several hyperparameter settings, and continue with the best.

    All variants do the first stretch of the schedule, the better half of them the next one, and so on; the last one
    left has done all of it. Every stretch is a task that continues the one before. What is given up costs no more than
    it has done.
    """
    _require_writable(out)
    seed, request = read_secret(options["suri"]), take_request(options, file)
    try:
        with Client(url) as client:
            plan = Sweep.parse(choices)
            run = Run.create(seed, client, file, plan, request, "", options["steps"], options["batch_size"])
            _follow(_start(run, out, as_json, options), out, as_json, options["suri"])
    except SolventError as error:  # exit code 1, as released, also for a wrong request
        fail(name_options(error))


@click.command()
@click.argument("name")
@click.option("--suri", help=f"Secret of the account that pays, {SURI_HELP}. On a development chain: //Submitter.")
@click.option("--budget", type=AMOUNT, help="Change the run's budget, which includes what has been paid.")
@click.option("--out", type=OUTPUT_FILE, help="The model. Default: as the run began.")
@NODE_URL
@JSON
@in_options()
def resume(name: str, suri: str | None, budget: int | None, out: Path | None, url: str, as_json: bool) -> None:
    """Go on with the run NAME, at the node where it began unless one is given, and write its model.

    Nothing is paid twice. A task that has failed, expired or was cancelled is submitted again.
    """
    is_given = click.get_current_context().get_parameter_source("url") is not ParameterSource.DEFAULT
    run = Run.open(name, read_secret(suri) if suri else None, url if is_given else None)
    _require_writable(out := out or Path(run.journal.extras.get("out", "model.safetensors")))
    with run.client:
        with run.editing() as journal:
            journal.limit = journal.limit if budget is None else budget
        run.retry()
        _tell_resumed(run, as_json)
        _follow(run, out, as_json, suri)


def _require_writable(out: Path) -> None:
    if not os.access(out.absolute().parent, os.W_OK):
        fail(f"the model cannot be written to {out}: there is no such folder, or it is not yours")


def _start(run: Run, out: Path, as_json: bool, options: dict[str, Any]) -> Run:
    """Show what a run costs at most, and start it if that is wanted."""
    limit, covers_fees = limit_of(run, options["max_fee"])
    if run.quote.rounds and not as_json:
        show_quote(run)
        question = f"Spend up to {format_amount(run.quote.total if covers_fees else run.quote.tasks)}?"
        if not options["yes"] and not confirm(question, "--yes begins without a question"):
            fail("nothing was submitted")
    run.start(limit, covers_fees, out=str(out.absolute()))
    return run


def _tell_resumed(run: Run, as_json: bool) -> None:
    if not as_json:
        paid, limit = format_amount(run.journal.paid), format_amount(run.journal.limit)
        click.echo(f"Resuming {run.name}: {paid} paid for tasks so far, of a budget of {limit}.")
        tell_readers(run)


def _follow(run: Run, out: Path, as_json: bool, suri: str | None) -> None:
    """Show a run's events, write its model after each round that has one, and report how it ended."""
    display, curves = Display(), Curves()
    with explaining_resume(run, suri):
        for event in run:
            if isinstance(event, TaskProgress):
                curves.add(event)
            if isinstance(event, RoundFinished) and not (best := event.round.ranking[0]).job.is_interim:
                run.trained(best).save(out)
            if as_json and isinstance(event, Waiting | TaskReplaced):
                log(event)
            elif not as_json and not isinstance(event, RunFinished):
                display(event)
        run.result().save(out)
        show_result(run, out, curves, as_json)


@contextmanager
def explaining_resume(run: Run, suri: str | None) -> Iterator[None]:
    """End the program if a run is interrupted or fails, and print the command that resumes it, without a secret."""
    is_public = suri and (
        suri.startswith("@") or (suri.startswith(("//", "5")) and " " not in suri and "///" not in suri)
    )
    secret = ["--suri", suri if is_public else "SECRET"] if suri else []
    advice = f"Resume with:\n  {shlex.join(['solvent', 'task', 'resume', run.name, *secret])}"
    try:
        yield
    except KeyboardInterrupt:
        click.echo(f"\nStopped. Tasks on chain are trained and paid all the same. {advice}", err=True)
        sys.exit(130)
    except (SolventError, OSError) as error:
        if not run.journal.entries:  # nothing was sent, so there is nothing to resume
            shutil.rmtree(run.folder)
            raise
        fail(f"{name_options(error)}\n{advice}")

"""``solvent task train``, ``sweep`` and ``resume``: create or open a `Run`, confirm its price, and show its events."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click
from click import option
from click.core import ParameterSource

from solvent.cli.options import NODE_URL
from solvent.cli.output import AMOUNT, fail, format_amount, say, show_amount
from solvent.cli.prompts import confirm
from solvent.cli.suri import SURI_HELP, read_secret
from solvent.cli.task import options as shared
from solvent.cli.task.options import COUNT, JSON, OUTPUT_FILE, in_options, name_options, take, take_request
from solvent.cli.task.plans import Curves, show_quote, show_readers, show_result
from solvent.cli.task.report import show_maximum
from solvent.client import Client
from solvent.ml.submitter.compat.submitter import create_in_parts
from solvent.ml.submitter.engine.cost_cap import Cap, describe_excess, quote_maximum
from solvent.ml.submitter.engine.retry import Waiting, log
from solvent.ml.submitter.events import Display, RoundFinished, RunFinished, TaskProgress, TaskReplaced
from solvent.ml.submitter.plan import Parts, Rule
from solvent.ml.submitter.run import Run
from solvent.ml.workloads.sweep import Sweep
from solvent.runtime.errors import SolventError


@click.command()
@option("--part", type=COUNT, help="Steps per part. Default: a fifth of the schedule.")
@option("--parallel", "shards", type=click.IntRange(2, 64), help="Train data-parallel, in this many shards.")
@option("--rounds", type=COUNT, help="Merge the shards this many times. Default: 40 with momentum, else 5.")
@option(
    "--merge", "merging", type=click.Choice(["mean", "momentum"]),
    help="Merge shards by their mean, or with outer momentum after a warm-up on one solver. Default: momentum for "
    "Adam-like optimizers and at most 8 epochs, else the mean.",
)  # fmt: skip
@option("--stop-at", "accuracy", type=click.FloatRange(0, 1), help="Stop at this test accuracy, such as 0.97.")
@option("--stop-below", "loss", type=click.FloatRange(0, min_open=True), help="Stop below this loss on the test set.")
@shared.task_options
@shared.paying_options
@shared.model_option(help="Write the model to this file after every part.")
@shared.threads_option(help="Threads for scoring the model.")
def train(file: Path | str, url: str, as_json: bool, out: Path, threads: int, **options: Any) -> None:
    """Train FILE in parts or data-parallel, with early stopping.

    Each part is a task that continues the previous one, and is paid when it settles. The total is shown first, and
    --budget caps it; only one part's fee is in escrow at a time. Without --stop-at or --stop-below, the whole
    schedule is trained. After an interruption, use `solvent task resume`.
    """
    from solvent.ml.workloads.released import Division, create_shards, resume_shards

    _require_writable(out)
    seed, request, rule = read_secret(options["suri"]), take_request(options, file), take(Rule, options)
    part, asked = options["part"], take(Division, options)
    cap = read_cap(options)
    with Client(url) as client:
        # For shards, both options cap everything.
        run = resume_shards(seed, client, asked, rule, request, cap.max_fee if cap.budget is None else cap.budget)
        if part if run or asked.shards else asked.rounds or asked.merging:
            fail("--rounds and --merge need --parallel, and --part cannot be combined with it")
        if run is not None:
            _show_resumed(run, as_json)
        elif asked.shards:
            run = _start(create_shards(seed, client, file, asked, rule, request), out, as_json, cap, options["yes"])
        else:
            run = create_in_parts(seed, client, file, Parts(part, rule), request, asked.steps, asked.batch_size)
            _start(run, out, as_json, cap, options["yes"])
        run.threads = threads
        _follow(run, out, as_json, options["suri"])


@click.command()
@option(
    "--set", "choices", multiple=True, required=True, metavar="NAME=VALUE,VALUE",
    help="Values of an optimizer option (lr=0.001,0.003) or a constant (BATCH_SIZE=32,64); repeat it for a grid.",
)  # fmt: skip
@shared.task_options
@shared.paying_options
@shared.model_option(help="Write the best model to this file, and a plot of all losses next to it as .svg.")
def sweep(file: Path | str, choices: Sequence[str], url: str, as_json: bool, out: Path, **options: Any) -> None:
    """Search FILE's hyperparameters by successive halving.

    All variants train the first part of the schedule, the better half trains the next, and so on until one has
    finished it. A variant that is dropped costs only the parts that it trained.
    """
    _require_writable(out)
    seed, request = read_secret(options["suri"]), take_request(options, file)
    cap = read_cap(options)
    try:
        with Client(url) as client:
            plan = Sweep.parse(choices)
            run = Run.create(seed, client, file, plan, request, "", options["steps"], options["batch_size"])
            _follow(_start(run, out, as_json, cap, options["yes"]), out, as_json, options["suri"])
    except SolventError as error:  # exit code 1, as released, also for a wrong request
        fail(name_options(error))


@click.command()
@click.argument("name")
@option("--suri", help=f"Secret of the paying account: {SURI_HELP}. Default on a development chain: //Submitter.")
@option("--budget", type=AMOUNT, help="Change the run's budget, in SOLV. It includes fees and past payments.")
@option("--out", type=OUTPUT_FILE, help="Write the model to this file. Default: the one that the run started with.")
@NODE_URL
@JSON
@in_options()
def resume(name: str, suri: str | None, budget: int | None, out: Path | None, url: str, as_json: bool) -> None:
    """Resume the run NAME and write its model. By default it uses the node at which it started.

    Nothing is paid twice. A task that has failed, expired or was cancelled is submitted again.
    """
    is_given = click.get_current_context().get_parameter_source("url") is not ParameterSource.DEFAULT
    run = Run.open(name, read_secret(suri) if suri else None, url if is_given else None)
    _require_writable(out := out or Path(run.journal.extras.get("out", "model.safetensors")))
    with run.client:
        with run.editing() as journal:
            Cap(budget).apply_to(journal)
        run.retry()
        _show_resumed(run, as_json)
        _follow(run, out, as_json, suri)


def _require_writable(out: Path) -> None:
    if not os.access(out.absolute().parent, os.W_OK):
        fail(f"cannot write the model to {out}: its folder does not exist or is not writable")


def read_cap(options: Mapping[str, Any]) -> Cap:
    """Return the cap that --budget or --max-fee sets. Raises `click.UsageError` if both are given."""
    if options["budget"] is not None and options["max_fee"] is not None:
        raise click.UsageError("--budget and --max-fee both cap the cost: give only --budget")
    return Cap(options["budget"], options["max_fee"])


def confirm_payment(most: int, limit: int, covers_fees: bool, is_confirmed: bool) -> None:
    """Exit unless the user agrees to pay up to ``most`` nano-SOLV, for a run that starts with this ``limit``."""
    show_maximum(most)
    if excess := describe_excess(most, limit, covers_fees, "--budget"):
        say(excess)
    if not is_confirmed and not confirm(f"Spend up to {show_amount(most, 'up')}?", "--yes submits without asking"):
        fail("nothing was submitted")


def _start(run: Run, out: Path, as_json: bool, cap: Cap, is_confirmed: bool) -> Run:
    """Show what a run costs at most, and start it if the user agrees."""
    most = quote_maximum(run)
    limit, covers_fees = cap.choose_limit(run, most)
    if run.quote.rounds and not as_json:
        show_quote(run)
        confirm_payment(most, limit, covers_fees, is_confirmed)
    run.start(limit, covers_fees, out=str(out.absolute()))
    return run


def _show_resumed(run: Run, as_json: bool) -> None:
    if not as_json:
        paid = show_amount(run.journal.paid)
        limit = format_amount(run.journal.limit)
        say(f"Resuming {run.name}: {paid} paid for tasks so far, of a budget of {limit}.")
        show_readers(run)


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
    is_public = suri and (suri[0] == "@" or (suri.startswith(("//", "5")) and " " not in suri and "///" not in suri))
    secret = ["--suri", suri if is_public else "SECRET"] if suri else []
    resume = "  " + shlex.join(["solvent", "task", "resume", run.name, *secret])
    try:
        yield
    except KeyboardInterrupt:
        say("", "Stopped. Tasks that are on chain will still be trained and paid. Resume with:", resume, err=True)
        sys.exit(130)
    except (SolventError, OSError) as error:
        if not run.journal.entries:  # nothing was sent, so there is nothing to resume
            shutil.rmtree(run.folder)
            raise
        fail(name_options(error), "Resume with:", resume)

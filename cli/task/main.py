"""``solvent task``: what a training task costs, putting it on the market, following it, and fetching the model."""

from __future__ import annotations

from pathlib import Path
from shlex import quote
from typing import Any

import click
from rich.markup import escape

from solvent.cli.asking import confirm
from solvent.cli.options import NODE_URL
from solvent.cli.output import fail, format_amount, print_json, say
from solvent.cli.suri import SURI_HELP, read_secret
from solvent.cli.task.continuing import lineage
from solvent.cli.task.local import compile_file, measure_tolerance, opened, run_program
from solvent.cli.task.market import cancel, disputes, list_tasks, result
from solvent.cli.task.options import JSON, TASK_ARGUMENT, in_options
from solvent.cli.task.readers import keys_command
from solvent.cli.task.report import print_payments, profile_document, task_document
from solvent.cli.task.submission import estimate_document, paying_options, show_estimate, take_request, task_options
from solvent.cli.task.train import explaining_resume, resume, sweep, train
from solvent.client import Client
from solvent.ml.submitter.files import tasks_folder
from solvent.ml.submitter.names import read_note, require_public_name
from solvent.ml.submitter.private import KeyWatch, find_chosen, find_lacking
from solvent.ml.submitter.progress import Display
from solvent.ml.submitter.run import SINGLE, Run
from solvent.ml.submitter.snapshots import follow, take_snapshot
from solvent.ml.submitter.submitter import limit_of
from solvent.ml.submitter.terms import make_offer
from solvent.runtime.crypto import public_key


@click.group(name="task")
def command() -> None:
    """Have a network trained: compile, run here, estimate, submit, watch, and fetch the result."""


for part in (
    compile_file, run_program, measure_tolerance, train, sweep, resume, list_tasks, cancel, disputes, lineage, result,
    keys_command,
):  # fmt: skip
    command.add_command(part)


@command.command()
@task_options
@in_options()
def estimate(file: Path | str, url: str, as_json: bool, **options: Any) -> None:
    """Say what training FILE costs, before anything is paid. FILE may be the URL of a compiled folder."""
    request = take_request(options, file)
    with opened(file, reach=request.hosting.reach, **options) as given, Client(url) as client:
        offer, chosen = make_offer(client, given, request), find_chosen(client, request.readers)
        lacking = find_lacking(client, chosen, offer.spec.verifiers)
    if as_json:
        print_json(estimate_document(offer, chosen))
    else:
        show_estimate(offer, chosen, lacking)


@command.command()
@task_options
@paying_options
@click.option(
    "--start-url",
    "start_urls",
    multiple=True,
    help="Where the state that --continue or --fine-tune starts from is hosted, as `task result --state` writes it; "
    "repeatable.",
)
@click.option(
    "--name",
    "called",
    help="What the task is called on the chain, for everybody to see. By default it is called as FILE, on this machine "
    "only.",
)
@in_options()
def submit(file: Path | str, url: str, as_json: bool, suri: str, called: str | None, **options: Any) -> None:
    """Put FILE on the market; the fee is shown first and held in escrow.

    FILE is a Python file, a folder that `compile --out` wrote, or the URL of such a folder (https, http, s3, ipfs or
    file), from which workers then fetch the data.
    """
    import solvent.ml.training.bundle  # noqa: F401 - a missing library is reported before a missing node

    seed, request = read_secret(suri), take_request(options, file)
    with Client(url) as client:
        if called is not None:
            require_public_name(client, called)
        chosen = find_chosen(client, request.readers, public_key(seed))
        run = Run.create(seed, client, file, SINGLE, request, called or "", options["steps"], options["batch_size"])
        offer, (limit, covers_fees) = run.quote.rounds[0][0].offer, limit_of(run, options["max_fee"])
        if not as_json:
            show_estimate(offer, chosen, find_lacking(client, chosen, offer.spec.verifiers))
            question = f"Hold {format_amount(offer.estimate.escrow)} and submit?"
            if not options["yes"] and not confirm(question, "--yes submits without a question"):
                fail("nothing was submitted")
        run.start(limit, covers_fees, public=called or "")
        with explaining_resume(run, suri):
            (name,), label = run.submit_round(), run.name
    if as_json:
        print_json(
            {
                "task": "0x" + name.hex(),
                "name": label,
                "bundle": str(tasks_folder() / name.hex()),
                **estimate_document(offer, chosen),
            }
        )
    else:
        say(f"Submitted task 0x{name.hex()}")
        say(f"Follow it: solvent task watch {escape(quote(label))}")


@command.command()
@TASK_ARGUMENT
@click.option("--timeout", type=float, help="Give up after so many seconds.")
@click.option("--suri", help=f"The submitter's secret, {SURI_HELP}: keys change if a worker leaves the task's group.")
@NODE_URL
@JSON
def watch(name: bytes, timeout: float | None, suri: str | None, url: str, as_json: bool) -> None:
    """Follow TASK until it is over; exit code 0 only if it settled."""
    with Client(url) as client:
        note = read_note(name)
        label = note.name if note else f"task {name.hex()[:8]}"
        snapshot, display = take_snapshot(client, name), Display()
        for snapshot in follow(
            client, name, timeout, KeyWatch.of_task(client, name, read_secret(suri) if suri else b"")
        ):
            if not as_json:
                display.show(label, snapshot)
    if as_json:
        told = {"step": snapshot.step, "loss": snapshot.loss, "profile": profile_document(snapshot.finding)}
        print_json({**task_document(name, snapshot.task), **told})
    else:
        print_payments(snapshot.task)
    if not snapshot.over:
        fail(
            f"after {timeout:g} seconds the task is still {snapshot.task.status}; the same command goes on following it"
        )
    if snapshot.task.status != "settled":
        fail(f"the task is {snapshot.task.status}{snapshot.failure and f': {snapshot.failure}'}")

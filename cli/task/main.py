"""The ``solvent task`` command group, with ``estimate``, ``submit`` and ``watch``."""

from __future__ import annotations

import sys
from collections import deque
from dataclasses import replace
from pathlib import Path
from shlex import quote
from typing import Any

import click

from solvent.cli.output import fail, print_json, say
from solvent.cli.suri import SURI_HELP, read_secret
from solvent.cli.task.local import compile_file, measure_tolerance, opened, run_program
from solvent.cli.task.losses import losses
from solvent.cli.task.market import cancel, disputes, keys_command, lineage, list_tasks, result
from solvent.cli.task.options import paying_options, take_request, task_command, task_options
from solvent.cli.task.report import (
    estimate_document,
    print_payments,
    relative,
    show_estimate,
    show_maximum,
    task_document,
)
from solvent.cli.task.train import confirm_payment, explaining_resume, read_cap, resume, sweep, train
from solvent.cli.task.verify import verify
from solvent.client import Client
from solvent.keys import account_of
from solvent.ml.submitter.compat.shuffled_loaders import match_base, plan_recompile
from solvent.ml.submitter.compat.submitter import secure_model
from solvent.ml.submitter.engine.budget import estimate_fees
from solvent.ml.submitter.engine.cost_cap import quote_maximum
from solvent.ml.submitter.engine.snapshots import fetch_update_ends, follow, take_snapshot
from solvent.ml.submitter.engine.task_names import read_note, require_public_name
from solvent.ml.submitter.events import Display
from solvent.ml.submitter.inputs.private_tasks import KeyWatch, find_chosen, find_lacking
from solvent.ml.submitter.inputs.task_files import tasks_folder
from solvent.ml.submitter.request import make_offer
from solvent.ml.submitter.run import SINGLE, Run
from solvent.runtime.market_parameters import PARTS

LOCAL = (compile_file, run_program, measure_tolerance)
ON_CHAIN = (train, sweep, resume, list_tasks, cancel, disputes, lineage, losses, verify, result, keys_command)
WATCHING = "Demands the model if it is withheld, and rotates keys if a worker leaves the task's group."


@click.group(name="task", commands=[*LOCAL, *ON_CHAIN])
def command() -> None:
    """Train a model: compile, run locally, estimate, submit, watch, verify, and fetch the result."""


@command.command()
@task_options
def estimate(file: Path | str, url: str, as_json: bool, **options: Any) -> None:
    """Show what training FILE would cost. Nothing is paid. FILE may be the URL of a compiled folder."""
    request = take_request(options, file)
    with opened(file, reach=request.hosting.reach, **options) as given, Client(url) as client:
        recompile = plan_recompile(file, options["steps"], options["batch_size"])
        bundle = match_base(client, request.start, given, recompile, given.folder)
        offer, chosen = make_offer(client, bundle, request), find_chosen(client, request.readers)
        fees = estimate_fees(client, request, offer.bundle, offer.bundle.record.init, options=offer.options)
        most = offer.estimate.escrow + fees
        if as_json:
            print_json(estimate_document(offer, chosen, most))
        else:
            show_estimate(offer, chosen, find_lacking(client, chosen, offer.spec.verifiers))
            show_maximum(most)


@command.command()
@task_options
@paying_options
@click.option(
    "--start-url", "start_urls", multiple=True,
    help="URL of the state for --continue or --fine-tune, as `task result --state` writes it; repeatable.",
)  # fmt: skip
@click.option("--name", "called", help="Public name on chain. Default: FILE's name, kept on this machine only.")
@click.option("--wait", is_flag=True, help="Follow the task until it ends, and demand its model if that is withheld.")
def submit(file: Path | str, url: str, as_json: bool, suri: str, called: str | None, **options: Any) -> None:
    """Submit FILE as one task. The fee is shown first, and held in escrow.

    FILE is a Python file, a folder that `compile --out` wrote, or the URL of such a folder (https, http, s3, ipfs or
    file), from which workers then fetch the data.

    A solver that withholds the model goes unpaid only if you demand it in time. --wait does that, and so do `task
    watch` and `task result` with --suri.
    """
    seed, request = read_secret(suri), take_request(options, file)
    cap = read_cap(options)
    with Client(url) as client:
        if called is not None:
            require_public_name(client, called)
        chosen = find_chosen(client, request.readers, account_of(seed))
        run = Run.create(seed, client, file, SINGLE, request, called or "", options["steps"], options["batch_size"])
        offer = run.quote.rounds[0][0].offer
        most = quote_maximum(run, called or "")
        limit, covers_fees = cap.choose_limit(run, most)
        if not as_json:
            show_estimate(offer, chosen, find_lacking(client, chosen, offer.spec.verifiers))
            confirm_payment(most, limit, covers_fees, options["yes"])
        run.start(limit, covers_fees, public=called or "")
        with explaining_resume(run, suri):
            (task,) = run.submit_round()
            if not as_json:
                say(f"Submitted task 0x{task.hex()}")
            if options["wait"]:
                deque(map(Display(sys.stderr if as_json else None), run), maxlen=0)
    if as_json:
        document = {"task": "0x" + task.hex(), "name": run.name, "bundle": str(tasks_folder() / task.hex())}
        print_json(document | estimate_document(offer, chosen, most))
    elif options["wait"]:
        say(f"Write its model to a file: solvent task result {quote(run.name)}")
    else:
        say(f"Follow it: solvent task watch {quote(run.name)}")
        say("Add --suri, and keep it running: it then demands the model if the solver withholds it.")


@command.command()
@task_command
@click.option("--timeout", type=float, help="Stop following after this many seconds.")
@click.option("--suri", help=f"The submitter's secret: {SURI_HELP}. {WATCHING}")
def watch(name: bytes, timeout: float | None, suri: str | None, url: str, as_json: bool) -> None:
    """Follow TASK until it ends. The exit code is 0 only if it settled."""
    with Client(url) as client:
        label = note.name if (note := read_note(name)) else f"task {name.hex()[:8]}"
        snapshot, display = take_snapshot(client, name), Display()
        ends = fetch_update_ends(client, snapshot.task.spec)
        seed = read_secret(suri) if suri else b""
        keys, secure = KeyWatch.of_task(client, name, seed), secure_model(client, name, seed)
        for snapshot in follow(client, name, timeout, keys, secure):
            if not as_json:
                display.show(label, replace(snapshot, update_ends=ends))
    task, found = snapshot.task, snapshot.finding
    if as_json:
        noise = found and {"distance": relative(found.worst.distance), "threshold": found.worst.threshold / PARTS}
        profile = {"fit": found.fit, **noise} if found and noise else None
        progress = {"step": snapshot.step, "loss": snapshot.loss, "waits_for": snapshot.shortage or None}
        print_json({**task_document(name, task), **progress, "profile": profile})
    else:
        print_payments(task)
    if not snapshot.over:
        fail(f"after {timeout:g} seconds the task is still {task.status}; repeat the command to keep following it")
    if task.status != "settled":
        fail(f"the task is {task.status}{snapshot.failure and f': {snapshot.failure}'}")

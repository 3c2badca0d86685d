"""``solvent task submit``: submit a file as one task."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from shlex import quote
from typing import Any

import click

from solvent.cli.commands import Command
from solvent.cli.output import print_json, say
from solvent.cli.suri import read_secret
from solvent.cli.task.options import ACCEPT, SECTIONS, paying_options, take_request, task_options
from solvent.cli.task.report import offer_document, show_estimate
from solvent.cli.task.run_steps import confirm_payment, explaining_resume
from solvent.client import Client
from solvent.development import is_own_chain
from solvent.keys import account_of
from solvent.ml.backend.inputs.kept_bundles import tasks_folder
from solvent.ml.submitter.accounting.task_names import require_public_name
from solvent.ml.submitter.events import Display
from solvent.ml.submitter.launch.cost_cap import choose_limit, create_within_budget, quote_maximum
from solvent.ml.submitter.run import SINGLE, Run
from solvent.ml.submitter.tasks.keepers import advise_on_absence
from solvent.ml.submitter.tasks.placed_models import describe_keeping
from solvent.ml.submitter.tasks.private_tasks import explain_allowlist_shortage, resolve_allowlist


@click.command(cls=Command, sections=SECTIONS)
@task_options
@paying_options
@ACCEPT
@click.option(
    "--start-url",
    "start_urls",
    multiple=True,
    help="URL of the state for --continue or --fine-tune, as `task result --state` writes it; repeatable.",
)
@click.option("--name", "called", help="Public name on chain. Default: FILE's name, kept on this machine only.")
@click.option("--wait", is_flag=True, help="Follow the task until it ends, and download its model.")
def submit(file: Path | str, url: str, as_json: bool, suri: str, called: str | None, **options: Any) -> None:
    """Submit FILE as one task. The fee is shown first, and held in escrow.

    FILE is a Python file, a folder that `compile --out` wrote, or the URL of such a folder (https, http, s3, ipfs or
    file), from which workers then fetch the data. It may also be a folder that was certified locally with its data: the
    network then gives the same bits.

    The network keeps the model for a week after the task has settled. `task result` downloads it.
    """
    secret_key = read_secret(suri)
    request = take_request(options, file)
    budget = options["budget"]
    public_name = called or ""
    with Client(url) as client:
        if called is not None:
            require_public_name(called)
        allowlist = resolve_allowlist(client, request.readers, account_of(secret_key))
        sizes = options["steps"], options["batch_size"]
        create = partial(
            Run.create, secret_key, client, file, SINGLE, request, public_name, *sizes, accept=options["accept"]
        )
        run = create_within_budget(client, request, SINGLE, budget, create, public_name)
        maximum = quote_maximum(run, public_name)
        offer = run.quote.rounds[0][0].offer
        limit = choose_limit(run, budget, maximum)
        if not as_json:
            show_estimate(
                offer,
                allowlist,
                explain_allowlist_shortage(client, allowlist, offer.spec.verifiers),
                request,
                is_brief=True,
                is_own_chain=is_own_chain(client),
            )
            confirm_payment(maximum, limit, options["yes"], run.quote.fees)
        run.start(limit, public=public_name)
        with explaining_resume(run, suri):
            (task_id,) = run.submit_round()
            keeping = describe_keeping(client, task_id)
            if not as_json:
                say(f"Submitted task 0x{task_id.hex()}")
            advice = advise_on_absence(client, [task_id])
            if options["wait"]:
                display = Display(sys.stderr if as_json else None)
                for event in run:
                    display(event)
    if as_json:
        document = {"task": "0x" + task_id.hex(), "name": run.name, "bundle": str(tasks_folder() / task_id.hex())}
        print_json(document | offer_document(offer, allowlist, maximum, request))
    elif options["wait"]:
        say(f"Write its model to a file: solvent task result {quote(run.name)}")
    else:
        if advice.text:
            say(advice.text)
        say(f"Follow it: solvent task watch {quote(run.name)}")
        if not advice.is_last:
            say("That command says when you may switch off.")
        if keeping:
            say(keeping)

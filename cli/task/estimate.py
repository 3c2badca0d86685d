"""``solvent task estimate``: what a task would cost."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from solvent.cli.output import print_json
from solvent.cli.task.local import opened
from solvent.cli.task.options import take_request, task_options
from solvent.cli.task.report import estimate_document, show_estimate, show_maximum
from solvent.client import Client
from solvent.ml.submitter.compat.shuffled_loaders import match_base, plan_recompile
from solvent.ml.submitter.engine.budget import estimate_fees
from solvent.ml.submitter.inputs.private_tasks import find_chosen, find_lacking
from solvent.ml.submitter.pricing.offer import make_offer


@click.command()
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

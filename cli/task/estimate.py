"""``solvent task estimate``: what a task would cost."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import Any

import click

from solvent.cli.commands import Command
from solvent.cli.output import print_json
from solvent.cli.task.local import opened
from solvent.cli.task.options import SECTIONS, VERBOSE, take_request, task_options
from solvent.cli.task.report import offer_document, show_estimate, show_maximum
from solvent.client import Client
from solvent.ml.submitter.accounting.budget import estimate_fees
from solvent.ml.submitter.engine.compilation import require_known_first_step
from solvent.ml.submitter.pricing.offer import make_offer
from solvent.ml.submitter.pricing.program_limits import choose_limit
from solvent.ml.submitter.pricing.task_runtime import require_task_runtime
from solvent.ml.submitter.tasks.private_tasks import explain_allowlist_shortage, resolve_allowlist
from solvent.ml.training.program_limit import limiting_programs


@click.command(cls=Command, sections=SECTIONS)
@task_options
@VERBOSE
def estimate(file: Path | str, url: str, as_json: bool, verbose: bool, **options: Any) -> None:
    """Show what training FILE would cost, and which verifiers and stakes would secure it. Nothing is paid.

    FILE may be the URL of a compiled folder.
    """
    request = take_request(options, file)
    steps = options["steps"]
    batch_size = options["batch_size"]
    with Client(url) as client, ExitStack() as stack:
        require_task_runtime(client)
        stack.enter_context(limiting_programs(choose_limit(client, request)))
        bundle = stack.enter_context(opened(file, reach=request.hosting.reach, steps=steps, batch_size=batch_size))
        require_known_first_step(client, bundle, request.start)
        offer = make_offer(client, bundle, request)
        allowlist = resolve_allowlist(client, request.readers)
        fees = estimate_fees(client, request, offer.spec, offer.bundle, offer.bundle.record.init, options=offer.options)
        maximum = offer.estimate.escrow + offer.needs.program_deposits + fees
        if as_json:
            print_json(offer_document(offer, allowlist, maximum, request))
        else:
            lacking = explain_allowlist_shortage(client, allowlist, offer.spec.verifiers)
            show_estimate(offer, allowlist, lacking, request, is_verbose=verbose)
            show_maximum(maximum, fees)

"""``solvent task tolerance``: measure on this machine whether a task is fit for tolerant mode."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click
from click import option

from solvent.cli.output import print_json, print_table, say
from solvent.cli.task import options as shared
from solvent.cli.task.local import device_options, opened
from solvent.cli.task.options import BATCH_SIZE, COUNT, JSON, ExistingPath
from solvent.cli.task.report import relative
from solvent.ml.submitter.pricing.task_terms import DEFAULT_TOLERANT_INTERVAL
from solvent.ml.submitter.request import DEFAULT_TOLERANCE
from solvent.runtime.market_parameters import DEV_MARKET, PARTS
from solvent.runtime.vm.noise import is_fit


@click.command("tolerance")
@click.argument("program", type=ExistingPath())
@option("--segment", default=DEFAULT_TOLERANT_INTERVAL, show_default=True, type=COUNT, help="Steps per segment.")
@option("--after", default=0, type=click.IntRange(0), help="First train this many steps exactly; noise may grow later.")
@BATCH_SIZE
@device_options
@JSON
@shared.in_options()
def measure_tolerance(
    program: Path, segment: int, after: int, batch_size: int | None, as_json: bool, **on: Any
) -> None:
    """Check whether PROGRAM suits tolerant mode, at each precision with its default --tau-max.

    Trains the first segment with PyTorch's own kernels, and shows its relative error as a verifier would measure it,
    and the error that rounding noise alone causes. If that is near the limit, the chain rejects the task as unfit.
    """
    from solvent.ml.tolerant.fitness import judge_segment

    tolerances = {precision: round(PARTS * most) for precision, most in DEFAULT_TOLERANCE.items()}
    with opened(program, batch_size=batch_size) as bundle:
        found = judge_segment(bundle, tolerances, after, segment, on["threads"], on["device"])
    documents, rows = dict[str, dict[str, Any]](), []
    for precision, (claimed, noise) in found.items():
        errors = {"off": relative(claimed.distance), "noise": relative(noise.distance)}
        allowed, fit = noise.threshold / PARTS, is_fit(noise, DEV_MARKET.profile_limit)
        documents[precision] = {**errors, "stable": claimed.stable, "allowed": allowed, "fit": fit}
        shown = ("diverged" if one is None else f"{one:.2e}" for one in errors.values())
        rows.append([precision, *shown, f"{allowed:g}", "yes" if fit else "no"])
    if as_json:
        print_json(documents)
        return
    print_table("", ["precision", ">error", ">from noise", ">allowed", "fit"], rows)
    if not after and not all(one["fit"] for one in documents.values()):
        say("The chain rejects a task that is not fit. Shorten the segments, or lower the learning rate.")

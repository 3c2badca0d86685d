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
from solvent.cli.task.report import relative_error
from solvent.ml.submitter.pricing.program_limits import require_within_limit
from solvent.ml.submitter.pricing.task_terms import DEFAULT_TOLERANT_INTERVAL
from solvent.ml.submitter.request import DEFAULT_TOLERANCE
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs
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
    program: Path, segment: int, after: int, batch_size: int | None, as_json: bool, **options: Any
) -> None:
    """Check whether PROGRAM suits tolerant mode, at each precision with its default --tau-max.

    Trains the first segment with PyTorch's own kernels, and shows its relative error as a verifier would measure it,
    and the error that rounding noise alone causes. If that is near the limit, the chain rejects the task as unfit.
    """
    from solvent.ml.tolerant.fitness import judge_segment

    tolerances = {precision: round(PARTS * tau_max) for precision, tau_max in DEFAULT_TOLERANCE.items()}
    with limiting_programs(ProgramLimit.TOLERANT), opened(program, batch_size=batch_size) as bundle:
        require_within_limit(bundle, ProgramLimit.TOLERANT)
        measurements = judge_segment(bundle, tolerances, after, segment, options["threads"], options["device"])
    documents: dict[str, dict[str, Any]] = {}
    rows = []
    for precision, (claimed, noise) in measurements.items():
        error = relative_error(claimed.distance)
        noise_error = relative_error(noise.distance)
        allowed = noise.threshold / PARTS
        fit = is_fit(noise, DEV_MARKET.profile_limit)
        documents[precision] = {
            "off": error,
            "noise": noise_error,
            "stable": claimed.stable,
            "allowed": allowed,
            "fit": fit,
        }
        verdict = "yes" if fit else "no"
        rows.append([precision, _format_error(error), _format_error(noise_error), f"{allowed:g}", verdict])
    if as_json:
        print_json(documents)
        return
    print_table("", ["precision", ">error", ">from noise", ">allowed", "fit"], rows)
    if not after and not all(document["fit"] for document in documents.values()):
        say("The chain rejects a task that is not fit. Shorten the segments, or lower the learning rate.")


def _format_error(error: float | None) -> str:
    return "diverged" if error is None else f"{error:.2e}"

"""``solvent task tolerance``: how far off ordinary kernels are, before a task is submitted in tolerant mode."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from solvent.cli.output import print_json, print_table, say
from solvent.cli.task.local import opened
from solvent.cli.task.options import JSON, ExistingPath, in_options
from solvent.ml.submitter.terms import USUAL_STEPS, USUAL_TOLERANCE
from solvent.runtime.market_parameters import DEV_MARKET, PARTS
from solvent.runtime.vm.noise import is_fit
from solvent.runtime.vm.tolerance import MAX_DISTANCE

if TYPE_CHECKING:
    from solvent.ml.tolerant.fitness import Opinion


@click.command("tolerance")
@click.argument("program", type=ExistingPath())
@click.option("--segment", default=USUAL_STEPS, show_default=True, type=click.IntRange(1), help="Steps of a segment.")
@click.option(
    "--after",
    default=0,
    show_default=True,
    type=click.IntRange(0),
    help="Steps that are trained exactly before the segment. The chain measures the first one only; noise may grow.",
)
@click.option("--batch-size", type=click.IntRange(1), help="Samples a step, else the file's BATCH_SIZE.")
@click.option("--device", type=click.Choice(["cpu", "cuda"]), default="cpu", show_default=True)
@click.option("--threads", default=2, show_default=True, type=click.IntRange(1, 256))
@JSON
@in_options()
def measure_tolerance(
    program: Path, segment: int, after: int, batch_size: int | None, device: str, threads: int, as_json: bool
) -> None:
    """Train the first segment of PROGRAM with ordinary PyTorch kernels, and say how far off its end is.

    Of every precision at its usual --tau-max, as a verifier would measure it. Beside it stands how far off noise alone
    drives a replay: if that comes near to what is allowed, the chain calls the task unfit.
    """
    from solvent.ml.tolerant.fitness import judge_segment

    tolerances = {precision: round(PARTS * most) for precision, most in USUAL_TOLERANCE.items()}
    with opened(program, batch_size=batch_size) as bundle:
        found = judge_segment(bundle, tolerances, after, segment, threads, device)
    told = {precision: describe(opinion) for precision, opinion in found.items()}
    if as_json:
        print_json(told)
        return
    rows = [
        [name, tell(one["off"]), tell(one["noise"]), f"{one['allowed']:g}", "yes" if one["fit"] else "no"]
        for name, one in told.items()
    ]
    print_table("", ["precision", ">off", ">by noise", ">allowed", "fit"], rows)
    if not after and not all(one["fit"] for one in told.values()):
        say("The chain lets nobody train a task that is not fit: shorten the segments, or lower the learning rate.")


def describe(opinion: Opinion) -> dict[str, Any]:
    """What was found at one precision; distances are parts of the way that the state moved, None where it diverged."""
    off, noise = (None if one.distance == MAX_DISTANCE else one.distance / PARTS for one in opinion)
    allowed, fit = opinion.noise.threshold / PARTS, is_fit(opinion.noise, DEV_MARKET.profile_limit)
    return {"off": off, "stable": opinion.claimed.stable, "noise": noise, "allowed": allowed, "fit": fit}


def tell(part: float | None) -> str:
    """A distance for people."""
    return "diverged" if part is None else f"{part:.2e}"

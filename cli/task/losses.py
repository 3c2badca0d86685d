"""``solvent task losses``: a task's loss curve as CSV, JSON or a plot."""

from __future__ import annotations

import math
from contextlib import suppress
from pathlib import Path

import click

from solvent.cli.node_warnings import read_indexed_from, warn_if_partial
from solvent.cli.output import print_document, print_json
from solvent.cli.paths import UserPath
from solvent.cli.task.curves import draw_curves
from solvent.cli.task.options import task_command
from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.following import fetch_losses
from solvent.ml.submitter.tasks.snapshots import fetch_update_ends, take_snapshot


@click.command()
@task_command
@click.option("--plot", type=UserPath(dir_okay=False), help="Write the curve to this SVG file.")
def losses(name: bytes, plot: Path | None, url: str, as_json: bool) -> None:
    """Print the training loss of every step of TASK as CSV. The solver reports it; nobody verifies it.

    Before the proof is posted, there are only the losses of the solver's heartbeats.
    If gradients are accumulated, a step is an optimizer update.
    """
    with Client(url) as client:
        curve = fetch_losses(client, name)
        spec = take_snapshot(client, name).task.spec
        update_ends = [end - spec.first_step for end in fetch_update_ends(client, spec) if end > spec.first_step]
        if len(curve) < spec.steps:
            with suppress(RpcFailed):  # the node keeps no index
                timeline = client.call("tasks_timeline", "0x" + name.hex(), 1)
                warn_if_partial(read_indexed_from(timeline), "the task's heartbeats")
    if update_ends:
        curve = {update: curve[end] for update, end in enumerate(update_ends, 1) if end in curve}
    if plot is not None:
        svg = draw_curves({name.hex()[:8]: list(curve.items())}, "steps", "training loss")
        try:
            plot.write_text(svg, "utf-8")
        except OSError as error:
            raise click.FileError(str(plot), error.strerror) from None
    if as_json:
        points = []
        for step, loss in curve.items():
            points.append({"step": step, "loss": loss if math.isfinite(loss) else None})  # JSON has no NaN
        print_json(points)
    elif plot is None:
        print_document("step,loss\n" + "".join(f"{step},{loss:.9g}\n" for step, loss in curve.items()))

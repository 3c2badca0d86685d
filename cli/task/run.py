"""``solvent task run``: train on this machine as a solver would."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping
from itertools import count
from pathlib import Path
from typing import Any

import click
from click import option

from solvent.cli.options import NODE_URL
from solvent.cli.output import print_json, say
from solvent.cli.task import options as shared
from solvent.cli.task.local import capture_options, describe_seconds, device_options, opened
from solvent.cli.task.options import JSON, OUTPUT_FILE, ExistingPath
from solvent.client import Client
from solvent.ml import training
from solvent.ml.progress import stage
from solvent.ml.submitter.compat.shuffled_loaders import match_base, plan_recompile
from solvent.ml.submitter.inputs.start_state import Start, choose_course


@click.command("run")
@click.argument("program", type=ExistingPath())
@capture_options
@device_options
@option("--seed", default=0, show_default=True, type=click.IntRange(0, 2**63 - 1), help="Seed for weights and order.")
@option("--model", "out", type=OUTPUT_FILE, help="Write the model as safetensors.")
@option("--state", type=OUTPUT_FILE, help="Write the training state with the optimizer, for --continue.")
@shared.start_options(shared.TaskOrStateType())
@NODE_URL
@JSON
def run_program(program: Path, url: str, as_json: bool, device: str, threads: int, **options: Any) -> None:
    """Train PROGRAM locally, and print the final state root.

    PROGRAM is a Python task file, a model archive, or a folder that `compile --out` wrote. It can start from a settled
    task, or from a state file that --state or `task result --state` wrote.
    """
    from solvent.ml.exact.devices import open_backend

    seed, out, state, steps, batch_size = map(options.pop, ("seed", "out", "state", "steps", "batch_size"))
    start = shared.take(Start, options)
    open_backend(device, threads)  # report a missing device before compiling
    with opened(program, steps=steps, batch_size=batch_size, archive=options) as given:
        bundle = given
        if isinstance(start.continues, bytes):
            with Client(url) as client:
                bundle = match_base(client, start, given, plan_recompile(program, steps, batch_size), given.folder)
        bundle, course = choose_course(url, bundle, start)
        began, losses = time.perf_counter(), list[float]()
        ends = {end for end in (*bundle.update_ends, course.last_step) if course.first_step < end <= course.last_step}
        done = count(course.first_step + 1)
        with stage("training", total=len(ends), unit="steps") as advance:

            def on_step(_: int, metrics: Mapping[str, Any]) -> None:
                if next(done) in ends:  # of an optimizer update
                    losses.append(float(metrics["loss"]))
                    advance(len(losses), f"loss {losses[-1]:.4f}")

            root, end = training.local.run_locally(bundle, seed, threads, on_step, device, course)
        seconds, accuracy = time.perf_counter() - began, bundle.accuracy(end, threads)
        if out:
            training.tensor_files.write_model(out, bundle.model_format.select_state_dict(bundle.export_stored(end)))
        if state:
            training.tensor_files.write_tensors(state, end)
    broken = next((step for step, loss in enumerate(losses, course.first_step) if not math.isfinite(loss)), None)
    shown = losses
    if not any(map(math.isinf, losses)) and not training.tensors.has_nan(end):  # any NaN is of a batch without labels
        broken, shown = None, [loss for loss in losses if not math.isnan(loss)] or losses
    if as_json:
        document = {"root": "0x" + root.hex(), "device": device, "steps": len(losses), "seed": seed}
        first, last = (loss if math.isfinite(loss) else None for loss in (shown[0], shown[-1]))
        print_json({**document, "first_loss": first, "last_loss": last, "broken_from": broken, "accuracy": accuracy})
        return
    if broken is not None:
        say(f"The training diverged: from step {broken} on, the loss is {losses[broken - course.first_step]}.")
        say("Lower the learning rate, or clip the gradients with CLIP_NORM.")
    say(f"{len(losses):,} steps in {describe_seconds(seconds)}; loss from {shown[0]:.4f} to {shown[-1]:.4f}.")
    if accuracy is not None:
        say(f"Test accuracy {accuracy:.1%}.")
    if out:
        say(f"Wrote the model to {out}.")
    if state and course.last_step < bundle.record.steps:
        say(f"Resume with --continue {state} --first-step {course.last_step}.")
    say(f"State root 0x{root.hex()}")

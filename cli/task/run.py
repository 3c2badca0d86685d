"""``solvent task run``: train on this machine as a solver would."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping, Sequence
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click import option

from solvent.cli.commands import Command
from solvent.cli.options import NODE_URL
from solvent.cli.output import print_json, say
from solvent.cli.task import options as shared
from solvent.cli.task.local import capture_options, describe_seconds, device_options, opened
from solvent.cli.task.options import JSON, OUTPUT_FILE, SECTIONS, ExistingPath
from solvent.client import Client
from solvent.ml import training
from solvent.ml.progress import stage
from solvent.ml.submitter.inputs.local_start import choose_local_start
from solvent.ml.submitter.inputs.shuffled_loaders import match_base, plan_recompile
from solvent.ml.submitter.inputs.start_state import Start

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


@click.command("run", cls=Command, sections=SECTIONS)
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

    seed = options.pop("seed")
    out = options.pop("out")
    state = options.pop("state")
    steps = options.pop("steps")
    batch_size = options.pop("batch_size")
    start = shared.take(Start, options)  # the options that are left describe a model archive
    open_backend(device, threads)  # report a missing device before compiling
    with opened(program, steps=steps, batch_size=batch_size, archive=options) as bundle:
        if isinstance(start.continues, bytes):
            with Client(url) as client:
                recompile = plan_recompile(program, steps, batch_size)
                bundle = match_base(client, start, bundle, recompile, bundle.folder)
        bundle, course = choose_local_start(url, bundle, start)
        start_time = time.perf_counter()
        losses: list[float] = []
        update_ends = _find_update_ends(bundle, course.first_step, course.last_step)
        step_numbers = count(course.first_step + 1)
        with stage("training", total=len(update_ends), unit="steps") as advance:

            def on_step(_: int, metrics: Mapping[str, Any]) -> None:
                if next(step_numbers) in update_ends:
                    losses.append(float(metrics["loss"]))
                    advance(len(losses), f"loss {losses[-1]:.4f}")

            root, final_state = training.local.run_locally(bundle, seed, threads, on_step, device, course)
        seconds = time.perf_counter() - start_time
        accuracy = bundle.accuracy(final_state, threads)
        if out:
            state_dict = bundle.model_format.select_state_dict(bundle.export_stored(final_state))
            training.tensor_files.write_model(out, state_dict)
        if state:
            training.tensor_files.write_tensors(state, final_state)

    if any(math.isinf(loss) for loss in losses) or training.tensors.has_nan(final_state):
        diverged_step = _find_first_non_finite(losses, course.first_step)
        shown_losses = losses
    else:  # a NaN is then the loss of a batch without labels
        diverged_step = None
        shown_losses = [loss for loss in losses if not math.isnan(loss)] or losses
    first_loss = shown_losses[0]
    last_loss = shown_losses[-1]
    if as_json:
        document = {
            "root": "0x" + root.hex(),
            "device": device,
            "steps": len(losses),
            "seed": seed,
            "first_loss": first_loss if math.isfinite(first_loss) else None,
            "last_loss": last_loss if math.isfinite(last_loss) else None,
            "broken_from": diverged_step,
            "accuracy": accuracy,
        }
        print_json(document)
        return
    if diverged_step is not None:
        diverged_loss = losses[diverged_step - course.first_step]
        say(f"The training diverged: from step {diverged_step} on, the loss is {diverged_loss}.")
        say("Lower the learning rate, or clip the gradients with CLIP_NORM.")
    say(f"{len(losses):,} steps in {describe_seconds(seconds)}; loss from {first_loss:.4f} to {last_loss:.4f}.")
    if accuracy is not None:
        say(f"Test accuracy {accuracy:.1%}.")
    if out:
        say(f"Wrote the model to {out}.")
    if state and course.last_step < bundle.record.steps:
        say(f"Resume with --continue {state} --first-step {course.last_step}.")
    say(f"State root 0x{root.hex()}")


def _find_update_ends(bundle: Bundle, first_step: int, last_step: int) -> set[int]:
    """Return the steps in this range that end an optimizer update, and the last one."""
    return {end for end in (*bundle.update_ends, last_step) if first_step < end <= last_step}


def _find_first_non_finite(losses: Sequence[float], first_step: int) -> int | None:
    """Return the step of the first loss that is infinite or NaN, if there is one."""
    for step, loss in enumerate(losses, first_step):
        if not math.isfinite(loss):
            return step
    return None

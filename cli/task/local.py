"""``solvent task compile``, ``run`` and ``tolerance``: a task on one's own machine, without a node."""

from __future__ import annotations

import math
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from solvent.cli.options import NODE_URL, combine
from solvent.cli.output import fail, print_json, print_table, say
from solvent.cli.task.continuing import stacking_options
from solvent.cli.task.options import (
    BATCH_SIZE,
    JSON,
    OUTPUT_FILE,
    STEPS,
    ExistingPath,
    TaskOrStateType,
    in_options,
    take,
    threads_option,
)
from solvent.ml.progress import stage
from solvent.ml.submitter.continuing import Start, choose_course
from solvent.ml.submitter.files import capture, open_task
from solvent.ml.submitter.market import ADVICE, describe_refusals, load_of
from solvent.ml.submitter.terms import USUAL_STEPS, USUAL_TOLERANCE
from solvent.runtime.market_parameters import DEV_MARKET, PARTS
from solvent.runtime.pallets import system
from solvent.runtime.pallets.tasks import Submit
from solvent.runtime.vm.noise import is_fit
from solvent.runtime.vm.tolerance import MAX_DISTANCE

if TYPE_CHECKING:
    from solvent.ml.tolerant.fitness import Opinion
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.start_weights import Weights

LOSSES = ("cross-entropy", "mse", "l1", "huber", "binary-cross-entropy")
MOST_NAMED = 4
"""Tensors whose names are said."""


capture_options = combine(
    STEPS,
    BATCH_SIZE,
    click.option("--loss", type=click.Choice(LOSSES), help="An archive's loss."),
    click.option("--optimizer", type=click.Choice(("sgd", "adam", "adamw")), help="An archive's optimizer."),
    click.option("--learning-rate", type=click.FloatRange(0, min_open=True), help="An archive's learning rate."),
    click.option("--momentum", type=click.FloatRange(0), help="An archive's momentum, of sgd."),
    click.option("--weight-decay", type=click.FloatRange(0), help="An archive's weight decay."),
    click.option("--data", help='An archive\'s samples: "mnist", or a path to a table, an .npz file or a folder.'),
)
"""What may be said instead of a task file's variables, and beside a model archive."""
device_options = combine(
    click.option("--device", type=click.Choice(["cpu", "cuda"]), default="cpu", show_default=True), threads_option()
)


@click.command("compile")
@click.argument("file", type=ExistingPath(dir_okay=False))
@capture_options
@click.option("--out", type=click.Path(file_okay=False, path_type=Path), help="Keep the bundle in this folder.")
@JSON
def compile_file(
    file: Path, steps: int | None, batch_size: int | None, out: Path | None, as_json: bool, **archive: Any
) -> None:
    """Lower FILE to a program and say what it takes: operators, memory, gas, time. Nothing is submitted.

    FILE is a Python file, or a model archive of torch.export (.pt2) or ONNX (.onnx), beside which loss, optimizer and
    data may be said.
    """
    with tempfile.TemporaryDirectory() as folder:
        bundle = capture(file, out or Path(folder), steps, batch_size, archive)
        from solvent.ml.training.local import outline

        found = outline(bundle)
        submission = Submit(b"", bundle.record.train, bundle.record.init, ())
        too_large = describe_refusals(load_of(submission, found.distinct_nodes))
    if as_json:
        print_json({**asdict(found), "too_large": too_large})
        return
    print_table("", ["operator", ">nodes"], [[name, f"{count:,}"] for name, count in found.operators.items()])
    how = "by steps timed here" if found.timed else "guessed from its gas"
    rows = [
        ["nodes", f"{found.nodes:,}"],
        ["program", f"{found.program_bytes:,} bytes, and {found.init_bytes:,} of initialisation"],
        ["memory of a step", f"{found.memory / 1e6:,.1f} MB, of which the state is {found.state / 1e6:,.1f}"],
        ["gas of a step", f"{found.gas_of_step:,}"],
        ["gas of the task", f"{found.gas:,} for {found.steps:,} steps of {found.batch_size:,} samples"],
        ["time on one core", f"about {describe_seconds(found.seconds)}, {how}"],
        ["runs on", describe_networks(found.rules, found.newest)],
    ]
    print_table("", ["", ""], rows)
    if found.data_note:
        say(f"In the data, {found.data_note}.")
    say_compared(found.compared_steps, found.comparison_note)
    say_weights(found.weights)
    if too_large:
        say(f"Some networks cannot take it ({too_large}): {ADVICE}.")
    if out:
        say(f"Run it here: solvent task run {out}")


def describe_networks(rules: int, newest: str) -> str:
    """Which networks take a task that needs a version of the rules for its newest part."""
    if rules == system.FIRST_RULES:
        return "every network"
    return f"networks with version {rules} of the rules or later, by workers who know it: {newest} needs that"


def say_compared(steps: int, note: str) -> None:
    """What a comparison with PyTorch found, if there was one."""
    if steps:
        say(f"Trains the same as PyTorch, over {steps} step{'s' if steps > 1 else ''}.")
    if note:
        say(note)


def say_weights(weights: Weights) -> None:
    """Which of the first weights the submitter brings; nothing where all of them come from the program."""
    if not weights.brought:
        return
    drawn, more = ", ".join(weights.drawn[:MOST_NAMED]) or "nothing", len(weights.drawn) - MOST_NAMED
    drawn += f" and {more:,} others" if more > 0 else ""
    them = f"{weights.brought:,} tensors as `build` leaves them" if weights.brought > 1 else "a tensor as it is"
    say(f"Starts with {them}, {weights.bytes / 1e6:,.1f} MB to be uploaded; drawn anew: {drawn}.")


def describe_seconds(seconds: float) -> str:
    """A duration for people."""
    for unit, size in (("hours", 3600), ("minutes", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} seconds" if seconds >= 2 else f"{seconds:.1f} seconds"


@contextmanager
def opened(program: Path | str, **said: Any) -> Iterator[Bundle]:
    """The bundle that `open_task` makes of a program and what is said beside it, while it is needed."""
    with tempfile.TemporaryDirectory() as folder:
        yield open_task(program, Path(folder), **said)


@dataclass(frozen=True)
class LocalRun:
    """How a program is run here, and where its end is written to."""

    device: str
    threads: int
    seed: int
    out: Path | None
    state: Path | None


@click.command("run")
@click.argument("program", type=ExistingPath())
@capture_options
@device_options
@click.option("--seed", default=0, show_default=True, type=click.IntRange(0, 2**63 - 1), help="Of weights and order.")
@click.option("--model", "out", type=OUTPUT_FILE, help="Write the model as safetensors.")
@click.option(
    "--state",
    type=OUTPUT_FILE,
    help="Write the whole training state, optimizer and all, from which --continue goes on.",
)
@stacking_options(TaskOrStateType())
@NODE_URL
@JSON
def run_program(program: Path, url: str, as_json: bool, **options: Any) -> None:
    """Train PROGRAM (a Python file, a model archive, or a folder that `compile --out` wrote); print the state root.

    It may start from where a settled task ended, or from a state file that --state or `task result --state` wrote.
    """
    from solvent.ml.exact.devices import DeviceMissing, open_backend
    from solvent.ml.training.atomic_files import write_atomically
    from solvent.ml.training.local import run_locally
    from solvent.ml.training.tensor_files import encode_tensors

    run, start = take(LocalRun, options), take(Start, options)
    try:
        open_backend(run.device, run.threads)
    except DeviceMissing as error:
        fail(str(error))
    steps, batch_size = options.pop("steps"), options.pop("batch_size")
    with opened(program, steps=steps, batch_size=batch_size, archive=options) as given:
        bundle, course = choose_course(url, given, start)
        began, losses = time.perf_counter(), list[float]()
        with stage("training", total=course.last_step - course.first_step, unit="steps") as advance:

            def on_step(_: int, metrics: Mapping[str, Any]) -> None:
                losses.append(float(metrics["loss"]))
                advance(len(losses), f"loss {losses[-1]:.4f}")

            root, end = run_locally(bundle, run.seed, run.threads, on_step, run.device, course)
        seconds = time.perf_counter() - began
        accuracy = bundle.accuracy(end, run.threads)
        for path, tensors in ((run.out, bundle.export(end)), (run.state, end)):
            if path:
                write_atomically(path, encode_tensors(tensors))
    broken = next((step for step, loss in enumerate(losses, course.first_step) if not math.isfinite(loss)), None)
    if as_json:
        document = {"root": "0x" + root.hex(), "device": run.device, "steps": len(losses), "seed": run.seed}
        first, last = (loss if math.isfinite(loss) else None for loss in (losses[0], losses[-1]))
        print_json({**document, "first_loss": first, "last_loss": last, "broken_from": broken, "accuracy": accuracy})
        return
    if broken is not None:
        loss = losses[broken - course.first_step]
        say(f"From step {broken} on the loss is {loss}, and that is the exact result.")
        say("Lower the learning rate, or bound the gradients with CLIP_NORM.")
    say(f"{len(losses):,} steps in {describe_seconds(seconds)}; loss from {losses[0]:.4f} to {losses[-1]:.4f}.")
    if accuracy is not None:
        say(f"Test accuracy {accuracy:.1%}.")
    if run.out:
        say(f"Wrote the model to {run.out}.")
    if run.state and course.last_step < bundle.record.steps:
        say(f"Go on with --continue {run.state} --first-step {course.last_step}.")
    say(f"State root 0x{root.hex()}")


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
@BATCH_SIZE
@device_options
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

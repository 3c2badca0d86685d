"""Commands that need no node: ``solvent task compile``, ``run`` and ``tolerance``."""

from __future__ import annotations

import math
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click import option

from solvent.cli.options import NODE_URL, Devices, combine
from solvent.cli.output import print_json, print_table, say
from solvent.cli.paths import UserPath
from solvent.cli.task import options as shared
from solvent.cli.task.options import BATCH_SIZE, COUNT, JSON, OUTPUT_FILE, STEPS, ExistingPath
from solvent.cli.task.report import relative, say_compiled
from solvent.client import Client
from solvent.ml import training
from solvent.ml.progress import stage
from solvent.ml.submitter.compat.shuffled_loaders import match_base, plan_recompile
from solvent.ml.submitter.inputs.start_state import Start, choose_course
from solvent.ml.submitter.inputs.task_files import capture, open_task
from solvent.ml.submitter.pricing.market import ADVICE, describe_refusals, load_of
from solvent.ml.submitter.request import USUAL_STEPS, USUAL_TOLERANCE
from solvent.runtime.market_parameters import DEV_MARKET, PARTS
from solvent.runtime.pallets import system
from solvent.runtime.pallets.tasks import Submit
from solvent.runtime.vm.noise import is_fit

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

LOSSES = ("cross-entropy", "mse", "l1", "huber", "binary-cross-entropy")

capture_options = combine(
    STEPS,
    BATCH_SIZE,
    option("--loss", type=click.Choice(LOSSES), help="Loss function, for a model archive."),
    option("--optimizer", type=click.Choice(("sgd", "adam", "adamw")), help="Optimizer, for a model archive."),
    option("--learning-rate", type=click.FloatRange(0, min_open=True), help="Learning rate, for a model archive."),
    option("--momentum", type=click.FloatRange(0), help="SGD momentum, for a model archive."),
    option("--weight-decay", type=click.FloatRange(0), help="Weight decay, for a model archive."),
    option("--data", help='Data for a model archive: "mnist", or the path of a table, an .npz file or a folder.'),
)
device_options = combine(
    option(
        "--device", type=Devices(), metavar="cpu|cuda|cuda:N", default="cpu", show_default=True, help="Where to train."
    ),
    shared.threads_option(help="CPU threads."),
)


@click.command("compile")
@click.argument("file", type=ExistingPath(dir_okay=False))
@capture_options
@option("--out", type=UserPath(file_okay=False), help="Write the compiled task to this folder.")
@JSON
def compile_file(file: Path, out: Path | None, as_json: bool, **options: Any) -> None:
    """Compile FILE, and show its operators, memory, gas and time. Nothing is submitted.

    FILE is a Python task file, or a model archive from torch.export (.pt2) or ONNX (.onnx). For an archive, options
    give the loss, the optimizer and the data.
    """
    with tempfile.TemporaryDirectory() as folder:
        bundle = capture(file, out or Path(folder), options.pop("steps"), options.pop("batch_size"), options)
        found, submission = training.local.outline(bundle), Submit(b"", bundle.record.train, bundle.record.init, ())
        too_large = describe_refusals(load_of(submission, found.distinct_nodes))
    if as_json:
        print_json({**asdict(found), "too_large": too_large})
        return
    print_table("", ["operator", ">nodes"], [[name, f"{count:,}"] for name, count in found.operators.items()])
    how = "from steps timed here" if found.timed else "estimated from its gas"
    rows = [
        ["nodes", f"{found.nodes:,}"],
        ["program", f"{found.program_bytes:,} bytes, and {found.init_bytes:,} for initialization"],
        ["memory of a step", f"{found.memory / 1e6:,.1f} MB, of which the state is {found.state / 1e6:,.1f}"],
        ["gas of a step", f"{found.gas_of_step:,}"],
        ["gas of the task", f"{found.gas:,} for {found.steps:,} steps of {found.batch_size:,} samples"],
        ["time on one core", f"about {describe_seconds(found.seconds)}, {how}"],
        ["runs on", describe_networks(found.rules, found.newest)],
    ]
    print_table("", ["", ""], rows)
    if found.data_note:
        say(f"In the data, {found.data_note}.")
    say_compiled(found.compared_steps, found.comparison_note, found.weights)
    if too_large:
        say(f"It is too large for some networks ({too_large}): {ADVICE}.")
    if out:
        say(f"Run it locally: solvent task run {out}")


def describe_networks(rules: int, newest: str) -> str:
    """Describe the networks that accept a task whose ``newest`` feature needs runtime version ``rules``."""
    later = f"networks and workers with runtime version {rules} or later, because of {newest}"
    return "every network" if rules == system.FIRST_RULES else later


def describe_seconds(seconds: float) -> str:
    """Format a duration."""
    for unit, size in (("hours", 3600), ("minutes", 60), ("seconds", 1)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.1f} seconds"


@contextmanager
def opened(program: Path | str, **options: Any) -> Iterator[Bundle]:
    """Call `open_task` in a temporary folder."""
    with tempfile.TemporaryDirectory() as folder:
        yield open_task(program, Path(folder), **options)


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


@click.command("tolerance")
@click.argument("program", type=ExistingPath())
@option("--segment", default=USUAL_STEPS, show_default=True, type=COUNT, help="Steps per segment.")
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

    tolerances = {precision: round(PARTS * most) for precision, most in USUAL_TOLERANCE.items()}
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

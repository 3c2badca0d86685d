"""``solvent task run``: train on this machine as a solver would."""

from __future__ import annotations

import math
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, redirect_stdout
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click
from click import option

from solvent.cli.commands import Command
from solvent.cli.options import NODE_URL
from solvent.cli.output import fail, print_json, say, warn
from solvent.cli.paths import UserPath
from solvent.cli.task import options as shared
from solvent.cli.task.local import capture_options, device_options, opened
from solvent.cli.task.options import JSON, OUTPUT_FILE, SECTIONS, ExistingPath
from solvent.ml import training
from solvent.ml.backend.acceptance import read_accept, require_accepted
from solvent.ml.backend.inputs.intervals import cheapest_interval
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.backend.trained_state import describe_divergence
from solvent.ml.progress import stage
from solvent.ml.submitter.inputs.local_start import choose_local_start
from solvent.ml.submitter.tasks.results import Trained
from solvent.text.times import show_duration

if TYPE_CHECKING:
    from solvent.ml.local.folders import LocalResult
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.local import StepRange
    from solvent.ml.training.tensors import Tensors


class _Ending(NamedTuple):
    """A training's final state, and each update's loss. Only one in a chain's order has a ``result`` to certify."""

    root: bytes
    state: Tensors
    losses: list[float]
    result: LocalResult | None = None


@click.command("run", cls=Command, sections=SECTIONS)
@click.argument("program", type=ExistingPath())
@capture_options
@device_options
@option("--seed", type=click.IntRange(0, 2**63 - 1), help="Seed for weights and order. Default: the file's, else 0.")
@option("--model", "out", type=OUTPUT_FILE, help="Write the model as safetensors.")
@option("--state", type=OUTPUT_FILE, help="Write the training state with the optimizer, for --continue.")
@option("--certify", metavar="DIR", type=UserPath(), help="Write the model, its tokenizer and a certificate to DIR.")
@option("--include-data", is_flag=True, help="Publish the training rows and first weights in DIR, for a replay.")
@shared.ACCEPT
@shared.start_options(shared.TaskOrStateType())
@NODE_URL
@JSON
def run_program(program: Path, url: str, as_json: bool, device: str, threads: int, **options: Any) -> None:
    """Train PROGRAM locally, and print the final state root.

    PROGRAM is a Python task file, a model archive, or a folder that `compile --out` wrote. It can start from a settled
    task, or from a state file that --state or `task result --state` wrote.

    With --certify, the samples come in another order than without it: a chain's. The weights then equal those of one
    task with the same --seed, and the same command resumes a killed run. It takes no warm start.
    """
    from solvent.ml.backend.inputs.embedded_tensors import require_no_rows, upload_rows
    from solvent.ml.exact.devices import open_backend
    from solvent.ml.local.run import DIGEST, show_digest

    seed = options.pop("seed")
    out = options.pop("out")
    state = options.pop("state")
    steps = options.pop("steps")
    batch_size = options.pop("batch_size")
    folder = options.pop("certify")
    include_data = options.pop("include_data")
    accepted = read_accept(options.pop("accept"), certifies=folder is not None)
    start = shared.take(Start, options)  # the options that are left describe a model archive
    _validate_folder(folder, include_data, start)
    open_backend(device, threads)  # report a missing device before compiling
    with (
        opened(program, steps=steps, batch_size=batch_size, archive=options) as bundle,
        redirect_stdout(sys.stderr) if as_json else nullcontext(),
    ):
        require_accepted(bundle.refusals, accepted)
        if folder is not None:
            bundle = bundle if program.is_dir() else upload_rows(bundle)  # the user's folder is not changed
            require_no_rows(bundle, is_private=False, include_data=include_data)
        seed = (bundle.seed or 0) if seed is None else seed
        bundle, course = choose_local_start(url, bundle, start)
        start_time = time.perf_counter()
        train = _train if folder is None else _train_as_task
        root, final_state, losses, result = train(bundle, course, seed, device, threads)
        seconds = time.perf_counter() - start_time
        trained = Trained(b"", final_state, bundle)
        divergence = describe_divergence(trained)
        accuracy, verification = None, ""
        if not divergence:
            accuracy = bundle.accuracy(final_state, threads)
            _write_files(trained, out, state)
            verification = _certify(result, final_state, losses[-1], folder, include_data) if result else ""

    first_loss, last_loss, diverged_step = _summarize(losses, course.first_step, bool(divergence))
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
        print_json(document | ({"folder": str(folder), "digest": show_digest(root)} if verification else {}))
    elif diverged_step is not None:
        say(f"The loss is first {losses[diverged_step - course.first_step]} at step {diverged_step}.")
    if divergence:
        fail(divergence)
    if as_json:
        return
    say(f"{len(losses):,} steps in {show_duration(seconds)}; loss from {first_loss:.4f} to {last_loss:.4f}.")
    if accuracy is not None:
        say(f"Test accuracy {accuracy:.1%}.")
    if out:
        say(f"Wrote the model to {out}.")
    if state and course.last_step < bundle.record.steps and not folder:  # --continue reads in another order
        say(f"Resume with --continue {state} --first-step {course.last_step}.")
    say(f"State root 0x{root.hex()}")
    if folder:
        say(verification)
        say(DIGEST.format(digest=show_digest(root)))


def _validate_folder(folder: Path | None, include_data: bool, start: Start) -> None:
    """Refuse a certified folder that could not be written, before anything is trained."""
    from solvent.ml.training.saved_models.folder_update import validate_destination

    if folder is None:
        if include_data:
            raise click.UsageError("--include-data needs --certify")
        return
    if start.before is not None:
        raise click.UsageError(
            "--certify trains from PROGRAM's own first weights: leave out --continue and --fine-tune, and load earlier "
            "weights in its build()"
        )
    validate_destination(folder)


def _train(bundle: Bundle, course: StepRange, seed: int, device: str, threads: int) -> _Ending:
    """Train in the order of samples that this command has always had."""
    losses: list[float] = []
    update_ends = _find_update_ends(bundle, course.first_step, course.last_step)
    step_numbers = count(course.first_step + 1)
    with stage("training", total=len(update_ends), unit="steps") as advance:

        def on_step(_: int, metrics: Mapping[str, Any]) -> None:
            if next(step_numbers) in update_ends:
                losses.append(float(metrics["loss"]))
                advance(len(losses), f"loss {losses[-1]:.4f}")

        root, state = training.local.run_locally(bundle, seed, threads, on_step, device, course)
    return _Ending(root, state, losses)


def _train_as_task(bundle: Bundle, course: StepRange, seed: int, device: str, threads: int) -> _Ending:
    """Train from the first step, as one task on a chain."""
    from solvent.ml.local.run import LocalRun

    run = LocalRun(bundle, seed, cheapest_interval(bundle, course.last_step), device=device, threads=threads)
    with run.showing_progress():
        result, state = run.finish(course.last_step)
    update_ends = sorted(_find_update_ends(bundle, 0, course.last_step))
    return _Ending(result.task.final_root, state, [float(run.metrics_of(step)["loss"]) for step in update_ends], result)


def _write_files(trained: Trained, out: Path | None, state: Path | None) -> None:
    if out:
        trained.save(out)
    if state:
        training.tensor_files.write_tensors(state, trained.state)


def _certify(result: LocalResult, state: Tensors, final_loss: float, folder: Path, include_data: bool) -> str:
    """Write a certified folder, and return the sentences that announce it."""
    from solvent.ml.local.folders import write_local_folder
    from solvent.ml.training.saved_models.model_folder import explain_unfixed_files
    from solvent.ml.training.saved_models.suggestion import describe_written_model

    write_local_folder([result], state, folder, include_data, warn=warn, final_loss=final_loss)
    if explanation := explain_unfixed_files(folder):
        warn(explanation)
    return describe_written_model(folder)


def _find_update_ends(bundle: Bundle, first_step: int, last_step: int) -> set[int]:
    """Return the steps in this range that end an optimizer update, and the last one."""
    return {end for end in (*bundle.update_ends, last_step) if first_step < end <= last_step}


def _summarize(losses: Sequence[float], first_step: int, has_diverged: bool) -> tuple[float, float, int | None]:
    """Return the first and the last loss, and the first step whose loss is infinite or NaN, if there is one."""
    if has_diverged or any(map(math.isinf, losses)):
        broken = (step for step, loss in enumerate(losses, first_step) if not math.isfinite(loss))
        return losses[0], losses[-1], next(broken, None)
    labelled = [loss for loss in losses if not math.isnan(loss)] or losses  # a batch without labels has NaN
    return labelled[0], labelled[-1], None

"""``solvent task sweep``: one training with several figures, of which the best goes on."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from solvent.cli.asking import confirm
from solvent.cli.output import fail, format_amount, print_json, print_table, say
from solvent.cli.suri import read_secret
from solvent.cli.task.curves import draw_curves
from solvent.cli.task.options import name_options
from solvent.cli.task.readers import tell_readers
from solvent.cli.task.submission import paying_options, take_request, task_options
from solvent.cli.task.watch import TaskBars
from solvent.ml.submitter.files import capture
from solvent.ml.submitter.submitter import Submitter
from solvent.ml.submitter.terms import require_affordable
from solvent.runtime.errors import SolventError

if TYPE_CHECKING:
    from solvent.ml.submitter.snapshots import Snapshot
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.workloads.sweep import Sweep, Variant


@click.command()
@click.option(
    "--set", "choices", multiple=True, required=True, metavar="NAME=VALUE,VALUE",
    help="Values to compare: of an option of the optimizer, as in lr=0.001,0.003, or of a constant of the file, as in "
    "BATCH_SIZE=32,64. Repeatable; every combination is tried.",
)  # fmt: skip
@task_options
@paying_options
@click.option(
    "--out", type=click.Path(dir_okay=False, path_type=Path), default=Path("model.safetensors"), show_default=True,
    help="The best model. A picture of all losses lies beside it, as .svg.",
)  # fmt: skip
def sweep(file: Path | str, choices: Sequence[str], url: str, as_json: bool, out: Path, **options: Any) -> None:
    """Train FILE with several figures side by side, and go on with the best.

    All variants do the first stretch of the schedule, the better half of them the next one, and so on; the last one
    left has done all of it. Every stretch is a task that continues the one before. What is given up costs no more than
    it has done.
    """
    seed, request = read_secret(options.pop("suri")), take_request(options, file)
    max_fee, yes, steps, batch_size = (options.pop(name) for name in ("max_fee", "yes", "steps", "batch_size"))
    if not isinstance(file, Path) or file.is_dir():
        fail("a compiled program has its figures: give the file that it was made of")
    from solvent.ml.workloads.sweep import Sweep, combine

    try:
        with tempfile.TemporaryDirectory() as folder, Submitter(seed, url) as me:
            given: dict[tuple[str, ...], Bundle] = {}
            for number, figures in enumerate(combine(choices)):
                if not as_json:
                    say(f"Compiling with {', '.join(figures)} ...")
                given[figures] = capture(file, Path(folder) / str(number), steps, batch_size, figures=figures)
            trial = Sweep(me, given, request)
            require_affordable(trial.most(), max_fee)
            trial.purse.most = trial.most() if max_fee is None else max_fee
            if not as_json:
                tell_readers(me.client, seed, request, next(iter(given.values())))
            question = f"Spend up to {format_amount(trial.most())} on {len(given)} variants?"
            if not (as_json or yes or confirm(question, "--yes begins without a question")):
                fail("nothing was submitted")
            best = _follow(trial, as_json)
            _tell_end(trial, best, out, as_json)
    except SolventError as error:
        fail(name_options(error))


def _follow(trial: Sweep, is_quiet: bool) -> Variant:
    """Have all stretches done; returns the best variant of the last one."""
    left, steps = trial.variants, max(one.training.given.record.steps for one in trial.variants)
    with TaskBars([one.label for one in trial.variants], steps, is_quiet) as bars:

        def show(seen: Mapping[str, Snapshot]) -> None:
            for label, one in seen.items():
                bars.show(label, one, one.task.spec.first_step)

        for stretch, found in enumerate(trial.run(show)):
            left = found
            if not is_quiet:
                say(f"Stretch {stretch + 1} of {trial.stretches}: {left[0].label} leads with {left[0].scores[-1]}.")
    return left[0]


def _tell_end(trial: Sweep, best: Variant, out: Path, as_json: bool) -> None:
    """Write the best model and the picture, and show how all variants did."""
    from solvent.ml.training.atomic_files import write_atomically
    from solvent.ml.training.tensor_files import encode_tensors

    write_atomically(out, encode_tensors(best.training.given.export(best.state)))
    picture = out.with_suffix(".svg")
    curves = {one.label: one.curve for one in trial.variants}
    write_atomically(picture, draw_curves(curves, "steps", "training loss").encode())
    ranked = sorted(trial.variants, key=lambda one: (len(one.scores), one.merit), reverse=True)
    if as_json:
        print_json({
            "best": list(best.figures), "model": str(out), "picture": str(picture),
            "paid": str(sum(one.training.paid for one in trial.variants)), "fees": str(trial.purse.fees),
            "variants": [
                {"figures": list(one.figures), "scores": [score._asdict() for score in one.scores],
                 "paid": str(one.training.paid)}
                for one in ranked
            ],
        })  # fmt: skip
        return
    rows = [[one.label, str(len(one.scores)), str(one.scores[-1]), format_amount(one.training.paid)] for one in ranked]
    print_table("", ["figures", ">stretches", "in the end", ">paid"], rows)
    say(f"Submitting these tasks cost {format_amount(trial.purse.fees)} in fees.")
    say(f"Wrote the model of {best.label} to {out}, and a picture of all losses to {picture}.")

"""``solvent task compile``: compile a task file or archive, and describe its program."""

from __future__ import annotations

import os
import tempfile
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click import option

from solvent.cli.commands import Command
from solvent.cli.output import explain, fail, print_json, print_table, say
from solvent.cli.paths import UserPath
from solvent.cli.task.local import capture_options
from solvent.cli.task.options import JSON, SECTIONS, VERBOSE, ExistingPath
from solvent.cli.task.report import say_compiled
from solvent.machine.sizes import format_size
from solvent.ml import training
from solvent.ml.backend.inputs.kept_bundles import copy_bundle
from solvent.ml.submitter.pricing.block_space import (
    Load,
    build_placeholder,
    describe_refusals,
    get_preset_block,
    list_loads,
)
from solvent.ml.submitter.tasks.private_tasks import keeps_samples_local
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.agreement import describe_training
from solvent.ml.training.local_tensors import move_local_tensors_out
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs
from solvent.runtime.pallets import system
from solvent.runtime.pallets.tasks import Options
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.releases.versions import newest_version
from solvent.runtime.vm.schedule import prefers_recomputation
from solvent.text.times import show_duration

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


@click.command("compile", cls=Command, sections=SECTIONS)
@click.argument("file", type=ExistingPath(dir_okay=False))
@capture_options
@option("--out", type=UserPath(file_okay=False), help="Write the compiled task to this folder.")
@option(
    "--one-program",
    is_flag=True,
    help="Use one step program for all batches, as tolerant mode requires.",
)
@VERBOSE
@JSON
def compile_file(file: Path, out: Path | None, one_program: bool, as_json: bool, verbose: bool, **options: Any) -> None:
    """Compile FILE, and show its operators, memory and time. Nothing is submitted.

    FILE is a Python task file, or a model archive from torch.export (.pt2) or ONNX (.onnx). For an archive, options
    give the loss, the optimizer and the data.
    """
    steps = options.pop("steps")
    batch_size = options.pop("batch_size")
    limit = ProgramLimit.REQUESTED if one_program else ProgramLimit.NONE
    with tempfile.TemporaryDirectory() as folder, limiting_programs(limit):
        has_own_files = out is not None and any(out.glob("*")) and not (out / training.bundle.RECORD_FILE).exists()
        bundle = capture(file, Path(folder) if out is None or has_own_files else out, steps, batch_size, options)
        if out is not None and has_own_files:
            _copy_beside(bundle, out)
        secret_file = move_local_tensors_out(out) if out else None
        outline = training.local.outline(bundle)
        updates = len(bundle.update_ends)
        description = [*describe_training(bundle), bundle.unpadding_note]
    load = _find_largest_load(bundle, max(newest_version(), outline.rules))
    too_large = describe_refusals(load)
    if as_json:
        print_json({**asdict(outline), "too_large": too_large})
        return
    print_table("", ["operator", ">nodes"], [[name, f"{count:,}"] for name, count in outline.operators.items()])
    time_source = "from steps timed here" if outline.timed else "estimated from its operations"
    workers = describe_workers(outline.rules, outline.newest)
    rows = [
        ["nodes", f"{outline.nodes:,}"],
        ["program", f"{outline.program_bytes:,} bytes, and {outline.init_bytes:,} for initialization"],
        ["memory of a step", f"{format_size(outline.memory)}, of which the state is {format_size(outline.state)}"],
        ["updates", f"{updates:,}"],
        ["time on one core", f"about {show_duration(outline.seconds)}, {time_source}"],
    ]
    if outline.step_programs > 1:
        rows.insert(0, ["step programs", f"{outline.step_programs}; nodes and memory are those of the largest"])
    if verbose:
        rows += [
            ["gas of a step", f"{outline.gas_of_step:,}"],
            ["gas of the task", f"{outline.gas:,} for {outline.steps:,} steps of {outline.batch_size:,} samples"],
            ["runs on", f"{workers}, if blocks are large enough" if too_large else workers],
        ]
    print_table("", ["", ""], rows)
    if outline.data_note:
        say(f"In the data, {outline.data_note}.")
    say_compiled(description, outline.weights)
    if too_large:
        advice = load.advise(get_preset_block("dev"))
        explain(f"It is too large for some networks ({too_large}): {advice}.")
    if secret_file and keeps_samples_local(bundle):
        say(f"The layers that stay local are in {secret_file}. Keep it secret, and back it up: the result needs it.")
    if out:
        say(f"Run it locally: solvent task run {out}")


def _find_largest_load(bundle: Bundle, version: int) -> Load:
    """Return the load of that call of a bundle's submission which is hardest to fit into a block."""
    record, steps = bundle.record, bundle.programs
    submission = build_placeholder(b"", record.train, record.init)
    distinct_nodes = steps.first.distinct_nodes + check_bytes(record.init).distinct_nodes
    options = Options(recompute=any(map(prefers_recomputation, steps.programs)))
    loads = list_loads(submission, distinct_nodes, record.train, options, version)
    return max(loads, key=lambda load: (bool(describe_refusals(load)), load.weight))


def _copy_beside(bundle: Bundle, out: Path) -> None:
    """Copy a compiled task into a folder of the user's own files, unless it would replace one."""
    taken = sorted(path.name for path in bundle.folder.iterdir() if os.path.lexists(out / path.name))
    if taken:
        fail(f"{out / taken[0]} exists and would be replaced; choose a new or empty folder")
    copy_bundle(bundle, out)


def describe_workers(rules: int, newest: str) -> str:
    """Describe the workers that accept a task whose ``newest`` feature needs runtime version ``rules``."""
    if rules == system.FIRST_RULES:
        return "every worker"
    return f"workers with runtime version {rules} or later, because of {newest}"

"""The options that say where a training starts and stops, and ``solvent task lineage``."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click
from rich.markup import escape

from solvent.cli.options import NODE_URL, Decorator, combine
from solvent.cli.output import print_json, print_table, say
from solvent.cli.task.options import JSON, TASK_ARGUMENT, TaskType, in_options
from solvent.cli.task.report import task_document
from solvent.client import Client
from solvent.ml.submitter.continuing import drawn_anew, trace_lineage
from solvent.ml.submitter.names import list_names
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets import proofs
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.pallets.tasks.storage import OVER, SETTLED

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


def stacking_options(start: TaskType) -> Decorator:
    """``--continue``, ``--fine-tune``, ``--first-step`` and ``--until``, the fields of a `Start`; ``start`` is what a
    training may go on from."""
    return combine(
        click.option(
            "--continue",
            "continues",
            type=start,
            help="Start from the final state of this settled task, optimizer and all. With the same file it goes on "
            "with the schedule where that task stopped, else --first-step says where; by default at the beginning.",
        ),
        click.option(
            "--fine-tune",
            "fine_tunes",
            type=start,
            help="Start with the weights of this settled task's model, as far as names and shapes agree. The others "
            "are drawn anew, and the optimizer begins afresh.",
        ),
        click.option("--first-step", type=click.IntRange(0), help="Step of the file's schedule to begin with."),
        click.option(
            "--until",
            type=click.IntRange(1),
            help="Stop at this step of the file's schedule; what continues does the rest.",
        ),
        in_options(),
    )


@click.command()
@TASK_ARGUMENT
@NODE_URL
@JSON
def lineage(name: bytes, url: str, as_json: bool) -> None:
    """Show the tasks that TASK descends from, itself first."""
    with Client(url) as client:
        found, names = trace_lineage(client, name), list_names(client)
        firsts = [(one, task.spec) for one, task in found if not task.spec.base and task.spec.start != EMPTY_STATE_ROOT]
        brought = [(one, spec.start) for one, spec in firsts if not client.read(proofs.ORIGINS, one)]  # no merge
    if as_json:
        print_json([task_document(one, task) for one, task in found])
        return
    rows = []
    for one, task in found:
        steps = f"{task.spec.first_step:,} to {task.spec.first_step + task.spec.steps:,}"
        rows.append(["0x" + one.hex(), task.status, task.spec.mode, steps, escape(names.get(one, ""))])
    print_table("", ["task", "status", "mode", ">steps", "name"], rows)
    for one, root in brought:
        say(f"Task 0x{one.hex()} began with weights that its submitter brought: state 0x{root.hex()}.")
    for one, task in found[1:]:
        if task.status in OVER and task.status != SETTLED:
            say(f"Task 0x{one.hex()} has {task.status}, and so nothing that was made of it is proven.")


def describe_part(bundle: Bundle, spec: TaskSpec) -> str:
    """How a submission starts and what it does of its schedule, for people; empty where it is all of it, from fresh
    weights."""
    last = spec.first_step + spec.steps
    part = f"steps {spec.first_step:,} to {last:,} of a schedule of {spec.scalar_rows:,}"
    if spec.base and spec.init_program:
        drawn = ", ".join(drawn_anew(bundle)) or "nothing"
        return f"Starts with the model of task 0x{spec.base.hex()}; drawn anew: {drawn}."
    if spec.base:
        return f"Continues task 0x{spec.base.hex()}: {part}."
    return f"Does {part}; continue it when it has settled." if last < spec.scalar_rows else ""

"""The ``solvent task`` command group. Each command is in the file of its name."""

from __future__ import annotations

import click

from solvent.cli.commands import Group
from solvent.cli.task.cancel import cancel
from solvent.cli.task.compile import compile_file
from solvent.cli.task.disputes import disputes
from solvent.cli.task.estimate import estimate
from solvent.cli.task.evaluate import evaluate
from solvent.cli.task.keys import keys_command
from solvent.cli.task.lineage import lineage
from solvent.cli.task.list import list_tasks
from solvent.cli.task.losses import losses
from solvent.cli.task.result import result
from solvent.cli.task.resume import resume
from solvent.cli.task.run import run_program
from solvent.cli.task.submit import submit
from solvent.cli.task.sweep import sweep
from solvent.cli.task.tolerance import measure_tolerance
from solvent.cli.task.train import train
from solvent.cli.task.verify import verify
from solvent.cli.task.watch import watch

LOCAL = (compile_file, run_program, measure_tolerance)
SUBMITTING = (estimate, submit, train, sweep, evaluate, resume)
ON_CHAIN = (watch, list_tasks, cancel, disputes, lineage, losses, verify, result, keys_command)
SECTIONS = {
    "Prepare, without paying": ("compile", "run", "tolerance", "estimate"),
    "Submit and pay": ("submit", "train", "sweep", "evaluate", "resume"),
    "Follow and manage": ("list", "watch", "losses", "cancel", "keys"),
    "Fetch and check": ("result", "verify", "disputes", "lineage"),
}


@click.group(name="task", cls=Group, sections=SECTIONS, commands=[*LOCAL, *SUBMITTING, *ON_CHAIN])
def command() -> None:
    """Train and evaluate models, and fetch the results."""

"""``solvent task watch``: follow a task until it ends."""

from __future__ import annotations

from dataclasses import replace

import click

from solvent.cli.output import fail, print_json
from solvent.cli.suri import SURI_HELP, read_secret
from solvent.cli.task.options import task_command
from solvent.cli.task.report import print_payments, relative, task_document
from solvent.client import Client
from solvent.ml.submitter.compat.submitter import secure_model
from solvent.ml.submitter.engine.snapshots import fetch_update_ends, follow, take_snapshot
from solvent.ml.submitter.engine.task_names import read_note
from solvent.ml.submitter.events import Display
from solvent.ml.submitter.inputs.private_tasks import KeyWatch
from solvent.moved import forward
from solvent.runtime.market_parameters import PARTS

__getattr__ = forward(__name__)


WATCHING = "Demands the model if it is withheld, and rotates keys if a worker leaves the task's group."


@click.command()
@task_command
@click.option("--timeout", type=float, help="Stop following after this many seconds.")
@click.option("--suri", help=f"The submitter's secret: {SURI_HELP}. {WATCHING}")
def watch(name: bytes, timeout: float | None, suri: str | None, url: str, as_json: bool) -> None:
    """Follow TASK until it ends. The exit code is 0 only if it settled."""
    with Client(url) as client:
        label = note.name if (note := read_note(name)) else f"task {name.hex()[:8]}"
        snapshot, display = take_snapshot(client, name), Display()
        ends = fetch_update_ends(client, snapshot.task.spec)
        seed = read_secret(suri) if suri else b""
        keys, secure = KeyWatch.of_task(client, name, seed), secure_model(client, name, seed)
        for snapshot in follow(client, name, timeout, keys, secure):
            if not as_json:
                display.show(label, replace(snapshot, update_ends=ends))
    task, found = snapshot.task, snapshot.finding
    if as_json:
        noise = found and {"distance": relative(found.worst.distance), "threshold": found.worst.threshold / PARTS}
        profile = {"fit": found.fit, **noise} if found and noise else None
        progress = {"step": snapshot.step, "loss": snapshot.loss, "waits_for": snapshot.shortage or None}
        print_json({**task_document(name, task), **progress, "profile": profile})
    else:
        print_payments(task)
    if not snapshot.over:
        fail(f"after {timeout:g} seconds the task is still {task.status}; repeat the command to keep following it")
    if task.status != "settled":
        fail(f"the task is {task.status}{snapshot.failure and f': {snapshot.failure}'}")

"""``solvent task watch``: follow a task until it ends."""

from __future__ import annotations

from dataclasses import asdict, replace
from typing import Any

import click

from solvent.cli.commands import Command
from solvent.cli.output import fail, print_json, say
from solvent.cli.suri import read_secret, signer_option
from solvent.cli.task.fees import read_task_fees
from solvent.cli.task.options import task_command
from solvent.cli.task.report import relative_error, show_payments, task_document, task_label
from solvent.client import Client
from solvent.ml.submitter.engine.secure_model import secure_model
from solvent.ml.submitter.events import Display
from solvent.ml.submitter.retry import Waiting, log
from solvent.ml.submitter.tasks.key_rotation import KeyWatch
from solvent.ml.submitter.tasks.placed_models import describe_keeping
from solvent.ml.submitter.tasks.snapshots import Snapshot, fetch_update_ends, follow, take_snapshot
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets.proofs import Board
from solvent.runtime.pallets.proofs.storage import REPLACED, WINDOW

WATCHING = "Downloads and releases the model, and rotates keys if a worker leaves the task's group."
"""What the submitter's secret adds to following a task."""


@click.command(cls=Command)
@task_command
@click.option("--timeout", type=float, help="Stop following after this many seconds.")
@signer_option(f"Act as the task's submitter. {WATCHING}", required=False)
def watch(name: bytes, timeout: float | None, suri: str | None, url: str, as_json: bool) -> None:
    """Follow TASK until it ends. The exit code is 0 only if it settled.

    With --from it may pay for an appeal or a key rotation, which the run's --budget does not cap. `solvent task resume`
    follows a run within its budget.
    """
    with Client(url) as client:
        label = task_label(name)
        snapshot = take_snapshot(client, name)
        display = Display()
        update_ends = fetch_update_ends(client, snapshot.task.spec)
        secret_key = read_secret(suri) if suri else b""
        key_watch = KeyWatch.of_task(client, name, secret_key)
        secure = secure_model(client, name, secret_key)
        last_window: Board | None = None

        def notify(notice: Waiting) -> None:
            display.clear()  # or the next bar would overwrite the notice's last line
            log(notice)

        for snapshot in follow(client, name, timeout, key_watch, secure, notify):
            if as_json:
                continue
            if snapshot.board is not None and snapshot.board.phase == WINDOW:
                if last_window is not None and (change := _explain_window_change(last_window, snapshot.board)):
                    display.print(change)
                last_window = snapshot.board
            display.show(label, replace(snapshot, update_ends=update_ends))
        fees = read_task_fees(client, name)
        keeping = describe_keeping(client, name)
    task = snapshot.task
    if as_json:
        print_json(task_document(name, task, fees=fees) | _progress_document(snapshot))
    else:
        show_payments(task, fees=fees)
        if keeping:
            say(keeping)
    if not snapshot.over:
        fail(f"after {timeout:g} seconds the task is still {task.status}; repeat the command to keep following it")
    if task.status != "settled":
        reason = f": {snapshot.failure}" if snapshot.failure else ""
        fail(f"the task is {task.status}{reason}")


def _explain_window_change(before: Board, after: Board) -> str:
    """Return why a proof's challenge window restarted or grew between two boards in that phase; otherwise empty."""
    if after.attempt != before.attempt:
        return ""
    if after.begun == before.begun:
        is_longer = after.window > before.window
        return "The challenge window is extended: a checkpoint was demanded from the solver." if is_longer else ""
    if _count_replaced(after) > _count_replaced(before):
        return "The challenge window restarts: a verifier was replaced."
    # A forced error is revealed only after its window. An earlier start means that a fork moved the same window.
    if after.begun >= before.window:
        return "The challenge window restarts: a verifier's witness was a forced error; its true one can be challenged."
    return ""


def _count_replaced(board: Board) -> int:
    return sum(audit.status == REPLACED for audit in board.audits)


def _progress_document(snapshot: Snapshot) -> dict[str, Any]:
    finding = snapshot.finding
    profile = None
    if finding:
        profile = {
            "fit": finding.fit,
            "distance": relative_error(finding.worst.distance),
            "threshold": finding.worst.threshold / PARTS,
        }
    declines = snapshot.declines
    return {
        "step": snapshot.step,
        "loss": snapshot.loss,
        "waits_for": snapshot.shortage or None,
        "declined": {"solvers": declines.count, "others": declines.others} if declines else None,
        "silences": [asdict(silence) for silence in snapshot.silences],
        "profile": profile,
    }

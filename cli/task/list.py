"""``solvent task list``: this machine's runs, and the tasks on chain."""

from __future__ import annotations

from typing import Any

import click
from click import option

from solvent.cli.options import NODE_URL
from solvent.cli.output import ACCOUNT, print_json, print_table, say, show_amount
from solvent.cli.task.options import JSON, in_options
from solvent.cli.task.report import task_document
from solvent.client import Client
from solvent.ml.submitter.engine.journal import Journal, list_runs
from solvent.ml.submitter.engine.snapshots import find_tasks
from solvent.ml.submitter.engine.task_names import list_names
from solvent.ml.submitter.pricing.costs import paid_for
from solvent.runtime.pallets.tasks import Task


@click.command(name="list")
@option("--submitter", type=ACCOUNT, help="List only this account's tasks.")
@option("--status", help="List only tasks with this status, such as pooled or settled.")
@option("--runs", "only_runs", is_flag=True, help="List only this machine's runs, also with --json.")
@NODE_URL
@JSON
@in_options()
def list_tasks(submitter: bytes | None, status: str | None, only_runs: bool, url: str, as_json: bool) -> None:
    """List this machine's runs and the tasks on chain, newest first."""
    with Client(url) as client:
        found, names = find_tasks(client, submitter, status), list_names(client)
        chain, known = client.genesis_hash(), dict(found)
    mine = [
        run
        for run in list_runs().values()
        if run.chain == chain and submitter in (None, run.account)
        if any(one.task in known for one in run.entries) or (not status and all(one.spec for one in run.entries))
    ]
    runs, of_task = [_run_document(run, known) for run in mine], {x.task: run.name for run in mine for x in run.entries}
    if as_json:
        listed = [task_document(one, task) | {"name": names.get(one), "run": of_task.get(one)} for one, task in found]
        print_json(runs if only_runs else listed)
        return
    if runs:
        rows = [
            [run["name"], run["plan"], run["status"], str(len(run["tasks"])),
             *(show_amount(int(run[amount])) for amount in ("paid", "fees", "budget"))]
            for run in runs
        ]  # fmt: skip
        print_table("", ["run", "plan", "status", ">tasks", ">paid", ">fees", ">budget"], rows)
    if not (runs if only_runs else found):
        say("No runs." if only_runs else "No tasks.")
    elif not only_runs:
        rows = [
            [names.get(one, ""), "0x" + one.hex(), task.status, f"{task.spec.steps:,}", str(task.attempt),
             show_amount(task.escrow), show_amount(paid_for(task))]
            for one, task in found
        ]  # fmt: skip
        print_table("", ["name", "task", "status", ">steps", ">attempts", ">escrow", ">cost"], rows)


def _run_document(run: Journal, known: dict[bytes, Task]) -> dict[str, Any]:
    """Return a run as JSON. Its status is that of its current round's tasks, which continue without a process."""
    current = sorted({known[one.task].status for one in run.get_round(len(run.rounds)).values() if one.task in known})
    plan, status = run.plan[0].rpartition(":")[2], ", ".join(current) or "not submitted"
    paid = sum(paid_for(known[one.task]) if one.task in known else one.paid or 0 for one in run.entries)
    status = "finished" if run.is_finished else status if plan == "Single" else f"stage {len(run.rounds) + 1}: {status}"
    ids = ["0x" + one.task.hex() for one in run.entries if one.task in known or not one.spec]  # not merely prepared
    amounts = {"paid": paid, "fees": run.fees, "budget": run.limit}
    return {"name": run.name, "plan": plan, "status": status, "tasks": ids} | {k: str(v) for k, v in amounts.items()}

"""``solvent task list``: this machine's runs, and the tasks on chain."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import click
from click import option

from solvent.cli.options import NODE_URL
from solvent.cli.output import ACCOUNT, print_json, print_table, say, show_amount
from solvent.cli.task.fees import list_task_fees
from solvent.cli.task.options import JSON, in_options
from solvent.cli.task.report import count_updates, name_kind, task_document
from solvent.client import Client
from solvent.ml.submitter.accounting.journal import BUILT_IN_PLANS, EntryState, Journal, list_runs
from solvent.ml.submitter.accounting.task_names import list_names
from solvent.ml.submitter.pricing.costs import has_pruned_payments, paid_for
from solvent.ml.submitter.tasks.snapshots import find_tasks
from solvent.runtime.pallets import disputes
from solvent.runtime.pallets.tasks import Task, TaskStatus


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
        tasks = dict(find_tasks(client, submitter, status))
        names = list_names(client)
        fees = {} if only_runs else list_task_fees(client, tasks, submitter)
        chain = client.genesis_hash()
        shown = {} if as_json or only_runs else tasks
        statuses = {task_id: _name_status(client, task_id, task) for task_id, task in tasks.items()}
        updates = {task_id: len(range(*count_updates(client, task.spec))) for task_id, task in shown.items()}
    runs = []
    for run in list_runs().values():
        if run.chain != chain or submitter not in (None, run.account):
            continue
        has_listed_task = any(entry.task in tasks for entry in run.entries)
        is_unsubmitted = all(entry.state is EntryState.SENDING for entry in run.entries)
        if has_listed_task or (is_unsubmitted and not status):
            runs.append(run)
    run_documents = [_run_document(run, tasks, statuses) for run in runs]

    if as_json and only_runs:
        print_json(run_documents)
    elif as_json:
        print_json(_list_task_documents(tasks, names, fees, runs))
    else:
        if runs:
            _print_runs(runs, run_documents)
        elif only_runs:
            say("No runs.")
        if not only_runs:
            _print_tasks(tasks, statuses, names, fees, updates)


def _name_status(client: Client, task_id: bytes, task: Task) -> str:
    """Return a task's status. The chain calls it disputed also if a checkpoint is only demanded."""
    has_only_demands = task.status == TaskStatus.DISPUTED and client.read(disputes.LINES, task_id) is None
    return "awaiting a checkpoint" if has_only_demands else task.status


def _list_task_documents(
    tasks: Mapping[bytes, Task], names: Mapping[bytes, str], fees: Mapping[bytes, int], runs: Sequence[Journal]
) -> list[dict[str, Any]]:
    run_names = {entry.task: run.name for run in runs for entry in run.entries}
    return [
        task_document(task_id, task, fees=fees.get(task_id))
        | {"name": names.get(task_id), "run": run_names.get(task_id)}
        for task_id, task in tasks.items()
    ]


def _print_runs(journals: Sequence[Journal], documents: Sequence[Mapping[str, Any]]) -> None:
    rows = []
    for journal, run in zip(journals, documents, strict=True):
        fees = f"up to {show_amount(journal.fees, 'up')}" if journal.has_storage else show_amount(journal.fees)
        amounts = [show_amount(int(run["paid"])), fees, show_amount(int(run["budget"]))]
        rows.append([run["name"], run["plan"], run["status"], str(len(run["tasks"])), *amounts])
    print_table("", ["run", "plan", "status", ">tasks", ">paid", ">fees", ">budget"], rows)


def _print_tasks(
    tasks: Mapping[bytes, Task],
    statuses: Mapping[bytes, str],
    names: Mapping[bytes, str],
    fees: Mapping[bytes, int],
    updates: Mapping[bytes, int],
) -> None:
    if not tasks:
        say("No tasks.")
        return
    rows = [
        [
            names.get(task_id, ""),
            "0x" + task_id.hex(),
            name_kind(task),
            statuses[task_id],
            f"{updates[task_id]:,}",
            str(task.attempt),
            show_amount(task.escrow),
            "unknown" if has_pruned_payments(task) else show_amount(paid_for(task)),
            show_amount(fees[task_id]) if task_id in fees else "unknown",
        ]
        for task_id, task in tasks.items()
    ]
    print_table("", ["name", "task", "kind", "status", ">steps", ">attempts", ">escrow", ">paid", ">fees"], rows)


def _run_document(run: Journal, tasks: Mapping[bytes, Task], statuses: Mapping[bytes, str]) -> dict[str, Any]:
    """Return a run as JSON. ``tasks`` are from the chain, which is more up to date than the journal."""
    plan_path = BUILT_IN_PLANS.get(run.plan.name, run.plan.name)
    plan_name = "Evaluation" if run.evaluation_digest else plan_path.rpartition(":")[2]
    paid = 0
    task_ids = []
    for entry in run.entries:
        task = tasks.get(entry.task)
        if task is not None and (entry.paid is None or not has_pruned_payments(task)):
            paid += paid_for(task)
        else:
            paid += entry.paid or 0
        if entry.task in tasks or entry.state is EntryState.SUBMITTED:  # not merely prepared
            task_ids.append("0x" + entry.task.hex())
    return {
        "name": run.name,
        "plan": plan_name,
        "status": _describe_status(run, plan_name, statuses),
        "tasks": task_ids,
        "paid": str(paid),
        "fees": str(run.fees),
        "budget": str(run.limit),
    }


def _describe_status(run: Journal, plan_name: str, statuses: Mapping[bytes, str]) -> str:
    """Return the status of the tasks in a run's current round, which continue without a process."""
    if run.is_finished:
        return "finished"
    current_entries = run.get_round(len(run.rounds))
    current = {statuses[entry.task] for entry in current_entries.values() if entry.task in statuses}
    status = ", ".join(sorted(current)) or "not submitted"
    if plan_name in ("Single", "Evaluation"):
        return status
    return f"stage {len(run.rounds) + 1}: {status}"

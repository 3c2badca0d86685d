"""Commands about tasks on chain: ``list``, ``cancel``, ``disputes`` and ``result``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click
from rich.markup import escape

from solvent.cli.dispute_report import DisputeRecord, dispute_document, print_leaf, print_moves, read_disputes
from solvent.cli.options import NODE_URL
from solvent.cli.output import ACCOUNT, console, format_amount, print_json, print_table, say
from solvent.cli.suri import SURI_HELP, read_secret
from solvent.cli.task.options import JSON, OUTPUT_FILE, TASK_ARGUMENT, in_options, model_option, threads_option
from solvent.cli.task.report import task_document
from solvent.client import Client
from solvent.ml.submitter.files import kept_bundle, open_compiled
from solvent.ml.submitter.journal import Journal, list_runs
from solvent.ml.submitter.names import list_names
from solvent.ml.submitter.results import fetch_result, is_audited
from solvent.ml.submitter.snapshots import find_tasks, take_snapshot
from solvent.ml.submitter.submission import cancel_task
from solvent.ml.submitter.terms import paid_for
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Task


@click.command(name="list")
@click.option("--submitter", type=ACCOUNT, help="Only this account's.")
@click.option("--status", help="Only those with this status, such as pooled or settled.")
@click.option("--runs", "only_runs", is_flag=True, help="Only the runs of this machine, also with --json.")
@NODE_URL
@JSON
@in_options()
def list_tasks(submitter: bytes | None, status: str | None, only_runs: bool, url: str, as_json: bool) -> None:
    """List this machine's runs and the tasks that the chain knows, the latest first."""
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
        listed = [
            {**task_document(name, task), "name": names.get(name), "run": of_task.get(name)} for name, task in found
        ]
        print_json(runs if only_runs else listed)
        return
    if runs:
        rows = [
            [escape(run["name"]), run["plan"], run["status"], str(len(run["tasks"])),
             *(format_amount(int(run[amount])) for amount in ("paid", "fees", "budget"))]
            for run in runs
        ]  # fmt: skip
        print_table("", ["run", "plan", "status", ">tasks", ">paid", ">fees", ">budget"], rows)
    if not (runs if only_runs else found):
        say("No runs." if only_runs else "No tasks.")
    elif not only_runs:
        print_table(
            "",
            ["name", "task", "status", ">steps", ">attempts", ">escrow", ">cost"],
            [[escape(names.get(name, "")), "0x" + name.hex(), *_figures(task)] for name, task in found],
        )


def _run_document(run: Journal, known: dict[bytes, Task]) -> dict[str, Any]:
    """A run as JSON. Its status is that of the tasks of its current round, which go on without a process."""
    current = sorted({known[one.task].status for one in run.get_round(len(run.rounds)).values() if one.task in known})
    plan, status = run.plan[0].rpartition(":")[2], ", ".join(current) or "not submitted"
    paid = sum(paid_for(known[one.task]) if one.task in known else one.paid or 0 for one in run.entries)
    status = "finished" if run.is_finished else status if plan == "Single" else f"round {len(run.rounds) + 1}: {status}"
    amounts = {"paid": str(paid), "fees": str(run.fees), "budget": str(run.limit)}
    return {
        "name": run.name,
        "plan": plan,
        "status": status,
        "tasks": ["0x" + x.task.hex() for x in run.entries],
        **amounts,
    }


def _figures(task: Task) -> list[str]:
    return [
        task.status,
        f"{task.spec.steps:,}",
        str(task.attempt),
        format_amount(task.escrow),
        format_amount(paid_for(task)),
    ]


@click.command()
@TASK_ARGUMENT
@click.option("--suri", required=True, help=f"Secret of the account that submitted it, {SURI_HELP}.")
@NODE_URL
@JSON
def cancel(name: bytes, suri: str, url: str, as_json: bool) -> None:
    """Take TASK back before a solver trains. The escrow comes back, less the listing fee."""
    with Client(url) as client:
        take_snapshot(client, name)  # says so when there is no such task, before a password is asked for
        refund = cancel_task(client, read_secret(suri), name)
        task = take_snapshot(client, name).task
    if as_json:
        print_json({**task_document(name, task), "refund": str(refund)})
    else:
        say(f"Cancelled; {format_amount(refund)} came back.")


@click.command()
@TASK_ARGUMENT
@NODE_URL
@JSON
def disputes(name: bytes, url: str, as_json: bool) -> None:
    """Show every move of the disputes about TASK, and the scalar operation that decided them."""
    with Client(url) as client:
        task = take_snapshot(client, name).task
        records = read_disputes(client, name)
    if as_json:
        print_json([dispute_document(record, _slashes(task, record), {}) for record in records])
    elif not records:
        say("Nobody disputes this task.")
    for record in () if as_json else records:
        _show(record)


def _slashes(task: tasks.Task, record: DisputeRecord) -> list[tasks.Payment]:
    """What the loser lost for this task."""
    return [slash for slash in task.slashes if slash.account == record.loser]


def _show(record: DisputeRecord) -> None:
    """A dispute for people."""
    dispute, verdict = record.dispute, record.verdict
    parties: dict[str, Any] = {"challenger": to_ss58(dispute.challenger), "defender": to_ss58(dispute.defender)}
    say(f"[bold]Dispute {record.number}[/bold] about segment {dispute.segment}, {dispute.status.replace('_', ' ')}")
    for party, account in parties.items():
        waiting = ", whose turn it is" if dispute.waits_for == party else ""
        say(f"  {party:<10} {account}{waiting}")
    print_moves(console, record, {})
    if verdict is not None and verdict.evidence.opcode:
        print_leaf(console, verdict.evidence, ("the defender", "the challenger"))
    if verdict is not None:
        reason = verdict.reason.replace("_", " ")
        say(f"The {verdict.winner} won: {reason}. Reward {format_amount(record.reward)}.")


@click.command()
@TASK_ARGUMENT
@model_option()
@click.option(
    "--state",
    "whole",
    type=OUTPUT_FILE,
    help="Write the whole training state here, too, optimizer and all: `task run --continue` starts from it.",
)
@click.option(
    "--bundle",
    "folder",
    type=click.Path(path_type=Path),
    help="Compiled folder whose test set scores the model. Default: the one kept at submission.",
)
@threads_option(help="For scoring the model.")
@NODE_URL
@JSON
def result(
    name: bytes, out: Path, whole: Path | None, folder: Path | None, threads: int, url: str, as_json: bool
) -> None:
    """Write the trained model of TASK as safetensors, checked against the chain, and say how good it is."""
    bundle = open_compiled(folder) if folder else kept_bundle(name)
    with Client(url) as client:
        found = fetch_result(client, name, bundle, out, threads, whole)
        audited = is_audited(client, name)
    if as_json:
        print_json({"task": "0x" + name.hex(), "model": str(out), **found._asdict(), "audited": audited})
        return
    say(f"Wrote {found.tensors} tensors to {out}; its state has the root that the chain settled.")
    if not audited:
        say("No verifier was there to audit the training, and nobody has refuted it: test the model before you use it.")
    if found.accuracy is not None:
        say(f"Test accuracy {found.accuracy:.1%}")
    elif found.loss is not None:
        say(f"Loss {found.loss:.4f} on the test set, as training computes it, dropout and all")
    else:
        say("Test accuracy unknown: no test set here.")

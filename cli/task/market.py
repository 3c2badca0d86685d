"""Commands about tasks on chain: ``list``, ``cancel``, ``disputes``, ``lineage``, ``result`` and ``keys``."""

from __future__ import annotations

import sys
from pathlib import Path
from shlex import quote
from typing import Any

import click
from click import option

from solvent.certificates.verifying import find_weights_file
from solvent.cli.dispute_report import DisputeRecord, dispute_document, print_leaf, print_moves, read_disputes
from solvent.cli.options import NODE_URL
from solvent.cli.output import ACCOUNT, STDOUT, Styled, fail, print_json, print_table, say, show_amount, warn
from solvent.cli.paths import UserPath
from solvent.cli.suri import SURI_HELP, read_secret
from solvent.cli.task import options as shared
from solvent.cli.task.options import JSON, OUTPUT_FILE, TASK_ARGUMENT, in_options, task_command
from solvent.cli.task.report import task_document
from solvent.client import Client
from solvent.ml.submitter.compat.submitter import Submitter
from solvent.ml.submitter.engine.journal import Journal, list_runs
from solvent.ml.submitter.engine.snapshots import find_tasks, take_snapshot
from solvent.ml.submitter.engine.submission import cancel_task
from solvent.ml.submitter.engine.task_names import list_names, read_note
from solvent.ml.submitter.events import Display
from solvent.ml.submitter.inputs.private_tasks import change_keys, keys_folder, restore_keys
from solvent.ml.submitter.inputs.start_state import trace_lineage
from solvent.ml.submitter.inputs.task_files import kept_bundle, open_compiled
from solvent.ml.submitter.outputs.results import fetch_result, is_audited
from solvent.ml.submitter.request import paid_for
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import proofs
from solvent.runtime.pallets.tasks import OVER, Task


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


@click.command()
@task_command
@option("--suri", required=True, help=f"Secret of the account that submitted it: {SURI_HELP}.")
def cancel(name: bytes, suri: str, url: str, as_json: bool) -> None:
    """Cancel TASK before training starts. The escrow is refunded, minus the listing fee."""
    with Client(url) as client:
        take_snapshot(client, name)  # report an unknown task before asking for a password
        refund = cancel_task(client, read_secret(suri), name)
        if as_json:
            print_json({**task_document(name, take_snapshot(client, name).task), "refund": str(refund)})
        else:
            say(f"Cancelled; {show_amount(refund)} refunded.")


@click.command()
@task_command
def disputes(name: bytes, url: str, as_json: bool) -> None:
    """Show every move of TASK's disputes, and the scalar operation that decided each."""
    with Client(url) as client:
        slashes, records = take_snapshot(client, name).task.slashes, read_disputes(client, name)
    if as_json:
        print_json([dispute_document(one, [x for x in slashes if x.account == one.loser], {}) for one in records])
    elif not records:
        say("This task has no disputes.")
    for record in () if as_json else records:
        _show_dispute(record)


def _show_dispute(record: DisputeRecord) -> None:
    dispute, verdict = record.dispute, record.verdict
    status = dispute.status.replace("_", " ")
    say((Styled(f"Dispute {record.number}", "bold"), f" about segment {dispute.segment}, {status}"))
    for party, account in (("challenger", dispute.challenger), ("defender", dispute.defender)):
        say(f"  {party:<10} {to_ss58(account)}{', to move' if dispute.waits_for == party else ''}")
    print_moves(STDOUT, record, {})
    if verdict is not None:
        if verdict.evidence.opcode:
            print_leaf(STDOUT, verdict.evidence, ("the defender", "the challenger"))
        say(f"The {verdict.winner} won: {verdict.reason.replace('_', ' ')}. Reward {show_amount(record.reward)}.")


@click.command()
@task_command
def lineage(name: bytes, url: str, as_json: bool) -> None:
    """Show TASK and the tasks that it descends from."""
    with Client(url) as client:
        found, names = trace_lineage(client, name), list_names(client)
        if as_json:
            print_json([task_document(one, task) for one, task in found])
            return
        rows = []
        for one, task in found:
            steps = f"{task.spec.first_step:,} to {task.spec.first_step + task.spec.steps:,}"
            rows.append(["0x" + one.hex(), task.status, task.spec.mode, steps, names.get(one, "")])
        print_table("", ["task", "status", "mode", ">steps", "name"], rows)
        for one, task in found:
            if not task.spec.base and task.spec.start != EMPTY_STATE_ROOT and not client.read(proofs.ORIGINS, one):
                say(f"Task 0x{one.hex()} started from uploaded weights: state 0x{task.spec.start.hex()}.")
            if one != name and task.status in OVER and task.status != "settled":
                say(f"Task 0x{one.hex()} has {task.status}, so nothing that descends from it is proven.")


@click.command()
@task_command
@shared.model_option(help="Write the model to this file.")
@option("--folder", metavar="DIR", type=UserPath(), help="Write the model, its tokenizer and a certificate to DIR.")
@option("--force", is_flag=True, help="With --folder, replace another task's certified model.")
@option("--state", type=OUTPUT_FILE, help="Also write the training state with the optimizer, for --continue.")
@option("--bundle", type=UserPath(), help="Score on this compiled folder. Default: the submitted one.")
@shared.threads_option(help="Threads for scoring the model.")
@option("--suri", help=f"The submitter's secret: {SURI_HELP}. Waits for settlement, and demands a withheld model.")
def result(
    name: bytes, out: Path, folder: Path | None, bundle: Path | None, url: str, as_json: bool, **options: Any
) -> None:
    """Download TASK's model as safetensors, verify it against the chain, and score it."""
    from solvent.ml.training.saved_models.model_folder import explain_unfixed_files

    if folder:
        _validate_folder(folder, name, options["force"])
    elif options["force"]:
        raise click.UsageError("--force needs --folder")
    compiled = open_compiled(bundle) if bundle else kept_bundle(name)
    warnings: list[str] = []
    with Client(url) as client:
        if options["suri"]:
            _await_model(client, name, read_secret(options["suri"]), Display(sys.stderr if as_json else None))
        elif (status := take_snapshot(client, name).task.status) not in OVER:
            advice = "With --suri, this command waits for that, and demands the model if it is withheld"
            fail(f"task {name.hex()} is {status}; there is a model once it is settled. {advice}")
        found = fetch_result(
            client, name, compiled, out, options["threads"], options["state"], folder, options["force"], warnings.append
        )
        audited, genesis = is_audited(client, name), client.genesis_hash()
    out = find_weights_file(folder) if folder else out
    if folder and (explanation := explain_unfixed_files(folder)):
        warnings.append(explanation)
    for warning in warnings:
        warn(warning)
    if as_json:
        print_json(
            {"task": "0x" + name.hex(), "model": str(out), **found._asdict(), "audited": audited, "warnings": warnings}
        )
        return
    say(f"Wrote {found.tensors} tensors to {out}; the state matches the root that the chain settled.")
    if folder:
        say(f"Anybody can check it: solvent verify {quote(str(folder))} --genesis 0x{genesis.hex()}")
    if not audited:
        say("No verifier audited the training, and nobody refuted it. Test the model before you use it.")
    if found.accuracy is not None:
        say(f"Test accuracy {found.accuracy:.1%}")
    elif found.loss is not None:
        say(f"Loss {found.loss:.4f} on the test set, in training mode (with dropout)")
    else:
        say("Test accuracy unknown: this machine has no test set.")


def _validate_folder(folder: Path, task_id: bytes, force: bool) -> None:
    """End the command before anything is downloaded if the folder cannot be written, or holds another task's model."""
    from solvent.ml.training.saved_models.folder_update import EarlierResult, validate_destination

    validate_destination(folder)
    earlier = EarlierResult.read(folder)
    if earlier is not None and earlier.task_id != task_id and not force:
        fail(f"{folder} holds {earlier.describe()}; choose another folder, or replace that model with --force")


def _await_model(client: Client, name: bytes, seed: bytes, display: Display) -> None:
    """Follow a task until it ends, securing its model."""
    label = note.name if (note := read_note(name)) else f"task {name.hex()[:8]}"
    with Submitter(seed, client) as submitter:
        for snapshot in submitter.task(name).follow():
            display.show(label, snapshot)


@click.command(name="keys")
@TASK_ARGUMENT
@option("--suri", required=True, help=f"Secret of the submitter or of an allowlisted worker: {SURI_HELP}.")
@option(
    "--without", multiple=True, type=ACCOUNT, metavar="WORKER", help="Rotate the key to exclude WORKER; repeatable."
)
@NODE_URL
def keys_command(name: bytes, suri: str, without: tuple[bytes, ...], url: str) -> None:
    """Restore the keys of the private task TASK from the chain, or rotate them."""
    seed = read_secret(suri)
    with Client(url) as client, in_options():
        if without:
            say(f"Rotated the key; {change_keys(client, seed, name, without)} workers can read new checkpoints.")
        else:
            restore_keys(client, seed, name)
    say(f"Its keys are in {keys_folder() / name.hex()}")

"""``solvent task result``: download a task's model, verify it and score it."""

from __future__ import annotations

import sys
from contextlib import nullcontext, redirect_stdout
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
from click import option

from solvent.certificates.objections import UNAUDITED
from solvent.certificates.verifying import find_weights_file
from solvent.cli.commands import Command
from solvent.cli.output import explain, fail, print_json, say, warn
from solvent.cli.paths import UserPath
from solvent.cli.suri import read_secret, signer_option
from solvent.cli.task import options as shared
from solvent.cli.task.options import OUTPUT_FILE, model_command
from solvent.cli.task.output_files import is_out_named
from solvent.cli.task.report import task_label
from solvent.client import Client
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.backend.trained_state import describe_loss_rows
from solvent.ml.submitter.engine.secure_model import secure_model
from solvent.ml.submitter.events import Display
from solvent.ml.submitter.tasks.key_rotation import KeyWatch
from solvent.ml.submitter.tasks.results import fetch_result
from solvent.ml.submitter.tasks.settled_audits import accept_unaudited, list_unaudited
from solvent.ml.submitter.tasks.snapshots import fetch_update_ends, follow, take_snapshot
from solvent.ml.submitter.tasks.task_files import open_compiled
from solvent.runtime.pallets.tasks import OVER


@click.command(cls=Command)
@model_command
@shared.model_option(help="Write the model to this file.")
@option("--folder", metavar="DIR", type=UserPath(), help="Write the model, its tokenizer and a certificate to DIR.")
@option("--include-data", is_flag=True, help="Publish the training rows and first weights in DIR, for a replay.")
@option(
    "--force",
    is_flag=True,
    help="Overwrite a different model.safetensors. With --folder, keep no backup of another task's unchanged model.",
)
@option("--state", type=OUTPUT_FILE, help="Also write the training state with the optimizer, for --continue.")
@option("--bundle", type=UserPath(), help="Score on this compiled folder. Default: the submitted one.")
@option(
    "--accept",
    type=click.Choice([UNAUDITED]),
    help="Use a model that was paid without its whole audit. Runs and scripts on this machine then use it too.",
)
@shared.threads_option(help="Threads for scoring the model.")
@signer_option("Act as the task's submitter, or a reader of a private task.", required=False)
def result(
    name: bytes, out: Path, folder: Path | None, bundle: Path | None, url: str, as_json: bool, **options: Any
) -> None:
    """Download TASK's model as safetensors, verify it against the chain, and score it.

    A run's name stands for the weights that the run ended with: its best part's, if its trainer went back to those.

    With --from, it first waits for settlement, and tells the network once this machine has its own copy.
    """
    from solvent.ml.training.saved_models.folder_update import validate_destination
    from solvent.ml.training.saved_models.model_folder import explain_unfixed_files

    if folder:
        validate_destination(folder)  # before anything is downloaded
    elif options["include_data"]:
        raise click.UsageError("--include-data needs --folder")
    compiled = open_compiled(bundle) if bundle else kept_bundle(name)
    warnings: list[str] = []
    with Client(url) as client, redirect_stdout(sys.stderr) if as_json else nullcontext():
        if options["suri"]:
            secret_key = read_secret(options["suri"])
            _await_model(client, name, secret_key, Display(sys.stderr if as_json else None))
        else:
            _require_over(client, name)
        if options["accept"]:
            accept_unaudited(client, name)
        fetched = fetch_result(
            client,
            name,
            compiled,
            out,
            options["threads"],
            options["state"],
            folder,
            options["force"],
            warnings.append,
            options["include_data"],
            may_overwrite=folder is not None or options["force"] or is_out_named(),
        )
        audited = not list_unaudited(client, name, with_ancestors=True)
    if folder:
        out = find_weights_file(folder)
        explanation = explain_unfixed_files(folder)
        if explanation:
            warnings.append(explanation)
    for warning in warnings:
        warn(warning)
    if as_json:
        print_json(
            {
                "task": "0x" + name.hex(),
                "model": str(out),
                **fetched._asdict(),
                "audited": audited,
                "warnings": warnings,
            }
        )
        return
    say(f"Wrote {fetched.tensors} tensors to {out}; the state matches the root that the chain settled.")
    if folder:
        from solvent.ml.training.saved_models.suggestion import (  # --help needs no NumPy
            explain_doubt,
            suggest_verification,
        )

        explain(explain_doubt(folder) or f"Anybody can check it: {suggest_verification(folder)}")
    if not audited:
        say("The training's audit is incomplete, so the model may be false. Test it before you use it.")
    if fetched.accuracy is not None:
        say(f"Test accuracy {fetched.accuracy:.1%}")
    elif fetched.loss is not None and compiled is not None:
        say(f"Loss {fetched.loss:.4f} {describe_loss_rows(compiled)} (with dropout)")
    else:
        say("Test accuracy unknown: this machine has no test set for the task.")


def _require_over(client: Client, task_id: bytes) -> None:
    """End the command if the task has not ended."""
    status = take_snapshot(client, task_id).task.status
    if status not in OVER:
        advice = "With --from, this command waits for that"
        fail(f"task {task_id.hex()} is {status}; there is a model once it is settled. {advice}")


def _await_model(client: Client, task_id: bytes, secret_key: bytes, display: Display) -> None:
    """Follow a task until it ends, and download its model."""
    label = task_label(task_id)
    update_ends = fetch_update_ends(client, take_snapshot(client, task_id).task.spec)
    key_watch = KeyWatch.of_task(client, task_id, secret_key)
    secure = secure_model(client, task_id, secret_key)
    for snapshot in follow(client, task_id, None, key_watch, secure):
        display.show(label, replace(snapshot, update_ends=update_ends))

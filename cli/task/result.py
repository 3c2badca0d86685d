"""``solvent task result``: download a task's model, verify it and score it."""

from __future__ import annotations

import sys
from pathlib import Path
from shlex import quote
from typing import Any

import click
from click import option

from solvent.certificates.verifying import find_weights_file
from solvent.cli.output import fail, print_json, say, warn
from solvent.cli.paths import UserPath
from solvent.cli.suri import SURI_HELP, read_secret
from solvent.cli.task import options as shared
from solvent.cli.task.options import OUTPUT_FILE, task_command
from solvent.client import Client
from solvent.ml.submitter.compat.submitter import Submitter
from solvent.ml.submitter.engine.snapshots import take_snapshot
from solvent.ml.submitter.engine.task_names import read_note
from solvent.ml.submitter.events import Display
from solvent.ml.submitter.inputs.task_files import kept_bundle, open_compiled
from solvent.ml.submitter.outputs.results import fetch_result, is_audited
from solvent.runtime.pallets.tasks import OVER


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

"""``solvent verify``: check a model's folder against its certificate."""

from __future__ import annotations

import sys
from contextlib import nullcontext
from dataclasses import asdict
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import click

from solvent.certificates import Unconfirmed, Verified, verify_folder
from solvent.certificates.evidence import show_hash
from solvent.certificates.findings import Findings
from solvent.certificates.pools import render_drawn
from solvent.certificates.scores import render_score
from solvent.cli.commands import Command
from solvent.cli.output import BlockHashType, print_json, say
from solvent.cli.paths import UserPath
from solvent.client import Client
from solvent.formats.evaluation_format import is_evaluation
from solvent.runtime.errors import SolventError

FILE = UserPath(exists=True, dir_okay=False)
FAILED_EXIT_CODE = 1
UNCONFIRMED_EXIT_CODE = 3
"""Not 2, which is click's code for wrong usage."""


def _parse_replay(context: click.Context, option: click.Parameter, text: str | None) -> str | None:
    if text is not None and text != "all" and not (text.isdecimal() and text.isascii() and text.strip("0")):
        raise click.BadParameter("expected a positive number of segments, or all")
    return text


SECTIONS = {
    "What to trust": ("--genesis", "--checkpoint", "--url", "--allow"),
    "Further checks": ("--task", "--spot-check", "--replay", "--data", "--base", "--threads"),
}


@click.command(name="verify", cls=Command, sections=SECTIONS)
@click.argument("folder", metavar="DIR", type=UserPath(exists=True, file_okay=False))
@click.option("--genesis", type=BlockHashType(), help="Trust the network with this genesis hash.")
@click.option(
    "--checkpoint",
    type=BlockHashType(),
    help="Trust this block. Without --url, it must be the certificate's proof block or a validator set change.",
)
@click.option("--url", help="Renew the proof against the latest finalized block of this node.")
@click.option(
    "--allow",
    metavar="NAME",
    multiple=True,
    help="Accept this file, by its path in DIR, although the certificate does not cover it. Repeat for each file.",
)
@click.option(
    "--task",
    "source",
    metavar="FILE",
    type=UserPath(exists=True),
    help="Confirm that this task file or compiled folder gives the certified program, data, base model, configuration "
    "and tokenizer, and score the model on its test set, if it has one. A task file is run as Python; its test set "
    "must give each certified score's data and program.",
)
@click.option(
    "--spot-check",
    metavar="N",
    type=click.IntRange(1),
    help="Run N random rows of each certified score in PyTorch, and compare the results. Needs --task or --data.",
)
@click.option(
    "--replay",
    metavar="N|all",
    callback=_parse_replay,
    help="Train the first N segments again, or all, and compare bits. The initialization is the first. Needs --task or "
    "--data.",
)
@click.option(
    "--data",
    type=UserPath(exists=True),
    help="With --replay, the training samples: a compiled task's data.safetensors. Otherwise the rows of the scores.",
)
@click.option("--base", type=FILE, help="Replay from this state: start.safetensors, or a `task result --state` file.")
@click.option(
    "--threads", default=2, show_default=True, type=click.IntRange(1, 256), help="Threads for scoring and replaying."
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
def command(
    folder: Path,
    genesis: bytes | None,
    checkpoint: bytes | None,
    url: str | None,
    allow: tuple[str, ...],
    as_json: bool,
    spot_check: int | None,
    **inputs: Any,
) -> None:
    """Verify the certificate of the model in DIR, and print what is established and what is assumed.

    DIR is a folder from `solvent task result --folder`. Name what you trust with --genesis, --checkpoint or --url. Only
    --url uses the network, and only --task, --spot-check and --replay need the ML dependencies.

    Exits with 0 if DIR is verified, with 3 if its weights are certified but something that is present or was asked for
    is not confirmed, and with 1 if a check fails.
    """
    _validate_inputs(spot_check, **inputs)
    try:
        with Client(url) if url else nullcontext() as client:
            verified = verify_folder(folder, genesis, checkpoint, client, allow=allow, accept_unconfirmed=True)
        if not _check_scores(verified, spot_check, allow, **inputs):
            inputs["source"] = None
        measured = _check_inputs(verified, **inputs) if inputs["source"] or inputs["replay"] else {}
    except SolventError as error:
        if not as_json:
            say(f"Failed {folder}")
            raise
        print_json({"ok": False, "verdict": "failed", "error": str(error)})
        sys.exit(FAILED_EXIT_CODE)
    if as_json:
        print_json(build_document(verified) | measured)
    elif verified.ok:
        say(f"Verified {folder}", *format_findings(verified.findings))
    else:
        verdict = f"Not confirmed {folder}: its weights are certified, but not all that it has or that you asked for"
        say(verdict, *format_findings(verified.findings))
    if not verified.ok:
        sys.exit(UNCONFIRMED_EXIT_CODE)


def _validate_inputs(
    spot_check: int | None, source: Path | None, replay: str | None, data: Path | None, base: Path | None, **_: Any
) -> None:
    if not replay and (base or (data and not spot_check and not source)):
        raise click.UsageError(
            "--data and --base are inputs of --replay; --data is also one of --spot-check and --task"
        )
    if spot_check and not source and (replay or not data):
        raise click.UsageError("--spot-check needs the rows: pass --task, or --data without --replay")


def _check_scores(
    verified: Verified,
    spot_check: int | None,
    allow: tuple[str, ...],
    source: Path | None,
    replay: str | None,
    data: Path | None,
    **_: Any,
) -> bool:
    """Check the folder's scores if that was asked for. Return whether the training is to be compared with --task."""
    rows = None if replay else data
    has_scores = verified.scores or is_evaluation(verified.certified.last.spec.scalar_names)
    if not spot_check and not rows and not (source and has_scores):
        return True
    from solvent.ml.certificates.scores import ScoreCheck, confirm_scores

    return confirm_scores(verified, ScoreCheck(source, rows, spot_check, {Path(name).as_posix() for name in allow}))


def _check_inputs(
    verified: Verified, source: Path | None, replay: str | None, data: Path | None, base: Path | None, threads: int
) -> dict[str, float]:
    from solvent.ml.certificates.inputs import confirm_inputs, open_source, score_model
    from solvent.ml.certificates.retraining import CannotReplay, retrain, retrain_shards
    from solvent.ml.submitter.errors import CaptureFailed

    measured: dict[str, float] = {}
    with TemporaryDirectory(prefix="solvent-verify-") as scratch:
        bundle = None
        shards = {}
        if source is not None:
            try:
                bundle = open_source(verified, source, Path(scratch))
            except CaptureFailed as error:
                verified.findings.unconfirmed.append(f"Cannot compile the task file: {error}")
                return measured
            shards = confirm_inputs(verified, bundle, source, base)
            measured |= score_model(verified, bundle, threads)
        if replay is None:
            return measured
        limit = None if replay == "all" else int(replay)
        try:
            if shards:
                measured["replayed"] = retrain_shards(verified, limit, shards, threads)
            else:
                measured["replayed"] = retrain(verified, limit, bundle, data, base, threads)
        except CannotReplay as error:
            verified.findings.unconfirmed.append(f"Cannot replay: {error}.")
    return measured


def format_findings(findings: Findings) -> list[str]:
    """Return the lines of the findings, as lists under headings."""
    sections = {
        "Not confirmed": findings.unconfirmed,
        "Established": findings.established,
        "Assumed": findings.assumed,
        "Warnings": findings.warnings,
    }
    lines = []
    for title, sentences in sections.items():
        if sentences:
            lines += ["", f"{title}:", *(f"  - {sentence}" for sentence in sentences)]
    return lines


def build_document(verified: Verified) -> dict[str, Any]:
    """Return a verification's result as JSON."""
    certified = verified.certified
    chain = certified.chain
    document = {
        "ok": verified.ok,
        "verdict": "verified" if verified.ok else "unconfirmed",
        "task": show_hash(certified.last.id),
        "root": show_hash(certified.last.task.final_root),
        "genesis": show_hash(chain.genesis),
        "block": {"number": chain.number, "hash": show_hash(chain.block)},
        "development": chain.is_development,
        "lacks": sorted({part for task in certified.lineage.values() for part in certified.list_lacking(task)}),
        "pools": {
            show_hash(task.id): render_drawn(task.drawn) if task.drawn else None for task in certified.lineage.values()
        },
        "uncertified": verified.weights.uncertified,
        "uncovered": verified.uncovered,
        "harmless": verified.harmless,
        "missing": verified.missing,
        "scores": [render_score(score) for score in verified.scores],
        **asdict(verified.findings),
    }
    if not verified.ok:  # programs read this key whenever ``ok`` is false
        document["error"] = str(Unconfirmed(verified))
    return document

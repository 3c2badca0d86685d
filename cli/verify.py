"""``solvent verify``: check a model's folder against its certificate."""

from __future__ import annotations

import sys
from contextlib import nullcontext
from dataclasses import asdict
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import click

from solvent.certificates import Verified, verify_folder
from solvent.certificates.evidence import show_hash
from solvent.certificates.findings import Findings
from solvent.cli.output import BlockHashType, print_json
from solvent.client import Client
from solvent.runtime.errors import SolventError

FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


def _parse_replay(context: click.Context, option: click.Parameter, text: str | None) -> str | None:
    if text is not None and text != "all" and not (text.isdecimal() and text.isascii() and text.strip("0")):
        raise click.BadParameter("expected a positive number of segments, or all")
    return text


@click.command(name="verify")
@click.argument("folder", metavar="DIR", type=click.Path(exists=True, file_okay=False, path_type=Path))
@click.option("--genesis", type=BlockHashType(), help="Trust the network with this genesis hash.")
@click.option(
    "--checkpoint", type=BlockHashType(),
    help="Trust this block. Without --url, it must be the certificate's proof block or a validator set change.",
)  # fmt: skip
@click.option("--url", help="Renew the proof against the latest finalized block of this node.")
@click.option(
    "--task", "source", metavar="FILE", type=click.Path(exists=True, path_type=Path),
    help="Confirm that this task file or compiled folder gives the certified program, data and base model, and score "
    "the model. A task file is run as Python.",
)  # fmt: skip
@click.option(
    "--replay", metavar="N|all", callback=_parse_replay,
    help="Train the first N segments again, or all, and compare bits. Needs --task or --data.",
)  # fmt: skip
@click.option("--data", type=FILE, help="Replay on these samples: a compiled task's data.safetensors.")
@click.option("--base", type=FILE, help="Replay from this state: start.safetensors, or a `task result --state` file.")
@click.option(
    "--threads", default=2, show_default=True, type=click.IntRange(1, 256), help="Threads for scoring and replaying."
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
def command(
    folder: Path, genesis: bytes | None, checkpoint: bytes | None, url: str | None, as_json: bool, **inputs: Any
) -> None:
    """Verify the certificate of the model in DIR, and print what is established and what is assumed.

    DIR is a folder from `solvent task result --folder`. Name what you trust with --genesis, --checkpoint or --url. Only
    --url uses the network, and only --task and --replay need the ML dependencies. Exits with 1 if a check fails.
    """
    if (inputs["data"] or inputs["base"]) and not inputs["replay"]:
        raise click.UsageError("--data and --base are inputs of --replay")
    try:
        with Client(url) if url else nullcontext() as client:
            verified = verify_folder(folder, genesis, checkpoint, client)
        measured = _check_inputs(verified, **inputs) if inputs["source"] or inputs["replay"] else {}
    except SolventError as error:
        if not as_json:
            raise
        print_json({"ok": False, "error": str(error)})
        sys.exit(1)
    if as_json:
        print_json(build_document(verified) | measured)
    else:
        click.echo(f"Verified {folder}\n{format_findings(verified.findings)}")


def _check_inputs(
    verified: Verified, source: Path | None, replay: str | None, data: Path | None, base: Path | None, threads: int
) -> dict[str, float]:
    from solvent.ml.certificates.inputs import confirm_inputs, open_source, score_model
    from solvent.ml.certificates.retraining import retrain, retrain_shards

    measured: dict[str, float] = {}
    with TemporaryDirectory(prefix="solvent-verify-") as scratch:
        bundle, shards = None, {}
        if source is not None:
            bundle = open_source(verified, source, Path(scratch))
            shards = confirm_inputs(verified, bundle, source)
            measured |= score_model(verified, bundle, threads)
        if replay is not None:
            limit = None if replay == "all" else int(replay)
            measured["replayed"] = (
                retrain_shards(verified, limit, shards, threads)
                if shards
                else retrain(verified, limit, bundle, data, base, threads)
            )
    return measured


def format_findings(findings: Findings) -> str:
    """Return the findings as lists under headings."""
    parts = {"Established": findings.established, "Assumed": findings.assumed, "Warnings": findings.warnings}
    return "\n".join("\n  - ".join([f"\n{title}:", *lines]) for title, lines in parts.items() if lines)


def build_document(verified: Verified) -> dict[str, Any]:
    """Return a verification's result as JSON."""
    certified, chain = verified.certified, verified.certified.chain
    return {
        "ok": True,
        "task": show_hash(certified.last.id),
        "root": show_hash(certified.last.task.final_root),
        "genesis": show_hash(chain.genesis),
        "block": {"number": chain.number, "hash": show_hash(chain.block)},
        "development": chain.is_development,
        "lacks": sorted({part for one in certified.lineage.values() for part in certified.list_lacking(one)}),
        "uncertified": verified.weights.uncertified,
        **asdict(verified.findings),
    }

"""``solvent verify``: check a model's folder against its certificate."""

from __future__ import annotations

import shlex
import subprocess
import sys
import warnings
from contextlib import suppress
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from solvent.certificates import Unconfirmed, Verified
from solvent.certificates.claims import decide_verdict, render_claim
from solvent.certificates.evidence import count, quote, show_hash
from solvent.certificates.findings import Findings
from solvent.certificates.objections import NAMES
from solvent.certificates.pools import render_drawn
from solvent.certificates.redirects import is_hub_name
from solvent.certificates.report import format_claims, format_list, format_summary, list_warnings
from solvent.certificates.scores import count_texts, render_score
from solvent.certificates.verifying import claims_chain
from solvent.cli.commands import Command
from solvent.cli.interrupts import exiting_on_interrupt
from solvent.cli.output import BlockHashType, print_json, say
from solvent.cli.paths import UserPath
from solvent.cli.verification import FILE_HINT, TITLES, Verification, has_rows, list_further_options, run_verification
from solvent.errors import BadAddress
from solvent.machine.resources import MAX_THREADS, count_cores
from solvent.ml.certificates.reader_base import suggest_base
from solvent.ml.certificates.reader_inputs import Options
from solvent.ml.patching import assigning
from solvent.text.terminal import printable_message

FAILED_EXIT_CODE = 1
UNCONFIRMED_EXIT_CODE = 3
"""Not 2, which is click's code for wrong usage."""
UNCHECKED_EXIT_CODE = 4
EXIT_CODES = {
    "verified": 0,
    "failed": FAILED_EXIT_CODE,
    "unconfirmed": UNCONFIRMED_EXIT_CODE,
    "unchecked": UNCHECKED_EXIT_CODE,
}


class BaseType(UserPath):
    """A path that exists, or a model's name on the Hugging Face Hub."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        path = super().convert(value, param, ctx)
        if not path.exists() and not is_hub_name(str(value)):
            self.fail(f"{str(value)!r} does not exist, and is not a model's name on the hub.", param, ctx)
        return path


def _parse_replay(context: click.Context, option: click.Parameter, text: str | None) -> str | None:
    if text is not None and text != "all" and not (text.isdecimal() and text.isascii() and text.strip("0")):
        raise click.BadParameter("expected a positive number of segments, or all")
    return text


SECTIONS = {
    "What to trust": ("--genesis", "--checkpoint", "--url", "--allow", "--accept"),
    "Further checks": ("--task", "--spot-check", "--replay", "--data", "--base", "--threads"),
}


@click.command(name="verify", cls=Command, sections=SECTIONS)
@click.argument("folder", metavar="DIR", type=UserPath(exists=True, file_okay=False))
@click.argument("arguments", metavar="[-- SCRIPT_ARGUMENTS]", nargs=-1)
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
    "--accept",
    metavar="NAME",
    multiple=True,
    type=click.Choice(NAMES),
    help="Accept a finding that leaves DIR unconfirmed. Repeat for each. other-training: other steps, batch size or "
    "seed than --task has. overlap: a score's rows are training rows. development: anybody can sign the chain's "
    "blocks. old-block: the trusted block is older than the unbonding period. unaudited: no independent audit.",
)
@click.option(
    "--task",
    "source",
    metavar="FILE",
    type=UserPath(exists=True),
    help="Compare all that this script, notebook, task file or compiled folder describes: its training, weights, "
    "configuration and tokenizer. Recompute the scores on its test rows. A file is run as Python, "
    "a script with the words after --.",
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
    help="Run the training's first N segments again, or all of it and the scores, and compare bits. The initialization "
    "is the first. Needs --task or --data only if DIR lacks the rows.",
)
@click.option(
    "--data",
    type=UserPath(exists=True),
    help="With --replay, the training samples: a compiled task's data.safetensors. Otherwise the rows of the scores.",
)
@click.option(
    "--base",
    type=BaseType(),
    metavar="PATH|NAME",
    help="The base model: a safetensors file, a folder, or a hub name to download. Or a `task result --state` file. "
    "Default: the model that DIR names, if your hub cache has it.",
)
@click.option(
    "--threads",
    default=2,
    show_default="2, or all cores with --replay",
    type=click.IntRange(1, MAX_THREADS),
    help="Threads for scoring and replaying.",
)
@click.option("--verbose", is_flag=True, help="Also print hashes, accounts, all assumptions and a few published rows.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@exiting_on_interrupt()
def command(
    folder: Path,
    genesis: bytes | None,
    checkpoint: bytes | None,
    url: str | None,
    allow: tuple[str, ...],
    verbose: bool,
    as_json: bool,
    **inputs: Any,
) -> None:
    """Verify the certificate of the model in DIR, and print what each of its claims rests on.

    DIR is a certified folder. Pass --replay all to compute it again, which needs no chain. To rely on a chain and its
    workers, name it with --genesis, --checkpoint or --url. Only --url and a hub name as --base use the network.
    --replay needs the extra [replay], and --task and --spot-check need [ml].

    Exits with 0 if DIR is verified, with 3 if something that is present or was asked for is not confirmed or not
    accepted, with 1 if a claim is false, with 4 if nothing could be checked, and with 130 after Ctrl-C.
    """
    is_anchored = bool(genesis or checkpoint or url)
    if not is_anchored and not inputs["replay"] and claims_chain(folder):
        raise click.UsageError(
            "anybody can start a chain: pass a --genesis hash, --checkpoint or --url that you trust, or --replay all"
        )
    if inputs["arguments"] and not inputs["source"]:
        raise click.UsageError(f"unexpected argument {inputs['arguments'][0]}: only the script of --task takes any")
    _validate_inputs(**inputs)
    if inputs["replay"] and click.get_current_context().get_parameter_source("threads") is ParameterSource.DEFAULT:
        inputs["threads"] = min(count_cores(), MAX_THREADS)
    options = Options(allowed={Path(name).as_posix() for name in allow}, **inputs)

    def announce(work: object) -> None:
        say(f"Replaying {work}, on {count(options.threads, 'thread')}.", err=True)

    try:
        with assigning(warnings, formatwarning=_format_warning):
            outcome = run_verification(folder, options, genesis, checkpoint, url, on_plan=announce)
    except BadAddress as error:
        raise click.BadParameter(str(error), param_hint="--url") from None

    verified = outcome.verified
    if verified is None:
        _print_error(folder, outcome, as_json)
    elif as_json:
        print_json({**build_document(verified), "scope": outcome.reservation, **outcome.measured})
    else:
        trusted = {"--genesis": genesis and show_hash(genesis), "--checkpoint": checkpoint and show_hash(checkpoint)}
        given = [word for name, value in (trusted | {"--url": url}).items() if value for word in (name, str(value))]
        given += [word for name in allow for word in ("--allow", name)]
        given += [word for name in options.accept for word in ("--accept", name)]
        hub_base = suggest_base(verified, has_tried_replay=options.replay == "all")
        further = list_further_options(verified, options, hub_base)
        source = inputs["source"]
        if inputs["arguments"] and str(source) in further:
            further += ["--", *inputs["arguments"]]
        join = subprocess.list2cmdline if sys.platform == "win32" else shlex.join  # cmd.exe has no single quotes
        command_line = join(["solvent", "verify", str(folder), *given, *further])
        say(
            format_verdict(folder, outcome),
            *format_summary(outcome.findings),
            *(_format_details(outcome.findings) if verbose else []),
            *(format_list("Published rows", _show_rows(verified)) if verbose else []),
            *(["", f"To check more: {command_line}"] if further else []),
            *([FILE_HINT] if "FILE" in further and not (source and source.is_file()) else []),
        )
    sys.exit(EXIT_CODES[outcome.verdict])


def format_verdict(folder: Path, outcome: Verification) -> str:
    """Return the first line of a report."""
    line = f"{TITLES[outcome.verdict]} {_show_folder(folder)}"
    return f"{line}: {outcome.reservation}" if outcome.reservation else line


def _show_folder(folder: Path) -> str:
    """Return a folder's path as it was given, or its full path if that names no folder, as ``.`` and ``..`` do."""
    if folder.name in ("", ".."):
        with suppress(OSError):  # the working directory was deleted
            return str(folder.resolve())
    return str(folder)


def _print_error(folder: Path, outcome: Verification, as_json: bool) -> None:
    """Report a false claim beside those that were checked before it, or that there is no claim."""
    claims = outcome.findings.claims
    if as_json:
        print_json(
            {"ok": False, "verdict": outcome.verdict, "error": outcome.error, "claims": [*map(render_claim, claims)]}
        )
    else:
        table = [*format_claims(claims), *format_list("Not confirmed", outcome.findings.unconfirmed)]
        say(format_verdict(folder, outcome), *(["", *table, ""] if claims else []))
        say(f"Error: {outcome.error}", err=True)


def _format_warning(message: object, *_: object, **__: object) -> str:
    """Format a warning, such as that of NumPy's kernels, without the line of source that Python would add."""
    return printable_message(f"Warning: {message}") + "\n"


def _validate_inputs(
    spot_check: int | None, source: Path | None, replay: str | None, data: Path | None, base: Path | None, **_: Any
) -> None:
    if not replay and not source and (base or (data and not spot_check)):
        raise click.UsageError("--data and --base are inputs of --replay and --task, and --data of --spot-check")
    if spot_check and not source and (replay or not data):
        raise click.UsageError("--spot-check needs the rows: pass --task, or --data without --replay")


def _show_rows(verified: Verified) -> list[str]:
    if not has_rows(verified):
        return []
    try:
        from solvent.ml.certificates.shown_rows import show_rows

        return list(show_rows(verified))
    except (ImportError, MemoryError, OSError) as error:
        return [f"This machine cannot show them: {quote(repr(error))}."]


def _format_details(findings: Findings) -> list[str]:
    return [*format_list("Established", findings.established), *format_list("Assumed", findings.assumed)]


def format_findings(findings: Findings) -> list[str]:
    """Return the lines of all findings, as ``--verbose`` prints them below the verdict."""
    return [*format_summary(findings), *_format_details(findings)]


def build_document(verified: Verified) -> dict[str, Any]:
    """Return a verification's result as JSON."""
    certified = verified.certified
    chain = certified.chain
    document = {
        "ok": verified.ok,
        "verdict": decide_verdict(verified.claims),
        "accepted": verified.accepted,
        "task": show_hash(certified.last.id),
        "root": show_hash(certified.last.task.final_root),
        "local": certified.is_local,
        "anchored": verified.findings.is_anchored,
        "genesis": show_hash(chain.genesis) if chain else None,
        "block": {"number": chain.number, "hash": show_hash(chain.block)} if chain else None,
        "development": chain.is_development if chain else False,
        "lacks": sorted({record for task in certified.lineage.values() for record in certified.list_lacking(task)}),
        "pools": {
            show_hash(task.id): render_drawn(task.drawn, task.is_pool_upper_bound) if task.drawn else None
            for task in certified.lineage.values()
            if not task.is_local
        },
        "uncertified": verified.weights.uncertified,
        "uncovered": verified.uncovered,
        "harmless": verified.harmless,
        "missing": verified.missing,
        "scores": [render_score(score) for score in verified.scores],
        "certifiedTexts": count_texts(verified.scores),
        "claims": [render_claim(claim) for claim in verified.claims],
        "established": verified.findings.established,
        "assumed": verified.findings.assumed,
        "warnings": list_warnings(verified.findings),
        "unconfirmed": verified.findings.unconfirmed,
    }
    if not verified.ok:  # programs read this key whenever ``ok`` is false
        document["error"] = str(Unconfirmed(verified))
    return document

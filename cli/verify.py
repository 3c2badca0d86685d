"""``solvent verify``: check a model's folder against its certificate."""

from __future__ import annotations

import shlex
import sys
from contextlib import nullcontext
from pathlib import Path
from typing import Any, NoReturn

import click
from click.core import ParameterSource

from solvent.certificates import InvalidCertificate, NotChecked, Unconfirmed, Verified, verify_folder
from solvent.certificates.claims import COMPUTATION, TRAINING, Standing, decide_verdict, render_claim
from solvent.certificates.evidence import count, quote, show_hash
from solvent.certificates.findings import Findings
from solvent.certificates.folder import INPUTS_FOLDER
from solvent.certificates.pools import render_drawn
from solvent.certificates.redirects import is_hub_name
from solvent.certificates.report import format_claims, format_list, format_summary
from solvent.certificates.scores import count_texts, render_score
from solvent.certificates.standings import has_training, is_fine_tuned
from solvent.certificates.verifying import verify_unanchored
from solvent.cli.commands import Command
from solvent.cli.output import BlockHashType, print_json, say
from solvent.cli.paths import UserPath
from solvent.client import Client
from solvent.errors import BadAddress, ClientError
from solvent.machine.resources import count_cores
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks

MAX_THREADS = 256
FAILED_EXIT_CODE = 1
UNCONFIRMED_EXIT_CODE = 3
"""Not 2, which is click's code for wrong usage."""
UNCHECKED_EXIT_CODE = 4
FILE_HINT = (
    "FILE is the publisher's script; some folders include it in reproduce/. Read it first: --task runs its code."
)
EXIT_CODES = {
    "verified": 0,
    "failed": FAILED_EXIT_CODE,
    "unconfirmed": UNCONFIRMED_EXIT_CODE,
    "unchecked": UNCHECKED_EXIT_CODE,
}
FIRST_LINES = {
    "verified": "Verified {folder}",
    "failed": "Failed {folder}",
    "unconfirmed": "Not confirmed {folder}: its weights are certified, but not all that it has or that you asked for",
    "unchecked": "Not checked {folder}",
}
UNANCHORED_LINE = "Not confirmed {folder}: you named no chain that you trust"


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
    "What to trust": ("--genesis", "--checkpoint", "--url", "--allow"),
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
    "--task",
    "source",
    metavar="FILE",
    type=UserPath(exists=True),
    help="Compare all that this script, task file or compiled folder describes: its training, weights, configuration "
    "and tokenizer. Recompute the scores on its test rows. A file is run as Python, a script with the words after --.",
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

    DIR is a folder from `solvent task result --folder`. Name what you trust with --genesis, --checkpoint or --url.
    Without them a replay still runs, but DIR is not confirmed. Only --url and a hub name as --base use the network.
    --replay needs NumPy, and --task and --spot-check need PyTorch.

    Exits with 0 if DIR is verified, with 3 if its weights are certified but something that is present or was asked for
    is not confirmed, with 1 if a claim is false, and with 4 if nothing could be checked.
    """
    is_anchored = bool(genesis or checkpoint or url)
    if not is_anchored and not inputs["replay"]:
        raise click.UsageError("anybody can start a chain: pass a --genesis hash, --checkpoint or --url that you trust")
    if inputs["arguments"] and not inputs["source"]:
        raise click.UsageError(f"unexpected argument {inputs['arguments'][0]}: only the script of --task takes any")
    _validate_inputs(**inputs)
    if inputs["replay"] and click.get_current_context().get_parameter_source("threads") is ParameterSource.DEFAULT:
        inputs["threads"] = min(count_cores(), MAX_THREADS)
    findings = Findings()
    try:
        if is_anchored:
            with Client(url) if url else nullcontext() as client:
                verified = verify_folder(folder, genesis, checkpoint, client, allow=allow, accept_unconfirmed=True)
        else:
            verified = verify_unanchored(folder, allow)
        findings = verified.findings
        measured = _answer_options(verified, allow, inputs)
    except BadAddress as error:
        raise click.BadParameter(str(error), param_hint="--url") from None
    except (NotChecked, ClientError) as error:
        _exit_without_result(folder, Findings(), error, as_json)
    except SolventError as error:
        findings.refute(error if isinstance(error, InvalidCertificate) else InvalidCertificate(str(error)))
        _exit_without_result(folder, findings, error, as_json)

    verdict = decide_verdict(findings.claims)
    if as_json:
        print_json(build_document(verified) | measured)
    else:
        trusted = {"--genesis": genesis and show_hash(genesis), "--checkpoint": checkpoint and show_hash(checkpoint)}
        given = [word for name, value in (trusted | {"--url": url}).items() if value for word in (name, str(value))]
        given = given or ["--genesis", "HASH"]
        given += [word for name in allow for word in ("--allow", name)]
        further = _list_further_options(verified, **inputs)
        source = inputs["source"]
        if inputs["arguments"] and str(source) in further:
            further += ["--", *inputs["arguments"]]
        first_line = FIRST_LINES[verdict] if is_anchored else UNANCHORED_LINE
        command_line = shlex.join(["solvent", "verify", str(folder), *given, *further])
        say(
            first_line.format(folder=folder),
            *format_summary(findings),
            *(_format_details(findings) if verbose else []),
            *(format_list("Published rows", _show_rows(verified)) if verbose else []),
            *(["", f"To check more: {command_line}"] if further else []),
            *([FILE_HINT] if "FILE" in further and not (source and source.is_file()) else []),
        )
    sys.exit(EXIT_CODES[verdict])


def _exit_without_result(folder: Path, findings: Findings, error: SolventError, as_json: bool) -> NoReturn:
    """Report a false claim beside those that were checked before it, or that there is no claim."""
    claims = findings.claims
    verdict = decide_verdict(claims)
    if as_json:
        print_json({"ok": False, "verdict": verdict, "error": str(error), "claims": [*map(render_claim, claims)]})
    else:
        table = [*format_claims(claims), *format_list("Not confirmed", findings.unconfirmed)]
        say(FIRST_LINES[verdict].format(folder=folder), *(["", *table, ""] if claims else []))
        say(f"Error: {error}", err=True)
    sys.exit(EXIT_CODES[verdict])


def _validate_inputs(
    spot_check: int | None, source: Path | None, replay: str | None, data: Path | None, base: Path | None, **_: Any
) -> None:
    if not replay and not source and (base or (data and not spot_check)):
        raise click.UsageError("--data and --base are inputs of --replay and --task, and --data of --spot-check")
    if spot_check and not source and (replay or not data):
        raise click.UsageError("--spot-check needs the rows: pass --task, or --data without --replay")


def _answer_options(verified: Verified, allow: tuple[str, ...], inputs: dict[str, Any]) -> dict[str, float]:
    """Run the checks with the reader's inputs. One that cannot run leaves the weights certified."""
    if not (inputs["source"] or inputs["replay"] or inputs["spot_check"]):
        return {}
    with verified.findings.doubting_errors():
        from solvent.ml.certificates.options import answer_options
        from solvent.ml.certificates.reader_inputs import Options

        options = Options(allowed={Path(name).as_posix() for name in allow}, **inputs)
        threads = count(options.threads, "thread")
        return answer_options(verified, options, lambda work: say(f"Replaying {work}, on {threads}.", err=True))
    return {}


def _has_rows(verified: Verified) -> bool:
    """Return whether a folder seems to publish rows. Reading them needs NumPy."""
    return any((verified.folder / INPUTS_FOLDER).glob("inputs/data-*.safetensors"))


def _show_rows(verified: Verified) -> list[str]:
    if not _has_rows(verified):
        return []
    try:
        from solvent.ml.certificates.shown_rows import show_rows

        return list(show_rows(verified))
    except (ImportError, MemoryError, OSError) as error:
        return [f"This machine cannot show them: {quote(repr(error))}."]


def _list_further_options(
    verified: Verified, source: Path | None, replay: str | None, data: Path | None, base: Path | None, **inputs: Any
) -> list[str]:
    """Return the options that check all that a reader can; none if these did."""
    is_open = {claim.subject for claim in verified.claims if claim.standing is not Standing.CHECKED}
    has_open_score = any(score.path in is_open and not score.is_of_harness for score in verified.scores)
    is_trained = has_training(verified.certified)
    is_exact = all(task.spec.mode == tasks.EXACT for task in verified.certified.lineage.values())
    needs_base = is_fine_tuned(verified.certified)
    start = ["--base", str(base or "STATE")] if needs_base else []
    has_task_file = source is not None and source.is_file()
    if not source and replay != "all" and is_exact and _has_rows(verified):
        return ["--replay", "all", *(["--base", str(base)] if base else [])]

    needs_file = not has_task_file and (has_open_score or (is_trained and TRAINING in is_open))
    needs_replay = is_trained and is_exact and COMPUTATION in is_open and replay != "all"
    needs_all_rows = has_open_score and inputs["spot_check"] is not None
    if not (needs_file or needs_replay or needs_all_rows):
        return []
    describes_training = is_trained and (TRAINING not in is_open or needs_base)
    task = str(source) if source and not needs_file and (describes_training or not needs_replay) else "FILE"
    if needs_replay:
        # A replay takes no test rows as --data, so the scores that they have confirmed are left out.
        has_rows = data is not None and not replay
        done = [word for score in verified.scores if score.path not in is_open for word in ("--allow", score.path)]
        return ["--task", task, "--replay", "all", *start, *(done if has_rows else [])]
    return ["--task", task, *start, *(["--data", str(data)] if data and not replay else [])]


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
        "task": show_hash(certified.last.id),
        "root": show_hash(certified.last.task.final_root),
        "genesis": show_hash(chain.genesis),
        "block": {"number": chain.number, "hash": show_hash(chain.block)},
        "development": chain.is_development,
        "lacks": sorted({record for task in certified.lineage.values() for record in certified.list_lacking(task)}),
        "pools": {
            show_hash(task.id): render_drawn(task.drawn) if task.drawn else None for task in certified.lineage.values()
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
        "warnings": verified.findings.warnings,
        "unconfirmed": verified.findings.unconfirmed,
    }
    if not verified.ok:  # programs read this key whenever ``ok`` is false
        document["error"] = str(Unconfirmed(verified))
    return document

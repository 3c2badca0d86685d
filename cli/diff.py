"""``solvent diff``: say why two certified folders differ."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import click

from solvent.certificates.report import format_list
from solvent.cli.interrupts import exiting_on_interrupt
from solvent.cli.output import print_json, say
from solvent.cli.paths import UserPath
from solvent.runtime.errors import SolventError

if TYPE_CHECKING:
    from solvent.ml.certificates.diff.report import Difference, Report

DIFFERENT_EXIT_CODE, TROUBLE_EXIT_CODE = 1, 2
"""As for diff and cmp."""
CAVEAT = "This compares what the certificates state, and does not show that either is true: solvent verify checks that."
REPLAY_LIBRARIES = ("numpy", "safetensors", "cffi", "_cffi_backend")


@click.command(name="diff")
@click.argument("a", type=UserPath(exists=True, file_okay=False))
@click.argument("b", type=UserPath(exists=True, file_okay=False))
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@exiting_on_interrupt()
def command(a: Path, b: Path, as_json: bool) -> None:
    """Say why the certified models in the folders A and B differ.

    It compares their trainings' models, rows, first weights, seeds and hyperparameters, or else finds the first
    segment that differs. Then it compares their weights, configurations and scores. It replays nothing, and
    needs the extra [replay], but no PyTorch.

    Exits with 0 if the folders are equal, with 1 if they differ, and with 2 if they could not be compared.
    """
    try:
        from solvent.ml.certificates.diff.folders import compare_folders

        report = compare_folders(a, b)
    except ModuleNotFoundError as error:
        if error.name not in REPLAY_LIBRARIES:
            raise
        _give_up(f"this command needs {error.name}: install Solvent with the extra [replay]", as_json)
    except (SolventError, OSError) as error:
        _give_up(str(error), as_json)
    except MemoryError:
        _give_up("this machine ran out of memory", as_json)
    if as_json:
        print_json(_build_document(report))
    else:
        say(*_format_report(report, a, b))
    sys.exit(0 if report.is_equal else DIFFERENT_EXIT_CODE)


def _give_up(cause: str, as_json: bool) -> NoReturn:
    if as_json:
        print_json({"equal": None, "error": cause})
    else:
        say(f"Error: {cause}", err=True)
    sys.exit(TROUBLE_EXIT_CODE)


def _build_document(report: Report) -> dict[str, Any]:
    def render(differences: list[Difference]) -> list[dict[str, Any]]:
        return [{"subject": subject, "text": text, **where} for subject, text, where in differences]

    return {
        "equal": report.is_equal,
        "causes": render(report.causes),
        "results": render(report.results),
        "uncompared": report.uncompared,
        "remarks": report.remarks,
    }


def _format_report(report: Report, a: Path, b: Path) -> list[str]:
    width = max((len(difference.subject) for difference in (*report.causes, *report.results)), default=0)

    def format_table(title: str, differences: list[Difference], otherwise: str) -> list[str]:
        rows = [f"  {subject:{width}}  {text}" for subject, text, _ in differences]
        return ["", title, *rows] if rows else ["", otherwise]

    if report.is_equal:
        lines = [f"Equal: {a} and {b} have the same training, weights, configuration and scores."]
        if report.uncompared:
            lines = [f"Equal in all that was compared: {a} and {b}."]
    else:
        lines = [
            f"Different: {a} (A) and {b} (B).",
            *format_table("Training:", report.causes, "No difference was found in the training."),
            *format_table("Result:", report.results, "The weights, configuration and scores are equal."),
        ]
    return [*lines, *format_list("Not compared", report.uncompared), *format_list("Notes", report.remarks), "", CAVEAT]

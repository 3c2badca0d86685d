"""Results of `solvent worker check` and `solvent node check`: one line per check, with advice if it failed."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from solvent.cli.output import Styled, print_json, say
from solvent.runtime.errors import SolventError


@dataclass(frozen=True)
class Check:
    """The result of one check. ``advice`` is empty if it passed; ``is_known`` is False if it was inconclusive."""

    name: str
    found: str
    advice: str = ""
    is_known: bool = True
    is_running: bool = False
    """Whether the check found that the program is already running."""
    note: Mapping[str, object] | None = None
    """The details of a line that informs and does not judge. JSON has them at the top, under the check's name."""

    @property
    def is_good(self) -> bool:
        return not self.advice

    @property
    def verdict(self) -> str:
        """The result in one word."""
        if self.note is not None:
            return "note"
        return "wrong" if self.advice else "ok" if self.is_known else "?"

    def document(self) -> dict[str, str | bool | None]:
        """Return the check as JSON."""
        is_good = self.is_good if self.is_known else None
        return {"name": self.name, "ok": is_good, "found": self.found, "do": self.advice or None}


def refused(name: str, error: SolventError, otherwise: str = "") -> Check:
    """Turn an error of the form "finding: advice" into a failed check. ``otherwise`` is the default advice."""
    problem, _, advice = str(error).partition(": ")
    return Check(name, problem, advice or otherwise)


def find_disk(folder: Path) -> Path:
    """Return the folder, or its nearest ancestor that exists."""
    return next(path for path in (folder, *folder.absolute().parents) if path.exists())


def print_checks(checks: Iterable[Check], command: str, as_json: bool) -> None:
    """Print checks as they complete, then suggest ``command`` if all passed and it is not running.

    Exits with 1 if any failed.
    """
    results = []
    for check in checks:
        results.append(check)
        if not as_json:
            colour = {"ok": "green", "wrong": "red", "note": "yellow"}.get(check.verdict, "dim")
            text = f"{check.found}: {check.advice}" if check.advice else check.found
            say((Styled(f"{check.verdict:<6}", colour), f"{check.name:<9}{text}"))
    is_good = all(check.is_good for check in results)
    if as_json:
        notes = {check.name: check.note for check in results if check.note is not None}
        print_json({"ok": is_good, "checks": [check.document() for check in results], **notes})
    elif is_good and any(check.is_running for check in results):
        say("No problems found.")
    elif is_good:
        say(f"No problems found. Start `{command}` with the same options.")
    if not is_good:
        sys.exit(1)

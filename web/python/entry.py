"""The page's call of ``solvent verify``. It decides nothing, and only turns the command's findings into JSON."""

from __future__ import annotations

import json
import math
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from solvent.certificates.report import list_caveats, list_warnings, name_subject
from solvent.certificates.trust import read_hash
from solvent.cli.verification import FILE_HINT, TITLES, Verification, list_further_options, run_verification
from solvent.ml.certificates.reader_base import suggest_base
from solvent.ml.certificates.reader_inputs import Options
from solvent.ml.progress import Progress, reporting
from solvent.text.terminal import printable
from web.python.causes import find_cause, list_doubts

if TYPE_CHECKING:
    from solvent.ml.certificates.replaying import Loss
    from solvent.ml.certificates.segments import Work

MAX_POINTS = 1000
"""About the most losses that the chart gets. Of a longer training, it gets evenly spaced ones."""

Json = dict[str, Any]


def verify(request: Json, emit: Callable[[Json], None]) -> Json:
    """Return the report on a ``folder``. The request's other keys are options of the command, and may be empty."""
    options = Options(
        replay=request["replay"] or None,
        base=Path(request["base"]) if request["base"] else None,
        allowed={Path(name).as_posix() for name in request["allow"]},
        accept=tuple(request["accept"]),
    )
    genesis = read_hash(request["genesis"] or None, "genesis")
    events = _Events(emit)
    with reporting(events.on_progress):
        folder = Path(request["folder"])
        outcome = run_verification(folder, options, genesis, on_plan=events.on_plan, on_loss=events.on_loss)
    return _render(outcome, options)


class _Events:
    """Tells the page how a replay advances. Losses wait for the next report of progress. Mutable."""

    def __init__(self, emit: Callable[[Json], None]) -> None:
        self._emit = emit
        self._losses: list[Json] = []

    def on_plan(self, work: Work) -> None:
        self._emit({"work": str(work)})

    def on_loss(self, loss: Loss) -> None:
        stride = math.ceil(loss.steps / MAX_POINTS)
        if loss.step % stride == 0 or loss.step in (1, loss.steps):
            # As text, because JSON has no NaN or infinity.
            self._losses.append({"step": loss.step, "steps": loss.steps, "loss": json.dumps(loss.value)})

    def on_progress(self, progress: Progress) -> None:
        state = {"text": printable(str(progress)), "done": progress.done, "total": progress.total}
        self._emit({"progress": state, "losses": self._losses})
        self._losses = []


def _render_claims(outcome: Verification) -> list[Json]:
    """Return the rows of the table, without repeating an error. An error that came before any check is no claim."""
    if len(outcome.findings.claims) == 1 and outcome.error:
        return []
    return [
        {
            "subject": printable(name_subject(claim)),
            "standing": claim.standing.name.lower(),
            "label": claim.standing.value,
            "how": printable(claim.how.replace(outcome.error, "see above") if outcome.error else claim.how),
        }
        for claim in outcome.findings.claims
    ]


def _render(outcome: Verification, options: Options) -> Json:
    findings = outcome.findings
    cause = find_cause(outcome, options)
    report: Json = {
        "verdict": outcome.verdict,
        "title": TITLES[outcome.verdict],
        "reason": printable(cause.reason),
        "advice": printable(cause.advice),
        "field": cause.field,
        "claims": _render_claims(outcome),
    }
    if outcome.verified is None:
        return report
    hub_base = suggest_base(outcome.verified, has_tried_replay=True) if findings.lacks_base else ""
    further = list_further_options(outcome.verified, options, hub_base)
    unconfirmed = dict.fromkeys([*list_doubts(outcome), *findings.unconfirmed])
    return report | {
        "unconfirmed": [printable(reason) for reason in unconfirmed if reason != cause.reason],
        "caveat": " ".join(list_caveats(findings)),
        "warnings": [*map(printable, list_warnings(findings))],
        "established": [*map(printable, findings.established)],
        "assumed": [*map(printable, findings.assumed)],
        "further": further,
        "hint": FILE_HINT if "FILE" in further else "",
    }

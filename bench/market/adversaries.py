"""``solvent bench adversaries``: run every adversary (`solvent.bench.market.adversary_scenarios`) and tabulate the
outcomes."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from solvent.bench.market.adversary_cases import ADVERSARIES, CASES, COARSE, HONEST_NAMES, Case, Setting
from solvent.bench.market.adversary_scenarios import ScenarioResult, SharedSetup, play, prepare
from solvent.bench.report import Progress, Report, Table, silent
from solvent.ml.adversaries.strategies import SOLVER, VERIFIER, WHISTLEBLOWER
from solvent.runtime.parameters import TOKEN

QUICK = (
    Case(SOLVER, "stolen"),
    Case(SOLVER, "corrupt"),
    Case(VERIFIER, "rubber-stamp"),
    Case(VERIFIER, "accuse"),
    Case(VERIFIER, "false-witness"),
    Case(WHISTLEBLOWER, "sham", accomplices=((SOLVER, "corrupt"),)),
    Case(SOLVER, "infinitesimal", setting=COARSE),
)
COLUMNS = ("adversary", "detected by", ">blocks", ">seconds", "reason", "slashed", "rewarded", ">lost", ">honest play")
BEGIN, END = "<!-- outcomes: solvent bench adversaries --write -->\n", "<!-- end of outcomes -->\n"


def run(quick: bool = False, progress: Progress = silent, only: str = "", target: Path | None = None) -> Report:
    """Play all cases whose titles contain ``only``. With a ``target`` page, also update its table of escapes."""
    outcomes, rows, stages = list[dict[str, Any]](), list[tuple[str, ...]](), dict[Setting, SharedSetup]()
    with tempfile.TemporaryDirectory(prefix="solvent-adversaries-") as folder:
        for case in QUICK if quick else CASES:
            if only not in case.title:
                continue
            if case.setting not in stages:
                stages[case.setting] = prepare(Path(folder) / str(len(stages)), case.setting)
            outcome, honest = play(stages[case.setting], case), honest_gains(stages[case.setting])
            outcomes.append(describe(outcome, honest))
            rows.append(build_row(outcome, honest))
            progress(f"{case.title}: {outcome.caught_by}, {outcome.reason}")
    if target is not None:
        write_page(target, rows)
    figures = {"adversaries": outcomes}
    remarks = (
        "Blocks and seconds: from the attack to the verdict. Lost: by the adversary and its accomplices.",
        "Slashed: stake lost. Rewarded: paid out of slashed stake, for challenges and repaid audits.",
        "Honest play: what honest workers in the same roles earned from the same task. Amounts in SOLV.",
        "Mallory, Malvin and Mallow are the dishonest solver, verifier and whistleblower. Silence is a timeout.",
        "Each row is one run with shortened deadlines, and depends on its draws. A precision marks a tolerant task.",
    )
    return Report("adversaries", figures, (Table("Adversaries", COLUMNS, tuple(rows)),), remarks)


def honest_gains(setup: SharedSetup) -> dict[str, int]:
    """Return what an honest worker of each role earns from one task, in units."""
    return {role: max(setup.honest[name] for name in names) for role, names in HONEST_NAMES.items()}


def expected(outcome: ScenarioResult, honest: dict[str, int]) -> int:
    """Return what the adversary and its accomplices would have earned honestly."""
    return sum(honest[role] for role in (outcome.case.role, *(role for role, _ in outcome.case.accomplices)))


def build_row(outcome: ScenarioResult, honest: dict[str, int]) -> tuple[str, ...]:
    """Return an outcome's table row."""
    return (
        outcome.case.title,
        outcome.caught_by,
        str(outcome.blocks),
        f"{outcome.seconds:.0f}",
        outcome.reason,
        list_sums(outcome.slashes),
        list_sums(outcome.rewards),
        f"{outcome.loss / TOKEN:.1f}",
        f"{expected(outcome, honest) / TOKEN:+.1f}",
    )


def list_sums(sums: Mapping[str, int]) -> str:
    """Format names and amounts in SOLV."""
    return ", ".join(f"{name} {amount / TOKEN:.1f}" for name, amount in sums.items() if amount) or "nobody"


def describe(outcome: ScenarioResult, honest: dict[str, int]) -> dict[str, Any]:
    """Return an outcome as ``--json`` prints it."""
    return {
        "role": outcome.case.role,
        "precision": outcome.case.setting.precision,
        "strategy": outcome.case.strategy,
        "silent_at": outcome.case.silent_at,
        "friends": [{"role": role, "strategy": strategy} for role, strategy in outcome.case.accomplices],
        "caught_by": outcome.caught_by,
        "reason": outcome.reason,
        "blocks_to_accusation": outcome.accused,
        "blocks": outcome.blocks,
        "seconds": outcome.seconds,
        "slashed_units": dict(outcome.slashes),
        "rewarded_units": dict(outcome.rewards),
        "gained_units": {name: gain for name, gain in outcome.gains.items() if gain or name in ADVERSARIES.values()},
        "honest_play_units": expected(outcome, honest),
    }


def write_page(target: Path, played: Sequence[Sequence[str]]) -> None:
    """Replace the ``played`` rows in a page's table of the adversaries that escape. Equal outcomes share a row."""
    before, _, rest = target.read_text(encoding="utf-8").partition(BEGIN)
    table, _, after = rest.partition(END)
    rows = (line.strip("| ").split(" | ") for line in table.splitlines() if " | " in line)
    known = {title: cells for titles, *cells in rows for title in titles.split("; ")}
    known |= {row[0]: page_cells(row) for row in played}
    groups = dict[str, list[str]]()
    for case in CASES:
        if case.escapes and case.title in known:
            groups.setdefault(" | ".join(known[case.title]), []).append(case.title)
    head = [COLUMNS[0], *(column.removeprefix(">") for column in page_cells(COLUMNS))]
    table = f"| {' | '.join(head)} |\n|{'---|' * len(head)}\n"
    table += "".join(f"| {'; '.join(titles)} | {cells} |\n" for cells, titles in groups.items())
    target.write_text(f"{before}{BEGIN}\n{table}\n{END}{after}", encoding="utf-8")


def page_cells(row: Sequence[str]) -> list[str]:
    """Return the cells that the page shows after a row's title. It does not tell the two honest verifiers apart."""
    first, second = HONEST_NAMES[VERIFIER]
    cells = dict(zip(COLUMNS, row, strict=True))
    return [cells[column].replace(second, first) for column in COLUMNS[1:] if column not in (">seconds", "rewarded")]

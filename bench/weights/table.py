"""``solvent bench weights``: measure each call's worst case, and compare it with the committed table of weights.

A weight is twice the 99th percentile, in integer nanoseconds. All nodes must agree on it, so nothing is measured while
a chain runs: ``--write`` puts this machine's results into ``runtime/weights.py``, and they apply from the next release.
Every entry needs a case (`solvent.bench.weights.cases`). Whole extrinsics of the bytes that are slowest to decode are
compared with their weights too (`solvent.bench.weights.shapes`).
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from itertools import groupby
from pathlib import Path

from solvent.bench.report import Progress, Report, Table, silent
from solvent.bench.weights.cases import LONG_REMARK, all_cases
from solvent.bench.weights.disputes import LARGEST_MOVE
from solvent.bench.weights.shapes import Timing, time_shapes
from solvent.bench.weights.weighing import Case, open_world, weigh
from solvent.node.config import development_genesis
from solvent.runtime import weights

MARGIN = 2
"""A weight, as a multiple of the measured percentile."""
ACCOUNTS = 20_000
MAX_OVERRUN = 3
"""No extrinsic may take more than this many times its weight."""
SHAPES_SHOWN = 10
Cost = tuple[Case, int]
"""A case and what it took, in nanoseconds."""


def compute_entries(costs: Sequence[Cost]) -> dict[str, int]:
    """The table's entries (nanoseconds, margin not yet applied): none so small that a case would cost more than its
    entry and its units together."""
    calls = sorted((cost for cost in costs if entry_of(cost[0])), key=lambda cost: entry_of(cost[0]))
    groups = {name: list(group) for name, group in groupby(calls, key=lambda cost: entry_of(cost[0]))}
    entries: dict[str, int] = {}
    for group in groups.values():
        fewest = min(case.units for case, _ in group)
        least = max(cost for case, cost in group if case.units == fewest)
        for case, cost in group:
            if case.units > fewest:
                entries[case.unit] = max((cost - least) // (case.units - fewest), entries.get(case.unit, 1))
    for name, group in groups.items():
        alone = (cost - case.units * entries.get(case.unit, 0) for case, cost in group)
        entries[name] = max(*(cost // case.repeats for cost, (case, _) in zip(alone, group, strict=True)), 1)
    whole = {case.name: cost for case, cost in costs}
    if whole.keys() >= {"extrinsic.empty", "extrinsic.long"} and "system.remark" in entries:
        entries["EXTRINSIC"] = whole["extrinsic.empty"] - entries["system.remark"]
        entries["PER_BYTE"] = max((whole["extrinsic.long"] - whole["extrinsic.empty"]) // LONG_REMARK, 1)
    return entries


def entry_of(case: Case) -> str:
    """The entry that a case stands for: its name, without trailing components; none for those of whole extrinsics."""
    name = case.name
    while name and name not in weights.CALLS:
        name = name.rpartition(".")[0]
    return name


def committed_entries() -> dict[str, int]:
    return {**weights.CALLS, "EXTRINSIC": weights.EXTRINSIC, "PER_BYTE": weights.PER_BYTE}


def round_up(nanoseconds: int) -> int:
    """Round up to two significant digits, which is all that noise leaves of a measurement."""
    unit: int = 10 ** max(len(str(nanoseconds)) - 2, 0)
    return -(-nanoseconds // unit) * unit


def run(
    quick: bool = False,
    progress: Progress = silent,
    target: Path | None = None,
    only: str = "",
    samples: int = 0,
    accounts: int = 0,
) -> Report:
    """Measure the cases whose names begin with ``only``; with ``target``, rewrite that file's table."""
    samples, seconds = samples or (20 if quick else 150), 0.6 if quick else 8.0
    costs: list[Cost] = []
    with open_world(development_genesis(), accounts or ACCOUNTS) as world:
        for case in all_cases(world, only):
            progress(case.name)
            costs.append((case, weigh(world, case, samples, seconds)))
        timings = sorted(time_shapes(world, only), key=lambda timing: timing.cost / timing.weight, reverse=True)
        share = world.tree_share
    entries = compute_entries(costs)
    proposed = {name: round_up(MARGIN * cost) for name, cost in entries.items()}
    committed = committed_entries()
    if target is not None:
        target.write_text(rewrite(target.read_text(encoding="utf-8"), proposed), encoding="utf-8")
    below = sorted(name for name in entries if committed[name] < entries[name])
    lacking = [] if only else sorted(committed.keys() - entries.keys())
    overrun = [timing.name for timing in timings if timing.cost > MAX_OVERRUN * timing.weight]
    figures = {
        "samples": samples,
        "tree_share_ns": share,
        "cases_ns": {case.name: cost for case, cost in costs},
        "entries": {
            name: {"measured_ns": entries[name], "proposed": proposed[name], "committed": committed[name]}
            for name in sorted(entries)
        },
        "committed_below_measurement": below,
        "without_case": lacking,
        "shapes": [timing._asdict() for timing in timings],
        "shapes_over_weight": overrun,
    }
    remarks = (
        f"Committed below the measurement itself: {', '.join(below) or 'none'}.",
        *([f"Without a case, and so set by hand: {', '.join(lacking)}."] if lacking else []),
        *([f"Shapes over {MAX_OVERRUN} times their weight: {'; '.join(overrun) or 'none'}."] if timings else []),
        *(_describe_largest_move(case, cost) for case, cost in costs if case.name == LARGEST_MOVE),
        *([f"Wrote {target.name}."] if target is not None else []),
    )
    tables = (_table(entries, proposed, committed), *([_shapes_table(timings)] if timings else []))
    return Report("weights", figures, tables, remarks)


def _describe_largest_move(case: Case, cost: int) -> str:
    weight = weights.CALLS["disputes.play"] + weights.CALLS["tasks.program.byte"] * case.repeats
    return (
        f"A move about the largest program weighs {weight / 1e6:.1f} ms apart from its scalar operations, "
        f"and took {cost / 1e6:.1f} ms with them."
    )


def rewrite(text: str, proposed: Mapping[str, int]) -> str:
    """Return the table's source with the proposed weights."""

    def entry(match: re.Match[str]) -> str:
        name = match["name"]
        return f"{match['before']}{proposed[name]:_}{match['after']}" if name in proposed else match[0]

    text = re.sub(r"^(?P<before>(?P<name>[A-Z_]+) = )[\d_]+(?P<after>)$", entry, text, flags=re.MULTILINE)
    return re.sub(r'^(?P<before>    "(?P<name>[\w.]+)": )[\d_]+(?P<after>,).*$', entry, text, flags=re.MULTILINE)


def _table(entries: Mapping[str, int], proposed: Mapping[str, int], committed: Mapping[str, int]) -> Table:
    rows = tuple(
        (name, f"{entries[name]:,}", f"{proposed[name]:,}", f"{committed[name]:,}", _judge(entries, committed, name))
        for name in sorted(entries)
    )
    return Table("Nanoseconds", ("entry", ">99th percentile", ">doubled", ">committed", ""), rows)


def _shapes_table(timings: Sequence[Timing]) -> Table:
    rows = tuple(
        (name, f"{cost:,}", f"{weight:,}", f"{cost / weight:.2f}", "refused" if is_refused else "")
        for name, cost, weight, is_refused in timings[:SHAPES_SHOWN]
    )
    return Table("The dearest shapes, in nanoseconds", ("shape", ">takes", ">weighs", ">ratio", ""), rows)


def _judge(entries: Mapping[str, int], committed: Mapping[str, int], name: str) -> str:
    return "too low" if committed[name] < entries[name] else ""

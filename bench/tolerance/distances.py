"""Tolerance benchmark: the distance of honest PyTorch training, noisy replays and cheats from the exact replay.

Example tasks are trained with PyTorch's kernels at each precision. Some segments are then audited, both as trained and
as a cheater would claim them. A claim's *reach* is its distance divided by the tolerance: up to 1 it passes. The
*margin* is the nearest spoof's distance divided by the farthest honest one; noisy replays count as honest results of
other machines.

The last column evaluates a rule that Solvent does not use: a limit that is a multiple of the larger of two noisy
replays' distances. It counts the honest results that this rule would reject.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch

from solvent.bench.report import Progress, Report, Table
from solvent.bench.tolerance.plot import draw
from solvent.bench.tolerance.subject import HONEST, NOISY, REPLAYS, Claim, Measured, Subject
from solvent.runtime.vm.tolerance import PARTS, PRECISIONS, judge_figures

ROOT = Path(__file__).resolve().parents[2]
TASKS = {
    "MLP": ROOT / "examples/mnist.py",
    "LeNet": ROOT / "bench/tolerance/lenet.py",
    "CNN, batch norm": ROOT / "examples/cnn.py",
    "GPT": ROOT / "examples/gpt.py",
}
INTERVAL = 10
"""Steps of a segment. Training is chaotic: after a hundred, rounding has grown as large as what was learned."""
SEGMENTS, AUDITED = 30, (1, 2, 4, 8, 15, 22, 30)
TAU = {"fp32": PARTS // 100, "tf32": PARTS // 10, "bf16": 3 * PARTS // 10}
"""The tolerance of each precision, in parts per 10^9."""
NOISE_FACTOR = 3


def judge(measured: Measured) -> list[Claim]:
    """Judge a claim with two noisy replays. For an honest one, also judge each noisy replay as if it were claimed."""
    squares = np.frombuffer(measured.figures, "<f4").reshape(-1, 2 + REPLAYS)

    def claim(kind: str, column: int) -> Claim:
        others = [other for other in range(2, 2 + REPLAYS) if other != column][:2]
        chosen = squares[:, [0, column, *others]].tobytes()
        verdict = judge_figures(chosen, measured.tensors, 2, TAU[measured.precision])
        whole = squares[-1].astype(np.float64)  # squares, of the state as a whole
        beyond = bool(whole[column] > NOISE_FACTOR**2 * whole[others].max())
        reach = verdict.distance / verdict.threshold
        return Claim(measured.model, measured.precision, measured.segment, kind, reach, beyond)

    noisy = range(2, 2 + REPLAYS) if measured.claim == HONEST else ()
    return [claim(measured.claim, 1), *(claim(NOISY, column) for column in noisy)]


def collect(quick: bool, progress: Progress) -> list[Measured]:
    """Train every task at every precision and audit some of its segments."""
    torch.manual_seed(0)
    measurements: list[Measured] = []
    for name, path in list(TASKS.items())[: 2 if quick else None]:
        subject = Subject(name, path, INTERVAL, 4 if quick else SEGMENTS)
        for precision in PRECISIONS:
            progress(f"{name} in {precision}")
            measurements += subject.measure(precision, (4,) if quick else AUDITED)
    return measurements


GROUPS = ("honest", "noisy", "deviation", "spoof")


def summarise(claims: Sequence[Claim]) -> dict[str, Any]:
    """Summarize one model at one precision, with distances in units of the tolerance."""
    reaches = {group: [claim.reach for claim in claims if claim.group == group] for group in GROUPS}
    honest = reaches["honest"] + reaches["noisy"]
    return {
        "farthest_honest": max(reaches["honest"]),
        "farthest_noisy": max(reaches["noisy"]),
        "nearest_deviation": min(reaches["deviation"]),
        "nearest_spoof": min(reaches["spoof"]),
        "margin": min(reaches["spoof"]) / max(honest),
        "honest_ends": len(honest),
        "false_alarms": sum(reach > 1 for reach in honest),
        "beyond_noise": sum(claim.beyond_noise for claim in claims if claim.group in ("honest", "noisy")),
    }


def run(quick: bool, progress: Progress, plot_path: Path | None = None) -> Report:
    """Run the benchmark, and draw an SVG plot if one is requested."""
    claims = [claim for measured in collect(quick, progress) for claim in judge(measured)]
    if plot_path is not None:
        plot_path.write_text(draw(claims), encoding="utf-8")
    figures: dict[str, Any] = {}
    rows = []
    for model, precision in dict.fromkeys((claim.model, claim.precision) for claim in claims):
        summary = summarise([claim for claim in claims if (claim.model, claim.precision) == (model, precision)])
        figures.setdefault(model, {})[precision] = summary
        shown = ("farthest_honest", "farthest_noisy", "nearest_deviation", "nearest_spoof")
        alarms = (f"{summary[name]} of {summary['honest_ends']}" for name in ("false_alarms", "beyond_noise"))
        rows.append(
            (model, precision, *(short(summary[name]) for name in shown), f"{summary['margin']:,.0f}x", *alarms)
        )
    columns = (
        "task",
        "precision",
        ">farthest honest",
        ">noisy replay",
        ">nearest deviation",
        ">not trained",
        ">margin",
        ">false alarms",
        f">false alarms at {NOISE_FACTOR} x noise",
    )
    limits = ", ".join(f"{precision} {TAU[precision] / PARTS:.0%}" for precision in PRECISIONS)
    table = Table("Distance from the exact replay, relative to the tolerance", columns, tuple(rows))
    remark = f"Tolerance, as a fraction of the segment's update: {limits}. Segments of {INTERVAL} steps."
    least = nearest(claims)
    cheats = tuple(
        (kind, *(short(by_precision[precision]) for precision in PRECISIONS)) for kind, by_precision in least.items()
    )
    title = "Smallest distance of each cheat over all tasks and segments, relative to the tolerance"
    cheat_table = Table(title, ("claim", *(f">{precision}" for precision in PRECISIONS)), cheats)
    return Report("tolerance", {"tasks": figures, "claims": least}, (table, cheat_table), (remark,))


def short(reach: float) -> str:
    """Format a number with two digits, or as an integer."""
    return f"{reach:.0f}" if reach >= 10 else f"{reach:.2g}"


def nearest(claims: Sequence[Claim]) -> dict[str, dict[str, float]]:
    """Return the smallest distance of each kind of cheat, by precision."""
    least_by_kind: dict[str, dict[str, float]] = {}
    for claim in claims:
        if claim.group in ("deviation", "spoof"):
            least = least_by_kind.setdefault(claim.kind, {})
            least[claim.precision] = min(claim.reach, least.get(claim.precision, claim.reach))
    return least_by_kind

"""Plots of the economics benchmark: the equilibrium, the pot, the loss from cheating, and the parameter sweep."""

from __future__ import annotations

from pathlib import Path
from statistics import fmean
from typing import TYPE_CHECKING, Any

from solvent.bench.market.economics.incentives import Beliefs, TaskKind, cheating_gain, pot_needed
from solvent.bench.plot_style import BLUE, GREEN, GREY, ORANGE, RED, open_figure, save_figure, style
from solvent.runtime.market_parameters import parts_of

if TYPE_CHECKING:
    from solvent.bench.market.economics.best_response import MarketAverages

WINDOW = 100
"""Rounds averaged into one point of a curve."""


def draw(outcome: MarketAverages, swept: list[dict[str, Any]], path: Path) -> None:
    """Save the four plots to ``path``."""
    with style():
        figure, panels = open_figure(2, 2, 10.5, 7.2)
        _draw_behaviour(panels[0][0], outcome)
        _draw_pot(panels[0][1], outcome)
        _draw_cheating(panels[1][0], outcome)
        _draw_sweep(panels[1][1], swept)
        save_figure(figure, path)


def _draw_behaviour(panel: Any, outcome: MarketAverages) -> None:
    spans = [outcome.rounds[first : first + WINDOW] for first in range(0, len(outcome.rounds), WINDOW)]
    task_numbers = [WINDOW * number for number in range(len(spans))]
    lines = (
        ("cheated tasks", RED, lambda task: task.cheated),
        ("audits without a replay", ORANGE, lambda task: task.stamped / outcome.job.verifiers),
        ("audits replayed by a whistleblower", BLUE, lambda task: task.checkers > 0),
    )
    for label, colour, metric in lines:
        panel.plot(task_numbers, [100 * fmean(map(metric, span)) for span in spans], color=colour, label=label)
    panel.set(title="Behaviour, in %", xlabel="tasks since the chain began", ylim=(-3, 105))
    panel.legend(loc="center right")
    panel.grid(axis="y")


def _draw_pot(panel: Any, outcome: MarketAverages) -> None:
    full = pot_needed(outcome.job)
    panel.plot([100 * task.pot / full for task in outcome.rounds], color=GREEN)
    panel.axhline(100, color=GREY, linestyle="--", linewidth=1)
    panel.set(title="Pot, in % of the need for full jackpots", xlabel="tasks since the chain began", ylim=(0, None))
    panel.grid(axis="y")


def _draw_cheating(panel: Any, outcome: MarketAverages) -> None:
    careless = Beliefs(0.2, [1.0], [1.0])
    for segments, colour in ((10, GREY), (100, BLUE), (1000, ORANGE)):
        job = TaskKind(outcome.job.market, segments)
        gain = parts_of(job.fee, job.market.outside_gain)
        counts = sorted({max(1, round(segments * percent / 100)) for percent in range(101)})
        gains = [100 * cheating_gain(job, bad, careless, gain) / job.fee for bad in counts]
        label = f"{segments} segments, {job.audits} audited"
        panel.plot([100 * bad / segments for bad in counts], gains, color=colour, label=label)
    panel.axhline(0, color=RED, linewidth=1)
    panel.set(title="Gain from cheating, in % of the fee", xlabel="segments left out, in %")
    panel.legend(loc="upper right")
    panel.grid(axis="y")


def _draw_sweep(panel: Any, swept: list[dict[str, Any]]) -> None:
    names = list(dict.fromkeys(row["parameter"] for row in swept))
    factors = sorted({row["factor"] for row in swept})
    for row in swept:
        cell = factors.index(row["factor"]), len(names) - 1 - names.index(row["parameter"])
        broken = len(row["broken"])
        panel.scatter(*cell, s=260, marker="s", color=RED if broken else GREEN)
        if broken:
            panel.annotate(str(broken), cell, ha="center", va="center", color="white", fontsize=10)
    panel.set_xticks(range(len(factors)), [f"x {factor:g}" for factor in factors])
    panel.set_yticks(range(len(names)), [name.replace("_", " ") for name in reversed(names)])
    panel.set(title="Properties that fail when a default is scaled", xlim=(-0.6, len(factors) - 0.4))
    panel.set_ylim(-0.6, len(names) - 0.4)

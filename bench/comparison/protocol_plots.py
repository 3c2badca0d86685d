"""Plots of the litepaper's two figures with Solvent's measurements: against replication, and against Ethereum."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from solvent.bench.comparison.protocol_market import ROLES
from solvent.bench.plot_style import BLUE, GREEN, GREY, ORANGE, RED, open_figure, save_figure, style

COLOURS = {"solver": BLUE, "verifier": GREEN, "whistleblower": ORANGE, "node": RED}
LABELS = {"verifier": "audit", "whistleblower": "whistleblower", "node": "chain", "solver": "solver"}


def draw(figures: dict[str, Any], folder: Path) -> None:
    """Write ``protocol-replication.svg`` and ``protocol-ethereum.svg``."""
    with style():
        figure, panels = open_figure(1, 1, 8.5, 3.4)
        _draw_replication(panels[0][0], figures)
        save_figure(figure, folder / "protocol-replication.svg")
        figure, panels = open_figure(1, 1, 8.5, 2.6)
        _draw_ethereum(panels[0][0], figures)
        save_figure(figure, folder / "protocol-ethereum.svg")


def _draw_replication(panel: Any, figures: dict[str, Any]) -> None:
    names = ["8 x plain PyTorch\n(solver and 7 verifiers)", "Solvent", "plain PyTorch"]
    panel.barh(0, figures["replication"], color=GREY)
    panel.barh(2, figures["plain"], color=GREY)
    left = 0.0
    for role in ROLES:
        panel.barh(1, figures["roles"][role], left=left, color=COLOURS[role], label=LABELS[role])
        left += figures["roles"][role]
    for row, seconds in ((0, figures["replication"]), (1, figures["total"]), (2, figures["plain"])):
        panel.annotate(f"{seconds:,.0f} s", (seconds, row), (4, 0), textcoords="offset points", va="center")
    panel.set_yticks(range(3), names)
    panel.set(xlim=(0, 1.12 * figures["replication"]), xlabel="CPU seconds")
    panel.set_title(f"Training a small network on digits, {figures['steps']:,} steps")
    panel.legend(loc="upper right")
    panel.grid(axis="x")


def _draw_ethereum(panel: Any, figures: dict[str, Any]) -> None:
    seconds = [figures["ethereum_seconds"], figures["total"], figures["plain"]]
    panel.barh(range(3), seconds, color=[GREY, BLUE, GREY])
    for row, duration in enumerate(seconds):
        panel.annotate(f"{duration:,.0f} s", (duration, row), (4, 0), textcoords="offset points", va="center")
    panel.set_yticks(range(3), ["Ethereum (theoretical)", "Solvent", "plain PyTorch"])
    panel.set_xscale("log")
    panel.set(xlim=(1, 40 * seconds[0]), xlabel="seconds (log scale)")
    panel.set_title("The same job on Ethereum, from its gas table")
    panel.grid(axis="x")

"""Plot style of the benchmarks: SVG whose text and axes follow a light or dark theme. Needs matplotlib."""

from __future__ import annotations

import io
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import matplotlib as mpl

mpl.use("svg")

from matplotlib import pyplot

# Placeholders for the theme's colours of text and grid, which `save_figure` replaces.
INK = "#1b1f24"
FAINT = "#c9ced4"

# Readable on white and on black.
BLUE = "#3b82e0"
ORANGE = "#d9730d"
GREEN = "#2a9d62"
RED = "#d1495b"
GREY = "#868e99"

THEMES = (
    "<style>svg{--ink:#1b1f24;--faint:#c9ced4}"
    "@media(prefers-color-scheme:dark){svg{--ink:#e6e9ee;--faint:#454c55}}</style>"
)
SETTINGS = mpl.RcParams(
    {
        "svg.fonttype": "none",
        "svg.hashsalt": "solvent",
        "font.family": "sans-serif",
        "font.size": 11,
        "text.color": INK,
        "axes.labelcolor": INK,
        "axes.edgecolor": INK,
        "xtick.color": INK,
        "ytick.color": INK,
        "grid.color": FAINT,
        "axes.titlelocation": "left",
        "axes.titlesize": 12,
        "axes.spines.top": False,
        "axes.spines.right": False,
        "legend.frameon": False,
        "axes.axisbelow": True,
    }
)


def style() -> AbstractContextManager[None]:
    """Apply the plots' colours, fonts and lines to whatever is drawn in this context."""
    return mpl.rc_context(SETTINGS)


def open_figure(rows: int, columns: int, width: float, height: float) -> tuple[Any, Any]:
    """Return a new figure and its grid of panels. ``width`` and ``height`` are in inches."""
    with style():
        return pyplot.subplots(rows, columns, figsize=(width, height), layout="constrained", squeeze=False)


def save_figure(figure: Any, path: Path) -> None:
    """Write a figure. Equal figures give equal files."""
    written = io.StringIO()
    with style():
        figure.savefig(written, format="svg", transparent=True, metadata={"Date": None, "Creator": None})
    pyplot.close(figure)
    text = written.getvalue().replace(INK, "var(--ink)").replace(FAINT, "var(--faint)")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text.replace("<defs>", f"{THEMES}\n <defs>", 1), encoding="utf-8")

"""The plot of ``solvent bench tolerance``: every claim on one logarithmic axis, by task and precision.

Plain SVG, whose colours follow the reader's light or dark scheme.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from html import escape
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from solvent.bench.tolerance.subject import Claim

WIDTH = 940
LEFT = 205
RIGHT = 105
TOP = 92
ROW = 22
GAP = 14
STYLE = """
text { font: 13px system-ui, sans-serif; fill: #1f2328; } .faint { fill: #59636e; } .grid { stroke: #d1d9e0; }
.limit { stroke: #1f2328; stroke-width: 1.5; } .strong { font-weight: 600; } circle, path { fill-opacity: .7; }
.honest { fill: #0969da; } .deviation { fill: #bf8700; } .spoof { fill: #cf222e; } .noisy { fill: #6e7781; }
@media (prefers-color-scheme: dark) {
text { fill: #e6edf3; } .faint { fill: #9198a1; } .grid { stroke: #3d444d; } .limit { stroke: #e6edf3; }
.honest { fill: #4493f8; } .deviation { fill: #d29922; } .spoof { fill: #f85149; } .noisy { fill: #9198a1; }
}
"""
LEGEND = (
    ("noisy", "noisy replay"),
    ("honest", "trained honestly"),
    ("deviation", "trained otherwise: a sample, a step, the learning rate"),
    ("spoof", "not trained"),
)
ORDER = [group for group, _ in LEGEND]


def draw(claims: Sequence[Claim]) -> str:
    """Draw the plot as an SVG document."""
    reaches = [claim.reach for claim in claims if 0 < claim.reach < math.inf]
    low = math.floor(math.log10(min(reaches)))
    high = math.ceil(math.log10(max(reaches)))

    def x(reach: float) -> float:
        fraction = (math.log10(max(reach, 10.0**low)) - low) / (high - low)
        return LEFT + fraction * (WIDTH - LEFT - RIGHT)

    elements = []
    y = float(TOP)
    previous = ""
    for model, precision in dict.fromkeys((claim.model, claim.precision) for claim in claims):
        if previous and model != previous:
            y += GAP
        row = [claim for claim in claims if (claim.model, claim.precision) == (model, precision)]
        name = model if model != previous else ""
        elements += [text(16, y + 4, name, "strong"), text(LEFT - 16, y + 4, precision, "faint", "end")]
        elements.append(f'<line class="grid" x1="{LEFT}" x2="{WIDTH - RIGHT}" y1="{y}" y2="{y}"/>')
        for claim in sorted(row, key=lambda claim: ORDER.index(claim.group)):
            elements.append(mark(claim.group, x(claim.reach), y))
        spoofs = [claim.reach for claim in row if claim.group == "spoof"]
        honest = [claim.reach for claim in row if claim.group in ("honest", "noisy")]
        margin = min(spoofs) / max(honest)
        elements.append(text(WIDTH - 16, y + 4, f"{margin:,.0f}x", "strong", "end"))
        y += ROW
        previous = model
    bottom = y - ROW + 14
    axis = [axis_line(x(10.0**power), bottom, power) for power in range(low, high + 1)]
    height = bottom + 48
    head = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height:.0f}" role="img">',
        "<title>Distance from exact replay, in units of what is allowed</title>",
        f"<style>{STYLE}</style>",
        *legend(),
        text(WIDTH - 16, TOP - 26, "margin", "faint", "end"),
        text((LEFT + WIDTH - RIGHT) / 2, height - 8, "distance from exact replay / what is allowed", "faint", "middle"),
    ]
    return "\n".join([*head, *axis, *elements, "</svg>", ""])


def legend() -> Iterable[str]:
    """Draw the legend of the kinds of claims."""
    x = 24.0
    for group, meaning in LEGEND:
        yield mark(group, x, 22)
        yield text(x + 12, 26, meaning)
        x += 40 + 7.2 * len(meaning)


def axis_line(x: float, bottom: float, power: int) -> str:
    """Draw the labelled grid line at a power of ten. The line at 1 is the limit."""
    kind = "limit" if power == 0 else "grid"
    line = f'<line class="{kind}" x1="{x:.1f}" x2="{x:.1f}" y1="{TOP - 14}" y2="{bottom}"/>'
    label = f"{10**power:,}" if power >= 0 else f"{10.0**power:.{-power}f}"
    above = text(x, TOP - 26, "passes ← limit → fails", "faint", "middle") if power == 0 else ""
    return line + above + text(x, bottom + 17, label, "faint", "middle")


def mark(group: str, x: float, y: float) -> str:
    """Draw a claim. Each group has its own shape, so that the plot can be read without colour."""
    if group == "noisy":
        return f'<path class="{group}" d="M{x - 0.8:.1f} {y - 7}h1.6v14h-1.6z"/>'
    if group == "honest":
        return f'<circle class="{group}" cx="{x:.1f}" cy="{y}" r="4.5"/>'
    if group == "deviation":
        return f'<path class="{group}" d="M{x:.1f} {y - 6}l6 6l-6 6l-6-6z"/>'
    return f'<path class="{group}" d="M{x - 4.5:.1f} {y - 4.5}h9v9h-9z"/>'


def text(x: float, y: float, content: str, kind: str = "", anchor: str = "start") -> str:
    if not content:
        return ""
    return f'<text x="{x:.1f}" y="{y:.1f}" class="{kind}" text-anchor="{anchor}">{escape(content)}</text>'

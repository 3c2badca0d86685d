"""Loss curves as an SVG plot with a logarithmic axis, in the reader's light or dark theme."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from html import escape

WIDTH, HEIGHT, LEFT, RIGHT, BOTTOM, TOP, LINE_HEIGHT = 760, 360, 64, 180, 40, 24, 14
COLOURS = ("#3b82e0", "#d9730d", "#2a9d62", "#d1495b", "#8b5cc7", "#868e99", "#b8860b", "#0b9aa8")
HEAD = (
    f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" role="img">'
    "<style>svg{font:13px sans-serif;--ink:#1b1f24;--faint:#c9ced4}"
    "@media(prefers-color-scheme:dark){svg{--ink:#e6e9ee;--faint:#454c55}}text{fill:var(--ink)}</style>"
)


def draw_curves(curves: Mapping[str, Sequence[tuple[float, float]]], across: str, up: str) -> str:
    """Plot curves of (step, value), each labelled at its end. Values that are not positive and finite are omitted."""
    shown = {label: [point for point in curve if 0 < point[1] < math.inf] for label, curve in curves.items()}
    steps, values = zip(*[point for curve in shown.values() for point in curve] or [(1.0, 1.0)], strict=True)
    last, low, ratio = max(steps) or 1.0, min(values), max(max(values) / min(values), 1.05)

    def locate(step: float, value: float) -> tuple[float, float]:
        height = math.log(value / low) / math.log(ratio)
        return LEFT + step / last * (WIDTH - LEFT - RIGHT), TOP + (1 - height) * (HEIGHT - TOP - BOTTOM)

    lines, labels = [HEAD, _text(4, 12, up), _text(LEFT, HEIGHT - 6, across)], list[float]()
    for step, value in ((last * part / 4, low * ratio ** (part / 4)) for part in range(5)):
        x, y = locate(step, value)
        lines.append(f'<line x1="{LEFT}" y1="{y:.1f}" x2="{WIDTH - RIGHT}" y2="{y:.1f}" stroke="var(--faint)"/>')
        lines.append(_text(LEFT - 6, y + 4, f"{value:.3g}", ' text-anchor="end"'))
        lines.append(_text(x, HEIGHT - BOTTOM + 18, f"{step:,.0f}", ' text-anchor="middle"'))
    for number, (label, curve) in enumerate(one for one in shown.items() if one[1]):
        colour, (x, y) = COLOURS[number % len(COLOURS)], locate(*curve[-1])
        path = " ".join("{:.1f},{:.1f}".format(*locate(*point)) for point in curve)
        for other in sorted(labels):  # move down until the label covers no other
            y = other + LINE_HEIGHT if abs(other - y) < LINE_HEIGHT else y
        labels.append(y)
        lines.append(f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="2"/>')
        lines.append(_text(x + 6, y + 4, label, f' style="fill:{colour}"'))
    return "\n".join((*lines, "</svg>\n"))


def _text(x: float, y: float, text: str, attributes: str = "") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}"{attributes}>{escape(text)}</text>'

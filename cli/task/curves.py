"""Loss curves as an SVG plot with a logarithmic axis, in the reader's light or dark theme."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from html import escape

WIDTH = 760
HEIGHT = 360
# The margins. The right one holds the curves' labels.
LEFT = 64
RIGHT = 180
BOTTOM = 40
TOP = 24
LINE_HEIGHT = 14
GRID_INTERVALS = 4
COLOURS = ("#3b82e0", "#d9730d", "#2a9d62", "#d1495b", "#8b5cc7", "#868e99", "#b8860b", "#0b9aa8")
HEAD = (
    f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" role="img">'
    "<style>svg{font:13px sans-serif;--ink:#1b1f24;--faint:#c9ced4}"
    "@media(prefers-color-scheme:dark){svg{--ink:#e6e9ee;--faint:#454c55}}text{fill:var(--ink)}</style>"
)


def draw_curves(curves: Mapping[str, Sequence[tuple[float, float]]], across: str, up: str) -> str:
    """Plot curves of (step, value), each labelled at its end. Values that are not positive and finite are omitted.

    :param across: the title of the x axis.
    :param up: the title of the y axis.
    """
    plottable = {}
    for label, curve in curves.items():
        points = [(step, value) for step, value in curve if 0 < value < math.inf]
        if points:
            plottable[label] = points
    all_points = [point for points in plottable.values() for point in points] or [(1.0, 1.0)]
    last_step = max(step for step, _ in all_points) or 1.0
    lowest = min(value for _, value in all_points)
    highest = max(value for _, value in all_points)
    ratio = max(highest / lowest, 1.05)  # a flat curve needs an axis too

    def locate(step: float, value: float) -> tuple[float, float]:
        height = math.log(value / lowest) / math.log(ratio)
        x = LEFT + step / last_step * (WIDTH - LEFT - RIGHT)
        y = TOP + (1 - height) * (HEIGHT - TOP - BOTTOM)
        return x, y

    elements = [HEAD, _text(4, 12, up), _text(LEFT, HEIGHT - 6, across)]
    for tick in range(GRID_INTERVALS + 1):
        step = last_step * tick / GRID_INTERVALS
        value = lowest * ratio ** (tick / GRID_INTERVALS)
        x, y = locate(step, value)
        elements.append(f'<line x1="{LEFT}" y1="{y:.1f}" x2="{WIDTH - RIGHT}" y2="{y:.1f}" stroke="var(--faint)"/>')
        elements.append(_text(LEFT - 6, y + 4, f"{value:.3g}", ' text-anchor="end"'))
        elements.append(_text(x, HEIGHT - BOTTOM + 18, f"{step:,.0f}", ' text-anchor="middle"'))

    label_heights: list[float] = []
    for number, (label, points) in enumerate(plottable.items()):
        colour = COLOURS[number % len(COLOURS)]
        positions = [locate(step, value) for step, value in points]
        path = " ".join(f"{x:.1f},{y:.1f}" for x, y in positions)
        label_x, label_y = positions[-1]
        for taken in sorted(label_heights):  # move down until the label covers no other
            if abs(taken - label_y) < LINE_HEIGHT:
                label_y = taken + LINE_HEIGHT
        label_heights.append(label_y)
        elements.append(f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="2"/>')
        elements.append(_text(label_x + 6, label_y + 4, label, f' style="fill:{colour}"'))
    return "\n".join((*elements, "</svg>\n"))


def _text(x: float, y: float, text: str, attributes: str = "") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}"{attributes}>{escape(text)}</text>'

"""Certified scores in the model card's front matter, as the hub's ``model-index``.

The check needs no YAML parser, since it accepts only the very lines that Solvent writes, among plain top-level keys.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Sequence

from solvent.certificates.evidence import show_hash
from solvent.certificates.scores import Score

KEY = "model-index"
TASK_KEY = "solvent_task"
FRONT_MATTER = re.compile(r"\A---\r?\n(.{0,262144}?\n)---[ \t]*(?:\r?\n|\Z)", re.DOTALL)
"""Its size is limited, since a stranger's card may have millions of lines."""
TOP_LEVEL_KEY = re.compile(r"[A-Za-z_][\w-]*:(?: .*)?", re.ASCII)


def render_index(scores: Sequence[Score]) -> list[str]:
    """Return the lines of the ``model-index`` of some scores of the same weights; none without a score."""
    if not scores:
        return []
    lines = [f"{KEY}:", f"- name: Solvent weights {show_hash(scores[0].weights_root[:8])}", "  results:"]
    for score in scores:
        dataset = json.dumps(score.dataset)
        lines += [
            "  - task:",
            f"      type: {score.scorer}",
            "    dataset:",
            f"      name: {dataset}",
            f"      type: {dataset}",
            "      args:",
            f"        rows: {score.rows}",
            f'        solvent_root: "{show_hash(score.task.spec.data.root)}"',
            f'        {TASK_KEY}: "{show_hash(score.task.id)}"',
            "    metrics:",
        ]
        for name, value in score.metrics.items():
            lines += [f"    - type: {name}", f"      value: {_render_number(value)}"]
    return lines


def _render_number(value: float) -> str:
    if math.isnan(value):
        return ".nan"
    if math.isinf(value):
        return ".inf" if value > 0 else "-.inf"
    # YAML 1.1 reads 1e-05 as text: a float needs a point.
    return re.sub(r"^(-?\d+)e", r"\1.0e", repr(value))


def with_index(card: str, scores: Sequence[Score]) -> str:
    """Return a card whose ``model-index`` has exactly these scores. The rest of it stays."""
    match = FRONT_MATTER.match(card)
    _, others = _split_index(match[1].splitlines() if match else [])
    body = card[match.end() :] if match else card
    return "\n".join(["---", *others, *render_index(scores), "---", body])


def has_other_index(card: str, scores: Sequence[Score]) -> bool:
    """Return whether a card may have a ``model-index`` other than that of these scores."""
    match = FRONT_MATTER.match(card)
    if match is None:  # the hub also finds a front matter in forms that this pattern does not
        return KEY in card or card.lstrip("\ufeff \t\r\n").startswith("---")
    lines = match[1].splitlines()
    index, others = _split_index(lines)
    # A quoted key, an escape or a flow mapping could spell a second index in another way.
    has_plain_keys = TOP_LEVEL_KEY.fullmatch(lines[0]) and all(
        _is_nested(line) or TOP_LEVEL_KEY.fullmatch(line) for line in others
    )
    return not has_plain_keys or index not in ([], render_index(scores))


def _split_index(lines: Sequence[str]) -> tuple[list[str], list[str]]:
    """Divide the lines of a front matter into those of its ``model-index`` and the others."""
    index: list[str] = []
    others: list[str] = []
    is_inside = False
    for line in lines:
        if not _is_nested(line):
            is_inside = line.startswith(f"{KEY}:")
        (index if is_inside else others).append(line)
    return index, others


def _is_nested(line: str) -> bool:
    """Return whether a line belongs to the top-level key above it."""
    return not line or line.startswith((" ", "- ", "#"))

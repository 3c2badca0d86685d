"""The markers that assign a test to a CI step, and how to tell without an import which of them a file uses."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

MARKERS = ("extended", "story", "thorough", "slow")


@cache
def read_markers(path: Path) -> frozenset[str]:
    """Return the markers that a file's text names."""
    text = path.read_text("utf-8")
    return frozenset(marker for marker in MARKERS if f"mark.{marker}" in text)


def find_required_markers(expression: str) -> set[str]:
    """Return the markers that ``-m EXPRESSION`` requires of a test. It finds none unless all operators are ``and``."""
    terms = expression.split(" and ")
    if not all(re.fullmatch(r"(not )?\w+", term) for term in terms):
        return set()
    return set(MARKERS).intersection(terms)

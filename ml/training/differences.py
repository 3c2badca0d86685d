"""Known differences between a task and its user's own training. The compiler lists them, and a training call refuses.

docs/reference/models.md#known-differences has a row for each name.
"""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple


class Kind(StrEnum):
    """The names that ``accept`` takes."""

    PADDING = "padding"
    STEP = "step"
    LOOP = "loop"
    DATA = "data"
    CALLBACK = "callback"
    FOLDER = "folder"


class Difference(NamedTuple):
    """A way in which a task differs from its script, or may. The ``text`` says how, and what avoids it."""

    kind: Kind
    text: str

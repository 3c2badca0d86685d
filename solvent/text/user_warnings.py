"""Warnings that point at the user's line."""

from __future__ import annotations

import inspect
import warnings
from traceback import walk_stack

_SKIPPED_PACKAGES = ("solvent", "contextlib")
"""Solvent's decorators and context managers run in frames of `contextlib`."""


def warn_user(message: str, category: type[Warning] = UserWarning) -> None:
    """Issue a warning at the line that called into Solvent, however deep in Solvent the caller is."""
    level = 1
    for frame, _ in walk_stack(inspect.currentframe()):
        package = frame.f_globals.get("__name__", "").partition(".")[0]
        if package not in _SKIPPED_PACKAGES:
            break
        level += 1
    warnings.warn(message, category, stacklevel=level)  # noqa: TID251

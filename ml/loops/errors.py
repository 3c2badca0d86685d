"""Why an update cannot be certified, and the user's line that caused it."""

from __future__ import annotations

import sys
from functools import cache
from types import FrameType
from typing import NamedTuple

from solvent.ml.capture.host.user_code import is_users
from solvent.runtime.errors import SolventError

_is_users = cache(is_users)


class Line(NamedTuple):
    """A line of the user's code."""

    path: str
    number: int

    def __str__(self) -> str:
        return f"{self.path}:{self.number}"


class LoopRefused(SolventError):
    """A loop within `solvent.record` did something that the certified training would not do."""


class Fault(SolventError):
    """The cause of a refusal. Without a ``line``, it is that of the call which found it."""

    def __init__(self, cause: str, line: Line | None = None) -> None:
        super().__init__(cause)
        self.line = line

    def locate(self) -> str:
        """Return where it happened, for a message."""
        return str(self.line or find_line())


class Edit(Fault):
    """A change that is only found afterwards."""

    def locate(self) -> str:
        return str(self.line or f"at some time before {find_line()}")


def find_line() -> Line:
    """Return the innermost line of the user's that is running."""
    frame: FrameType = sys._getframe(1)
    while frame.f_back is not None and not _is_users(frame.f_globals.get("__name__") or "script"):
        frame = frame.f_back
    return Line(frame.f_code.co_filename, frame.f_lineno or 1)

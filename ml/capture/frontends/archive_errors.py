"""The exception for model archives (.pt2, .onnx) that cannot be trained."""

from __future__ import annotations

from solvent.runtime.errors import SolventError


class ArchiveError(SolventError):
    """A model archive cannot be used; the message says why and what to do."""


def first_line(error: BaseException) -> str:
    """Return the first line of an error's message, or the name of its type if it has no message."""
    return (str(error) or type(error).__name__).splitlines()[0]

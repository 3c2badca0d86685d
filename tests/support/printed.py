"""Reading what a call has printed."""

from __future__ import annotations


def join_lines(printed: str) -> str:
    """Undo `solvent.text.terminal.break_lines`, so that each message is one line."""
    return printed.replace("\n  ", " ")

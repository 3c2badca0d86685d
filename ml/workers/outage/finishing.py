"""Telling a running worker to take no new work, and to stop once it has none.

The request is a file in the worker's folder, so it needs neither the key nor a transaction. A worker deletes it when it
starts: a machine that is switched on again takes jobs again.
"""

from __future__ import annotations

from pathlib import Path

FINISH_FILE = "finish"


def ask_to_finish(folder: Path) -> None:
    """Tell the worker in a folder to finish."""
    (folder / FINISH_FILE).touch()


def is_finishing(folder: Path) -> bool:
    """Return whether the worker in a folder was told to finish."""
    return (folder / FINISH_FILE).exists()


def clear_finishing(folder: Path) -> None:
    """Delete the request to finish, if there is one."""
    (folder / FINISH_FILE).unlink(missing_ok=True)

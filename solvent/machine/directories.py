"""The user's home, ``~``, and data directory: ``$XDG_DATA_HOME/solvent``, by default ``~/.local/share/solvent``."""

from __future__ import annotations

import os
from functools import cache
from pathlib import Path

from solvent.text.terminal import get_logger

logger = get_logger("solvent.places")


def expand_home(path: str | os.PathLike[str]) -> Path:
    """Return ``path`` with a leading ``~`` or ``~user`` replaced by that home directory.

    Releases up to 0.4.0 took ``~`` for a folder's name. If the path exists under that reading, it may hold keys or a
    worker's checkpoints, so it is used instead, with a warning.
    """
    text = os.fspath(path)
    expanded = os.path.expanduser(text)  # noqa: PTH111 (Path.expanduser raises for ~name if there is no such user)
    if expanded != text and os.access(text, os.F_OK):
        literal = Path(text).absolute()
        _warn_of_literal_tilde(literal, expanded)
        return literal
    return Path(expanded)


@cache
def _warn_of_literal_tilde(literal: Path, expanded: str) -> None:
    """Warn once for each path."""
    logger.warning("Using %s, because it exists. To use %s instead, move it there.", literal, expanded)


def data_path(name: str) -> Path:
    """Return the path of ``name`` in the user's data directory, which holds chains, keys, runs and workers' files."""
    home = os.environ.get("XDG_DATA_HOME") or Path.home() / ".local" / "share"
    return expand_home(home) / "solvent" / name


def cache_path(name: str) -> Path:
    """Return the path of ``name`` in the user's cache directory. Raises `RuntimeError` if the user has no home."""
    home = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
    return expand_home(home) / "solvent" / name

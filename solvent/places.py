"""The user's data directory: ``$XDG_DATA_HOME/solvent``, by default ``~/.local/share/solvent``."""

from __future__ import annotations

import os
from pathlib import Path


def data_path(name: str) -> Path:
    """Return the path of ``name`` in the user's data directory, which holds chains, keys, runs and workers' files."""
    home = os.environ.get("XDG_DATA_HOME") or str(Path.home() / ".local" / "share")
    return Path(home) / "solvent" / name

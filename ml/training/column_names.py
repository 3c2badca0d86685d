"""The file in a compiled task that names the columns of its data, so that an evaluation can arrange its own alike."""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path

from solvent.machine.atomic_files import write_atomically
from solvent.ml.training.datasets.data import ColumnNames

COLUMNS_FILE = "columns.json"


def save_column_names(folder: Path, names: ColumnNames) -> None:
    """Save the names in a bundle."""
    write_atomically(folder / COLUMNS_FILE, json.dumps(asdict(names)).encode())


def read_column_names(folder: Path) -> ColumnNames | None:
    """Return the names in a bundle; None if it has none, as those of release 0.5.0."""
    try:
        stored = json.loads((folder / COLUMNS_FILE).read_bytes())
        return ColumnNames(stored["target"], *(tuple(stored[key]) for key in ("features", "classes", "fields")))
    except (OSError, ValueError, KeyError, TypeError):
        return None

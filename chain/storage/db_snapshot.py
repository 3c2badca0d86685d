"""Consistent snapshots of a node's database, which can be taken while the node is running."""

from __future__ import annotations

import shutil
from pathlib import Path

from solvent.chain.storage.db import DatabaseError

ATTEMPTS = 20
TABLES = (".ldb", ".sst")
DATA = (*TABLES, ".log", "CURRENT")
"""The endings of the names of the files that are copied, apart from the manifest."""


def copy_database(source: Path, target: Path) -> None:
    """Copy the LevelDB directory ``source`` to ``target``, which must not exist. Raises `DatabaseError`.

    Tables never change, and LevelDB drops a log only after its manifest names the table that replaces it. So
    a copy is whole if neither the manifest nor the logs were exchanged while it was made, and otherwise is made again.
    Tables are not linked: LevelDB may write a table of the copy under the name of one that the manifest does not know.
    """
    for _ in range(ATTEMPTS):
        before = _generation(source)
        target.mkdir(parents=True)
        try:
            names = _names(source)
            if "WRITES" in names:  # first, as the batches that it counts must be in the logs
                shutil.copyfile(source / "WRITES", target / "WRITES")
            for name in sorted(names, key=_is_table):
                if name.endswith(DATA) or name.startswith("MANIFEST"):
                    shutil.copyfile(source / name, target / name)
            if _generation(source) == before:
                return
        except FileNotFoundError:
            pass  # LevelDB has merged tables meanwhile
        except OSError as error:
            raise DatabaseError(f"{source} cannot be copied to {target}: {error.strerror}") from None
        shutil.rmtree(target)
    raise DatabaseError(f"{source} changes too fast to be copied; stop the node, or retry when it is less busy")


def _names(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def _is_table(name: str) -> bool:
    return name.endswith(TABLES)


def _generation(folder: Path) -> tuple[str, int, tuple[str, ...]]:
    """Return a value that changes whenever LevelDB starts another log or table."""
    try:
        current = (folder / "CURRENT").read_text().strip()
        logs = tuple(name for name in _names(folder) if name.endswith(".log"))
        return current, (folder / current).stat().st_size, logs
    except OSError:
        raise DatabaseError(f"{folder} contains no database") from None

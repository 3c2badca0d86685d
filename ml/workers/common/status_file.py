"""The status file in a worker's folder, which `monitor.Monitor` writes and ``solvent worker status`` reads."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, fields
from pathlib import Path
from typing import Any

from solvent.ml.workers.common.fines import Fine

STATUS_FILE = "status.json"
WRITE_SECONDS = 10.0
"""A running worker rewrites it at least this often."""


@dataclass
class Obstacle:
    """Something that keeps a worker from its duties, or from one ``task``. Times are seconds since 1970. Mutable."""

    cause: str
    detail: str
    task: str
    since: float
    until: float | None = None


def read_status(folder: Path) -> dict[str, Any] | None:
    """Return the status file in a worker's folder; None if there is none, or it is damaged."""
    try:
        found = json.loads((folder / STATUS_FILE).read_bytes())
        return {
            "time": float(found["time"]),
            "running": bool(found["running"]),
            "node": str(found["node"]),
            "block": int(found["block"]),
            "slashed": None if found["slashed"] is None else int(found["slashed"]),
            "unusable": dict(found["unusable"]),
            "obstacles": [_read(Obstacle, one) for one in found["obstacles"]],
            "fines": [_read(Fine, one) | {"cause": str(one["cause"])} for one in found["fines"]],
        }
    except (OSError, ValueError, LookupError, TypeError, OverflowError):
        return None


def _read(kind: type[Obstacle | Fine], found: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of a record, converted to their types."""
    convert: dict[str, Any] = {
        "str": str,
        "int": int,
        "float": float,
        "float | None": lambda one: None if one is None else float(one),
    }
    return asdict(kind(**{one.name: convert[str(one.type)](found[one.name]) for one in fields(kind)}))

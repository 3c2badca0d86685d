"""The status file in a worker's folder, which `monitor.Monitor` writes and ``solvent worker status`` reads."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, fields
from pathlib import Path
from typing import Any

from solvent.ml.workers.telemetry.fines import Fine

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
        status = json.loads((folder / STATUS_FILE).read_bytes())
        return {
            "time": float(status["time"]),
            "running": bool(status["running"]),
            "node": str(status["node"]),
            "block": int(status["block"]),
            "slashed": None if status["slashed"] is None else int(status["slashed"]),
            "unusable": dict(status["unusable"]),
            "obstacles": [_read(Obstacle, entry) for entry in status["obstacles"]],
            "fines": [_read(Fine, entry) | {"cause": str(entry["cause"])} for entry in status["fines"]],
            "busy": bool(status.get("busy")),
            "declined": {str(task): str(reason) for task, reason in dict(status.get("declined", {})).items()},
        }
    except (OSError, ValueError, LookupError, TypeError, OverflowError):
        return None


def _read(kind: type[Obstacle | Fine], entry: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of a record, converted to their types."""
    convert: dict[str, Any] = {
        "str": str,
        "int": int,
        "bool": bool,
        "float": float,
        "float | None": lambda value: None if value is None else float(value),
    }
    present = [field for field in fields(kind) if field.name in entry]  # earlier releases wrote fewer
    return asdict(kind(**{field.name: convert[str(field.type)](entry[field.name]) for field in present}))

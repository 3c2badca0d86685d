"""A worker's log: text lines for people, or one JSON object per line for programs.

Every event has a name in snake case and plain fields; hashes and accounts are written as hex and SS58 by the caller.
A JSON line begins as a node's does (``time``, ``level``, ``logger``, ``message``), so that one collector reads both;
then come ``event`` and its fields. The last events are kept, so that a failing worker can say what it did.
"""

from __future__ import annotations

import math
import sys
import threading
import time
from collections import deque
from typing import IO

from solvent.errors import InsufficientBalance
from solvent.ml.workers.telemetry.messages import describe
from solvent.text.terminal import printable_json, printable_message

Field = str | int | float | bool | None | list[int] | list[str]


class EventLog:
    """A worker's log. Mutable: it remembers its last events. Any thread may write to it."""

    def __init__(self, role: str, as_json: bool = False, stream: IO[str] | None = None) -> None:
        self.role = role
        self.as_json = as_json
        self.stream = stream if stream is not None else sys.stdout
        self.recent: deque[tuple[str, dict[str, Field]]] = deque(maxlen=1000)
        self._lock = threading.Lock()

    def event(self, name: str, **fields: Field) -> None:
        """Log an event."""
        self._write("info", name, fields)

    def warn(self, name: str, **fields: Field) -> None:
        """Log an event that may need the operator's attention."""
        self._write("warning", name, fields)

    def _write(self, severity: str, name: str, fields: dict[str, Field]) -> None:
        now = time.time()
        if self.as_json:
            header = {
                "time": f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(now))}.{int(now % 1 * 1000):03d}Z",
                "level": severity,
                "logger": f"solvent.worker.{self.role}",
                "message": name.replace("_", " "),
                "event": name,
            }
            json_fields = {key: _finite(value) for key, value in fields.items()}
            line = printable_json(header | json_fields)
        else:
            clock = time.strftime("%H:%M:%S", time.localtime(now))
            details = describe(name, fields, {key: _plain(value) for key, value in fields.items()})
            line = printable_message(f"{clock}  {self.role:<13} {name.replace('_', ' '):<24} {details}".rstrip())
        with self._lock:
            self.recent.append((name, fields))
            self.stream.write(line + "\n")
            self.stream.flush()

    def names(self) -> list[str]:
        """Return the names of the recent events, oldest first."""
        return [name for name, _ in self.recent]


def format_error(error: BaseException) -> str:
    """Return an exception's class name and message, for a field of an event."""
    # Operators' alerts match this spelling.
    class_name = "TooPoor" if type(error) is InsufficientBalance else type(error).__name__
    return f"{class_name}: {error}"


def _finite(value: Field) -> Field:
    """Convert NaN and infinity to strings, since JSON lacks them."""
    return str(value) if isinstance(value, float) and not math.isfinite(value) else value


def _plain(value: Field) -> str:
    if isinstance(value, float):
        return f"{value:.6g}"
    if isinstance(value, str) and len(value) == 64 and all(letter in "0123456789abcdef" for letter in value):
        return value[:12] + "…"
    return str(value)

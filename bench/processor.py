"""Measure the CPU time of other processes, and of work that they take part in."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple


class Spent(NamedTuple):
    """Wall seconds and CPU seconds."""

    seconds: float
    processor: float


def seconds_of(process: int) -> float:
    """Return a process's user and system time so far; 0 if the system does not report it."""
    try:
        fields = Path(f"/proc/{process}/stat").read_text(encoding="ascii").rpartition(")")[2].split()
    except OSError:
        return 0.0
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@contextmanager
def timing(parts: dict[str, Spent], name: str, helper: int) -> Iterator[None]:
    """Record under a name the time of a part of the work, in this process and a helper process."""
    began, used = time.perf_counter(), time.process_time() + seconds_of(helper)
    yield
    processor = time.process_time() + seconds_of(helper) - used
    parts[name] = Spent(time.perf_counter() - began, processor)

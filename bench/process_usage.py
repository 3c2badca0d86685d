"""Measure the CPU time and memory of other processes, and of work that they take part in."""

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


def peak_bytes_of(process: int) -> int:
    """Return a running process's peak resident size."""
    lines = Path(f"/proc/{process}/status").read_text(encoding="utf-8").splitlines()
    return next(int(line.split()[1]) * 1024 for line in lines if line.startswith("VmHWM"))


def list_children(process: int) -> dict[int, list[str]]:
    """Return the command lines of a process's children, by process id."""
    found = (pid for path in Path(f"/proc/{process}/task").glob("*/children") for pid in path.read_text().split())
    return {int(pid): Path(f"/proc/{pid}/cmdline").read_text().split("\0") for pid in found}


@contextmanager
def timing(parts: dict[str, Spent], name: str, helper: int) -> Iterator[None]:
    """Record under a name the time of a part of the work, in this process and a helper process."""
    began, used = time.perf_counter(), time.process_time() + seconds_of(helper)
    yield
    processor = time.process_time() + seconds_of(helper) - used
    parts[name] = Spent(time.perf_counter() - began, processor)

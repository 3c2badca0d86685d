"""The benchmarks' meters of wall time, CPU time, memory and disk writes, for this process and for others."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import NamedTuple

# Positions in /proc/PID/stat, counted from the field after the command's name.
_SESSION = 3
_OWN_TICKS = slice(11, 13)
_TICKS_WITH_EXITED_CHILDREN = slice(11, 15)


class Spent(NamedTuple):
    """Wall seconds, and CPU seconds over all threads. The fields' names are keys of the benchmarks' JSON."""

    seconds: float
    processor: float

    @property
    def wall(self) -> float:
        return self.seconds

    @property
    def cpu(self) -> float:
        return self.processor


class Stopwatch:
    """Measures the time since its creation."""

    def __init__(self) -> None:
        self._wall_start = time.perf_counter()
        self._cpu_start = time.process_time()

    def read(self) -> Spent:
        cpu = time.process_time() - self._cpu_start
        return Spent(time.perf_counter() - self._wall_start, cpu)


def cpu_seconds(work: Callable[[], object], times: int) -> float:
    """Return the median CPU time of an action, over all threads."""
    samples = []
    for _ in range(times):
        # No `Stopwatch`: some actions take only microseconds.
        start = time.process_time()
        work()
        samples.append(time.process_time() - start)
    return median(samples)


def seconds_of(process: int) -> float:
    """Return a process's user and system time so far; 0 if the system does not report it."""
    return _to_seconds(_read_stat(process)[_OWN_TICKS])


def session_seconds(leader: int) -> float:
    """Return the CPU seconds of all processes in a session, including their children that have exited."""
    ticks = []
    for folder in Path("/proc").glob("[0-9]*"):
        fields = _read_stat(int(folder.name))
        if fields and int(fields[_SESSION]) == leader:
            ticks += fields[_TICKS_WITH_EXITED_CHILDREN]
    return _to_seconds(ticks)


def _read_stat(process: int) -> list[str]:
    """Return the fields of /proc/PID/stat after the command's name; none if the process is gone."""
    try:
        text = Path(f"/proc/{process}/stat").read_text(encoding="utf-8", errors="replace")
    except OSError:
        return []
    return text.rpartition(")")[2].split()


def _to_seconds(ticks: list[str]) -> float:
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


def resident_bytes(field: str) -> int:
    """Return this process's ``VmRSS`` (now) or ``VmHWM`` (the peak); 0 if the system does not report it."""
    try:
        return _read_memory(os.getpid(), field)
    except OSError:
        return 0


def peak_bytes_of(process: int) -> int:
    """Return a running process's peak resident size. Raises `OSError` if it has exited."""
    return _read_memory(process, "VmHWM")


def _read_memory(process: int, field: str) -> int:
    for line in Path(f"/proc/{process}/status").read_text(encoding="utf-8").splitlines():
        if line.startswith(field):
            return int(line.split()[1]) * 1024
    raise ProcessLookupError(f"process {process} has no {field}")


def written_bytes_of(process: int) -> int:
    """Return the bytes that a process has written to files on a disk; 0 if the system does not report it."""
    try:
        lines = Path(f"/proc/{process}/io").read_text(encoding="ascii").splitlines()
    except OSError:
        return 0
    counters = dict(line.split(": ") for line in lines)
    return int(counters["write_bytes"])


def list_children(process: int) -> dict[int, list[str]]:
    """Return the command lines of a process's children, by process id."""
    commands = {}
    for path in Path(f"/proc/{process}/task").glob("*/children"):
        for child in path.read_text().split():
            commands[int(child)] = Path(f"/proc/{child}/cmdline").read_text().split("\0")
    return commands

"""The cores and memory that this process may use: the machine's, less what CPU affinity and cgroups withhold.

Docker, Kubernetes, Slurm and systemd all limit a process through cgroups, version 1 or 2. A limit may be set on the
process's own group or on any group above it, and the lowest one holds.
"""

from __future__ import annotations

import os
import struct
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

MAX_THREADS = 256
"""The most threads that the C kernels can use."""
PROC = Path("/proc")
_MEMORY_FILES = (
    ("memory.max", "memory.current", "inactive_file"),
    ("memory.high", "memory.current", "inactive_file"),
    ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file"),
)
"""A limit, the usage that counts against it, and the line of ``memory.stat`` with the cache that can be dropped."""


def count_cores() -> int:
    """Return how many cores this process can keep busy. A fractional CPU quota is rounded down, to at least 1."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    for group in _list_groups("cpu"):
        match _read_numbers(group, "cpu.max") or _read_numbers(group, "cpu.cfs_quota_us", "cpu.cfs_period_us"):
            case [quota, period] if quota > 0 and period > 0:
                cores = min(cores, max(1, quota // period))
    return cores


def total_memory() -> int:
    """Return the bytes of memory that this process may use.

    With 32-bit pointers, as in a browser, that is at most 2 GiB: the size of the largest array.
    """
    return min([sys.maxsize, _measure_physical_memory(), *(limit for limit, _ in _list_memory_limits())])


def _measure_physical_memory() -> int:
    """Return the machine's bytes of memory. Where the system does not report them, return the address space."""
    if sys.platform == "win32":
        import ctypes

        layout = struct.Struct("<I4xQ48x")  # MEMORYSTATUSEX, with dwLength and ullTotalPhys
        status = ctypes.create_string_buffer(layout.pack(layout.size, 0))
        if ctypes.windll.kernel32.GlobalMemoryStatusEx(status):
            return int(layout.unpack_from(status)[1])
    with suppress(AttributeError, ValueError, OSError):
        if (pages := os.sysconf("SC_PHYS_PAGES")) > 0:
            return pages * os.sysconf("SC_PAGE_SIZE")
    return 2 * (sys.maxsize + 1)


def available_memory() -> int:
    """Return the bytes of `total_memory` that are not in use."""
    system = _read_table(PROC / "meminfo").get("MemAvailable:")
    left = (max(limit - used, 0) for limit, used in _list_memory_limits())
    return min([total_memory() if system is None else system * 1024, *left])


def _list_memory_limits() -> Iterator[tuple[int, int]]:
    """Yield each memory limit with the bytes that are in use under it."""
    for group in _list_groups("memory"):
        for limit, usage, cache in _MEMORY_FILES:
            for most in (number for number in _read_numbers(group, limit) if number >= 0):
                yield most, sum(_read_numbers(group, usage)) - _read_table(group / "memory.stat").get(cache, 0)


def _list_groups(controller: str) -> Iterator[Path]:
    """Yield the folders of this process's cgroup and of the visible groups above it, in both cgroup versions."""
    memberships = [line.split(":", 2) for line in _read_lines(PROC / "self/cgroup") if line.count(":") >= 2]
    paths = {name: PurePosixPath(path) for _, names, path in memberships for name in names.split(",")}
    for line in _read_lines(PROC / "self/mountinfo"):
        match line.split():
            case [_, _, _, root, mount, *_, "-", "cgroup2", _, _]:
                own = paths.get("")
            case [_, _, _, root, mount, *_, "-", "cgroup", _, options] if controller in options.split(","):
                own = paths.get(controller)
            case _:
                continue
        if own is not None:  # a container may have its own group mounted as the root
            inner = own.relative_to(root) if own.is_relative_to(root) and ".." not in own.parts else PurePosixPath()
            yield from (Path(mount, group) for group in (inner, *inner.parents))


def _read_numbers(group: Path, *names: str) -> list[int]:
    """Return the numbers in these files; none if one of them says ``max``."""
    with suppress(ValueError):
        return [int(word) for name in names for line in _read_lines(group / name) for word in line.split()]
    return []


def _read_table(path: Path) -> dict[str, int]:
    rows = (line.split() for line in _read_lines(path))
    return {row[0]: int(row[1]) for row in rows if len(row) > 1 and row[1].isdecimal()}


def _read_lines(path: Path) -> list[str]:
    with suppress(OSError):
        return path.read_text(encoding="utf-8", errors="replace").splitlines()
    return []

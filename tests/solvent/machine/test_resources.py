"""Cores and memory under cgroups and CPU affinity, on copies of the kernel's files."""

from __future__ import annotations

import os
import random
from pathlib import Path

import pytest

from solvent.machine import resources
from solvent.machine.resources import available_memory, count_cores, total_memory
from solvent.ml.workers.resources.limits import default_memory

MIB = 2**20
V2 = "30 25 0:26 {root} {folder}/fs rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate"
V1 = """35 25 0:30 {root} {folder}/fs/cpu rw - cgroup cgroup rw,cpu,cpuacct
36 25 0:31 {root} {folder}/fs/memory rw master:9 - cgroup cgroup rw,memory
37 25 0:32 / {folder}/fs/unified rw - cgroup2 cgroup2 rw"""


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A machine with 16 cores and 64 GiB, half of it free."""
    monkeypatch.setattr(resources, "PROC", tmp_path)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(16)))
    monkeypatch.setattr(os, "sysconf", {"SC_PAGE_SIZE": MIB, "SC_PHYS_PAGES": 65536}.get)
    write(tmp_path, {"meminfo": f"MemTotal: {64 * MIB} kB\nMemAvailable: {32 * MIB} kB"})
    return tmp_path


def write(folder: Path, files: dict[str, object]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(f"{text}\n")


def test_without_cgroups_the_whole_machine_counts(machine: Path) -> None:
    assert (count_cores(), total_memory(), available_memory()) == (16, 65536 * MIB, 32768 * MIB)


def test_a_container_of_one_gib_offers_three_quarters_of_it(machine: Path) -> None:
    write(machine, {"self/cgroup": "0::/", "self/mountinfo": V2.format(root="/", folder=machine)})
    write(machine / "fs", {"memory.max": 1024 * MIB, "memory.high": "max", "cpu.max": "250000 100000"})
    write(machine / "fs", {"memory.current": 900 * MIB, "memory.stat": f"anon 1\ninactive_file {800 * MIB}"})
    assert (count_cores(), default_memory(), available_memory()) == (2, 768 * MIB, 924 * MIB)


def test_the_lowest_limit_of_all_groups_above_holds(machine: Path) -> None:
    write(machine, {"self/cgroup": "0::/slurm/job/step", "self/mountinfo": V2.format(root="/", folder=machine)})
    write(machine / "fs/slurm/job/step", {"memory.max": "max", "cpu.max": "max 100000"})
    write(machine / "fs/slurm/job", {"memory.max": 4096 * MIB, "memory.high": 2048 * MIB, "cpu.max": "800000 100000"})
    write(machine / "fs/slurm", {"memory.max": 8192 * MIB, "cpu.max": "50000 100000"})
    write(machine / "fs/slurm/other", {"memory.max": MIB})
    assert (count_cores(), total_memory()) == (1, 2048 * MIB)


@pytest.mark.parametrize(("root", "inner"), [("/", "docker/1f"), ("/docker/1f", "")], ids=["host", "container"])
def test_version_1_is_read_where_it_is_mounted(machine: Path, root: str, inner: str) -> None:
    groups = "4:memory:/docker/1f\n2:cpu,cpuacct:/docker/1f\n0::/"
    write(machine, {"self/cgroup": groups, "self/mountinfo": V1.format(root=root, folder=machine)})
    write(machine / "fs/memory", {"memory.limit_in_bytes": 2**63 - 4096})
    write(machine / "fs/cpu", {"cpu.cfs_quota_us": -1, "cpu.cfs_period_us": 100000})
    assert (count_cores(), total_memory()) == (16, 65536 * MIB)
    write(machine / "fs/memory" / inner, {"memory.limit_in_bytes": 1024 * MIB, "memory.usage_in_bytes": 24 * MIB})
    write(machine / "fs/cpu" / inner, {"cpu.cfs_quota_us": 300000, "cpu.cfs_period_us": 100000})
    assert (count_cores(), total_memory(), available_memory()) == (3, 1024 * MIB, 1000 * MIB)


def test_real_cpu_affinity_limits_the_cores() -> None:
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(allowed)})
    try:
        assert count_cores() == 1
    finally:
        os.sched_setaffinity(0, allowed)


def test_garbled_files_never_raise_a_limit_or_an_error(machine: Path) -> None:
    draw, words = random.Random(0), ["max", "-1", "0", "7", "100000", "-", "cgroup2", ":", "0::/", "/..", "\n", "é"]
    for _ in range(100):
        sound = {"self/cgroup": "0::/", "self/mountinfo": V2.format(root="/", folder=machine)}
        names = [*draw.sample(sorted(sound), draw.randrange(2)), "fs/cpu.max", "fs/memory.max", "fs/memory.stat"]
        write(machine, sound | {name: " ".join(draw.choices(words, k=draw.randrange(4))) for name in names})
        assert 1 <= count_cores() <= 16
        assert available_memory() <= total_memory() <= 65536 * MIB

"""``solvent bench local --only growth``: whether the time and the memory of a call grow faster than its job.

A linear model is trained, scored, certified and verified at two sizes, `FACTOR` apart. So small a model leaves only
the overheads. Each call has a process and an empty cache of its own: ``python -m`` of this module runs a script, or
``solvent`` with its arguments, on one core, and prints its CPU time without imports.
"""

from __future__ import annotations

import json
import os
import resource
import runpy
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from solvent.bench.report import Progress, Report, Table
from solvent.bench.training.call_scripts import Clock
from solvent.bench.training.roles import ONE_THREAD, Case

FACTOR = 10
QUICK_DIVISOR = 100
FEATURES = 32
ROW_BYTES = 4 * FEATURES + 8
"""A row's features in float32, and its label in int64."""
COMPILING = "`task run` compiles in another process. Its time counts too, with its imports."
TASK_FILE = """import torch

BATCH_SIZE, STEPS = {batch_size}, {steps}

def DATA():
    rows = torch.rand({rows}, {features}, generator=torch.Generator().manual_seed({seed}))
    return torch.utils.data.TensorDataset(rows, rows[:, :3].argmax(1))

def build():
    torch.manual_seed(0)
    model = torch.nn.Linear({features}, 3)
    return model, torch.nn.CrossEntropyLoss(), torch.optim.Adam(model.parameters())
"""
TRAIN = "solvent.train(*build(), DATA(), steps=STEPS, batch_size=BATCH_SIZE, local=True{})"
SCORE = "solvent.evaluate(build()[0], DATA(), local=True{})"


class Job(NamedTuple):
    """The smaller size of a job. Its ``unit`` is what grows: ``rows``, and with them the steps, or only ``updates``."""

    name: str
    unit: str
    call: str
    rows: int
    steps: int
    batch_size: int

    def scale(self, numerator: int, denominator: int = 1) -> Job:
        rows = self.rows * numerator // denominator if self.unit == "rows" else self.rows
        return self._replace(rows=rows, steps=self.steps * numerator // denominator)


JOBS = (
    Job("one epoch", "rows", TRAIN, rows=100_000, steps=400, batch_size=250),
    Job("a training on 1,000 rows", "updates", TRAIN, rows=1000, steps=10_000, batch_size=8),
    Job("a score", "rows", SCORE, rows=100_000, steps=400, batch_size=250),
)


def run(quick: bool, progress: Progress) -> Report:
    """Measure each job's calls at both sizes."""
    results = []
    for job in JOBS:
        small = job.scale(1, QUICK_DIVISOR if quick else 1)
        sizes = [small, small.scale(FACTOR)]
        usages = [measure(size, progress) for size in sizes]
        counts = [_count(size) for size in sizes]
        calls = {name: [usage[name] for usage in usages] for name in usages[0]}
        results.append({"name": job.name, "unit": job.unit, "sizes": counts, "calls": calls})
    return Report("local", {"growth": results}, tuple(map(_tabulate, results)), (COMPILING,))


def _count(job: Job) -> int:
    return job.rows if job.unit == "rows" else job.steps


def prepare_commands(job: Job, folder: Path) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Write a job's files, and yield the name and the command of each call. Later ones read what earlier ones wrote."""

    def write(name: str, call: str = "", seed: int = 0) -> str:
        definitions = TASK_FILE.format(features=FEATURES, seed=seed, **job._asdict())
        (folder / name).write_text(definitions + (call and f"\nimport solvent\n{call}\n"), encoding="utf-8")
        return str(folder / name)

    model, other = str(folder / "model"), str(folder / "other")
    function = job.call.partition("(")[0]
    yield function, (write("plain.py", job.call.format("")),)
    script = write("certifying.py", job.call.format(f", certify={model!r}, include_data=True"))
    yield f"{function}, certify", (script,)
    yield "verify", ("solvent", "verify", model)
    yield "verify --replay all", ("solvent", "verify", model, "--replay", "all")
    yield "verify --replay all --task", ("solvent", "verify", model, "--replay", "all", "--task", script)
    if job.call == TRAIN:
        task_file = write("task.py", seed=1)
        yield "task run --certify", ("solvent", "task", "run", task_file, "--certify", other, "--include-data")
        yield "diff, of other rows", ("solvent", "diff", model, other)


def measure(job: Job, progress: Progress) -> dict[str, dict[str, float]]:
    """Return the CPU time and the peak memory of each of a job's calls."""
    progress(f"{job.name}: {_count(job):,} {job.unit}")
    usages = {}
    with TemporaryDirectory(prefix="solvent-growth-") as folder:
        for number, (name, command) in enumerate(prepare_commands(job, Path(folder))):
            case = Case(Path(folder, str(number)), progress, **ONE_THREAD)
            output = case.execute(name, (sys.executable, "-P", "-m", __name__, *command))
            usages[name] = json.loads(output.splitlines()[-1]) | {"peak_bytes": case.usage[name].peak_bytes}
            progress(f"  {name}: {usages[name]['cpu_seconds']:,.1f} CPU seconds")
    return usages


def _tabulate(result: dict[str, Any]) -> Table:
    few, many = result["sizes"]
    rows = []
    for name, (small, large) in result["calls"].items():
        seconds = f"{small['cpu_seconds']:,.2f}; {large['cpu_seconds']:,.2f}"
        peaks = f"{small['peak_bytes'] / 1e6:,.0f}; {large['peak_bytes'] / 1e6:,.0f}"
        added_bytes = (large["peak_bytes"] - small["peak_bytes"]) / (many - few)
        rows.append((name, seconds, f"{large['cpu_seconds'] / small['cpu_seconds']:.1f}", peaks, f"{added_bytes:,.0f}"))
    unit = result["unit"]
    title = f"{result['name'].capitalize()}: {few:,} and {many:,} {unit}. A row has {ROW_BYTES} bytes"
    return Table(title, ("call", ">CPU s", ">factor", ">peak MB", f">bytes for each added {unit[:-1]}"), tuple(rows))


def time_command(command: list[str]) -> float:
    """Run a script or ``solvent`` in this process, and return its CPU seconds without imports, and its children's."""
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    sys.argv = command
    clock = Clock()
    began = clock.read() + _time_children()
    try:
        if command[0] == "solvent":
            runpy.run_module("solvent.cli.main", run_name="__main__")
        else:
            runpy.run_path(command[0], run_name="__main__")
    except SystemExit as stop:
        if (stop.code or 0) != _expect_status(command):
            raise
    return clock.read() + _time_children() - began


def _time_children() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def _expect_status(command: list[str]) -> int:
    """Return a command's exit status: the folders of ``diff`` differ, and only a replay confirms a local folder."""
    if command[1:2] == ["diff"]:
        return 1
    return 3 if command[1:2] == ["verify"] and "--replay" not in command else 0


if __name__ == "__main__":
    print(json.dumps({"cpu_seconds": time_command(sys.argv[1:])}))

"""The RPC calls that a solver and a verifier make for a batch of tiny tasks, from their first draw to settlement.

The workers are stopped while the tasks are submitted, so that they hold all of them at once. The node counts the calls.
This program follows the tasks with a method that workers never call, which is left out.
"""

from __future__ import annotations

import signal
import sys
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from solvent.bench.report import Progress, Report, Table, silent
from solvent.cli.ports import reserve_port
from solvent.cli.processes import Child, ChildProcesses
from solvent.client import Client
from solvent.ml.submitter import Submitter
from solvent.runtime.errors import SolventError

TASKS, QUICK_TASKS = 40, 6
TIMEOUT_SECONDS = 1800.0
PROGRESS = "explorer_statistics"
TINY = """
import torch
from torch import nn, optim
x = torch.randn(256, 4, generator=torch.Generator().manual_seed(1))
DATA, BATCH_SIZE, STEPS = {"x": x, "y": (x[:, 0] > 0).long()}, 16, 20
def build():
    model = nn.Sequential(nn.Linear(4, 8), nn.ReLU(), nn.Linear(8, 2))
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.1)
"""


class LoadStuck(SolventError):
    """The workers did not get through the tasks."""


def count_calls(port: int) -> Counter[str]:
    """Return the calls that a node has answered, by method."""
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with without_proxy.open(f"http://127.0.0.1:{port}/metrics") as answer:
        families = text_string_to_metric_families(answer.read().decode())
    counts = Counter[str]()
    for sample in (sample for children in families for sample in children.samples):
        if sample.name.endswith("rpc_calls_total") and sample.labels["method"] != PROGRESS:
            counts[sample.labels["method"]] += int(sample.value)
    return counts


def measure(folder: Path, count: int, executable: Path | None) -> dict[str, Any]:
    """Run the load with this installation's workers, or with those of another ``solvent`` executable."""
    metrics = reserve_port()  # a node does not report the port of its metrics
    options = ("--base-path", str(folder / "chain"), "--rpc-port", "0", "--prometheus-port", str(metrics))
    with (
        ChildProcesses(folder / "logs") as children,
        Client(children.start("node", "node", "--chain", "dev", *options).wait_for_url(), patience=120.0) as client,
    ):
        url = client.url

        def until(condition: Callable[[], object], what: str) -> None:
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while not condition():
                if children.dead() or time.monotonic() > deadline:
                    logs = "\n".join(child.tail(5) for child in children.children.values())
                    raise LoadStuck(f"gave up waiting until {what}:\n{logs}")
                time.sleep(0.5)

        workers = [_start(children, role, url, folder, executable) for role in ("solver", "verifier")]
        until(lambda: all("rules declared" in child.tail() for child in workers), "the workers have registered")
        for worker in workers:
            worker.signal(signal.SIGSTOP)
        (folder / "tiny.py").write_text(TINY, encoding="utf-8")
        with Submitter("//Submitter", url) as submitter:
            task = submitter.compile(folder / "tiny.py")
            for _ in range(count):
                submitter.submit(task)
        before, began = count_calls(metrics), time.monotonic()
        for worker in workers:
            worker.signal(signal.SIGCONT)
        until(lambda: client.call(PROGRESS)["tasks"]["settled"] >= count, "all tasks have settled")
        calls, seconds = count_calls(metrics) - before, time.monotonic() - began
    return {
        "calls": calls.total(),
        "seconds": seconds,
        "calls_per_minute": calls.total() * 60 / seconds,
        "by_method": dict(calls.most_common()),
    }


def _start(children: ChildProcesses, role: str, url: str, folder: Path, executable: Path | None) -> Child:
    # The baseline may be a release that knows --from only as --suri.
    options = ("--suri", f"//{role.title()}", "--url", url, "--capacity", "64", "--work-dir", str(folder / "workers"))
    if executable is None:
        return children.start(role, "worker", role, *options)
    command = ["env", "-u", "PYTHONPATH", str(executable), "worker", role, *options]
    children.children[role] = Child(role, command, children.log_of(role))
    return children.children[role]


def run(quick: bool = False, progress: Progress = silent, baseline: Path | None = None) -> Report:
    """Count this installation's calls, and those of a ``baseline`` executable under the same load."""
    count, figures = QUICK_TASKS if quick else TASKS, dict[str, Any]()
    for name, executable in {"this": None, **({"baseline": baseline} if baseline else {})}.items():
        progress(f"{count} tasks with the workers of {executable or sys.prefix}")
        with tempfile.TemporaryDirectory() as folder:
            figures[name] = measure(Path(folder), count, executable)
    rows = tuple(
        (
            name,
            f"{result['calls']:,}",
            f"{result['calls'] / count:,.0f}",
            f"{result['seconds']:.0f}",
            f"{result['calls_per_minute']:,.0f}",
        )
        for name, result in figures.items()
    )
    columns = ("workers", ">calls", ">per task", ">seconds", ">per minute")
    remarks = (
        [f"The baseline needs {figures['baseline']['calls'] / figures['this']['calls']:.1f} times the calls."]
        if baseline
        else []
    )
    table = Table(f"RPC calls of a solver and a verifier for {count} tasks", columns, rows)
    return Report("calls", {"tasks": count, **figures}, (table,), tuple(remarks))

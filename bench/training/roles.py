"""Running a training's roles as processes on a development chain, and measuring what each one uses."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, NamedTuple

from solvent.bench.process_usage import list_children, peak_bytes_of, seconds_of, written_bytes_of
from solvent.bench.report import Progress
from solvent.cli.node.workers import WORKERS
from solvent.cli.ports import reserve_port
from solvent.cli.processes import NODE, ChildProcesses, die_with_parent, solvent_command
from solvent.client import Client
from solvent.ml.submitter.matching.market import market_price
from solvent.runtime.errors import SolventError

PYTORCH, SUBMITTER = "PyTorch", "submitter"
LOGGERS = (NODE, *WORKERS)
START_SECONDS = 120.0
"""The seconds in which the node, and then the workers, must start."""
ONE_THREAD = {"OMP_NUM_THREADS": "1", "MKL_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1"}
"""Threads that spin while they wait would add to PyTorch's CPU time."""
BLOCK_BYTES = 512
"""The unit in which the system counts the writes of a process that has exited."""


class BenchFailed(SolventError):
    """A library is missing, or a process of the benchmark failed."""


class Usage(NamedTuple):
    """What a role took. A role of several commands has their totals, and their highest peak."""

    cpu_seconds: float = 0.0
    peak_bytes: int = 0
    written_bytes: int = 0


class Case:
    """One training in a folder of its own, and the usage of its roles. Mutable."""

    def __init__(self, folder: Path, progress: Progress, **environment: str) -> None:
        self.folder, self.progress = folder, progress
        self.usage: dict[str, Usage] = {}
        self.environment = {"XDG_DATA_HOME": str(folder / "home")} | environment
        """What all its processes get besides this one's environment."""
        port = reserve_port()  # the URL goes into the environment before the node starts
        self.url = f"http://127.0.0.1:{port}"
        self.node = ("dev", "--base-path", str(folder / "chain"), "--rpc-port", str(port), "--no-prometheus")

    def execute(self, role: str, command: Sequence[str]) -> str:
        """Run a command to its end, add its usage to the role's, and return its output."""
        with TemporaryFile("w+") as output, TemporaryFile("w+") as errors:
            process = subprocess.Popen(
                command, stdout=output, stderr=errors, env=os.environ | self.environment, preexec_fn=die_with_parent()
            )
            _, status, used = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
            output.seek(0), errors.seek(0)
            if process.returncode:
                raise BenchFailed(f"the {role} exited with {process.returncode}: {errors.read()[-2000:]}")
            before = self.usage.get(role, Usage())
            self.usage[role] = Usage(
                cpu_seconds=before.cpu_seconds + used.ru_utime + used.ru_stime,
                peak_bytes=max(before.peak_bytes, used.ru_maxrss * 1024),
                written_bytes=before.written_bytes + used.ru_oublock * BLOCK_BYTES,
            )
            return output.read()

    def ask(self, *arguments: str) -> Any:
        """Run a ``solvent task`` command as the submitter, and return its JSON."""
        self.progress(f"  solvent task {arguments[0]}")
        command = solvent_command("task", *arguments, "--json")
        return json.loads(self.execute(SUBMITTER, command))

    def submit(self) -> str:
        """Submit the compiled task, and return its id."""
        self._await_node()
        arguments = (str(self.folder / "task"), "--from", "//Submitter", "--yes", "--url", self.url)
        return str(self.ask("submit", *arguments)["task"])

    def _await_node(self) -> None:
        with Client(self.url, patience=START_SECONDS) as client:
            client.head()

    def await_workers(self, children: ChildProcesses) -> None:
        """Wait until the workers have registered, because the default price limit follows their asks."""
        self._await_node()
        deadline = time.monotonic() + START_SECONDS
        with Client(self.url) as client:
            while market_price(client) is None:
                if children.dead() or time.monotonic() > deadline:
                    logs = "".join(path.read_text("utf-8") for path in self._list_logs())
                    raise BenchFailed(f"the workers did not register: {logs[-2000:]}")
                time.sleep(0.5)

    @contextmanager
    def developing(self, *options: str) -> Iterator[None]:
        """Run ``solvent dev --workers`` with these options, and record their usage at the end."""
        with ChildProcesses(self.folder) as children:
            inside = ("env", *(f"{name}={value}" for name, value in self.environment.items()))
            node = children.start(NODE, *self.node, "--workers", *options, inside=inside).process.pid
            self.await_workers(children)
            yield
            commands = list_children(node)
            self.note({role: pid for role in WORKERS for pid in commands if role in commands[pid]} | {NODE: node})

    def count_in_log(self, text: str) -> int:
        """Return how often the development chain and its workers have logged this text."""
        return sum(path.read_text("utf-8").count(text) for path in self._list_logs())

    def _list_logs(self) -> list[Path]:
        return [path for path in self.folder.rglob("*.log") if path.stem in LOGGERS]

    def note(self, processes: dict[str, int]) -> None:
        """Record the usage of processes that still run."""
        for role, pid in processes.items():
            self.usage[role] = Usage(seconds_of(pid), peak_bytes_of(pid), written_bytes_of(pid))


def require_libraries(*names: str) -> None:
    """Raise `BenchFailed` unless these libraries are installed."""
    if missing := [name for name in names if find_spec(name) is None]:
        raise BenchFailed(f"this benchmark needs more libraries: pip install {' '.join(missing)}")

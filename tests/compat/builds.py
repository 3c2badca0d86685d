"""Processes that run one source tree as users do: an unpacked release, or the code under test."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from solvent.cli.processes import Child, ChildProcesses, solvent_command
from solvent.client import Client
from solvent.runtime.pallets import workers
from solvent.runtime.releases import DRAFT_VARIABLE
from tests.support.chain import account
from tests.support.sealed import ROOT
from tests.support.waiting import until

T = TypeVar("T")

WORKERS = {workers.SOLVER: "//Solver", workers.VERIFIER: "//Verifier"}
WAIT_SECONDS = 900


@dataclass(frozen=True)
class Build:
    """The sources of a release. Their processes, and all children of those, import no others."""

    sources: Path

    @property
    def prefix(self) -> list[str]:
        """The command that runs another with these sources, and without the draft runtime."""
        return ["env", "-u", DRAFT_VARIABLE, f"PYTHONPATH={self.sources}"]

    def solvent(self, *arguments: object) -> str:
        """Return the output of a ``solvent`` command, which must succeed."""
        return self._run(solvent_command(*map(str, arguments)))

    def python(self, *arguments: object) -> str:
        """Return the output of Python, which must succeed."""
        return self._run([sys.executable, "-P", *map(str, arguments)])

    def start(self, processes: ChildProcesses, name: str, *arguments: object) -> Child:
        """Start a ``solvent`` command."""
        return processes.start(name, *map(str, arguments), inside=self.prefix)

    def submit(self, file: Path, url: str, *options: object) -> bytes:
        """Submit a task, and return its id."""
        output = self.solvent("task", "submit", file, "--url", url, "--from", "//Submitter", "--yes", *options)
        (task_id,) = re.findall(r"Submitted task 0x([0-9a-f]{64})", output)
        return bytes.fromhex(task_id)

    def read_version(self) -> str:
        return self.solvent("--version").split()[-1]

    def _run(self, command: list[str]) -> str:
        done = subprocess.run([*self.prefix, *command], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


CURRENT = Build(ROOT)


def worker_arguments(role: str, url: str, folder: Path) -> list[str]:
    """Return the arguments of ``solvent`` that run a worker in a subfolder."""
    return ["worker", role, "--url", url, "--from", WORKERS[role], "--work-dir", str(folder / role)]


def are_workers_ready(client: Client) -> bool:
    return all(client.read(workers.KNOWLEDGE, (account(suri), role)) for role, suri in WORKERS.items())


def wait_for(processes: ChildProcesses, find: Callable[[], T | None]) -> T:
    """Return the first true result of ``find``. Fail with its log as soon as a process has ended."""

    def find_while_running() -> T | None:
        dead = processes.dead()
        assert not dead, f"{dead[0].name} has ended:\n{dead[0].tail()}"
        return find()

    return until(find_while_running, WAIT_SECONDS)

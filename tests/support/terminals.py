"""Run a page's code blocks as its reader would, and compare what they print with what the page shows."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from pathlib import Path

import pytest

from solvent.cli.ports import reserve_port
from solvent.cli.processes import ChildProcesses
from solvent.client import Client
from solvent.runtime.pallets import workers
from tests.scenarios.real_nodes import answers, wait

ROOT = Path(__file__).resolve().parents[2]
NUMBER = r"\d(?:[\d,.]*\d)?"


def blocks(page: Path, language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", page.read_text("utf-8"), flags=re.DOTALL)


def readme_scripts() -> tuple[str, str]:
    """Return the README's local script, and the same with its last line replaced by the call on a chain."""
    local, _, call_on_chain = blocks(ROOT / "README.md", "python")
    *setup, _ = local.splitlines(keepends=True)
    return local, "".join(setup) + call_on_chain


def _list_lines(printed: str) -> Iterator[str]:
    """Yield each line and, after an indented one, the whole of which it may be the rest. Paths decide where that is."""
    whole = ""
    for line in printed.splitlines():
        yield line
        if line.startswith("  "):
            whole += line[1:]
            yield whole
        else:
            whole = line


def assert_shown(shown: str, printed: str) -> None:
    """Check that the lines which a page shows were printed, in order. Numbers may differ, and `…` is any text."""
    remaining = _list_lines(printed)
    for line in shown.splitlines():
        if line.strip() in ("", "…"):
            continue
        pieces = re.split("(?:0x[0-9a-f]+)?…", line)
        pattern = ".*".join(NUMBER.join(map(re.escape, re.split(NUMBER, piece))) for piece in pieces)
        assert any(re.fullmatch(pattern, candidate) for candidate in remaining), f"{line}\nis not in:\n{printed}"


class Terminals:
    """Runs a page's shell blocks. Nodes and workers keep running, as if each had its own terminal."""

    def __init__(self, processes: ChildProcesses, client: Client, patches: pytest.MonkeyPatch) -> None:
        self.processes, self.client, self.patches = processes, client, patches

    def run(self, block: str) -> str:
        """Run each line of a block, and return what the commands that end have printed."""
        printed = ""
        for line in block.replace("\\\n", " ").splitlines():
            arguments = shlex.split(os.path.expandvars(line))[1:]
            if variable := re.match(r"(?:export )?([A-Z_]+)=", line):
                self.patches.setenv(variable[1], shell(f'{line} && printf %s "${variable[1]}"'))
            elif re.match(r"solvent (dev|testnet|node) ", line):
                self.start_node(arguments)
            elif re.match(r"solvent worker (solver|verifier) ", line):
                self.start_worker(arguments)
            else:
                printed += shell(line)
        return printed

    def install(self, block: str) -> None:
        """Run a block of pip commands in a copy of the clone, and keep its new virtual environment active.

        That environment sees the dependencies of the tests' own, so only Solvent is built and installed.
        """
        clone, environment = Path("clone"), Path("venv").absolute()
        ignore = shutil.ignore_patterns(".*", "__pycache__", "*.so", "*.egg-info", "build", "dist", "tests")
        shutil.copytree(ROOT, clone, symlinks=True, ignore=ignore)
        venv.create(environment, symlinks=True, with_pip=True)
        [packages] = environment.glob("lib/*/site-packages")
        (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"), "utf-8")
        self.patches.delenv("PYTHONPATH", raising=False)
        self.patches.setenv("PATH", str(environment / "bin"), prepend=os.pathsep)
        with chdir(clone):
            self.run(block)

    def start_node(self, arguments: list[str]) -> None:
        if "--rpc-port" not in arguments:
            arguments += ["--rpc-port", self.client.url.rpartition(":")[2]]
        if arguments[0] == "testnet":
            arguments += ["--port", str(reserve_port(2)), "--prometheus-port", str(reserve_port(2))]
        elif "--no-prometheus" not in arguments:
            arguments += ["--prometheus-port", "0"]
        node = self.processes.start(arguments[0], *arguments)
        with Client(f"http://127.0.0.1:{arguments[arguments.index('--rpc-port') + 1]}", patience=0.5) as client:
            wait(lambda: answers(client) and client.finalized_number() > 0, log=node.tail)

    def start_worker(self, arguments: list[str]) -> None:
        before = self.count_workers()
        worker = self.processes.start(f"worker-{before}", *arguments)
        wait(lambda: self.count_workers() > before, log=worker.tail)

    def count_workers(self) -> int:
        return len(list(self.client.items(workers.WORKERS)))


def shell(line: str) -> str:
    done = subprocess.run(["bash", "-c", line], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"
    return done.stdout


@contextmanager
def open_terminals(folder: Path, patches: pytest.MonkeyPatch) -> Iterator[Terminals]:
    """Yield terminals in ``folder``, with a data directory of their own and a reserved port for the chain."""
    url = f"http://127.0.0.1:{reserve_port(2)}"  # a test network's validator takes the second
    patches.chdir(folder)
    patches.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    patches.setenv("XDG_DATA_HOME", str(folder / "home"))
    patches.setenv("SOLVENT_URL", url)
    with ChildProcesses(folder / "logs") as processes, Client(url, patience=0.5) as client:
        yield Terminals(processes, client, patches)

"""Run the commands of docs/guides/running-a-network.md and docs/tutorials/running-a-worker.md."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.cli.ports import reserve_port
from solvent.cli.processes import ChildProcesses, solvent_command
from solvent.runtime.parameters import TOKEN

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

ROOT = Path(__file__).resolve().parents[2]
NODES = 5
TIMEOUT_SECONDS = 600


def tutorial(page: str) -> list[list[str]]:
    """Return the arguments of each command in a page's tutorial. ``./run testnet`` is expanded from the Makefile."""
    section = (ROOT / "docs" / page).read_text("utf-8").split("\n## Tutorial")[1].split("\n## ")[0]
    recipe = re.findall(r"^testnet:.*\n.*/(solvent .*)$", (ROOT / "Makefile").read_text("utf-8"), flags=re.MULTILINE)[0]
    lines = re.findall(r"^ {8}(\S.*)$", section.replace("./run testnet", recipe), flags=re.MULTILINE)
    assert all(line.startswith("solvent ") for line in lines)
    return [shlex.split(line)[1:] for line in lines]


class Terminals:
    """A reader's terminals: servers keep running, other commands run to their end."""

    def __init__(self, processes: ChildProcesses) -> None:
        self.processes = processes
        self.port = reserve_port(3 * NODES)
        self.url = f"http://127.0.0.1:{self.port}"

    def run(self, arguments: list[str]) -> str:
        """Run one command, and return its output if it is not a server."""
        match arguments:
            case ["testnet", *_]:
                options = ("--rpc-port", "--port", "--prometheus-port")
                ports = [f"{option}={self.port + index * NODES}" for index, option in enumerate(options)]
                self.processes.start("testnet", *arguments, *ports)
                self.wait_for("testnet", self.url)
            case ["worker", "solver" | "verifier" as role, *_]:
                self.processes.start(role, *arguments)
                self.wait_for(role, "registered")
            case _:
                done = subprocess.run(
                    solvent_command(*arguments), capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
                )
                assert done.returncode == 0, f"solvent {shlex.join(arguments)}\n{done.stdout}{done.stderr}"
                return done.stdout
        return ""

    def wait_for(self, name: str, text: str) -> None:
        """Wait until a server has logged ``text``."""
        child, deadline = self.processes.children[name], time.monotonic() + TIMEOUT_SECONDS
        while text not in child.tail(10_000):
            assert not self.processes.dead(), [dead.tail() for dead in self.processes.dead()]
            assert time.monotonic() < deadline, f"{name} did not log {text!r}:\n{child.tail()}"
            threading.Event().wait(0.2)


@pytest.fixture
def terminals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Terminals]:
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))
    with ChildProcesses(tmp_path / "logs") as processes:
        opened = Terminals(processes)
        monkeypatch.setenv("SOLVENT_URL", opened.url)
        yield opened


def test_the_network_tutorial_transfers_tokens_and_trains_a_model(terminals: Terminals) -> None:
    start, *commands = tutorial("guides/running-a-network.md")
    terminals.run(start)
    balance = ["query", "balance", "//Bob", "--json"]
    before = int(json.loads(terminals.run(balance))["free"])
    outputs = [terminals.run(arguments) for arguments in commands]
    assert int(json.loads(terminals.run(balance))["free"]) == before + 5 * TOKEN
    assert "settled" in outputs[-1].lower()
    [match] = json.loads(terminals.run(["rpc", "call", "explorer_search", "mnist"]))
    assert match["kind"] == "task"


def test_the_worker_tutorial_earns_a_fee(terminals: Terminals) -> None:
    start, generate, *commands, earnings = tutorial("tutorials/running-a-worker.md")
    terminals.run(start)
    key = json.loads(terminals.run([*generate, "--json"]))
    Path("owner.key").touch(mode=0o600)
    Path("owner.key").write_text(f"{key['mnemonic']}\n", "utf-8")
    for arguments in commands:
        terminals.run([word.replace("ADDRESS", key["address"]) for word in arguments])
    terminals.wait_for("solver", "task over")
    earned = json.loads(terminals.run([*(word.replace("ADDRESS", key["address"]) for word in earnings), "--json"]))
    assert int(earned["net"]) > 0, earned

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
from tests.support.terminals import assert_shown, blocks

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[2]
NODES = 5
TIMEOUT_SECONDS = 600


def tutorial(page: str) -> list[list[str]]:
    """Return the arguments of each command in a page's tutorial. ``./run testnet`` is expanded from the Makefile."""
    section = (ROOT / "docs" / page).read_text("utf-8").split("\n## Tutorial")[1].split("\n## ")[0]
    recipe = re.findall(r"^testnet:.*\n.*/(solvent .*)$", (ROOT / "Makefile").read_text("utf-8"), flags=re.MULTILINE)[0]
    commands = "".join(re.findall(r"```sh\n(.*?)```", section, flags=re.DOTALL))
    lines = commands.replace("./run testnet", recipe).splitlines()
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
            case ["node", *_]:
                self.processes.start("node", *arguments, "--listen-addr=/ip4/127.0.0.1/tcp/0", "--no-prometheus")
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


def test_the_worker_tutorial_earns_a_fee(terminals: Terminals, monkeypatch: pytest.MonkeyPatch) -> None:
    page = "tutorials/running-a-worker.md"
    join, setup, *commands, earnings = tutorial(page)
    terminals.run(["testnet", "1", "--run"])
    join_url, port = terminals.run(["invite"]).strip(), reserve_port()
    terminals.run([*(word.replace("JOIN_URL", join_url) for word in join), f"--rpc-port={port}"])
    monkeypatch.setenv("SOLVENT_URL", f"http://127.0.0.1:{port}")

    printed = terminals.run(setup)
    [risk] = blocks(ROOT / "docs" / page, "text")
    assert_shown(risk, printed)
    [address] = re.findall(r"^Account +(\w+)$", printed, flags=re.MULTILINE)
    for arguments in commands:
        terminals.run(arguments)
    terminals.wait_for("solver", "task over")
    earned = json.loads(terminals.run([*(word.replace("ADDRESS", address) for word in earnings), "--json"]))
    assert int(earned["net"]) > 0, earned

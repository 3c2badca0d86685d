"""Nodes and workers as processes on the machines of a small internet."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from solvent.cli.processes import ChildProcesses, die_with_parent, solvent_command
from tests.support import internet
from tests.support.internet import Internet, Machine
from tests.support.waiting import until

MARKS = [
    pytest.mark.timeout(3600),
    pytest.mark.skipif(not internet.is_possible(), reason="needs root, ip and nft; make test-links insists on them"),
]
PORT, RPC_PORT = 30333, 9944
STAGE_SECONDS = 1800.0
"""The challenge window of a state of 300 MB alone lasts ten minutes."""
WORKERS = {"solver": "//Solver", "verifier": "//Verifier"}


def write_task(file: Path, model_bytes: int) -> None:
    """Write a task file of four steps, whose first weights of about this size must be uploaded."""
    file.write_text(f"""
import torch
from torch import nn, optim

WIDTH = 250
ROWS = {model_bytes} // 4 // WIDTH
tokens = torch.arange(64) * 4001 % ROWS
DATA, BATCH_SIZE, STEPS = {{"x": tokens, "y": tokens % 2}}, 8, 4


def build():
    pretrained = torch.linspace(-1, 1, ROWS * WIDTH).reshape(ROWS, WIDTH)
    model = nn.Sequential(nn.Embedding.from_pretrained(pretrained, freeze=False), nn.Linear(WIDTH, 2))
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.01)
""")


class World:
    """The machines and their processes. Mutable."""

    def __init__(self, net: Internet, processes: ChildProcesses) -> None:
        self.net, self.processes, self._began = net, processes, time.monotonic()
        self.machines: dict[str, Machine] = {}
        self.genesis = str(net.disk / "genesis.json")
        self.bootnodes: list[str] = []

    def start(self, machine: str, name: str, *arguments: str) -> None:
        with self.machines[machine].entered() as inside:
            self.processes.start(name, *arguments, inside=inside)

    def run(self, machine: str, *arguments: str) -> Any:
        """Run a command to its end, and return its JSON."""
        with self.machines[machine].entered() as inside:
            command = [*inside, *solvent_command(*arguments, "--json")]
            done = subprocess.run(command, capture_output=True, text=True, check=False, preexec_fn=die_with_parent())
        assert done.returncode == 0, done.stdout + done.stderr
        self.note(f"{machine}: solvent {arguments[0]} {arguments[1]}")
        return json.loads(done.stdout)

    def wait(self, what: str, is_so: Callable[[], object]) -> None:
        until(lambda: self.processes.dead() or is_so(), STAGE_SECONDS)
        assert not self.processes.dead(), "\n".join(f"{child.name}:\n{child.tail()}" for child in self.processes.dead())
        self.note(what)

    def note(self, what: str) -> None:
        print(f"{time.monotonic() - self._began:5.0f} s  {what}", flush=True)

    def start_node(self, machine: str, *options: str) -> None:
        places = ("--chain", self.genesis, "--base-path", str(self.net.disk / machine))
        self.start(machine, f"{machine}-node", "node", *places, *self.bootnodes, *options)

    def url_of(self, *machines: str) -> str:
        return ",".join(f"http://{self.machines[name].address}:{RPC_PORT}" for name in machines)

"""The demo's environment: a development chain on a real database, and its worker processes."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from solvent.cli.output import Printer
from solvent.cli.ports import is_free
from solvent.cli.processes import ANY_RPC_PORT, INTERRUPTED, NODE, Child, ChildProcesses
from solvent.client import Client
from solvent.node.config import RPC_PORT
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import treasury, workers
from solvent.runtime.pallets.workers import Worker

SUBMITTER, SOLVER, CHEAT, PARTNER = "//Submitter", "//Solver", "//Eve", "//Dave"
VERIFIER, WHISTLEBLOWER = "//Verifier", "//Whistleblower"
NAMES = {
    public_key(derive_seed(suri)): suri.strip("/")
    for suri in (SUBMITTER, SOLVER, CHEAT, PARTNER, VERIFIER, WHISTLEBLOWER)
}
NAMES |= {treasury.ACCOUNT: "treasury", treasury.POT: "jackpot", public_key(derive_seed("//Alice")): "Alice"}
STEP_SECONDS = 90.0
"""The timeout of one step of a scenario."""


class ScenarioFailed(SolventError):
    """A step of a scenario failed. ``log`` is the end of the responsible process's log."""

    def __init__(self, message: str, child: Child | None = None) -> None:
        super().__init__(message)
        self.child = child
        self.log = child.tail() if child else ""


def account(suri: str) -> bytes:
    return public_key(derive_seed(suri))


@dataclass
class DemoEnvironment:
    """The running processes and the client. Mutable: children come and go, timings are collected."""

    folder: Path
    output: Path
    printer: Printer
    family: ChildProcesses
    prefers_default_port: bool = False
    """Whether the node takes the RPC port that other commands expect, if that is free."""
    url: str = ""
    """The RPC URL of the node, once it has started."""
    timings: dict[str, float] = field(default_factory=dict)
    began: float = field(default_factory=time.monotonic)
    owns_output: bool = True
    """Whether ``output`` is the demo's own folder. In any other, the models that it replaces are backed up."""

    def lap(self, name: str) -> None:
        """Note the time since the last lap under a name."""
        self.timings[name] = time.monotonic() - self.began - sum(self.timings.values())

    def start_node(self, *options: str) -> Client:
        """Start the chain and wait until it answers."""
        base = str(self.folder / "chain")
        is_default = self.prefers_default_port and is_free(RPC_PORT)
        ports = ("--no-prometheus",) if is_default else ANY_RPC_PORT
        node = self.family.start(NODE, "dev", "--base-path", base, *ports, *options)
        self.wait("the node starts", lambda: node.read_url() is not None, node)
        self.url = node.wait_for_url()
        client = Client(self.url, patience=1.0)
        self.wait("the node answers", lambda: _answers(client), node)
        return client

    def start_worker(self, name: str, role: str, suri: str, *options: str) -> Child:
        """Start a worker process that logs JSON lines."""
        common = ("--url", self.url, "--from", suri, "--work-dir", str(self.folder / "workers"), "--log-format", "json")
        consent = () if role == "whistleblower" else ("--tolerant-tasks",)
        return self.family.start(name, "worker", role, *common, *consent, *options)

    def wait(self, what: str, happened: Callable[[], bool], child: Child | None = None) -> None:
        """Wait until something is true, every child alive. Raises `ScenarioFailed`."""
        deadline = time.monotonic() + STEP_SECONDS
        while not happened():
            self.require_alive()
            if time.monotonic() > deadline:
                raise ScenarioFailed(f"timed out after {STEP_SECONDS:.0f} seconds waiting until {what}", child)
            time.sleep(0.1)

    def wait_for_worker(self, client: Client, suri: str, role: str, child: Child) -> None:
        """Wait until a worker is registered on chain."""
        self.wait(f"the {role} registers", lambda: worker_record(client, suri, role) is not None, child)

    def require_alive(self) -> None:
        """Raise `ScenarioFailed` if a child has exited, or `KeyboardInterrupt` if an interrupt was swallowed."""
        if INTERRUPTED.is_set():
            raise KeyboardInterrupt
        for child in self.family.dead():
            raise ScenarioFailed(f"{child.name} exited unexpectedly with code {child.process.returncode}", child)

    def events(self, name: str, event: str) -> list[dict[str, object]]:
        """Return the events of one kind that a worker has logged so far."""
        path = self.family.log_of(name)
        lines = path.read_text("utf-8").splitlines() if path and path.exists() else []
        records = [json.loads(line) for line in lines if line.startswith("{") and line.endswith("}")]
        return [record for record in records if record["event"] == event]


def _answers(client: Client) -> bool:
    try:
        client.head()
    except SolventError:
        return False
    return True


def worker_record(client: Client, suri: str, role: str) -> Worker | None:
    worker: Worker | None = client.read(workers.WORKERS, (account(suri), role))
    return worker

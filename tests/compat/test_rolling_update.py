"""A network of the last release is updated process by process, as the upgrade guide says, during a task."""

from __future__ import annotations

import json
import re
import signal
from dataclasses import dataclass
from pathlib import Path

import pytest

from solvent.cli.node.testnet import Member, arguments_of, read_network
from solvent.cli.ports import reserve_port
from solvent.cli.processes import ChildProcesses
from solvent.client import Client
from solvent.runtime.pallets import offences, proofs, system, tasks
from solvent.runtime.pallets.workers import SOLVER, VERIFIER
from solvent.version import VERSION
from tests.compat.builds import CURRENT, WORKERS, Build, are_workers_ready, wait_for, worker_arguments
from tests.compat.surface import DATA
from tests.support.sealed import LAST_RELEASE, unpack_release
from tests.support.verdicts import ACCEPTING

VALIDATORS = 4
"""While one is down, finality needs the votes of all others, old and new."""
STEPS = 50_000
"""The release's workers have no compiled kernels, and are far from done when they are interrupted."""
STOP_SECONDS = 120


@dataclass(frozen=True)
class Network:
    """The processes of a test network in a ``folder``, and a client of its full node."""

    folder: Path
    members: list[Member]
    processes: ChildProcesses
    client: Client

    def start_node(self, build: Build, member: Member) -> str:
        """Start a node, and return the version that it reports."""
        child = build.start(self.processes, member.name, *arguments_of(self.folder, member, self.members))
        with Client(wait_for(self.processes, child.read_url)) as client:
            return client.call("system_version")

    def start_worker(self, build: Build, role: str) -> None:
        build.start(self.processes, role, *worker_arguments(role, self.client.url, self.folder))

    def wait_for_finality(self, member: Member, height: int = 0) -> int:
        """Wait until a node has finalized a block above ``height`` and above its present head. Return that bound."""
        with Client(member.url) as client:
            bound = max(height, client.head().number)
            wait_for(self.processes, lambda: client.header(client.finalized_hash()).number > bound)
        return bound

    def update_node(self, member: Member) -> None:
        """Stop a node, see the others finalize without it, and have it catch up with the code under test."""
        self.processes.stop(member.name, STOP_SECONDS)
        height = self.wait_for_finality(next(other for other in self.members if other != member))
        assert self.start_node(CURRENT, member) == VERSION
        self.wait_for_finality(member, height)

    def update_worker(self, role: str) -> None:
        self.processes.stop(role, STOP_SECONDS)
        self.start_worker(CURRENT, role)

    def count_checkpoints(self) -> int:
        return len(list((self.folder / SOLVER).rglob("step-*.safetensors")))

    def list_audit_stages(self, task_id: bytes) -> list[str]:
        board = self.client.read(proofs.AUDITS, task_id)
        return [audit.status for audit in board.audits] if board else []


def found_network(release: Build, folder: Path) -> list[Member]:
    ports = [f"{flag}={reserve_port(VALIDATORS + 1)}" for flag in ("--port", "--rpc-port", "--prometheus-port")]
    release.solvent("testnet", VALIDATORS, "--out", folder, *ports)
    return read_network(folder)


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.usefixtures("sealed_only")
def test_finality_continues_and_a_task_in_flight_settles_with_nobody_slashed(tmp_path: Path) -> None:
    release = Build(unpack_release(LAST_RELEASE, tmp_path / "release"))
    members = found_network(release, tmp_path / "net")
    full_node = members[-1]
    with ChildProcesses(tmp_path / "logs") as processes, Client(full_node.url) as client:
        network = Network(tmp_path / "net", members, processes, client)
        for member in members:
            assert network.start_node(release, member) == LAST_RELEASE
        for role in WORKERS:
            network.start_worker(release, role)
        wait_for(processes, lambda: are_workers_ready(client))
        terms = ("--steps", STEPS, "--checkpoint-interval", 200, "--assurance", "full", "--seed", 1)
        task_id = release.submit(DATA / "task.py", client.url, *terms)

        # The pause stands for a long training: it outlasts the nodes' update on any machine.
        wait_for(processes, lambda: network.count_checkpoints() > 1)
        processes.children[SOLVER].signal(signal.SIGSTOP)
        for member in members:
            network.update_node(member)
        assert client.read(tasks.TASKS, task_id).status == "training"
        processes.children[SOLVER].signal(signal.SIGCONT)
        network.update_worker(SOLVER)

        # The old verifier has outlived its node. It commits to secrets, which the new one must reveal.
        wait_for(processes, lambda: network.list_audit_stages(task_id) == ["opened"])
        network.update_worker(VERIFIER)
        assert network.list_audit_stages(task_id) == ["opened"]
        wait_for(processes, lambda: client.read(tasks.TASKS, task_id).status in tasks.OVER)

        task = client.read(tasks.TASKS, task_id)
        assert (task.status, task.attempt, task.slashes) == ("settled", 1, ())
        assert {SOLVER, VERIFIER} <= {payment.role for payment in task.payments}
        assert re.search(r"(?i)resumed", processes.children[SOLVER].tail(1000))

        # Now finality needs the validator that was updated last.
        processes.stop(members[0].name, STOP_SECONDS)
        network.wait_for_finality(full_node)
        assert not list(client.items(offences.OFFENDERS))
        assert client.read(system.RUNTIME_VERSION) == int(LAST_RELEASE.split(".")[1])

        release.solvent("task", "result", f"0x{task_id.hex()}", "--url", client.url, "--folder", tmp_path / "model")
        genesis = f"0x{client.block_hash(0).hex()}"
    report = CURRENT.solvent("verify", tmp_path / "model", "--genesis", genesis, *ACCEPTING, "--json")
    assert json.loads(report)["verdict"] == "verified"

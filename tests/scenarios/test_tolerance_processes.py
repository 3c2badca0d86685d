"""Tolerant mode as people run it: a development node and worker programs, each a process of its own."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.cli.processes import Child, ChildProcesses
from solvent.client import Client
from solvent.node.config import development_genesis
from solvent.runtime.codec import encode
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import disputes, proofs, reports, tasks
from solvent.runtime.pallets.tasks import Task, compute_task_id
from tests.scenarios.real_nodes import connect_to_new_node, wait
from tests.scenarios.tiny import TinyTask, program_bytes, tolerant_task
from tests.support.audit import require_sound_chain
from tests.support.node import solvent

SOURCE = """
import numpy as np
from torch import nn, optim
def DATA():
    x = np.random.default_rng(7).standard_normal((300, 12)).astype("float32")
    y = x[:, :3].argmax(1).astype("int32")
    return {"x": x[:240], "y": y[:240]}, {"x": x[240:], "y": y[240:]}
BATCH_SIZE, STEPS = 80, 30
def build():
    model = nn.Sequential(nn.Linear(12, 16), nn.ReLU(), nn.Linear(16, 3))
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.05, momentum=0.9)
"""
"""A task as a user has it: three segments of ten steps."""
PARAMETERS = {"market": {"accusation_blocks": 20, "forced_rarity": 2**31}}


class NodeWithWorkers:
    """A node, its client, and workers that come and go. Mutable."""

    def __init__(self, folder: Path, processes: ChildProcesses, client: Client) -> None:
        self.folder, self.processes, self.client = folder, processes, client

    def start(self, name: str, role: str, *options: str) -> Child:
        common = ("--url", self.client.url, "--work-dir", str(self.folder / "workers"), "--log-format", "json")
        consent = () if role == "whistleblower" else ("--tolerant-tasks",)
        return self.processes.start(name, "worker", role, "--from", f"//{name.title()}", *common, *consent, *options)

    def submit(self, tiny: TinyTask) -> bytes:
        seed = derive_seed("//Submitter")
        for blob in (tiny.data_blob, tiny.scalars_blob):
            self.client.put_blob(blob, seed)
        call = tasks.Submit(encode(tiny.spec), program_bytes(tiny.program), program_bytes(tiny.init_program), ())
        outcome = self.client.submit_and_wait(seed, "tasks", call)
        assert outcome.ok, outcome.error
        return compute_task_id(tiny.spec)

    def submit_file(self, precision: str) -> bytes:
        """Submit `SOURCE` by the command line, with every usual setting of a precision."""
        (self.folder / "model.py").write_text(SOURCE, encoding="utf-8")
        terms = ("--mode", "tolerant", "--precision", precision, "--from", "//Submitter", "--url", self.client.url)
        environment = {**os.environ, "XDG_DATA_HOME": str(self.folder / "home")}
        done = solvent("task", "submit", str(self.folder / "model.py"), *terms, "--yes", "--json", env=environment)
        assert done.returncode == 0, done.stderr
        return bytes.fromhex(json.loads(done.stdout)["task"][2:])

    def task(self, name: bytes) -> Task:
        found = self.client.read(tasks.TASKS, name)
        assert isinstance(found, Task)
        return found

    def wait(self, name: bytes, slashed: str = "") -> Task:
        """Until the task has settled, or until somebody is slashed over it."""

        def happened() -> bool:
            task = self.task(name)
            losers = [one.account for one in task.slashes]
            return public_key(derive_seed(slashed)) in losers if slashed else task.status == "settled"

        wait(happened, 120.0, lambda: "\n".join(child.tail(30) for child in self.processes.children.values()))
        return self.task(name)


@pytest.fixture
def network(tmp_path: Path) -> Iterator[NodeWithWorkers]:
    genesis = tmp_path / "genesis.json"
    genesis.write_text(json.dumps({**development_genesis(), "parameters": PARAMETERS}), encoding="utf-8")
    with (
        ChildProcesses(tmp_path / "logs") as processes,
        connect_to_new_node(processes, tmp_path, "--chain", str(genesis)) as client,
    ):
        yield NodeWithWorkers(tmp_path, processes, client)
    require_sound_chain(tmp_path / "chain")


@pytest.mark.slow
def test_ordinary_kernels_are_paid_a_cheat_is_slashed_and_a_liar_refuted_on_a_real_node(
    network: NodeWithWorkers,
) -> None:
    network.start("verifier", "verifier")
    network.start("solver", "solver")
    name = network.submit(tolerant_task("bf16", 100_000_000, 1))
    assert not network.wait(name).slashes
    listed = network.client.call("proofs_reports", "0x" + name.hex())
    assert [(one["segment"], one["passed"]) for one in listed] == [(1, True), (2, True), (3, True)]

    network.processes.stop("solver")
    network.start("eve", "solver", "--strategy", "skip")
    name = network.submit(tolerant_task("bf16", 100_000_000, 2))
    network.wait(name, slashed="//Eve")
    network.processes.stop("eve")
    network.start("solver", "solver")
    assert len(network.wait(name).slashes) == 1

    network.processes.stop("verifier")
    network.start("dave", "verifier", "--strategy", "accuse")
    name = network.submit(tolerant_task("fp32", 100_000, 3))
    network.wait(name, slashed="//Dave")
    network.start("verifier", "verifier")
    assert [one.role for one in network.wait(name).slashes] == ["verifier"]
    found = [one for _, one in network.client.items(disputes.DISPUTES) if one.task == name]
    assert [(one.kind, one.status) for one in found] == [("report", "challenger_won")]
    (number,) = [number for number, one in network.client.items(disputes.DISPUTES) if one.task == name]
    assert network.client.read(disputes.VERDICTS, number).evidence.opcode == "FMA_F32"


@pytest.mark.slow
def test_a_file_submitted_in_tf32_is_trained_and_paid_and_a_solver_that_skips_a_segment_is_slashed(
    network: NodeWithWorkers,
) -> None:
    network.start("verifier", "verifier")
    network.start("solver", "solver")
    name = network.submit_file("tf32")
    assert not network.wait(name).slashes
    proof = network.client.read(proofs.PROOFS, name)
    (audit,) = network.client.read(proofs.AUDITS, name).audits
    for segment in (1, 2, 3):
        report = network.client.read(reports.REPORTS, reports.ReportKey(name, 1, audit.verifier, segment))
        assert report.passed
        assert report.replayed != proof.checkpoints[segment], "a processor rounds as tensor cores would"

    network.processes.stop("solver")
    network.start("eve", "solver", "--strategy", "skip")
    name = network.submit_file("tf32")
    network.wait(name, slashed="//Eve")
    network.processes.stop("eve")
    network.start("solver", "solver")
    assert [one.role for one in network.wait(name).slashes] == ["solver"]

"""The last release's workers and submitters work with today's, on a chain under the draft runtime.

The workers are paid, also when a stranger demands a state, and they play disputes.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from solvent.client import Client
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import disputes, proofs, system, tasks
from solvent.runtime.releases.versions import newest_version
from tests.compat.builds import are_workers_ready
from tests.support.chain import account
from tests.support.node import running_node
from tests.support.sealed import LAST_RELEASE, ROOT, release_environment, unpack_release

TASK = """
import numpy as np
from torch import nn, optim

BATCH_SIZE, STEPS = 32, 20

def DATA():
    numbers = np.arange(320 * 8, dtype=np.uint32) * np.uint32(2654435761)
    x = ((numbers >> 16) % 1000).astype(np.float32).reshape(320, 8) / 1000
    y = x[:, :4].argmax(1).astype(np.int32)
    return {"x": x[:256], "y": y[:256]}, {"x": x[256:], "y": y[256:]}

def build():
    model = nn.Sequential(nn.Linear(8, 24), nn.ReLU(), nn.Linear(24, 4))
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.1, momentum=0.9)
"""
ROLES = ("solver", "verifier", "whistleblower")
THIS_BUILD = "this build"


class Released:
    """The command line of the release, about one node."""

    def __init__(self, folder: Path, url: str, environment: dict[str, str]) -> None:
        self.folder = folder
        self.url = ("--url", url)
        self.environment = environment

    def command(self, *arguments: str) -> list[str]:
        return [sys.executable, "-m", "solvent.cli.main", *arguments]

    def submit(self, file: Path, *options: str) -> bytes:
        """Have a task trained; returns its id."""
        command = self.command("task", "submit", str(file), *self.url, "--from", "//Submitter", "--yes", *options)
        done = subprocess.run(
            command, cwd=self.folder, env=self.environment, capture_output=True, text=True, check=False
        )
        found = re.search(r"Submitted task 0x([0-9a-f]{64})", done.stdout)
        assert found, done.stdout + done.stderr
        return bytes.fromhex(found[1])

    @contextmanager
    def work(self, role: str, folder: Path, *options: str) -> Iterator[Path]:
        """A worker that runs until the end; returns its log."""
        folder.mkdir()
        with (folder / "log").open("wb") as log:
            command = self.command("worker", role, *self.url, "--from", f"//{role.title()}", "--work-dir", str(folder))
            worker = subprocess.Popen(
                [*command, *options], cwd=self.folder, env=self.environment, stdout=log, stderr=log
            )
            try:
                yield folder / "log"
            finally:
                worker.terminate()
                worker.wait()


def unpack(name: str, folder: Path, url: str) -> Released:
    """Return the command line of a release, or with `THIS_BUILD` that of the code under test."""
    if name == THIS_BUILD:
        return Released(ROOT, url, dict(os.environ))
    sources = unpack_release(name, folder / name)
    return Released(sources, url, release_environment(sources))


def require_paid_despite_a_demand(client: Client, name: bytes, logs: list[Path]) -> None:
    while client.read(proofs.PROOFS, name) is None:
        time.sleep(0.05)
    assert client.submit_and_wait(derive_seed("//Eve"), "disputes", disputes.DemandState(name, 1, b"")).ok
    while (task := client.read(tasks.TASKS, name)).status not in tasks.OVER:
        time.sleep(0.5)
    assert client.read(system.RUNTIME_VERSION) == newest_version()
    output = "\n".join(log.read_text() for log in logs)
    assert task.status == "settled", output
    assert not task.slashes, output
    assert {"solver", "verifier"} <= {payment.role for payment in task.payments}
    assert task.attempt == 1, output


def train(folder: Path, submitter: str, worker_release: str, mode: str) -> None:
    """Have the workers of one release train a task of another's submitter, on a node of this build."""
    file = folder / "task.py"
    file.write_text(TASK)
    with running_node(folder / "chain") as (node, client), ExitStack() as running:
        url = f"http://127.0.0.1:{node.rpc_port}"
        releases = {name: unpack(name, folder, url) for name in {worker_release, submitter}}
        logs = [running.enter_context(releases[worker_release].work(role, folder / role)) for role in ROLES]
        wait_for_workers(client)
        # A full audit, which is today's default, needs workers that support runtime version 8.
        audit = ("--assurance", "sampled") if worker_release == LAST_RELEASE else ()
        require_paid_despite_a_demand(client, releases[submitter].submit(file, "--mode", mode, *audit), logs)


def wait_for_workers(client: Client) -> None:
    while not are_workers_ready(client):
        time.sleep(0.05)


@pytest.mark.story
@pytest.mark.thorough(except_cases=["exact"])
@pytest.mark.parametrize("mode", ["exact", "tolerant"])
def test_the_last_releases_workers_train_for_todays_submitter(tmp_path: Path, mode: str) -> None:
    train(tmp_path, THIS_BUILD, LAST_RELEASE, mode)


@pytest.mark.story
@pytest.mark.thorough
@pytest.mark.parametrize("worker_release", [LAST_RELEASE, THIS_BUILD])
def test_the_last_releases_submitter_has_its_task_trained(tmp_path: Path, worker_release: str) -> None:
    train(tmp_path, LAST_RELEASE, worker_release, "exact")


@pytest.mark.story
@pytest.mark.thorough
@pytest.mark.parametrize(("solver", "verifier"), [(LAST_RELEASE, THIS_BUILD), (THIS_BUILD, LAST_RELEASE)])
def test_workers_of_both_releases_play_a_dispute_to_its_end(tmp_path: Path, solver: str, verifier: str) -> None:
    file = tmp_path / "task.py"
    file.write_text(TASK)
    with running_node(tmp_path / "chain") as (_, client):
        releases = {name: unpack(name, tmp_path, client.url) for name in (solver, verifier)}
        with (
            releases[solver].work("solver", tmp_path / "solver", "--strategy", "corrupt"),
            releases[verifier].work("verifier", tmp_path / "verifier"),
        ):
            wait_for_workers(client)
            name = releases[THIS_BUILD].submit(file, "--checkpoint-interval", "10", "--audits", "2")  # both segments
            while not (task := client.read(tasks.TASKS, name)).slashes:
                time.sleep(0.5)
        assert client.read(disputes.VERDICTS, 0).reason == "wrong_result"
        assert task.slashes == (tasks.Payment(account("//Solver"), "solver", task.estimate.solver_lock),)

"""Workers of each release train for submitters of each release on a chain under the draft runtime, and are paid for
it, also when a stranger demands a state. They play its disputes, too."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from solvent.client import Client
from solvent.extrinsics.salt import TIP_RANGE
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import balances, disputes, proofs, system, tasks, workers
from solvent.runtime.releases.versions import newest_version
from tests.support.chain import account
from tests.support.leases import grant_short_leases
from tests.support.node import running_node
from tests.support.sealed import ALL_COMMITS, COMMITS, ROOT, release_environment, unpack_release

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
        package = "solvent." if (self.folder / "solvent" / "cli").exists() else ""
        return [sys.executable, "-m", f"{package}cli.main", *arguments]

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


def train(folder: Path, submitters: Sequence[str], worker_release: str, mode: str) -> None:
    """Have the workers of one release train a task of each of these releases, on a node of this build."""
    file = folder / "task.py"
    file.write_text(TASK)
    with running_node(folder / "chain") as (node, client), ExitStack() as running:
        url = f"http://127.0.0.1:{node.rpc_port}"
        releases = {name: unpack(name, folder, url) for name in {worker_release, *submitters}}
        logs = [running.enter_context(releases[worker_release].work(role, folder / role)) for role in ROLES]
        wait_for_workers(client, worker_release)
        for name in submitters:
            require_paid_despite_a_demand(client, releases[name].submit(file, "--mode", mode), logs)


def wait_for_workers(client: Client, release: str) -> None:
    """Wait until solver and verifier have registered and, if their release does that, declared a runtime version."""
    stored = workers.WORKERS if release == "0.1.0" else workers.KNOWLEDGE
    for role in (workers.SOLVER, workers.VERIFIER):
        while client.read(stored, (account(f"//{role.title()}"), role)) is None:
            time.sleep(0.05)


@pytest.mark.story
@pytest.mark.thorough(except_cases=["0.5.0-exact"])
@pytest.mark.timeout(600)
@pytest.mark.parametrize("mode", ["exact", "tolerant"])
@pytest.mark.parametrize("release_name", COMMITS)
def test_released_workers_train_and_audit_under_the_current_runtime(
    tmp_path: Path, release_name: str, mode: str
) -> None:
    train(tmp_path, [release_name], release_name, mode)


@pytest.mark.story
@pytest.mark.thorough
@pytest.mark.timeout(600)
def test_a_network_whose_only_solver_cannot_be_slashed_trains_for_todays_submitter(tmp_path: Path) -> None:
    train(tmp_path, [THIS_BUILD], "0.2.0", "exact")


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("release_name", [*COMMITS, THIS_BUILD])
def test_workers_train_for_the_submitters_of_all_other_releases(tmp_path: Path, release_name: str) -> None:
    train(tmp_path, [name for name in (*COMMITS, THIS_BUILD) if name != release_name], release_name, "exact")


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("release_name", COMMITS)
def test_released_workers_play_a_dispute_to_its_end_under_the_current_runtime(
    tmp_path: Path, release_name: str
) -> None:
    file = tmp_path / "task.py"
    file.write_text(TASK)
    with running_node(tmp_path / "chain") as (node, client):
        release = unpack(release_name, tmp_path, f"http://127.0.0.1:{node.rpc_port}")
        with (
            release.work("solver", tmp_path / "solver", "--strategy", "corrupt"),
            release.work("verifier", tmp_path / "verifier"),
        ):
            wait_for_workers(client, release_name)
            name = release.submit(file, "--checkpoint-interval", "10", "--audits", "2")  # both segments
            while not (task := client.read(tasks.TASKS, name)).slashes:
                time.sleep(0.5)
        assert client.read(disputes.VERDICTS, 0).reason == "wrong_result"
        assert task.slashes == (tasks.Payment(account("//Solver"), "solver", task.estimate.solver_lock),)


@pytest.mark.story
@pytest.mark.thorough
@pytest.mark.timeout(300)
@pytest.mark.parametrize("role", workers.ROLES)
@pytest.mark.parametrize("release_name", [name for name in ALL_COMMITS if name not in ("0.1.0", "0.2.0")])
def test_a_released_worker_resumes_its_lapsed_ask_each_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, release_name: str, role: str
) -> None:
    key = (account(f"//{role.title()}"), role)
    grant_short_leases(monkeypatch, blocks=20)
    with running_node(tmp_path / "chain", seal_seconds=3600.0) as (_, client):
        client.submit_and_wait(derive_seed("//Eve"), "system", system.Remark(b""))
        with unpack(release_name, tmp_path, client.url).work(role, tmp_path / role) as log:
            while not (client.read(workers.LEASES, key) and client.read(workers.TERMS, key)):
                time.sleep(0.05)
            free = client.read(balances.ACCOUNTS, key[0]).free
            for lapses in (1, 2):
                expires = client.read(workers.LEASES, key).expires
                while client.read(system.CLOCK) < expires:
                    client.submit_and_wait(derive_seed("//Eve"), "system", system.Remark(b""))
                while log.read_text().count("ask resumed") < lapses:
                    time.sleep(0.05)
                assert client.read(workers.WORKERS, key).capacity
            assert free - client.read(balances.ACCOUNTS, key[0]).free < 2 * TIP_RANGE, "it pays only its random tips"

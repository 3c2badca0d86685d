"""Workers of each release do their work on a chain under the draft runtime, and are paid for it, also when a
stranger demands a state."""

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

from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import disputes, proofs, system, tasks
from solvent.runtime.releases.versions import newest_version
from tests.support.node import running_node
from tests.support.sealed import COMMITS, unpack_release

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


class Released:
    """The command line of the release, about one node."""

    def __init__(self, folder: Path, url: str) -> None:
        self.folder, self.url = folder, ("--url", url)
        self.environment = {**os.environ, "PYTHONPATH": str(folder)}

    def command(self, *arguments: str) -> list[str]:
        package = "solvent." if (self.folder / "solvent" / "cli").exists() else ""
        return [sys.executable, "-m", f"{package}cli.main", *arguments]

    def submit(self, file: Path, mode: str) -> bytes:
        """Have a task trained; returns its id."""
        command = self.command("task", "submit", str(file), *self.url, "--suri", "//Submitter", "--yes", "--mode", mode)
        done = subprocess.run(
            command, cwd=self.folder, env=self.environment, capture_output=True, text=True, check=False
        )
        found = re.search(r"Submitted task 0x([0-9a-f]{64})", done.stdout)
        assert found, done.stdout + done.stderr
        return bytes.fromhex(found[1])

    @contextmanager
    def work(self, role: str) -> Iterator[Path]:
        """A worker that runs until the end; returns its log."""
        folder = self.folder.parent / role
        folder.mkdir()
        with (folder / "log").open("wb") as log:
            command = self.command("worker", role, *self.url, "--suri", f"//{role.title()}", "--work-dir", str(folder))
            worker = subprocess.Popen(command, cwd=self.folder, env=self.environment, stdout=log, stderr=log)
            try:
                yield folder / "log"
            finally:
                worker.terminate()
                worker.wait()


@pytest.mark.story
@pytest.mark.timeout(600)
@pytest.mark.parametrize("mode", ["exact", "tolerant"])
@pytest.mark.parametrize("release_name", COMMITS)
def test_released_workers_train_and_audit_under_todays_rules(tmp_path: Path, release_name: str, mode: str) -> None:
    folder, file = unpack_release(release_name, tmp_path / "release"), tmp_path / "task.py"
    file.write_text(TASK)
    with running_node(tmp_path / "chain") as (node, client), ExitStack() as workers:
        release = Released(folder, f"http://127.0.0.1:{node.rpc_port}")
        logs = [workers.enter_context(release.work(role)) for role in ROLES]
        name = release.submit(file, mode)
        while client.read(proofs.PROOFS, name) is None:
            time.sleep(0.05)
        assert client.submit_and_wait(derive_seed("//Eve"), "disputes", disputes.DemandState(name, 1, b"")).ok
        while (task := client.read(tasks.TASKS, name)).status not in tasks.OVER:
            time.sleep(0.5)
        assert client.read(system.RUNTIME_VERSION) == newest_version()
        said = "\n".join(log.read_text() for log in logs)
        assert task.status == "settled", said
        assert not task.slashes, said
        assert {"solver", "verifier"} <= {payment.role for payment in task.payments}
        assert task.attempt == 1, said

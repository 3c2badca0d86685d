"""With real processes, an outsider's copies are declined, and release 0.6.0's private tasks survive the update."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from solvent.client import Client
from solvent.ml.submitter.tasks.results import kept_folder
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import groups, system, tasks, workers
from tests.support.chain import account, secret_key_of
from tests.support.copied_tasks import copy_task
from tests.support.node import running_node
from tests.support.sealed import ROOT, release_environment, unpack_release

pytestmark = [pytest.mark.story, pytest.mark.thorough]

WORKERS = {workers.SOLVER: "//Solver", workers.VERIFIER: "//Verifier"}
SCRIPT = f"""
import sys

import torch
from torch import nn, optim

import solvent
from solvent.ml.submitter import Request

torch.manual_seed(0)
x = torch.randn(64, 8)
data = {{"x": x, "y": x[:, :4].argmax(1)}}
model = nn.Linear(8, 4)
loss = nn.CrossEntropyLoss()
optimizer = optim.SGD(model.parameters(), lr=0.1)
request = Request(readers={tuple(to_ss58(account(suri)) for suri in WORKERS.values())})
for _ in range(3):
    solvent.train(model, loss, optimizer, data, steps=10, batch_size=16, budget=10, request=request, advance=True)
    print("weights", model.weight.tolist(), flush=True)
    sys.stdin.readline()
"""
"""Three trainings, each from the weights of the one before. Its input says when the next one begins."""


@dataclass(frozen=True)
class Network:
    """A node, and the folders that the processes of any release share."""

    client: Client
    url: str
    folder: Path

    @contextmanager
    def start(self, sources: Path, name: str, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
        """Run Python with a release's sources, and log to a file of that name."""
        environment = dict(os.environ) if sources == ROOT else release_environment(sources)
        environment |= {"SOLVENT_URL": self.url, "XDG_DATA_HOME": str(self.folder / "home")}
        command = [sys.executable, *arguments]
        with (
            (self.folder / f"{name}.log").open("wb") as log,
            subprocess.Popen(
                command, cwd=sources, env=environment, stdin=subprocess.PIPE, stdout=log, stderr=log
            ) as process,
        ):
            try:
                yield process
            finally:
                process.terminate()

    @contextmanager
    def working(self, sources: Path) -> Iterator[None]:
        """Run a solver and a verifier of a release."""
        with ExitStack() as running:
            for role, suri in WORKERS.items():
                options = ("--url", self.url, "--from", suri, "--speed", "0", "--work-dir", str(self.folder / role))
                running.enter_context(self.start(sources, role, "-m", "solvent.cli.main", "worker", role, *options))
            keys = [(account(suri), role) for role, suri in WORKERS.items()]
            self.wait(lambda: all(self.client.read(workers.KNOWLEDGE, key) for key in keys))
            yield

    def wait(self, condition: Callable[[], object], script: subprocess.Popen[bytes] | None = None) -> None:
        while not condition():
            assert script is None or script.poll() is None, self.log("script")
            time.sleep(0.1)

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text()

    def list_weights(self) -> list[str]:
        return [line for line in self.log("script").splitlines() if line.startswith("weights")]

    def copy_next(self, copies: dict[bytes, tuple[bytes, tasks.SubmitFor]], script: subprocess.Popen[bytes]) -> None:
        """Wait for the script's next task, and note an outsider's copy while the state has its start's roots."""
        self.wait(lambda: self.count_keys().keys() - copies.keys(), script)
        (task_id,) = self.count_keys().keys() - copies.keys()
        copies[task_id] = copy_task(self.client, task_id)

    def count_keys(self) -> dict[bytes, int]:
        return {task_id: len(readers.publics) for task_id, readers in self.client.items(groups.READERS)}


def has_declined(log: str, task_id: bytes) -> bool:
    return any("declined" in line and f"0x{task_id.hex()} are not tagged" in line for line in log.splitlines())


def test_the_updated_owner_fetches_rescues_and_continues_its_tasks_and_no_copy_of_them_is_trained(
    tmp_path: Path,
) -> None:
    released = unpack_release("0.6.0", tmp_path / "0.6.0")
    file = tmp_path / "train.py"
    file.write_text(SCRIPT)
    with running_node(tmp_path / "chain") as (node, client):
        network = Network(client, f"http://127.0.0.1:{node.rpc_port}", tmp_path)
        copies: dict[bytes, tuple[bytes, tasks.SubmitFor]] = {}

        # The release finishes one task, and leaves the second open.
        with network.start(released, "script", str(file)) as script:
            with network.working(released):
                network.copy_next(copies, script)
                network.wait(network.list_weights, script)
            script.stdin.close()
            network.copy_next(copies, script)
        (first_weights,) = network.list_weights()
        shutil.rmtree(tmp_path / "home" / "solvent" / kept_folder().name)  # so the result must be decrypted again

        with network.start(ROOT, "script", str(file)) as script:
            script.stdin.close()
            network.wait(lambda: 2 in network.count_keys().values(), script)
            with network.working(ROOT):
                network.copy_next(copies, script)
                assert script.wait() == 0, network.log("script")
                owned = network.count_keys()
                calls = dict(copies.values())
                for call in calls.values():
                    assert client.submit_and_wait(secret_key_of("//Eve"), "tasks", call).error is None
                # A worker declines after half of its time to accept. Each call makes a block.
                for _ in range(client.read(system.PARAMETERS).market.acceptance_blocks // 2):
                    client.submit_and_wait(secret_key_of("//Eve"), "system", system.Remark(b""))
                network.wait(lambda: all(has_declined(network.log("solver"), copy) for copy in calls))

        assert network.list_weights()[0] == first_weights
        assert len(set(network.list_weights())) == 3
        assert sorted(owned.values()) == [1, 1, 2], "nothing is paid twice, and only the open task is rotated"
        for task_id in owned:
            assert {"solver", "verifier"} <= {payment.role for payment in client.read(tasks.TASKS, task_id).payments}
        for copy in calls:
            task = client.read(tasks.TASKS, copy)
            assert task.status in ("pooled", "assigned"), "on runtime 8, a solver that has declined is asked again"
            assert task.slashes == ()
            assert client.read(tasks.PROGRESS, copy) is None

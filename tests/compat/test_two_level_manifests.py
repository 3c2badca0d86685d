"""With real processes, workers of release 0.7.0 and today's take turns on tasks with frozen weights."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from solvent.cli.processes import ANY_RPC_PORT, NODE, ChildProcesses
from solvent.client import BlobFailed, Client
from solvent.formats.state_files import PARTIAL_PREFIX, Manifest
from solvent.ml.training.proof import read_manifest
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.workers import SOLVER, VERIFIER
from tests.compat.builds import CURRENT, Build, are_workers_ready, wait_for, worker_arguments
from tests.scenarios.frozen_task import SOURCE
from tests.support.sealed import unpack_release

pytestmark = [pytest.mark.story, pytest.mark.thorough, pytest.mark.usefixtures("sealed_only")]


def start_node(processes: ChildProcesses, folder: Path) -> str:
    return CURRENT.start(processes, NODE, "dev", "--base-path", folder / "chain", *ANY_RPC_PORT).wait_for_url()


def find_manifest(client: Client, task_id: bytes) -> Manifest | None:
    proof = client.read(proofs.PROOFS, task_id)
    with suppress(BlobFailed):
        return proof and read_manifest(client, proof.manifest)
    return None


def test_an_updated_solver_republishes_what_the_release_registered_and_the_release_reads_todays_proofs(
    tmp_path: Path,
) -> None:
    release = Build(unpack_release("0.7.0", tmp_path / "release"))
    file = tmp_path / "task.py"
    file.write_text(SOURCE)

    with ChildProcesses(tmp_path / "before") as processes:
        url = start_node(processes, tmp_path)
        release.start(processes, SOLVER, *worker_arguments(SOLVER, url, tmp_path), "--speed", 0)
        CURRENT.start(processes, VERIFIER, *worker_arguments(VERIFIER, url, tmp_path), "--speed", 0)
        with Client(url) as client:
            wait_for(processes, lambda: are_workers_ready(client))
            first = release.submit(file, url, "--seed", 1, "--challenge-blocks", 1000)
            registered = wait_for(processes, lambda: find_manifest(client, first))
            wait_for(processes, lambda: "verdict" in processes.children[VERIFIER].tail())
            assert client.read(tasks.TASKS, first).status in tasks.storage.LIVE
    assert registered.url.startswith(PARTIAL_PREFIX)
    shutil.rmtree(tmp_path / "chain" / "blobs")

    with ChildProcesses(tmp_path / "after") as processes:
        url = start_node(processes, tmp_path)
        CURRENT.start(processes, SOLVER, *worker_arguments(SOLVER, url, tmp_path), "--speed", 0)
        release.start(processes, VERIFIER, *worker_arguments(VERIFIER, url, tmp_path), "--speed", 0)
        with Client(url) as client:
            assert wait_for(processes, lambda: find_manifest(client, first)) == registered
            wait_for(
                processes, lambda: all("ask set" in processes.children[role].tail() for role in (SOLVER, VERIFIER))
            )
            second = release.submit(file, url, "--seed", 2)
            wait_for(processes, lambda: client.read(tasks.TASKS, second).status in tasks.OVER)
            task = client.read(tasks.TASKS, second)
            assert (task.status, task.slashes) == ("settled", ())
            assert {SOLVER, VERIFIER} <= {payment.role for payment in task.payments}
            assert not find_manifest(client, second).url.startswith(PARTIAL_PREFIX)
        release.solvent("task", "result", "0x" + second.hex(), "--url", url, "--out", tmp_path / "model.safetensors")

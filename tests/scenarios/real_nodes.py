"""Nodes as processes: starting one, submitting a task, and waiting for its status."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from solvent.cli.processes import Child, ChildProcesses
from solvent.client import Client
from solvent.ml.submitter.tasks.keepers import needs_placement
from solvent.runtime.codec import encode
from solvent.runtime.crypto import derive_seed
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Task, compute_task_id
from tests.scenarios.tiny import program_bytes, tiny_task

SHORT_BEACON = {"consensus": {"beacon_outputs": 3}}
"""Every draw waits for so many blocks; a network that somebody attacks needs sixteen."""
SETTLING_SECONDS = 400.0
SUBMITTER = derive_seed("//Submitter")


def wait(happened: Callable[[], bool], seconds: float = 60.0, log: Callable[[], str] = str) -> None:
    """Poll other processes until something is true."""
    deadline = time.monotonic() + seconds
    while not happened():
        assert time.monotonic() < deadline, log()
        time.sleep(0.05)


def answers(client: Client) -> bool:
    try:
        client.head()
    except SolventError:
        return False
    return True


def start_node(processes: ChildProcesses, folder: Path, port: int, *options: str) -> Child:
    places = ("--base-path", str(folder / "chain"), "--rpc-port", str(port))
    return processes.start("node", "dev", *places, "--no-prometheus", "--quiet", *options)


def connect_to_new_node(processes: ChildProcesses, folder: Path, *options: str, patience: float = 0.5) -> Client:
    """Start a development node on a port of its choice, and return a client once it serves RPC."""
    return Client(start_node(processes, folder, 0, *options).wait_for_url(), patience=patience)


def submit(client: Client, salt: int) -> bytes:
    """A tiny task, all of whose segments are audited."""
    tiny = tiny_task(salt)
    for blob in (tiny.data_blob, tiny.scalars_blob):
        client.put_blob(blob, SUBMITTER)
    submission = tasks.Submit(encode(tiny.spec), program_bytes(tiny.program), program_bytes(tiny.init_program), ())
    outcome = client.submit_and_wait(SUBMITTER, "tasks", submission)
    assert outcome.ok, outcome.error
    task_id = compute_task_id(tiny.spec)
    if needs_placement(client, task_id):
        assert client.submit_and_wait(SUBMITTER, "tasks", tasks.PlaceData(task_id, len(tiny.data_blob))).ok
    return task_id


def final_task(client: Client, name: bytes) -> Task | None:
    task: Task | None = client.read(tasks.TASKS, name, client.finalized_hash())
    return task


def has_status(client: Client, name: bytes, *statuses: str) -> bool:
    task = final_task(client, name)
    return task is not None and task.status in statuses

"""Real processes: a node and workers that are killed and restarted."""

from __future__ import annotations

import json
import random
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.cli.ports import reserve_port
from solvent.cli.processes import Child, ChildProcesses, solvent_command
from solvent.client import Client
from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Task, compute_task_id
from tests.scenarios.real_nodes import answers, connect_to_new_node, start_node, wait
from tests.scenarios.tiny import program_bytes, tiny_task
from tests.support.audit import require_sound_chain

STEPS, INTERVAL = 30_000, 2_000


@pytest.fixture
def processes(tmp_path: Path) -> Iterator[ChildProcesses]:
    with ChildProcesses(tmp_path / "logs") as children:
        yield children
    require_sound_chain(tmp_path / "chain")


def submit_long_task(client: Client, salt: int = 0) -> bytes:
    """A tiny model trained for several seconds."""
    tiny = tiny_task(salt)
    scalars = tiny.scalars_blob[:4] * STEPS
    root = tensor_root(scalars)
    longer = {"steps": STEPS, "scalar_rows": STEPS, "checkpoint_interval": INTERVAL, "audits": 2}
    spec = replace(tiny.spec, scalars_root=root, scalars_blob=root, **longer)
    seed = derive_seed("//Submitter")
    for blob in (tiny.data_blob, scalars):
        client.put_blob(blob, seed)
    submission = tasks.Submit(encode(spec), program_bytes(tiny.program), program_bytes(tiny.init_program), ())
    outcome = client.submit_and_wait(seed, "tasks", submission)
    assert outcome.ok, outcome.error
    return compute_task_id(spec)


@pytest.mark.story
def test_a_solver_killed_in_training_and_a_restarted_node_cost_no_task(
    processes: ChildProcesses, tmp_path: Path
) -> None:
    port = reserve_port()
    start_node(processes, tmp_path, port)
    client = Client(f"http://127.0.0.1:{port}", patience=0.5)
    with client:
        run_crash_scenario(client, processes, tmp_path, port)


def run_crash_scenario(client: Client, processes: ChildProcesses, tmp_path: Path, port: int) -> None:
    wait(lambda: answers(client))
    common = ("--url", client.url, "--work-dir", str(tmp_path / "workers"), "--log-format", "json")
    processes.start("verifier", "worker", "verifier", "--from", "//Verifier", *common)
    solver = processes.start("solver", "worker", "solver", "--from", "//Solver", *common)
    name = submit_long_task(client)
    wait(lambda: "checkpoint" in solver.tail(100), log=solver.tail)

    solver.signal(signal.SIGKILL)
    solver.process.wait()
    processes.stop("node")
    start_node(processes, tmp_path, port)
    again = processes.start("solver", "worker", "solver", "--from", "//Solver", *common)

    def settled() -> bool:
        if not answers(client):
            return False
        task: Task | None = client.read(tasks.TASKS, name)
        return task is not None and task.status == "settled"

    wait(settled, 240.0, lambda: again.tail() + processes.children["verifier"].tail())
    events = [json.loads(line) for line in again.tail(1000).splitlines() if line.startswith("{")]
    assert next(event["step"] for event in events if event["event"] == "resumed") >= INTERVAL
    task: Task = client.read(tasks.TASKS, name)
    assert (task.attempt, task.slashes) == (1, ())


@pytest.mark.slow
def test_workers_killed_at_random_moments_cost_no_task(processes: ChildProcesses, tmp_path: Path) -> None:
    """Twelve times one of two workers is killed, wherever it is: fetching, training two tasks, uploading, replaying."""
    with connect_to_new_node(processes, tmp_path, patience=5.0) as client:
        common = ("--url", client.url, "--work-dir", str(tmp_path / "workers"), "--log-format", "json", "--jobs", "2")

        def start(role: str) -> Child:
            return processes.start(role, "worker", role, "--from", f"//{role.title()}", *common)

        running = {role: start(role) for role in ("solver", "verifier")}
        names = [submit_long_task(client, salt) for salt in (1, 2)]
        chance = random.Random(7)
        for number in range(12):
            role = ("solver", "solver", "verifier")[number % 3]
            time.sleep(chance.uniform(0.1, 5.0))  # not a wait for anything: the moment of the kill
            running[role].signal(signal.SIGKILL)
            running[role].process.wait()
            running[role] = start(role)

        def settled() -> bool:
            return all(client.read(tasks.TASKS, name).status == "settled" for name in names)

        wait(settled, 240.0, lambda: running["solver"].tail() + running["verifier"].tail())
        for name in names:
            task: Task = client.read(tasks.TASKS, name)
            assert (task.attempt, task.slashes) == (1, ())
        assert not list(tmp_path.glob("workers/**/.*")), "a half-written file was left behind"


def test_children_die_with_a_parent_that_is_killed(tmp_path: Path) -> None:
    script = (
        "import sys, time\nfrom pathlib import Path\nfrom solvent.cli.processes import ChildProcesses\n"
        "children = ChildProcesses(Path(sys.argv[1]))\n"
        "child = children.start('node', 'dev', '--tmp', '--rpc-port', '0', '--no-prometheus')\n"
        "print(child.process.pid, flush=True)\ntime.sleep(600)"
    )
    command = [*solvent_command()[:1], "-c", script, str(tmp_path)]
    parent = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    assert parent.stdout is not None
    with parent.stdout:
        child = int(parent.stdout.readline())
    parent.kill()
    parent.wait()

    def gone() -> bool:
        try:
            return Path(f"/proc/{child}/stat").read_text().rsplit(")", 1)[1].split()[0] == "Z"
        except OSError:
            return True

    wait(gone, 10.0)

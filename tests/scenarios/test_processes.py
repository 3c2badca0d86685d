"""Real processes: a node and workers that are killed and restarted, and the demo as a user starts it."""

from __future__ import annotations

import json
import random
import signal
import subprocess
import time
from collections.abc import Iterator
from functools import partial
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
from tests.support.packages import hide_other_packages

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


@pytest.mark.story
def test_the_demo_runs_its_whole_scenario(tmp_path: Path) -> None:
    """With only the packages that `./run demo` installs."""
    command = solvent_command("demo", "--json", "--output", str(tmp_path))
    environment = hide_other_packages("solvent[ml]", tmp_path / "site")
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=280, check=False)
    assert done.returncode == 0, done.stderr[-4000:]
    document = json.loads(done.stdout)
    assert [task["status"] for task in document["tasks"]] == ["settled", "settled"]
    assert all(task["accuracy"] > 0.5 and Path(task["model"]).is_file() for task in document["tasks"])
    dispute = document["dispute"]
    assert (dispute["winner"], dispute["loser"], dispute["reason"]) == ("Verifier", "Eve", "wrong_result")
    assert dispute["leaf"]["op"] == "FMA_F32"
    assert dispute["leaf"]["claimed"] != dispute["leaf"]["computed"]
    assert [level["level"] for level in dispute["level_sizes"]] == ["segment", "step", "tensor", "trace"]
    assert document["chain"]["height"] == document["chain"]["finalized"] > 0
    assert (document["certificate"]["ok"], document["certificate"]["task"]) == (True, document["tasks"][1]["id"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("story", "reason", "slashed"),
    [
        ("jackpot", None, set()),
        ("lying-verifier", "operand_confirmed", {"Dave"}),
        ("withheld", None, {"Eve"}),
        ("collusion", "wrong_result", {"Eve", "Dave"}),
        ("tolerance", None, {"Eve"}),
    ],
)
def test_every_other_scenario_ends_as_it_promises(
    tmp_path: Path, story: str, reason: str | None, slashed: set[str]
) -> None:
    options = ("--steps", "40", "--output", str(tmp_path), "--keep", str(tmp_path))
    command = solvent_command("demo", "--scenario", story, "--json", *options)
    done = subprocess.run(command, capture_output=True, text=True, timeout=280, check=False)
    assert done.returncode == 0, done.stderr[-4000:]
    (run,) = tmp_path.glob("run-*")
    require_sound_chain(run / "chain")
    document = json.loads(done.stdout)
    (task,) = document["tasks"]
    assert (document["story"], task["status"]) == (story, "settled")
    assert {slash["name"] for slash in task["slashes"]} == slashed
    assert (document["dispute"] or {"reason": None})["reason"] == reason
    assert {"tasks.Settled", "proofs.ProofRegistered"} <= {
        f"{one['pallet']}.{one['name']}" for one in document["events"]
    }


@pytest.mark.story
@pytest.mark.thorough
def test_an_interrupted_demo_leaves_no_process(tmp_path: Path) -> None:
    command = solvent_command("demo", "--keep", str(tmp_path), "--output", str(tmp_path))
    # A shell's background job, as these tests may be, ignores Ctrl-C, and so would everything that it starts.
    heed = partial(signal.signal, signal.SIGINT, signal.SIG_DFL)
    demo = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, preexec_fn=heed)
    marker = str(tmp_path)

    def processes() -> list[str]:
        found = []
        for path in Path("/proc").glob("[0-9]*/cmdline"):
            try:
                words = path.read_bytes().decode(errors="replace")
            except OSError:
                continue
            if marker in words and path.parent.name != str(demo.pid):
                found.append(words)
        return found

    wait(lambda: any("solver" in words for words in processes()))
    demo.send_signal(signal.SIGINT)
    assert demo.wait(30) == 130
    wait(lambda: not processes(), 5.0)

"""`solvent task verify`, and a withheld model, against a node and dishonest workers as processes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.cli.processes import Child, ChildProcesses
from solvent.client import Client
from solvent.ml.submitter.tasks.placed_models import read_kept
from solvent.ml.submitter.tasks.results import kept_folder
from solvent.node.config import development_genesis
from solvent.runtime.codec import encode
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import system, tasks
from tests.scenarios.real_nodes import answers, connect_to_new_node, wait
from tests.scenarios.tiny import program_bytes, tiny_task

pytestmark = pytest.mark.story

CLOCK_BLOCKS = 150
"""Each side's time in a dispute. The verifier never moves, and the proof is void only once its clock has run out."""


class Stage:
    """A node with a verifier that replays nothing, and a task that waits for a solver. Mutable."""

    def __init__(self, processes: ChildProcesses, client: Client, folder: Path) -> None:
        self.processes, self.client, self.folder = processes, client, folder
        tiny, seed = tiny_task(), derive_seed("//Submitter")
        self.task = tasks.compute_task_id(tiny.spec)
        for blob in (tiny.data_blob, tiny.scalars_blob):
            client.put_blob(blob, seed)
        plain = tasks.Submit(encode(tiny.spec), program_bytes(tiny.program), program_bytes(tiny.init_program), ())
        counted = tasks.SubmitCounted(plain, tasks.count_distinct(plain, client.read(system.PARAMETERS).market))
        call = tasks.SubmitWithOptions(counted, tasks.Options(challenge_blocks=50))
        assert client.submit_and_wait(seed, "tasks", call).ok
        self.work("verifier", "rubber-stamp")

    def work(self, role: str, strategy: str) -> None:
        options = ("--strategy", strategy, "--url", self.client.url, "--work-dir", str(self.folder / "workers"))
        self.processes.start(role, "worker", role, "--from", f"//{role.title()}", *options)

    def command(self, name: str, *options: str) -> Child:
        return self.processes.start(name, "task", name, f"0x{self.task.hex()}", "--url", self.client.url, *options)

    @property
    def record(self) -> tasks.Task:
        found: tasks.Task = self.client.read(tasks.TASKS, self.task)
        return found


@pytest.fixture
def stage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Stage]:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    genesis = tmp_path / "genesis.json"
    genesis.write_text(json.dumps(development_genesis() | {"parameters": {"disputes": {"clock_blocks": CLOCK_BLOCKS}}}))
    with (
        ChildProcesses(tmp_path / "logs") as processes,
        connect_to_new_node(processes, tmp_path, "--chain", str(genesis), "--block-time", "0.2") as client,
    ):
        wait(lambda: answers(client) and client.read(system.RUNTIME_VERSION) >= tasks.OPTIONS_SINCE)
        yield Stage(processes, client, tmp_path)


def test_verify_gets_a_solver_slashed_that_skipped_a_segment(stage: Stage) -> None:
    verify = stage.command("verify", "--json")
    wait(lambda: "no proof yet" in verify.tail(), log=verify.tail)
    stage.work("solver", "skip")
    wait(lambda: not verify.running, 180, verify.tail)
    printed, stake = verify.tail(1_000), stage.record.estimate.solver_lock
    document = json.loads(printed[printed.index("{") :])
    assert (document["outcome"], document["slashed"], document["reward"]) == ("refuted", str(stake), str(stake // 2))
    assert f"Opened the dispute about segment {document['false_segment']}." in printed


@pytest.mark.thorough
def test_watch_gets_a_model_that_its_solver_does_not_serve_and_releases_it(stage: Stage) -> None:
    watch = stage.command("watch", "--from", "//Submitter")
    wait(lambda: "waiting for a solver" in watch.tail(), log=watch.tail)
    stage.work("solver", "withhold")
    wait(lambda: any((kept_folder() / stage.task.hex()).glob("*")), 120, watch.tail)
    wait(lambda: read_kept(stage.client, stage.task) is None, log=watch.tail)
    assert "Demanded the model" not in watch.tail(1_000)

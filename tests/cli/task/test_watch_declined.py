"""``solvent task watch`` and a run report that a solver has declined, on a real node."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

import solvent
from solvent.cli.task.main import command
from solvent.ml.submitter.events import TaskProgress
from solvent.ml.submitter.retry import Waiting, wait_until
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.parameters import TOKEN
from tests.support.chain import secret_key_of
from tests.support.node import running_node
from tests.support.task_sources import BUDGET_TASK


@pytest.mark.thorough
@pytest.mark.extended
def test_watching_a_declined_task_says_what_to_check(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    (tmp_path / "line.py").write_text(BUDGET_TASK)
    with running_node(tmp_path / "node") as (_, client):
        for name, role in (("//Alice", workers.SOLVER), ("//Bob", workers.VERIFIER)):
            for call in (workers.Register(role, 1_000 * TOKEN, 1, 4), workers.Declare(role, system.RULES_VERSION)):
                assert client.submit_and_wait(secret_key_of(name), "workers", call).ok
        run = solvent.submit(tmp_path / "line.py", budget=5, node=client)
        task_id = run.journal.entries[0].task
        wait_until(client, lambda: client.read(tasks.TASKS, task_id).status == "assigned")
        assert client.submit_and_wait(secret_key_of("//Alice"), "tasks", tasks.Decline(task_id)).ok

        events = list(run.follow(timeout=0.5))
        watch = ["watch", f"0x{task_id.hex()}", "--timeout", "0.5", "--url", client.url]
        shown = CliRunner().invoke(command, watch)
        document = json.loads(CliRunner().invoke(command, [*watch, "--json"]).stdout)

    stage = "waiting for another solver (1 solver declined; no other could take it)"
    (notice,) = (event for event in events if isinstance(event, Waiting))
    assert "solvent node check" in str(notice)
    assert {event.snapshot.stage for event in events if isinstance(event, TaskProgress)} == {stage}
    assert stage in shown.stdout
    assert str(notice) in caplog.messages
    assert document["declined"] == {"solvers": 1, "others": 0}

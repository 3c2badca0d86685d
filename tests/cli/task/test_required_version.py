"""What a submitter sees of a task that only newer workers support: before it pays, and while it waits."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent.cli.task.compile import describe_workers
from solvent.cli.task.main import command
from solvent.ml.submitter.tasks.snapshots import Watcher, take_snapshot
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.local import outline
from solvent.runtime.codec import replace as changed
from solvent.runtime.pallets import system, workers
from solvent.runtime.pallets.tasks.programs import CACHE
from solvent.runtime.pallets.tasks.storage import EXPIRED
from solvent.runtime.vm.operators import OPERATORS
from tests.support.chain import account, secret_key_of
from tests.support.node import running_node
from tests.support.task_sources import LOCAL_TASK

NOW = system.RULES_VERSION
BOND = 10**13


def invoke(*arguments: str) -> str:
    """What `solvent task` says."""
    result = CliRunner().invoke(command, arguments)
    return result.output + str(result.exception or "")


@pytest.mark.thorough
@pytest.mark.extended
def test_a_submitter_is_shown_which_workers_can_do_a_task_before_it_pays_and_while_it_waits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    request.addfinalizer(CACHE.clear)
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "model.py").write_text(LOCAL_TASK)
    bundle = capture(tmp_path / "model.py", tmp_path / "out")
    assert describe_workers(outline(bundle).rules, "any") == "every worker"

    def come_with(version: int) -> None:
        CACHE.clear()  # of programs whose operators were there before
        monkeypatch.setitem(OPERATORS, "matmul", replace(OPERATORS["matmul"], since=version))

    with running_node(tmp_path / "node") as (_, client):
        url = ["--url", client.url]
        for role, version in (("solver", NOW), ("verifier", NOW - 1)):
            for call in (workers.Register(role, BOND, 10**6, 4), workers.Declare(role, version)):
                assert client.submit_and_wait(secret_key_of("//Bob"), "workers", call).ok
        come_with(NOW)
        found = outline(bundle)
        assert describe_workers(found.rules, found.newest).startswith(f"workers with runtime version {NOW}")
        priced = json.loads(invoke("estimate", str(bundle.folder), "--json", *url))
        assert (priced["rules"], priced["able_solvers"], priced["able_verifiers"]) == (NOW, 1, 0)
        assert "they ask 1,000,000 nano-SOLV" in priced["obstacle"]
        for limit, obstacle in (("1000000", "^$"), ("1000000000000", "It would wait for a solver: it locks")):
            priced = json.loads(invoke("estimate", str(bundle.folder), "--json", "--price-limit", limit, *url))
            assert re.search(obstacle, priced["obstacle"])
        assert client.submit_and_wait(secret_key_of("//Bob"), "workers", workers.SetLimits("verifier", 2**30, 2**20)).ok
        priced = json.loads(invoke("estimate", str(bundle.folder), "--json", "--price-limit", "1000000", *url))
        assert "wait for a verifier: it needs 3 MiB of memory and 6 MiB of disk, and 0 allow" in priced["obstacle"]
        output = invoke("estimate", str(bundle.folder), "--verbose", *url)
        words = f"runtime version {NOW}. This network has solvers: 1, verifiers: 0."
        assert words in " ".join(output.split())
        output = invoke("submit", str(bundle.folder), "--from", "//Alice", "--yes", *url)
        assert "It would wait" in output
        (task,) = client.call("tasks_list")["items"]
        assert client.call("tasks_get", task["task"])["rules"] == NOW
        roles = client.call("workers_get", "0x" + account("//Bob").hex())["roles"]
        assert [one["rules"] for one in roles] == [NOW, NOW - 1]
        waiting = take_snapshot(client, bytes.fromhex(task["task"][2:]))
        assert waiting.stage == f"waiting for a solver with runtime version {NOW}"
        task_id = bytes.fromhex(task["task"][2:])
        assert Watcher(client).poll([task_id])[task_id].stage == waiting.stage
        assert client.submit_and_wait(secret_key_of("//Bob"), "workers", workers.Declare("verifier", NOW)).ok
        assert Watcher(client).poll([task_id])[task_id].stage == "waiting for a solver"
        ended = replace(waiting, task=changed(waiting.task, status=EXPIRED))
        assert f"no solver with runtime version {NOW}" in ended.failure
        running = client.read(system.RUNTIME_VERSION)
        come_with(running + 1)
        output = invoke("estimate", str(bundle.folder), *url)
        assert re.search(f"matmul needs (runtime )?version {running + 1}.* runs version {running}", output)

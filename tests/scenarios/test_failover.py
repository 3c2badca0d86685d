"""Workers as processes, whose node dies in the middle of a task."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.runtime.pallets import tasks
from tests.scenarios.real_nodes import SETTLING_SECONDS, SHORT_BEACON, has_status, submit
from tests.support.network import running_network


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_workers_fail_over_with_the_proof_that_only_their_node_had_and_nobody_is_fined(tmp_path: Path) -> None:
    with running_network(tmp_path, 1, SHORT_BEACON) as network:
        validator, processes = network.clients[0], network.processes
        network.until(lambda: network.all_final(1), "the first block is final on every node")
        nodes = ("--url", f"{network.full.url},{validator.url}", "--work-dir", str(tmp_path / "workers"))
        roles = [
            processes.start(role, "worker", role, "--from", f"//{role.title()}", *nodes)
            for role in ("solver", "verifier")
        ]
        name = submit(validator, 1)
        network.until(lambda: "proof registered" in roles[0].tail(), "the proof is registered", SETTLING_SECONDS)
        network.kill(network.members[-1])
        network.until(lambda: has_status(validator, name, "settled"), "the task has settled", SETTLING_SECONDS)
        assert validator.read(tasks.TASKS, name).slashes == ()
        for log in (role.tail(1000) for role in roles):
            assert f"Failed over: using the node {validator.url}" in log
            assert "state demanded" not in log

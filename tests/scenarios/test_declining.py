"""A task whose data nobody can have costs no worker anything."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.client import BlobFailed
from solvent.runtime.pallets import tasks, workers
from tests.scenarios.market import Market
from tests.scenarios.tiny import tiny_task


def test_a_solver_that_cannot_get_the_data_declines_the_task(tmp_path: Path) -> None:
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    tiny = tiny_task()
    market.chain.put_blob = lambda data, seed: b""  # type: ignore[method-assign]
    name = market.submit(tiny)

    with pytest.raises(BlobFailed):  # a worker on threads notes this, and tries again
        market.run(lambda: False)
    market.chain.chain.skip(workers.parameters(market.chain.chain.state).acceptance_blocks // 2)
    market.run(lambda: tasks.PASSED.contains(market.chain.chain.state, name))

    task = market.task(name)
    assert (task.status, task.attempt, task.slashes, task.excluded) == (tasks.TaskStatus.POOLED, 0, (), ())
    assert not market.slashes(name)

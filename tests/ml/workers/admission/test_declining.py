"""Which jobs a worker declines for good."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.tasks import TaskTerms
from tests.runtime.pallets.blobs.preset_markets import SOLVER, SUBMITTER, VERIFIER, playing


@pytest.mark.extended
def test_a_solver_that_serves_its_folder_is_asked_only_once_for_a_private_task() -> None:
    with playing("testnet") as market:
        market.workers[SOLVER].states_url = "https://example.org/states"
        task_id = market.submit(SUBMITTER, TaskTerms(readers=(SOLVER, VERIFIER)))
        market.run(lambda: "omit --states-url" in market.log(), 200)
        market.run(lambda: account(SOLVER) in market.task(task_id).excluded, 10)
        assert not market.slashes(task_id)

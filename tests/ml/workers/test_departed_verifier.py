"""A verifier that has left for good holds up no proof while others are online."""

from __future__ import annotations

import pytest

from tests.ml.workers.home_machines import MINUTE, open_market, submit_with_floor

SOLVERS, VERIFIERS = ([f"//{role}{number}" for number in range(3)] for role in ("Solver", "Verifier"))


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("seed", [1, 2])
def test_proofs_that_briefly_occupy_the_remaining_verifiers_settle_in_half_an_hour(seed: int) -> None:
    with open_market(SOLVERS, VERIFIERS) as market:
        market.chain.seed = seed
        for solver, verifier in zip(SOLVERS, VERIFIERS, strict=True):
            market.solver(solver, capacity=4)
            market.verifier(verifier, capacity=4)
        market.play(lambda: False, 5)
        market.set_conduct(VERIFIERS[-1], offline=True)
        for salt in range(100, 106):
            submit_with_floor(market, salt)
        market.play(lambda: False, 21 * MINUTE // 2)  # the departed verifier is about to miss an acceptance

        task_ids = [submit_with_floor(market, salt) for salt in range(12)]
        market.run(lambda: all(market.task(task_id).status == "settled" for task_id in task_ids), 29 * MINUTE)

"""When a solver hands over its states and models."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness.tasks import TaskTerms
from solvent.runtime.pallets import disputes, proofs, system, tasks
from solvent.runtime.parameters import day_blocks
from tests.runtime.pallets.blobs.preset_markets import SOLVER, STRANGER, SUBMITTER, playing

pytestmark = pytest.mark.extended
FULL = TaskTerms(segments=4, full_audit=True, audits=1)


@pytest.fixture(autouse=True)
def short_patience(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.bench.market.harness.pallets.PalletMarket.patience", 3_000)


@pytest.mark.parametrize("runtime", [7, system.RULES_VERSION])
def test_a_solver_that_stops_after_its_proof_keeps_its_stake_in_a_full_audit(runtime: int) -> None:
    with playing("testnet", runtime) as market:
        market.whistleblower(STRANGER, price=0)
        market.workers[SOLVER].uploader.at_once = 0
        task_id = market.submit(SUBMITTER, FULL)
        market.run(lambda: proofs.PROOFS.contains(market.state, task_id))
        market.run(lambda: not tasks.awaits_model(market.state, task_id))
        market.leave(SOLVER)  # its node stays
        market.run(lambda: market.task(task_id).status == "settled" or bool(market.slashes(task_id)))
        assert not market.slashes(task_id)


def test_a_placement_that_is_stuck_holds_back_no_other_model() -> None:
    with playing("testnet") as market:

        def is_answered(task_id: bytes) -> bool:
            demands = disputes.DEMANDS.items(market.state)
            return any(key.task == task_id and demand.answered for key, demand in demands)

        stuck = market.submit(SUBMITTER, FULL)
        market.run(lambda: proofs.PROOFS.contains(market.state, stuck))
        market.set_offline(SOLVER)  # it calls, but nobody can fetch from its node
        market.run(lambda: is_answered(stuck))
        other = market.submit(SUBMITTER, FULL._replace(salt=1, dataset=8))
        market.run(lambda: proofs.PROOFS.contains(market.state, other))
        assert not is_answered(other), "the first one has its time"
        market.run(lambda: is_answered(other), day_blocks(system.parameters(market.state)) // 10)

"""A worker whose owner has it leave: it finishes what it is on, takes no more, and ends; then its bond comes back."""

from __future__ import annotations

from pathlib import Path
from typing import cast

import pytest

from solvent.cli.worker.leave import leave
from solvent.client import Client
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.service.session import HasLeft, run
from solvent.ml.workers.solver import Solver
from solvent.runtime.pallets import workers
from tests.scenarios.market import BOND, Market
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account, secret_key_of

SOLVER = "//Solver1"


def run_leave(market: Market) -> list[str]:
    """What `solvent worker leave` does and tells."""
    return list(leave(cast(Client, market.chain), secret_key_of(SOLVER), account(SOLVER)))


def test_a_leaving_worker_finishes_its_task_and_exits(tmp_path: Path) -> None:
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    market.solver(SOLVER)
    name = market.submit(tiny_task(audits=1))
    market.run_until(name, "training")
    asked, kept = run_leave(market)
    assert asked == "the solver takes no more tasks"
    assert "still has 1 task: keep it running, or start it with --capacity 0" in kept

    stopped = market.workers.pop(SOLVER)  # killed: it finds its way back
    solver = Solver(market.session(SOLVER, "solver"), Offer(10, 2 * BOND, 0))
    market.workers[SOLVER] = solver
    market.run(lambda: bool(market.task(name).final_root) and market.task(name).status == "settled")
    for one in (stopped, solver):
        with pytest.raises(HasLeft, match="no open task as a solver"):
            one.turn()
    run(solver)
    assert [name for name in solver.session.log.names() if name != "files_deleted"][-1] == "left_the_market"

    took, remains = run_leave(market)
    assert took == "unbonded the solver's bond"
    assert remains.startswith("10,000 SOLV can be withdrawn from 20")
    with pytest.raises(HasLeft):
        solver.turn()
    assert market.bond(SOLVER, workers.SOLVER) == 0, "and is not bonded again"


def test_a_worker_that_was_stopped_and_starts_again_asks_for_tasks(tmp_path: Path) -> None:
    market = Market(tmp_path)
    market.solver(SOLVER)
    market.leave(SOLVER)
    assert market.chain.read(workers.WORKERS, (account(SOLVER), "solver")).capacity == 0
    market.solver(SOLVER).turn()
    assert market.chain.read(workers.WORKERS, (account(SOLVER), "solver")).capacity == 4

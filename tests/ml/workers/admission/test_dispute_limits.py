"""On runtime version 7, workers take no task whose disputes they could not play."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TRAINING, TaskTerms
from solvent.ml.workers import solver, verifier
from solvent.runtime.codec import replace
from solvent.runtime.pallets import disputes
from solvent.runtime.parameters import TOKEN
from tests.ml.dispute.odd_programs import dot

SOLVER, VERIFIER, WHISTLEBLOWER, SUBMITTER = "//Solver", "//Verifier", "//Whistleblower", "//Submitter"
HOLDERS = ("//Holder0", "//Holder1", "//Holder2")
SHORT_CLOCKS = 7
LONG_SUM = replace(TRAINING, nodes=(*TRAINING.nodes, dot(1 << 20)))
"""Too long for clocks that are twenty times shorter than those of a live network."""


@pytest.mark.extended
@pytest.mark.thorough(except_cases=[SOLVER])
@pytest.mark.parametrize("name", [SOLVER, VERIFIER, WHISTLEBLOWER])
def test_a_task_with_too_long_a_sum_is_left_without_a_fine(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # Those whose turn comes earlier are careless.
    for module in {SOLVER: (), VERIFIER: (solver,), WHISTLEBLOWER: (solver, verifier)}[name]:
        monkeypatch.setattr(module, "reserve_disputes", lambda *_: None)
    balances = dict.fromkeys((SOLVER, VERIFIER, WHISTLEBLOWER, SUBMITTER, *HOLDERS), 10**6 * TOKEN)
    plan = TaskTerms(segments=1, interval=2, audits=1, price_limit=10_000_000, program=LONG_SUM)
    with PalletMarket(Rules.of(SHORT_CLOCKS), "mainnet", balances, faster=20) as market:
        market.price = plan.limit
        market.solver(SOLVER)
        market.verifier(VERIFIER)
        market.whistleblower(WHISTLEBLOWER, price=0)
        for holder in HOLDERS:
            market.holder(holder)
        market.play(lambda: False, 5)
        reasons = []
        log = market.workers[name].session.log
        kind = "task_skipped" if name == WHISTLEBLOWER else "declined"

        def note(event: str, **fields: object) -> None:
            if event == kind:
                reasons.append(str(fields["reason"]))

        monkeypatch.setattr(log, "warn" if name == WHISTLEBLOWER else "event", note)
        before = market.wealth(name)

        market.submit(SUBMITTER, plan)
        market.run(lambda: reasons)
        market.play(lambda: False, 5)

        (reason,) = reasons
        assert "one element takes 1,052,672 operations, so split that sum" in reason
        assert before - market.wealth(name) < TOKEN // 10


@pytest.mark.extended
@pytest.mark.thorough
def test_a_solver_takes_no_job_while_it_owes_a_long_replay() -> None:
    """On this network the tiny segment gets thousands of blocks, and the solver uses them."""
    balances = dict.fromkeys((SOLVER, VERIFIER, WHISTLEBLOWER, SUBMITTER), 10**6 * TOKEN)
    slow = {"disputes": {"gas_per_block": 1}, "blobs": {"receipts": 0}}
    with PalletMarket(Rules.of(SHORT_CLOCKS), "mainnet", balances, faster=20, parameters=slow) as market:
        market.solver(SOLVER)
        market.verifier(VERIFIER)
        market.join(WHISTLEBLOWER, "whistleblower", "accuse")
        market.set_conduct(SOLVER, filter=lambda _, call: None if isinstance(call, disputes.Play) else call)
        disputed = market.submit(SUBMITTER, TaskTerms(segments=1, audits=1))
        market.run(lambda: disputes.LINES.contains(market.state, disputed))
        declined = market.submit(SUBMITTER, TaskTerms(salt=1))
        market.run(lambda: "Backlogged" in market.log() and account(SOLVER) in market.task(declined).excluded)
        assert not market.task(declined).slashes

        market.set_conduct(SOLVER, filter=None)
        market.run_to_status(disputed, "settled")
        market.run_to_status(market.submit(SUBMITTER, TaskTerms(salt=2)), "training", "proved", "auditing")

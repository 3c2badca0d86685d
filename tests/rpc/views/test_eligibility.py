"""Why a task is not a worker's own, at every stage of the task."""

from __future__ import annotations

import pytest

from solvent.rpc.views.eligibility import BY_LOT, LATE
from solvent.rpc.views.workers import list_eligibilities
from solvent.runtime.codec import replace
from solvent.runtime.pallets import proofs, system, tasks, workers
from solvent.runtime.pallets.workers import presence
from solvent.runtime.pallets.workers.consent import ANY_STAKE, ANY_WINDOW
from solvent.runtime.pallets.workers.leases import LEASE_BLOCKS
from tests.runtime.market.market import SOLVERS, SPEC, SUBMITTER, VERIFIERS, Market
from tests.runtime.market.presence_market import PresenceMarket
from tests.support.chain import account


def reason_not_drawn(market: Market, suri: str) -> str:
    (standing,) = list_eligibilities(market.state, account(suri))
    return standing.passed_by(market.state, market.task)


def test_a_solver_is_shown_that_verifiers_are_missing_and_that_nobody_got_the_task() -> None:
    market = Market(solvers=1, verifiers=0).to_pooled()
    assert f"waiting for verifiers: it needs {SPEC.verifiers}, and 0 could" in reason_not_drawn(market, SOLVERS[0])
    market.submit(SUBMITTER, tasks.Cancel(market.task))
    assert reason_not_drawn(market, SOLVERS[0]) == "the task ended without a solver: cancelled"


def test_an_overdue_verifier_counts_as_missing() -> None:
    market = PresenceMarket(solvers=1, verifiers=1)
    market.switch_off(VERIFIERS[0])
    market.run(LEASE_BLOCKS // 2 + presence.GRACE_BLOCKS + 10)
    market.submit_task()
    (standing,) = list_eligibilities(market.state, account(SOLVERS[0]))
    assert "waiting for verifiers: it needs 1, and 0 could" in standing.passed_by(market.state, market.task_id)


def test_the_draw_is_given_as_the_reason_only_if_the_worker_took_part_in_it() -> None:
    market = Market(solvers=2).to_assigned()
    drawn, other = market.solver, next(suri for suri in SOLVERS[:2] if suri != market.solver)
    assert (reason_not_drawn(market, drawn), reason_not_drawn(market, other)) == ("", BY_LOT)
    assert "drawn after training" in reason_not_drawn(market, VERIFIERS[0])
    market.submit(other, workers.SetAsk("solver", 1, 2))
    assert reason_not_drawn(market, other) == LATE
    market.submit(drawn, tasks.Decline(market.task))
    assert "declined" in reason_not_drawn(market, drawn)


def test_a_task_that_a_verifier_audited_is_not_listed_as_missed() -> None:
    market = Market(verifiers=2, spec=replace(SPEC, verifiers=1)).to_settled()
    assert sorted(reason_not_drawn(market, suri) for suri in VERIFIERS[:2]) == ["", BY_LOT]


def test_a_verifier_that_declined_is_shown_that_reason() -> None:
    market = Market(verifiers=2, spec=replace(SPEC, verifiers=1)).to_auditing()
    (first,) = market.auditors()
    market.submit(first, proofs.Decline(market.task))
    assert "declined" in reason_not_drawn(market, first)


@pytest.mark.parametrize(
    ("options", "flag"),
    [(tasks.Options(challenge_blocks=500), "--max-window of 0"), (tasks.Options(minimum_speed=10**7), "--speed of 0")],
)
def test_chance_is_not_blamed_for_a_workers_own_terms(options: tasks.Options, flag: str) -> None:
    market = Market(solvers=2, verifiers=1, spec=replace(SPEC, verifiers=1))
    willing, unwilling = SOLVERS[:2]

    def accept_any_terms(suri: str, role: str) -> None:
        market.submit(suri, workers.SetTerms(role, ANY_STAKE, True, ANY_WINDOW, 10**7))

    for suri, role in ((willing, "solver"), (unwilling, "solver"), (VERIFIERS[0], "verifier")):
        market.submit(suri, workers.Declare(role, system.RULES_VERSION))
    accept_any_terms(willing, "solver")
    market.submit(SUBMITTER, tasks.SubmitWithOptions(tasks.SubmitCounted(market.submission(), 1000), options))
    assert "waiting for verifiers" in reason_not_drawn(market, willing)

    accept_any_terms(VERIFIERS[0], "verifier")
    market.to_assigned()
    assert market.solver == willing
    assert flag in reason_not_drawn(market, unwilling)
    accept_any_terms(unwilling, "solver")
    assert reason_not_drawn(market, unwilling) == LATE

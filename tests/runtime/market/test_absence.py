"""An absent worker is not drawn, may return to a task, and gets the time for which it was away."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from solvent.bench.market.harness.rules import Rules
from solvent.runtime.codec import replace
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks import accounting, lifecycle
from solvent.runtime.pallets.workers import presence
from solvent.runtime.pallets.workers.leases import LEASE_BLOCKS
from solvent.runtime.parameters import week_blocks
from tests.runtime.market.market import BOND, NAMES, SOLVERS, VERIFIERS
from tests.runtime.market.presence_market import LONG_AUDIT_BLOCKS, LONG_TASK, PRICE, PresenceMarket, key_of
from tests.support.chain import account

OVERDUE_BLOCKS = LEASE_BLOCKS // 2 + presence.GRACE_BLOCKS + 10
DAY = 3_000


def draw(market: PresenceMarket, blocks: int = 200) -> str:
    assert market.run(blocks, lambda: market.record.solver)
    return NAMES[market.record.solver]


def miss(market: PresenceMarket) -> str:
    """Let the next solver miss its acceptance, and then resume its ask."""
    solver = draw(market)
    assert market.run(400, lambda: not market.record.solver)
    assert presence.is_absent(market.state, *key_of(solver))
    assert market.submit(solver, workers.SetAsk("solver", PRICE, 8)).fee == 0
    return solver


def lack_data(market: PresenceMarket) -> str:
    """Let the next solver decline when half of its time to accept is left, as the shipped one does."""
    solver = draw(market)
    market.run(market.record.deadline - workers.parameters(market.state).acceptance_blocks // 2 - market.clock)
    market.submit(solver, tasks.Decline(market.task_id))
    return solver


def test_an_overdue_solver_is_drawn_only_with_a_beacon_after_its_renewal() -> None:
    market = PresenceMarket()
    market.switch_off(SOLVERS[0])
    market.run(OVERDUE_BLOCKS)
    market.submit_task()
    assert not market.run(100, lambda: market.record.solver)
    market.submit(SOLVERS[0], workers.Renew("solver"))
    returned = market.number
    assert draw(market) == SOLVERS[0]
    assert market.record.since >= returned


@pytest.mark.parametrize("pass_over", [miss, lack_data])
def test_solvers_return_to_a_task_only_after_all_others(pass_over: Callable[[PresenceMarket], str]) -> None:
    market = PresenceMarket(solvers=3, maximum_attempts=1)
    market.submit(SOLVERS[0], workers.BondMore("solver", 90 * BOND))
    market.submit_task()
    assert sorted(pass_over(market) for _ in range(3)) == SOLVERS[:3]
    market.submit(SOLVERS[3], workers.Register("solver", BOND, PRICE, 8))
    market.submit(SOLVERS[3], workers.Declare("solver", presence.SINCE))
    assert pass_over(market) == SOLVERS[3]
    assert draw(market) in SOLVERS[:4]
    assert (market.record.attempt, market.record.excluded) == (1, ())


def test_a_solver_that_declines_at_once_is_not_asked_again() -> None:
    market = PresenceMarket()
    market.submit_task()
    lack_data(market)
    market.submit(draw(market), tasks.Decline(market.task_id))
    assert not market.run(500, lambda: market.record.solver)
    assert market.record.excluded == (account(SOLVERS[0]),)
    assert not tasks.PASSED.contains(market.state, market.task_id)


def test_absences_end_no_task_and_do_not_grow_its_record(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lifecycle, "MOST_DECLINED", 2)
    monkeypatch.setattr(lifecycle, "MOST_PASSED", 2)
    monkeypatch.setattr(accounting, "MOST_FINES", 3)
    market = PresenceMarket(solvers=3)
    market.submit_task()
    missed = [account(miss(market)) for _ in range(5)]
    assert tasks.PASSED.get(market.state, market.task_id) == tuple(missed[-2:])
    assert len(market.record.slashes) == 3
    assert sum(market.worker(name).faults for name in SOLVERS[:3]) == 5
    market.submit(draw(market), tasks.Decline(market.task_id))
    assert market.record.status == "pooled"


def test_a_task_waits_a_week_however_often_it_is_passed_over() -> None:
    market = PresenceMarket(day=200, pool_blocks=1_000)
    market.submit_task()
    expiry = market.number + 7 * 200
    for _ in range(3):
        lack_data(market)
        assert market.record.deadline == expiry
    market.submit(SOLVERS[0], workers.SetAsk("solver", PRICE, 0))
    assert market.run(1_400, lambda: market.record.status == "expired")
    assert expiry <= market.clock <= expiry + 5
    assert not tasks.PASSED.contains(market.state, market.task_id)


def test_a_waiting_task_is_looked_at_at_least_hourly_and_some_hundred_times_in_its_week() -> None:
    market = PresenceMarket()
    network = system.parameters(market.state)
    assert lifecycle.pool_lifetime(network) == week_blocks(network) == 7 * 24 * 1_800
    pauses: list[int] = []
    with market.block() as ctx:
        while (waited := sum(pauses)) < week_blocks(network):
            pauses.append(tasks.retry_after(network.market, lifecycle.count_waited(ctx, ctx.clock - waited)))
    assert max(pauses) < 1_800
    assert len(pauses) < 400


def spend_night(market: PresenceMarket, name: str, blocks: int = 2 * DAY // 3) -> None:
    market.switch_off(name)
    market.run(blocks)
    market.submit(name, workers.SetAsk(key_of(name)[1], PRICE, 8))
    market.online.append(name)


@pytest.mark.parametrize("first_shift", [1_000, 4_500], ids=["online at the deadline", "away at the deadline"])
@pytest.mark.parametrize("start", [PresenceMarket.start_training, PresenceMarket.start_audit])
def test_a_worker_that_is_off_at_night_keeps_its_job_and_all_its_time(
    start: Callable[[PresenceMarket], str], first_shift: int
) -> None:
    market = PresenceMarket(solvers=2, verifiers=2, day=DAY, spec=replace(LONG_TASK, training_blocks=LONG_AUDIT_BLOCKS))
    worker = start(market)
    market.run(first_shift)
    spend_night(market, worker)
    market.run(200)
    spend_night(market, worker)
    assert not market.run(LONG_AUDIT_BLOCKS - first_shift - 210, lambda: market.worker(worker).faults)
    assert market.run(DAY, lambda: market.worker(worker).faults)


def test_time_away_prolongs_a_job_by_at_most_a_week_and_then_uses_no_attempt() -> None:
    market = PresenceMarket(day=200, spec=replace(LONG_TASK, training_blocks=1_000), maximum_attempts=1)
    solver = market.start_training()
    deadline = market.record.deadline
    market.run(500)
    for _ in range(4):
        spend_night(market, solver, 400)
    market.switch_off(solver)
    assert market.run(1_000, lambda: market.worker(solver).faults)
    assert deadline + 1_400 <= market.clock <= deadline + 1_410
    market.submit(solver, workers.SetAsk("solver", PRICE, 8))
    assert draw(market) == solver


def test_a_solver_that_is_online_and_misses_its_deadline_uses_an_attempt() -> None:
    market = PresenceMarket(spec=replace(LONG_TASK, training_blocks=1_000), maximum_attempts=1)
    market.start_training()
    assert market.run(1_005, lambda: market.record.status == "failed")


@pytest.mark.parametrize("verifiers", [0, 1])
def test_a_task_that_waits_at_the_upgrade_gets_the_week(verifiers: int) -> None:
    market = PresenceMarket(solvers=0, verifiers=verifiers, runtime=7, pool_blocks=300)
    market.submit_task()
    market.run(100)
    market.upgrade(Rules.of(system.RULES_VERSION))
    assert market.record.deadline == market.record.pooled + 7 * 24 * 1_800
    assert not market.run(500, lambda: market.record.status != "pooled")
    joining = [SOLVERS[0], *VERIFIERS[verifiers:1]]
    market.step((name, workers.Register(key_of(name)[1], BOND, PRICE, 8)) for name in joining)
    assert draw(market) == SOLVERS[0]


def test_a_solver_that_is_away_at_the_upgrade_keeps_its_task_for_a_day() -> None:
    market = PresenceMarket(solvers=2, runtime=7, day=DAY)
    solver = market.start_training()
    market.run(600)
    market.switch_off(solver)
    market.run(200)
    market.upgrade(Rules.of(system.RULES_VERSION))
    assert not market.run(DAY - 400, lambda: market.worker(solver).faults)
    assert market.run(400, lambda: market.worker(solver).faults)

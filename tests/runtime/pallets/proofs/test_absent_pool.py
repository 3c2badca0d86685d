"""A task does not wait for absent verifiers, and its record shows them."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import Record
from solvent.runtime.pallets import balances, proofs, tasks, workers
from solvent.runtime.pallets.tasks import Exclusion
from solvent.runtime.pallets.workers import presence
from solvent.runtime.pallets.workers.leases import LEASE_BLOCKS, LONG_LEASE_BLOCKS
from tests.runtime.market.market import BOND, SUBMITTER, VERIFIERS
from tests.runtime.market.presence_market import PRICE, PresenceMarket
from tests.support.chain import account

LEAVING = VERIFIERS[2:]
HALF = 3 * BOND


def start_training() -> PresenceMarket:
    market = PresenceMarket(verifiers=6)
    market.switch_off(market.start_training(pool_stake=HALF))  # it is alone, so it keeps the task
    return market


def let_lapse(market: PresenceMarket, names: list[str]) -> None:
    market.switch_off(*names)
    assert market.run(LONG_LEASE_BLOCKS + 10, lambda: all(map(market.has_lapsed, names)))


def is_drawn_at_once(market: PresenceMarket) -> bool:
    market.prove()
    return market.run(25, lambda: market.audits)


def occupy(market: PresenceMarket, names: list[str]) -> None:
    with market.block() as ctx:
        for name in names:
            workers.lock(ctx, account(name), "verifier", bytes(32), market.worker(name).bond)


@pytest.mark.parametrize(("lapsed", "waited_out"), [(3, False), (4, True), (5, True)])
def test_a_proof_is_audited_by_the_rest_and_the_record_says_if_they_are_too_few(lapsed: int, waited_out: bool) -> None:
    market = start_training()
    let_lapse(market, VERIFIERS[:lapsed])
    assert is_drawn_at_once(market)
    pool = tasks.Pool(6 - lapsed, (6 - lapsed) * BOND, 6, 6 * BOND, (Exclusion("paused", lapsed, lapsed * BOND),))
    assert proofs.POOLS.get(market.state, market.task_id) == proofs.DrawnPool(1, pool, HALF, waited_out)


def test_a_solver_is_drawn_although_verifiers_left_before_the_submission() -> None:
    market = PresenceMarket(verifiers=6)
    let_lapse(market, LEAVING)
    market.submit_task(pool_stake=HALF)
    assert market.run(50, lambda: market.record.solver)


@pytest.mark.parametrize("call", [workers.SetAsk("verifier", PRICE, 0), workers.Unbond("verifier", BOND)])
def test_a_proof_does_not_wait_for_verifiers_that_have_stopped_or_left(call: Record) -> None:
    market = start_training()
    market.step((name, call) for name in LEAVING)
    assert is_drawn_at_once(market)
    record = proofs.POOLS.get(market.state, market.task_id)
    assert record is not None
    assert record.waited_out


def test_overdue_verifiers_are_neither_drawn_nor_waited_for_before_their_leases_expire() -> None:
    market = start_training()
    market.switch_off(*VERIFIERS[1:])
    market.run(LEASE_BLOCKS // 2 + presence.GRACE_BLOCKS)
    assert not any(map(market.has_lapsed, VERIFIERS))
    assert is_drawn_at_once(market)
    assert market.audits[0].verifier == account(VERIFIERS[0])


@pytest.mark.parametrize(("required", "wanted"), [(3 * BOND, 9 * BOND // 2), (5 * BOND, 6 * BOND)])
def test_a_wait_ends_at_one_and_a_half_times_the_minimum_or_at_the_present_stake(required: int, wanted: int) -> None:
    market = PresenceMarket(verifiers=6)
    market.start_training(pool_stake=required)
    occupy(market, LEAVING)
    assert not is_drawn_at_once(market)
    shortage = proofs.SHORTAGES.get(market.state, market.task_id)
    assert shortage is not None
    assert shortage.wanted == wanted
    for freed, name in enumerate(LEAVING, 3):
        with market.block() as ctx:
            workers.unlock(ctx, account(name), bytes(32))
        assert market.run(60, lambda: market.audits) == (freed * BOND >= wanted)


def test_a_small_stake_cannot_cause_a_second_wait_after_one_that_ended_at_the_present_stake() -> None:
    market = PresenceMarket(verifiers=6)
    market.start_training(pool_stake=6 * BOND)
    occupy(market, VERIFIERS[:1])
    assert not is_drawn_at_once(market)
    with market.block() as ctx:
        workers.unlock(ctx, account(VERIFIERS[0]), bytes(32))
    while proofs.SHORTAGES.get(market.state, market.task_id).is_waiting:  # type: ignore[union-attr]
        market.run(1)
    assert not market.audits
    occupy(market, VERIFIERS[:1])
    assert market.run(30, lambda: market.audits)


def test_absent_stake_does_not_make_up_for_verifiers_that_a_cheat_occupies() -> None:
    market = start_training()
    let_lapse(market, VERIFIERS[:2])
    occupy(market, VERIFIERS[2:5])
    assert not is_drawn_at_once(market)


def test_verifiers_that_come_and_go_do_not_make_up_for_those_that_a_cheat_occupies() -> None:
    market = start_training()
    for name in ("//Visitor1", "//Visitor2", "//Visitor3"):
        market.submit(SUBMITTER, balances.Transfer(account(name), 3 * BOND))
        market.submit(name, workers.Register("verifier", 2 * BOND, PRICE, 8))
        market.submit(name, workers.Declare("verifier", presence.SINCE))
    assert market.run(LEASE_BLOCKS + 10, lambda: market.has_lapsed("//Visitor3"))
    occupy(market, VERIFIERS[:5])
    assert not is_drawn_at_once(market)


def test_a_large_busy_bond_does_not_raise_the_minimum() -> None:
    market = start_training()
    let_lapse(market, VERIFIERS[4:])
    market.submit(VERIFIERS[0], workers.BondMore("verifier", 50 * BOND))
    occupy(market, VERIFIERS[:1])
    assert is_drawn_at_once(market)


@pytest.mark.extended
@pytest.mark.thorough
def test_a_task_waits_for_no_absent_stake_if_its_pool_is_sampled() -> None:
    market = PresenceMarket(verifiers=6)
    let_lapse(market, LEAVING)
    bond = workers.parameters(market.state).minimum_bond
    for first in range(6, 257, 100):
        names = [f"//Paused{number}" for number in range(first, min(first + 100, 257))]
        market.step((SUBMITTER, balances.Transfer(account(name), 2 * bond)) for name in names)
        market.step((name, workers.Register("verifier", bond, PRICE, 0)) for name in names)
    assert len(workers.roster(market.state, "verifier")) == 257
    market.start_training(pool_stake=HALF)
    assert is_drawn_at_once(market)

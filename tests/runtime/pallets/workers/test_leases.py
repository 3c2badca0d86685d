"""Leases: asks lapse without a fine, and staying or returning is free, also in full blocks."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness.rules import Rules
from solvent.runtime.codec import Record, replace
from solvent.runtime.duties import duty_tag
from solvent.runtime.pallets import balances, proxy, system, workers
from solvent.runtime.pallets.workers import leases, presence
from solvent.runtime.pallets.workers.leases import LEASE_BLOCKS, LONG_LEASE_BLOCKS
from tests.runtime.market.market import BOND, SOLVERS, SUBMITTER, VERIFIERS, Market
from tests.runtime.market.presence_market import PRICE, PresenceMarket, key_of
from tests.support.chain import account

SOLVER = SOLVERS[0]
RENEW = workers.Renew("solver")
RESTORE = workers.SetAsk("solver", PRICE, 8)


def let_lapse(market: PresenceMarket) -> PresenceMarket:
    market.switch_off(SOLVER)
    assert market.run(2 * LONG_LEASE_BLOCKS, lambda: market.has_lapsed(SOLVER))
    return market


@pytest.mark.extended(except_cases=["7-1800"])
@pytest.mark.thorough(except_cases=["7-1800", "6-10800"])
@pytest.mark.parametrize(("version", "length"), [(7, LEASE_BLOCKS), (6, LONG_LEASE_BLOCKS), (4, LONG_LEASE_BLOCKS)])
def test_an_ask_lapses_unfined_and_is_restored_for_free_once(version: int, length: int) -> None:
    market = PresenceMarket(version=version)
    owned = market.wealth(SOLVER)
    assert market.lease(SOLVER).expires == length
    let_lapse(market)
    assert market.clock == length + 1
    assert workers.AskChanged(account(SOLVER), "solver", PRICE, 0) in market.events()
    assert market.send_into_full_block(SOLVER, RESTORE).ok
    assert market.worker(SOLVER).capacity == 8
    assert market.wealth(SOLVER) == owned
    assert market.send_into_full_block(SOLVER, RESTORE).code == "block_full"
    let_lapse(market)


@pytest.mark.extended
def test_a_worker_that_cannot_resume_never_lapses() -> None:
    market = PresenceMarket(verifiers=0)
    market.submit(SOLVER, workers.Declare("solver", 2))
    assert not market.run(LONG_LEASE_BLOCKS + 10, lambda: not market.worker(SOLVER).capacity)


def test_a_chain_with_one_author_has_no_leases() -> None:
    market = Market()
    market.submit(SOLVER, workers.Declare("solver", presence.SINCE))
    assert market.submit(SOLVER, RENEW).fee > 0
    assert not workers.LEASES.contains(market.state, key_of(SOLVER))


@pytest.mark.extended
@pytest.mark.parametrize("has_proxy", [False, True])
def test_a_worker_without_a_free_balance_stays_and_returns_in_full_blocks(has_proxy: bool) -> None:
    market = PresenceMarket()
    if has_proxy:
        market.submit(SOLVER, proxy.AddProxy(account("//Key"), "worker", cap=0))
    market.submit(SOLVER, balances.TransferAll(account(SUBMITTER), True))
    market.proxy_keys = {SOLVER: "//Key"} if has_proxy else {}
    owned = market.wealth(SOLVER)
    assert not market.run(2 * LEASE_BLOCKS, lambda: market.has_lapsed(SOLVER))
    assert let_lapse(market).send_into_full_block(SOLVER, RESTORE).ok
    assert market.wealth(SOLVER) == owned


def test_only_the_first_renewal_after_half_a_lease_is_free() -> None:
    market = PresenceMarket()
    market.switch_off(SOLVER)
    market.run(LEASE_BLOCKS // 2 - 2)
    codes = [market.send_into_full_block(SOLVER, RENEW).code for _ in range(3)]
    assert codes == ["block_full", "", "block_full"]
    assert market.submit(SOLVER, RENEW).fee > 0


def test_only_a_worker_can_renew() -> None:
    Market().reject(SUBMITTER, RENEW, "NotRegistered")


def test_the_pool_tells_the_renewals_of_two_roles_apart() -> None:
    assert duty_tag(account(SOLVER), RENEW) != duty_tag(account(SOLVER), workers.Renew("verifier"))


@pytest.mark.parametrize("leaving", [replace(RESTORE, capacity=0), workers.Unbond("solver", BOND)])
def test_a_worker_that_has_left_gets_no_free_calls(leaving: Record) -> None:
    market = PresenceMarket()
    market.submit(SOLVER, leaving)
    market.run(LEASE_BLOCKS - 10)
    assert market.send_into_full_block(SOLVER, RENEW).code == "block_full"
    market.run(20)
    assert market.send_into_full_block(SOLVER, RESTORE).code == "block_full"


def test_another_ask_than_the_lapsed_one_is_an_ordinary_call() -> None:
    market = let_lapse(PresenceMarket())
    for ask in (replace(RESTORE, price=1), replace(RESTORE, capacity=0), replace(RESTORE, capacity=1_000)):
        assert market.send_into_full_block(SOLVER, ask).code == "block_full"


def test_a_renewal_does_not_resume_an_ask() -> None:
    market = let_lapse(PresenceMarket())
    market.submit(SOLVER, RENEW)
    assert market.worker(SOLVER).capacity == 0
    assert market.has_lapsed(SOLVER)


def test_a_worker_that_returns_is_left_out_of_a_draw_whose_beacon_is_fixed() -> None:
    market = let_lapse(PresenceMarket())
    market.submit_task()
    market.run(10)
    market.submit(SOLVER, RESTORE)
    returned = market.number
    assert market.record.since < returned
    market.start_training()
    assert market.record.since >= returned


def test_an_ask_that_a_missed_acceptance_has_paused_is_restored_for_free_once() -> None:
    market = PresenceMarket(pool_blocks=50)
    market.switch_off(SOLVER)
    market.submit_task()
    assert market.run(400, lambda: not market.worker(SOLVER).capacity)
    assert market.worker(SOLVER).slashed
    assert market.send_into_full_block(SOLVER, RESTORE).ok
    assert market.send_into_full_block(SOLVER, RESTORE).code == "block_full"


def test_changing_versions_earns_no_free_call_and_adds_nothing_to_the_queue() -> None:
    market = PresenceMarket(verifiers=0, version=6)
    market.step((SOLVER, workers.Declare("solver", version)) for version in (2, 7, 6, 7) * 3)
    assert len(leases.LEASE_CHECKS.pending(market.state)) == 1
    assert market.send_into_full_block(SOLVER, RENEW).code == "block_full"
    assert let_lapse(market).clock == market.lease(SOLVER).renewed + LEASE_BLOCKS + 1


def test_a_lease_grows_with_the_roster_and_does_not_shrink_when_rivals_leave() -> None:
    market = PresenceMarket()
    with market.block() as ctx:
        workers.ROSTER.put(ctx.state, "solver", (account(SOLVER),) * 10_240)
        market.send(SOLVER, RENEW)
        workers.ROSTER.put(ctx.state, "solver", (account(SOLVER),))
    lease = market.lease(SOLVER)
    assert (lease.expires - lease.renewed, lease.interval) == (40_960, 640)
    market.run(2 * LEASE_BLOCKS)
    assert market.lease(SOLVER) == lease


def test_a_lease_is_pruned_with_its_worker() -> None:
    market = PresenceMarket(verifiers=0, unbonding_blocks=1)
    market.submit(SOLVER, workers.Unbond("solver", BOND))
    market.submit(SOLVER, workers.Withdraw("solver"))
    market.run(LEASE_BLOCKS)
    for stored in (workers.LEASES, leases.NEXT_CHECKS, leases.LEASE_CHECKS.entries):
        assert not list(stored.keys(market.state))


@pytest.mark.extended
@pytest.mark.parametrize(("version", "length"), [(7, LEASE_BLOCKS), (6, LONG_LEASE_BLOCKS)])
def test_the_upgrade_staggers_leases_and_keeps_open_tasks(
    version: int, length: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(leases, "SWEPT", 5)
    market = PresenceMarket(solvers=6, verifiers=6, version=version, runtime=6)
    solver = market.start_training(pool_stake=3 * BOND)
    market.run(5_000)
    market.upgrade(Rules.of(system.RULES_VERSION))
    for granted in (5, 10, 12):
        market.step()
        assert len(list(workers.LEASES.keys(market.state))) == granted
    lengths = sorted(lease.expires - lease.renewed for lease in map(market.lease, market.online))
    assert length <= lengths[0] < lengths[-1] - length // 2 < lengths[-1] < 2 * length
    assert presence.last_seen(market.state, *key_of(solver)) is None
    market.switch_off(solver, *VERIFIERS[1:])
    market.run(2 * LEASE_BLOCKS)
    assert (market.record.status, market.record.slashes) == ("training", ())
    market.prove()
    assert market.run(50, lambda: market.audits)

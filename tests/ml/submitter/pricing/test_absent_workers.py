"""Estimates and diagnoses do not count on absent workers."""

from __future__ import annotations

from typing import cast

from solvent.client import Client
from solvent.ml.submitter.matching.market import find_obstacle, find_speed_obstacle, find_supporting
from solvent.ml.submitter.matching.missing_workers import find_shortage
from solvent.ml.submitter.matching.worker_snapshot import build_state, take_worker_snapshot
from solvent.ml.submitter.tasks.declines import read_declines
from solvent.ml.submitter.tasks.private_tasks import Allowlist, explain_allowlist_shortage
from solvent.ml.submitter.tasks.snapshots import FIRST_DIAGNOSIS, Watcher
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks.reserves import NO_RESERVES
from solvent.runtime.pallets.workers import presence
from solvent.runtime.pallets.workers.leases import LEASE_BLOCKS
from tests.rpc.state_node import StateNode
from tests.runtime.market.market import BOND, NAMES, SOLVERS, VERIFIERS
from tests.runtime.market.presence_market import LONG_TASK, PresenceMarket, key_of
from tests.support.chain import account

SPEED = 1_000


def lapse(market: PresenceMarket, *names: str) -> None:
    market.switch_off(*names)
    market.run(LEASE_BLOCKS + 10)


def test_an_absent_solver_meets_no_requirement() -> None:
    market = PresenceMarket()
    client = cast(Client, StateNode(market))
    allowlist = Allowlist("", tuple(map(account, market.online)))
    for name in market.online:
        market.submit(name, workers.SetTerms(key_of(name)[1], BOND, private=True, speed=SPEED))
    assert find_speed_obstacle(client, LONG_TASK, SPEED) == ""
    assert explain_allowlist_shortage(client, allowlist, 1) == ""

    lapse(market, SOLVERS[0])
    assert not find_supporting(client, workers.SOLVER, tasks.OPTIONS_SINCE)
    assert find_speed_obstacle(client, LONG_TASK, SPEED).startswith("It would wait for a solver")
    assert "Absent workers are not counted: 1" in explain_allowlist_shortage(client, allowlist, 1)
    market.submit_task()
    footprint = client.read(tasks.FOOTPRINTS, market.task_id)
    obstacle = find_obstacle(client, LONG_TASK, market.record.estimate, NO_RESERVES, footprint)
    assert obstacle == "It would wait for a solver: it needs 1, and 0 are active, of 1 registered."


def test_the_speed_of_a_stopped_solver_still_counts() -> None:
    market = PresenceMarket()
    for name in market.online:
        market.submit(name, workers.SetTerms(key_of(name)[1], BOND, private=False, speed=SPEED))
    market.submit(SOLVERS[0], workers.SetAsk(workers.SOLVER, 1, 0))
    assert find_speed_obstacle(cast(Client, StateNode(market)), LONG_TASK, SPEED) == ""


def test_a_task_is_not_said_to_wait_for_verifiers_that_left_after_its_submission() -> None:
    market = PresenceMarket(solvers=0, verifiers=3)
    market.submit_task(pool_stake=2 * BOND)
    lapse(market, *VERIFIERS[:2])
    assert find_shortage(cast(Client, StateNode(market)), market.task_id, market.record) == ""


def test_a_task_with_a_solver_online_is_said_to_wait_for_its_absent_verifier() -> None:
    market = PresenceMarket(solvers=1, verifiers=1)
    lapse(market, VERIFIERS[0])
    market.submit_task()
    market.run(FIRST_DIAGNOSIS + 1)
    snapshot = Watcher(cast(Client, StateNode(market))).poll([market.task_id])[market.task_id]
    assert snapshot is not None
    assert snapshot.stage == "waiting for verifiers before it trains (1 needed, 0 online)"


def test_runtime_7_is_said_to_wait_for_verifiers_that_have_stopped() -> None:
    market = PresenceMarket(solvers=0, verifiers=3)
    market.submit_task(pool_stake=2 * BOND)
    for name in VERIFIERS[:2]:
        market.submit(name, workers.SetAsk(workers.VERIFIER, 1, 0))
    client = cast(Client, StateNode(market))
    assert find_shortage(client, market.task_id, market.record) == ""
    state = market.state
    system.RUNTIME_VERSION.put(state, presence.ABSENCE_SINCE - 1)
    market.commit(state)
    assert find_shortage(client, market.task_id, market.record).startswith("verifiers with")


def test_a_snapshot_keeps_who_was_overdue_when_it_was_taken() -> None:
    market = PresenceMarket(verifiers=2)
    client = cast(Client, StateNode(market))
    market.switch_off(VERIFIERS[0])
    market.run(LEASE_BLOCKS // 2 + presence.GRACE_BLOCKS + 10)
    assert find_supporting(client, workers.VERIFIER, tasks.OPTIONS_SINCE) == {account(VERIFIERS[1])}
    snapshot = take_worker_snapshot(client)
    lapse(market, VERIFIERS[1])
    state = build_state(client, snapshot)
    assert [presence.is_absent(state, *key_of(name)) for name in VERIFIERS[:2]] == [True, False]


def test_a_solver_that_lacked_the_data_is_said_to_be_asked_again() -> None:
    market = PresenceMarket()
    market.submit_task()
    assert market.run(50, lambda: market.record.solver)
    market.run(market.record.deadline - market.clock - 5)
    market.submit(NAMES[market.record.solver], tasks.Decline(market.task_id))
    declines = read_declines(cast(Client, StateNode(market)), market.task_id, market.record)
    assert declines is not None
    assert (declines.count, declines.may_return) == (1, True)

"""A worker that falls silent while it computes is replaced, if that helps its task. All blocks here are full."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from solvent.runtime.codec import Record
from solvent.runtime.pallets import disputes, proofs, tasks, workers
from solvent.runtime.pallets.proofs import silence as verifier_silence
from solvent.runtime.pallets.tasks import silence as solver_silence
from solvent.runtime.pallets.tasks.accounting import fee_of
from solvent.runtime.pallets.workers import presence
from solvent.runtime.pallets.workers.leases import LEASE_BLOCKS
from tests.runtime.market.market import BOND, NAMES, SALT, SOLVERS, SUBMITTER, VERIFIERS
from tests.runtime.market.presence_market import LONG_AUDIT_BLOCKS, LONG_TASK, PRICE, PresenceMarket, key_of
from tests.support.chain import account

SOLVER_PATIENCE = 300
VERIFIER_PATIENCE = 600


def is_fined_within(market: PresenceMarket, name: str, blocks: int) -> bool:
    return market.run(blocks, lambda: market.worker(name).faults)


@pytest.mark.parametrize(("worked", "day"), [(0, 1_500), (250, 1_500), (1_000, 1_500), (1_000, 100)])
def test_a_silent_solver_is_replaced_after_a_day_or_the_time_worked_unless_it_has_hardly_begun(
    worked: int, day: int
) -> None:
    market = PresenceMarket(solvers=2, day=day)
    solver = market.start_training()
    began = market.clock
    fee = fee_of(market.record, account(solver))
    market.run(worked)
    assert solver_silence.find_silence(market.state, market.task_id) is None
    market.switch_off(solver)
    since = max(market.lease(solver).renewed, began)
    until = since + (max(day, since - began) if worked > SOLVER_PATIENCE else SOLVER_PATIENCE)
    market.run(150)
    assert solver_silence.find_silence(market.state, market.task_id) == (since, until)
    assert solver_silence.has_replacement(market.state, market.task_id)
    assert is_fined_within(market, solver, 1_500)
    assert market.clock == until + 1
    assert [event.reason for event in market.events_of(tasks.Pooled)] == [presence.FELL_SILENT]
    assert market.worker(solver).slashed == fee // 10
    assert market.start_training() != solver


def test_a_solver_that_returns_in_time_keeps_its_task() -> None:
    market = PresenceMarket(solvers=2)
    solver = market.start_training()
    market.switch_off(solver)
    market.run(SOLVER_PATIENCE - 1)
    market.online.append(solver)
    assert not is_fined_within(market, solver, 1_000)


def test_an_online_solver_is_safe_after_a_long_idle_time_and_with_the_shortest_deadlines() -> None:
    market = PresenceMarket(solvers=2, verdict_blocks=2)
    market.run(800)
    solver = market.start_training()
    assert not presence.is_overdue(market.state, *key_of(solver))
    assert not is_fined_within(market, solver, 1_000)


def test_a_lone_solver_keeps_its_task_although_its_ask_lapses() -> None:
    market = PresenceMarket()
    solver = market.start_training()
    market.switch_off(solver)
    assert not is_fined_within(market, solver, LEASE_BLOCKS)
    assert market.has_lapsed(solver)
    assert not solver_silence.has_replacement(market.state, market.task_id)
    market.prove()


def test_a_silent_solver_is_replaced_once_another_joins() -> None:
    market = PresenceMarket()
    solver = market.start_training()
    market.switch_off(solver)
    assert not is_fined_within(market, solver, 500)
    market.submit(SOLVERS[1], workers.Register("solver", BOND, PRICE, 8))
    assert is_fined_within(market, solver, presence.RECHECK_BLOCKS)


@pytest.mark.parametrize(
    "calls",
    [
        [(SOLVERS[1], workers.Register("solver", BOND, LONG_TASK.price_limit + 1, 8))],
        [(SUBMITTER, workers.Register("solver", BOND, PRICE, 8))],
        [(VERIFIERS[0], workers.Register("solver", BOND, PRICE, 8))],
        [(SOLVERS[1], workers.Register("solver", BOND, PRICE, 8)), (VERIFIERS[0], workers.Unbond("verifier", BOND))],
    ],
    ids=["too expensive", "the submitter", "the only verifier", "no verifier"],
)
def test_a_solver_that_could_not_be_drawn_is_no_replacement(calls: list[tuple[str, Record]]) -> None:
    market = PresenceMarket()
    solver = market.start_training()
    market.switch_off(solver)
    assert all(sent.ok for sent in market.step(calls))
    assert not is_fined_within(market, solver, 2 * SOLVER_PATIENCE)


@pytest.mark.parametrize("idle", [0, 700, 850])
@pytest.mark.parametrize("start", [PresenceMarket.start_training, PresenceMarket.start_audit])
def test_an_outage_of_all_workers_costs_nobody_a_job(start: Callable[[PresenceMarket], str], idle: int) -> None:
    market = PresenceMarket(solvers=2, verifiers=2)
    market.run(idle)
    worker = start(market)
    market.run(60)
    market.switch_off(*market.online)
    assert not is_fined_within(market, worker, 1_000)
    assert not solver_silence.has_replacement(market.state, market.task_id)
    assert not verifier_silence.has_replacement(market.state, market.task_id, account(worker))


def test_a_roll_call_goes_on_until_it_finds_the_one_solver_that_is_online(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(presence, "ROLL_CALL_SIZE", 2)
    market = PresenceMarket(solvers=8)
    solver = market.start_training()
    market.switch_off(solver)
    market.switch_off(*market.online[:6])
    market.run(SOLVER_PATIENCE - presence.ROLL_CALL_BLOCKS + 1)
    assert presence.ROLL_CALL.get(market.state) == market.number
    assert sum(market.lease(name).due != LEASE_BLOCKS // 2 for name in SOLVERS if name != solver) == 2
    assert is_fined_within(market, solver, 4 * presence.RECHECK_BLOCKS)


def test_a_silent_solver_uses_up_no_attempt() -> None:
    market = PresenceMarket(solvers=2, maximum_attempts=1)
    solver = market.start_training()
    market.switch_off(solver)
    assert is_fined_within(market, solver, 2 * SOLVER_PATIENCE)
    assert market.start_training() != solver
    assert (market.record.attempt, market.record.excluded) == (1, ())


@pytest.mark.parametrize(("before", "after"), [(6, 6), (6, 7), (7, 6), (7, 2)])
def test_a_solver_keeps_its_deadline_unless_it_renews_both_at_the_start_and_now(before: int, after: int) -> None:
    market = PresenceMarket(solvers=2, version=before)
    solver = market.start_training()
    market.submit(solver, workers.Declare("solver", after))
    market.switch_off(solver)
    assert not is_fined_within(market, solver, 2 * SOLVER_PATIENCE)


def test_the_time_on_an_older_release_is_no_silence() -> None:
    market = PresenceMarket(solvers=2, day=100)
    solver = market.start_training()
    market.submit(solver, workers.Declare("solver", 6))
    market.run(500)
    market.submit(solver, workers.Declare("solver", 7))
    market.switch_off(solver)
    assert not is_fined_within(market, solver, 500)
    assert is_fined_within(market, solver, 10)


def test_a_silent_verifier_is_replaced_and_a_solver_that_has_proved_is_not() -> None:
    market = PresenceMarket(solvers=2, verifiers=2)
    verifier = market.start_audit(pool_stake=BOND)
    market.switch_off(verifier, NAMES[market.record.solver])
    assert not is_fined_within(market, verifier, VERIFIER_PATIENCE - 1)
    audit = (market.task_id, account(verifier))
    assert verifier_silence.find_silence(market.state, *audit) == (market.clock - VERIFIER_PATIENCE, market.clock)
    assert verifier_silence.has_replacement(market.state, *audit)
    market.run(1)
    fine = market.record.estimate.verifier_fee // 20
    assert proofs.VerifierReplaced(*audit, presence.FELL_SILENT, fine) in market.events()
    market.run(30)
    assert [audit.status for audit in market.audits] == ["replaced", "drawn"]
    assert market.slashes(market.task_id) == {account(verifier): fine}


def test_renewals_keep_an_audit_but_do_not_extend_its_deadline() -> None:
    market = PresenceMarket(verifiers=2)
    verifier = market.start_audit()
    market.switch_off(*SOLVERS)
    assert not is_fined_within(market, verifier, LONG_AUDIT_BLOCKS - 1)
    assert is_fined_within(market, verifier, 1)


def test_a_lone_verifier_keeps_its_audit() -> None:
    market = PresenceMarket()
    verifier = market.start_audit()
    market.switch_off(verifier)
    assert not is_fined_within(market, verifier, 2 * VERIFIER_PATIENCE)


def test_the_replacement_of_a_silent_verifier_waits_for_no_absent_stake() -> None:
    market = PresenceMarket(verifiers=3)
    verifier = market.start_audit(pool_stake=3 * BOND)
    market.switch_off(verifier)
    market.submit(market.online[-1], workers.SetAsk("verifier", PRICE, 0))
    assert is_fined_within(market, verifier, 2 * VERIFIER_PATIENCE)
    assert market.run(30, lambda: len(market.audits) == 2)


def test_a_verifier_that_demands_a_state_keeps_its_audit_until_the_proof_is_refuted() -> None:
    market = PresenceMarket(verifiers=2, verdict_blocks=300, day=200)
    verifier = market.start_audit()
    segment = proofs.audit_segments(LONG_TASK, market.audits[0], SALT)[-1]
    market.submit(verifier, disputes.DemandState(market.task_id, segment, SALT))
    market.switch_off(verifier)
    assert market.run(2_000, lambda: market.audits[0].status != "opened")
    assert market.audits[0].status == "confirmed"


def test_a_verifier_that_has_failed_a_segment_keeps_its_time_to_dispute() -> None:
    market = PresenceMarket(verifiers=2, dispute_opening_blocks=2_000)
    verifier = market.start_audit()
    failed = proofs.audit_segments(LONG_TASK, market.audits[0], SALT)[-1:]
    market.submit(verifier, proofs.SubmitVerdict(market.task_id, SALT, failed, ()))
    market.switch_off(verifier)
    assert not is_fined_within(market, verifier, 2 * VERIFIER_PATIENCE)

"""A dispute is decided whatever its challenger has done since it opened, also one that runtime version 5 left open."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.runtime.codec import replace
from solvent.runtime.pallets import balances, caps, disputes, proofs, proxy, tasks, workers
from solvent.runtime.pallets.proofs.board import is_quiet
from solvent.runtime.pallets.proofs.storage import QUIET
from solvent.runtime.pallets.tasks.storage import RETENTION
from solvent.runtime.parameters import TOKEN
from tests.runtime.market.shams import BANK, SOLVER, VERIFIER, ShamMarket, with_matmul
from tests.runtime.pallets.blobs.preset_markets import upgraded

HEAD_START = 100
"""Blocks by which the deadline of the bonded dispute precedes that of the duty."""


def open_duty_and_bonded_dispute(market: ShamMarket) -> tuple[bytes, int, int]:
    """Let the verifier open one dispute as a duty, and one with its last free tokens. Both then wait for it."""
    task = market.prove()
    market.fail(task, 1, 2)
    duty = market.open(task, 1)
    bonded = market.open(task, 2)
    market.post_root(bonded)
    market.play(lambda: False, HEAD_START)
    market.post_root(duty)
    return task, duty, bonded


def keep_one_dispute_bond(market: ShamMarket) -> None:
    excess = balances.spendable(market.state, account(VERIFIER)) - 150 * TOKEN
    market.send(VERIFIER, balances.Transfer(account(BANK), excess))


def orphan_a_dispute(market: ShamMarket) -> tuple[bytes, int]:
    """Let the verifier lose its job by the bonded dispute, and delete its worker record while the duty is open."""
    keep_one_dispute_bond(market)
    task, duty, bonded = open_duty_and_bonded_dispute(market)
    market.run(lambda: market.dispute(bonded).status == disputes.DEFENDER_WON)
    market.send(VERIFIER, workers.Unbond(workers.VERIFIER, market.bond(VERIFIER, workers.VERIFIER)))
    market.play(lambda: False, 10)
    market.send(VERIFIER, workers.Withdraw(workers.VERIFIER))
    assert workers.WORKERS.get(market.state, (account(VERIFIER), workers.VERIFIER)) is None
    assert market.dispute(duty).status == disputes.OPEN
    return task, duty


def test_a_challenger_that_has_deleted_its_worker_record_loses_the_bond_that_it_posted() -> None:
    with ShamMarket(unbonding_blocks=2) as market:
        task, duty = orphan_a_dispute(market)
        before = market.wealth(VERIFIER)
        market.run(lambda: market.dispute(duty).status == disputes.DEFENDER_WON, 2 * HEAD_START)
        assert market.wealth(VERIFIER) == before - market.dispute(duty).bond
        assert proofs.AUDITS.get(market.state, task).phase == "searching"
        assert is_quiet(proofs.AUDITS.get(market.state, task))
        market.check()


@pytest.mark.extended
@pytest.mark.parametrize("is_frozen", [False, True], ids=["before its deadline", "frozen"])
def test_the_upgrade_ends_a_dispute_that_version_5_cannot_decide(is_frozen: bool) -> None:
    with ShamMarket(5, unbonding_blocks=2) as market:
        task, duty = orphan_a_dispute(market)
        if is_frozen:
            market.play(lambda: False, 5_000)
            assert [type(defect.error).__name__ for defect in market.chain.defects] == ["NotRegistered"]
            assert market.dispute(duty).status == disputes.OPEN
            market.chain.defects = ()
        before = market.wealth(VERIFIER)
        upgraded(market)
        market.check()
        market.run(lambda: market.dispute(duty).status == disputes.DEFENDER_WON, 2 if is_frozen else 2 * HEAD_START)
        assert market.wealth(VERIFIER) == before, "it held nothing"
        assert is_quiet(proofs.AUDITS.get(market.state, task))
        assert market.slashes(task).keys() == {account(VERIFIER)}
        assert market.task(task).solver == account(SOLVER)
        market.check()


@pytest.mark.thorough
@pytest.mark.extended
def test_the_upgrade_ends_a_dispute_whose_task_has_settled_and_lost_its_program() -> None:
    with ShamMarket(5) as market:
        task = market.prove()
        market.fail(task, 1)
        number = market.open(task, 1)
        # Version 5 settles a task with a dispute that was opened while bets were revealed.
        state = market.state
        board = proofs.AUDITS.get(state, task)
        proofs.AUDITS.put(state, task, replace(board, phase="hearing", disputes=0))
        proofs.APPOINTMENTS.schedule(state, market.clock, proofs.Appointment(task, 1, 0, QUIET))
        market.chain.commit(state)
        market.run_to_status(task, "settled")
        market.run(lambda: not tasks.PROGRAMS.contains(market.state, market.task(task).spec.program), 2 * RETENTION)
        assert market.dispute(number).status == disputes.OPEN
        market.chain.defects = ()
        other = market.prove(with_matmul(2**14))
        market.fail(other, 1)
        market.open(other, 1)

        upgraded(market)
        market.run(lambda: market.dispute(number).status != disputes.OPEN, 2)
        assert not balances.held(market.state, account(VERIFIER), disputes.bond_reason(number))
        market.check()


def test_a_dispute_of_version_5_that_holds_nothing_takes_no_reserve_after_the_upgrade() -> None:
    with ShamMarket(5) as market:
        keep_one_dispute_bond(market)
        task = market.prove()
        market.fail(task, 1)
        duty = market.open(task, 1)
        market.post_root(duty)
        before = market.wealth(VERIFIER)
        upgraded(market)
        market.run(lambda: market.dispute(duty).status == disputes.DEFENDER_WON)
        fees = before - market.wealth(VERIFIER) - market.task(task).estimate.verifier_lock
        assert 0 <= fees < TOKEN
        market.check()


@pytest.mark.parametrize("cap", [210 * TOKEN, 260 * TOKEN, 300 * TOKEN])
def test_a_stolen_key_that_loses_a_duty_after_its_job_has_ended_costs_at_most_its_cap(cap: int) -> None:
    with ShamMarket() as market:
        market.use_proxy(VERIFIER, cap=cap)
        before = market.wealth(VERIFIER)
        _, duty, bonded = open_duty_and_bonded_dispute(market)
        market.run(lambda: market.dispute(bonded).status == disputes.DEFENDER_WON)
        key = caps.find(market.state, account(VERIFIER), caps.WORK)
        assert caps.at_risk(market.state, account(VERIFIER), key) == market.dispute(duty).bond
        market.run(lambda: market.dispute(duty).status == disputes.DEFENDER_WON)
        assert 200 * TOKEN < before - market.wealth(VERIFIER) <= cap
        market.check()


def test_a_duty_opens_and_is_won_although_the_cap_is_used_up() -> None:
    with ShamMarket() as market:
        market.use_proxy(VERIFIER, cap=1_000 * TOKEN)
        task = market.prove()
        key = caps.find(market.state, account(VERIFIER), caps.WORK)
        used = key.cap - caps.headroom(market.state, account(VERIFIER), key)
        market.send_as_owner(VERIFIER, proxy.AddProxy(key.key, caps.WORKER, used))
        bond = market.bond(VERIFIER, workers.VERIFIER)
        market.fail(task, 1)
        duty = market.open(task, 1)
        assert balances.held(market.state, account(VERIFIER), disputes.bond_reason(duty)) == market.dispute(duty).bond
        market.check()
        market.run(lambda: market.dispute(duty).status == disputes.CHALLENGER_WON)
        assert market.bond(VERIFIER, workers.VERIFIER) == bond
        market.check()

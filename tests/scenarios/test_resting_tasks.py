"""Shipped workers with a task that has waited a week for verifiers, and may never end."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.workers.outage.finishing import ask_to_finish
from solvent.ml.workers.outage.switching_off import build_outlook
from solvent.ml.workers.registration import refresh_registration
from solvent.ml.workers.resources.limits import Limits, Need, NoRoom
from solvent.ml.workers.service.session import HasLeft
from solvent.runtime.pallets import disputes, proofs, system, tasks, workers
from solvent.runtime.parameters import TOKEN, day_blocks
from tests.runtime.pallets.blobs.preset_markets import SOLVER, STRANGER, SUBMITTER, VERIFIER, playing
from tests.scenarios.understated_task import OverstatingStrategy
from tests.support.chain import account

pytestmark = pytest.mark.extended
ROLES = {SOLVER: workers.SOLVER, VERIFIER: workers.VERIFIER}
TERMS = TaskTerms(segments=2, audits=1)
TOLERANT = TERMS._replace(mode=tasks.TOLERANT, interval=2)
ROOM = Limits(2**30, 2**28)


@contextmanager
def resting(
    terms: TaskTerms = TERMS, strategy: type[SolverStrategy] = SolverStrategy
) -> Iterator[tuple[PalletMarket, bytes]]:
    """Yield a market, and a task that one verifier has passed and whose second verifier has left."""
    with playing("testnet", disputes={"clock_blocks": 700}, market={"verifier_search_blocks": 100}) as market:
        market.verifier(STRANGER)
        if terms.mode == tasks.TOLERANT:
            market.solver(SOLVER, bond=19_000 * TOKEN)
            market.set_conduct(SOLVER, solver=strategy())  # with PyTorch's kernels, unlike the harness's default
            for name in (VERIFIER, STRANGER) if terms.readers else ():  # a private task locks at most half a bond
                market.verifier(name, bond=19_000 * TOKEN)
        market.play(lambda: False, 4)
        task = market.submit(SUBMITTER, terms._replace(verifiers=2))
        market.run_to_status(task, "training")
        market.leave(STRANGER)
        market.run(lambda: all(proofs.UNSTAKED.contains(market.state, (account(name), ROLES[name])) for name in ROLES))
        market.play(lambda: False, 4)
        yield market, task


def list_paid(market: PalletMarket, task: bytes) -> set[str]:
    record = market.run_until(task, "settled")
    assert (record.attempt, record.slashes) == (1, ())
    return {name for name in ROLES if any(payment.account == account(name) for payment in record.payments)}


def test_workers_with_room_for_one_task_take_another_and_are_paid_for_both() -> None:
    with resting() as (market, task):
        footprints = tasks.FOOTPRINTS.get(market.state, task)
        for name, role in ROLES.items():
            market.restart(name, Limits(footprints.of(role).memory * 3 // 2, ROOM.disk))
        other = market.submit(SUBMITTER, TERMS._replace(salt=1))
        market.run_until(other, "settled", blocks=2000)
        assert list_paid(market, other) == set(ROLES)
        assert not any("spilled" in dict(market.workers[name].session.log.recent) for name in ROLES)
        market.verifier(STRANGER)
        assert list_paid(market, task) == set(ROLES)


@pytest.mark.thorough(except_cases=["private"])
@pytest.mark.parametrize("readers", [(), (SOLVER, VERIFIER, STRANGER)], ids=["public", "private"])
def test_its_files_give_way_and_return_only_for_a_demand(readers: tuple[str, ...]) -> None:
    with resting(TERMS._replace(readers=readers)) as (market, task):
        market.restart(SOLVER, ROOM)
        market.play(lambda: False, 4)
        session = market.workers[SOLVER].session
        folder = session.folder / task.hex()
        assert list(folder.glob("*.safetensors"))
        session.reservations.admit(bytes(32), Need(ROOM.memory, ROOM.disk))
        market.restart(SOLVER, loses_blobs=True)
        market.play(lambda: False, 50)
        assert not folder.exists()

        (sent, *_) = market.step([(SUBMITTER, disputes.DemandState(task, 2, b""))])
        assert sent.ok, sent.error
        assert not build_outlook(market.state, account(SOLVER), 0).is_safe
        market.run(lambda: market.task(task).status != "disputed")
        market.play(lambda: False, 4)
        assert not market.workers[SOLVER].session.reservations.reserved_memory()
        market.verifier(STRANGER)
        assert list_paid(market, task) == set(ROLES)


@pytest.mark.thorough
def test_its_data_is_served_although_its_manifest_is_lost() -> None:
    with resting() as (market, task):
        data = market.task(task).spec.data_blob
        del market.hosts.blobs[data], market.hosts.blobs[proofs.PROOFS.get(market.state, task).manifest]
        market.restart(SOLVER)
        market.workers[SOLVER].session.chain.missed.add(data)  # as its node notes a later verifier's request
        market.run(lambda: data in market.hosts.blobs, 10)
        market.verifier(STRANGER)
        assert list_paid(market, task) == set(ROLES)


@pytest.mark.thorough
def test_a_verifier_wakes_to_challenge_a_magnitude() -> None:
    with resting(TOLERANT, OverstatingStrategy) as (market, task):
        market.verifier(STRANGER)
        market.set_conduct(STRANGER, filter=lambda _, call: None if isinstance(call, disputes.Commit) else call)
        market.run(lambda: market.task(task).status in ("settled", "failed"), 2000)
        record = market.task(task)
        assert record.status == "failed"
        assert any(payment.account == account(VERIFIER) for payment in record.payments)


def test_finishing_and_switching_off_do_not_wait_for_it() -> None:
    with resting() as (market, _):
        for name, role in ROLES.items():
            outlook = build_outlook(market.state, account(name), 0)
            assert outlook.is_safe
            assert "can cost their pay" in next(outlook.describe())
            worker = market.workers[name]
            market.set_conduct(name, offline=True)
            ask_to_finish(worker.session.folder)
            market.step([(name, workers.SetAsk(role, worker.offer.price, 0))])
            with pytest.raises(HasLeft):
                refresh_registration(worker.session, role, worker.offer)


@contextmanager
def resting_with_open_share() -> Iterator[tuple[PalletMarket, bytes]]:
    """Yield a market, and a task with a full audit whose only verifier has not taken the other share for a week."""
    with playing("testnet", disputes={"clock_blocks": 700}, market={"verifier_search_blocks": 100}) as market:
        market.verifier(STRANGER)
        market.play(lambda: False, 4)
        task = market.submit(SUBMITTER, TaskTerms(segments=4, verifiers=2, full_audit=True))
        market.run_to_status(task, "training")
        market.leave(STRANGER)
        market.set_conduct(VERIFIER, filter=lambda _, call: None if isinstance(call, proofs.TakeShare) else call)
        market.run(lambda: proofs.UNSTAKED.contains(market.state, (account(VERIFIER), workers.VERIFIER)))
        market.set_conduct(VERIFIER, filter=lambda _, call: call)
        yield market, task


def test_a_verifier_wakes_to_take_the_open_share_of_a_full_audit() -> None:
    with resting_with_open_share() as (market, task):
        market.restart(VERIFIER)
        assert list_paid(market, task) == set(ROLES)


@pytest.mark.thorough
def test_a_share_that_did_not_fit_is_taken_once_there_is_room() -> None:
    with resting_with_open_share() as (market, task):
        market.restart(VERIFIER, Limits(ROOM.memory, 11 * 2**19))  # for the samples and four of five states
        reservations = market.workers[VERIFIER].session.reservations
        market.run(lambda: task in reservations.held, 10)
        market.run(lambda: task not in reservations.held, 10)
        reservations.limits = ROOM
        market.run_until(task, "settled", blocks=2000)
        assert list_paid(market, task) == set(ROLES)


def list_refusals(market: PalletMarket, name: str) -> list[str]:
    return [str(fields["error"]) for event, fields in market.workers[name].session.log.recent if event == "refused"]


def demand(market: PalletMarket, task: bytes) -> None:
    (sent, *_) = market.step([(SUBMITTER, disputes.DemandState(task, 2, b""))])
    assert sent.ok, sent.error


@pytest.mark.thorough
def test_a_demand_waits_until_a_job_with_a_stake_has_made_room() -> None:
    with resting() as (market, task):
        market.restart(SOLVER, Limits(tasks.FOOTPRINTS.get(market.state, task).memory * 3 // 2, ROOM.disk))
        other = market.submit(SUBMITTER, TERMS._replace(salt=1))
        market.run_to_status(other, "training")
        demand(market, task)
        assert list_paid(market, other) == set(ROLES)
        assert market.task(task).status == "disputed"
        (refusal,) = set(list_refusals(market, SOLVER))
        assert "--max-memory" in refusal
        market.run(lambda: market.task(task).status != "disputed", 20)
        market.verifier(STRANGER)
        assert list_paid(market, task) == set(ROLES)


@pytest.mark.thorough
def test_a_verifier_does_not_wake_without_room_for_its_states() -> None:
    with resting() as (market, task):
        market.restart(VERIFIER, Limits(ROOM.memory, tasks.FOOTPRINTS.get(market.state, task).disk))
        market.set_conduct(SOLVER, offline=True)
        demand(market, task)
        market.play(lambda: False, 10)
        assert not market.workers[VERIFIER].session.reservations.held
        (refusal,) = set(list_refusals(market, VERIFIER))
        assert "--max-disk" in refusal


@pytest.mark.thorough
def test_a_tolerant_task_keeps_its_disk_and_is_paid_after_a_demand() -> None:
    with resting(TOLERANT) as (market, task):
        market.restart(SOLVER, ROOM, loses_blobs=True)
        market.play(lambda: False, 4)
        reservations = market.workers[SOLVER].session.reservations
        spare = ROOM.disk - tasks.FOOTPRINTS.get(market.state, task).of(workers.SOLVER).disk
        used = reservations.used_disk()
        with pytest.raises(NoRoom, match=r"--max-disk.*1 other task"):
            reservations.admit(bytes(32), Need(0, spare + 1))
        reservations.admit(bytes(32), Need(ROOM.memory, spare))
        assert reservations.used_disk() == used

        demand(market, task)
        market.run(lambda: market.task(task).status != "disputed", 20)
        market.verifier(STRANGER)
        assert list_paid(market, task) == set(ROLES)


@pytest.mark.thorough
def test_deleting_a_tolerant_tasks_folder_frees_its_disk() -> None:
    with resting(TOLERANT) as (market, task):
        market.restart(SOLVER, ROOM)
        session = market.workers[SOLVER].session
        shutil.rmtree(session.folder / task.hex())
        market.play(lambda: False, 4)
        session.reservations.admit(bytes(32), Need(0, ROOM.disk))
        assert not session.reservations.used_disk()


@pytest.mark.thorough
def test_a_private_tolerant_task_keeps_its_files_for_a_time_after_it_has_paid(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.ml.workers.admission.resting.UNAUDITED_DAYS", 1)
    with resting(TOLERANT._replace(readers=(SOLVER, VERIFIER, STRANGER))) as (market, task):
        assert account(SOLVER) in {payment.account for payment in market.task(task).payments}
        market.restart(SOLVER, ROOM)
        session = market.workers[SOLVER].session
        end = proofs.SEARCH_RECORDS.get(market.state, task).unstaked + day_blocks(system.parameters(market.state))
        market.run(lambda: system.CLOCK.get(market.state) >= end - 4)
        assert system.CLOCK.get(market.state) < end
        with pytest.raises(NoRoom, match="--max-disk"):
            session.reservations.admit(bytes(32), Need(0, ROOM.disk))

        market.play(lambda: False, 8)
        session.reservations.admit(bytes(32), Need(0, ROOM.disk))
        assert not (session.folder / task.hex()).exists()

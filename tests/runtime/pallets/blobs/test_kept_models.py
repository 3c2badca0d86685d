"""The model of every proof is placed before its audit, and kept until its submitter has it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from typing import Any

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import VALIDATORS
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.workers.audit import withheld_checkpoints
from solvent.node.fast_forward import is_draw_due
from solvent.runtime.codec import Record
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallets import blobs, disputes, proofs, system, tasks, workers
from solvent.runtime.pallets.proofs.overdue import UNAUDITED_DAYS
from solvent.runtime.parameters import MAINNET, TOKEN, day_blocks
from solvent.runtime.vm.check import check_program
from tests.runtime.market.market import init_program, training_program
from tests.runtime.pallets.blobs.preset_markets import (
    HOLDERS,
    PRESETS,
    SOLVER,
    STRANGER,
    SUBMITTER,
    VERIFIER,
    gain,
    phase,
    playing,
    require_paid,
    upgraded,
)

WEEK = 7_000
DAY = WEEK // 7


@contextmanager
def proved(preset: str = "testnet", terms: TaskTerms | None = None, **conduct: Any) -> Iterator[Any]:
    """A market with a short week, in the block of its task's proof."""
    with playing(preset, disputes={"clock_blocks": WEEK}, consensus={"epoch_slots": 100_000}) as market:
        market.set_conduct(SOLVER, **conduct)
        task = market.submit(SUBMITTER, terms or TaskTerms())
        market.run(lambda: bool(phase(market, task)))
        yield market, task


def kept(market: PalletMarket, task: bytes) -> tasks.KeptModel:
    found = tasks.KEPT_MODELS.get(market.state, task)
    assert found is not None
    return found


def send(market: PalletMarket, name: str, call: Record) -> str:
    return market.step([(name, call)])[0].code


def release(market: PalletMarket, task: bytes) -> disputes.ReleaseModel:
    return disputes.ReleaseModel(task, proofs.PROOFS.get(market.state, task).checkpoints[-1])


def wait(market: PalletMarket, blocks: int) -> None:
    market.play(lambda: False, blocks)


def fine_of(market: PalletMarket, task: bytes) -> int:
    record = market.task(task)
    return parts_of(record.estimate.gas * record.price, workers.parameters(market.state).training_penalty)


@pytest.mark.parametrize("preset", PRESETS)
def test_the_model_outlasts_its_solver_by_a_week_and_the_escrow_pays_its_keepers(preset: str) -> None:
    with proved(preset) as (market, task):
        require_paid(market, task)
        settled = market.clock - (preset != "dev")  # with voting, hooks run before their block advances the clock
        placement = kept(market, task).placement
        market.set_conduct(SOLVER, offline=True)
        assert kept(market, task).until == settled + WEEK
        wait(market, WEEK - 10)
        (item,) = blobs.ITEMS.get(market.state, placement)
        assert market.connection(SUBMITTER).get_blob(item.root)
        paid = {one.account: one.amount for one in market.task(task).payments if one.role == "storage"}
        assert paid
        assert paid.keys() <= set(map(account, HOLDERS if preset == "mainnet" else VALIDATORS))
        assert 0 < sum(paid.values()) <= tasks.MODELS.get(market.state, task).fee
        wait(market, 20)
        assert not blobs.status(market.state, placement)
        assert not [*tasks.KEPT_MODELS.items(market.state), *disputes.DEMANDS.items(market.state)]


def test_a_development_node_hurries_the_draw_that_follows_the_delivery() -> None:
    with proved("dev") as (market, task):
        market.run(lambda: not tasks.awaits_model(market.state, task))
        assert proofs.PROOFS.get(market.state, task).registered < market.number
        assert market.task(task).status == "proved"
        assert is_draw_due(market.state)


def test_a_model_costs_at_most_12_solv_a_gib() -> None:
    width = 2**24
    program, init = check_program(training_program(width, 1)), check_program(init_program(width))
    assert 10 * TOKEN < tasks.price_model(program, init, MAINNET.blobs) * 2**30 // (4 * width) < 12 * TOKEN


@pytest.mark.parametrize("conduct", [{"delivers_model": False}, {}], ids=["no answer", "no bytes"])
def test_a_solver_that_does_not_deliver_sees_no_verifier_and_pays_a_fine_after_a_day(conduct: dict[str, Any]) -> None:
    with proved(**conduct) as (market, task):
        market.set_offline(SOLVER)
        began, fine = market.clock, fine_of(market, task)
        market.run(lambda: phase(market, task) == "void")
        assert DAY <= market.clock - began < 2 * DAY
        assert proofs.AUDITS.get(market.state, task).audits == ()
        assert market.slashes(task) == {account(SOLVER): fine}
        assert 0 < fine < market.task(task).estimate.solver_lock // 10
        assert (market.task(task).status, market.task(task).escrow) == ("pooled", market.task(task).estimate.escrow)
        assert send(market, SUBMITTER, tasks.Cancel(task)) == "WrongStatus", "it may have downloaded the model"
        assert tasks.KEPT_MODELS.get(market.state, task) is None


@pytest.mark.parametrize("has_answered", [False, True])
def test_a_solver_that_is_off_for_most_of_the_day_keeps_its_work(has_answered: bool) -> None:
    with proved() as (market, task):
        market.set_offline(SOLVER)
        if has_answered:
            market.run(lambda: bool(blobs.status(market.state, kept(market, task).placement)))
        market.set_conduct(SOLVER, offline=True)
        wait(market, DAY * 3 // 4)
        assert (kept(market, task).status, market.task(task).status) == ("awaited", "proved")
        market.set_conduct(SOLVER, offline=False)
        require_paid(market, task)


def test_validators_that_decide_nothing_cost_the_solver_no_fine_and_lock_no_stake_for_ever() -> None:
    with proved() as (market, task):
        for name in VALIDATORS:
            market.set_conduct(name, offline=True)
        market.run(lambda: phase(market, task) == "void")
        assert not market.slashes(task)
        assert workers.locked(market.state, account(SOLVER), task) == 0


def test_only_the_submitter_releases_and_only_the_state_that_it_names_and_for_free() -> None:
    with proved() as (market, task):
        require_paid(market, task)
        placement, before = kept(market, task).placement, gain(market, SUBMITTER)
        assert not send(market, SUBMITTER, release(market, task))
        assert (blobs.status(market.state, placement), gain(market, SUBMITTER)) == ("", before)
    with proved() as (market, task):
        assert send(market, STRANGER, release(market, task)) == "NotTheSubmitter"
        assert send(market, SUBMITTER, disputes.ReleaseModel(task, bytes(32))) == "NotDemanded"
        assert kept(market, task).status in ("awaited", "kept")


def test_a_submitter_that_has_its_copy_waives_the_delivery_and_pays_for_no_storage() -> None:
    with proved(delivers_model=False) as (market, task):
        assert not send(market, SUBMITTER, release(market, task))
        require_paid(market, task)
        assert all(one.role != "storage" for one in market.task(task).payments)


def test_keepers_are_paid_although_the_model_was_released_before_the_settlement() -> None:
    with proved() as (market, task):
        market.run(lambda: kept(market, task).status == "kept")
        assert not send(market, SUBMITTER, release(market, task))
        require_paid(market, task)
        assert any(one.role == "storage" for one in market.task(task).payments)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("verifiers", [1, 2])
def test_a_model_that_lacks_a_verifier_is_kept_for_30_days(verifiers: int) -> None:
    with playing("testnet", disputes={"clock_blocks": WEEK}, consensus={"epoch_slots": 100_000}) as market:
        if verifiers == 2:
            market.verifier(STRANGER)
            market.play(lambda: False, 4)
        task = market.submit(SUBMITTER, TaskTerms(verifiers=verifiers))
        market.run_to_status(task, "training")
        market.leave(VERIFIER)
        market.run(lambda: tasks.KEPT_MODELS.contains(market.state, task) and kept(market, task).status == "kept")
        month = UNAUDITED_DAYS * day_blocks(system.parameters(market.state))
        placement, end = kept(market, task).placement, market.clock + month
        market.run(lambda: len(proofs.list_passes(proofs.AUDITS.get(market.state, task))) == verifiers - 1)
        market.set_conduct(SOLVER, offline=True)
        market.run(lambda: not blobs.status(market.state, placement))
        assert (market.clock, kept(market, task).status) == (end + 1, "released")


def test_the_validators_take_over_a_model_for_free_if_its_submitter_appeals() -> None:
    with proved("mainnet") as (market, task):
        market.run(lambda: phase(market, task) == "window")
        first, before = kept(market, task).placement, gain(market, SUBMITTER)
        assert not send(market, SUBMITTER, disputes.DemandState(task, 11, b""))
        market.run(lambda: kept(market, task).placement != first)
        assert before - gain(market, SUBMITTER) < TOKEN // 10
        require_paid(market, task)
        placement = kept(market, task).placement
        assert (blobs.status(market.state, first), blobs.status(market.state, placement)) == ("", "placed")
        assert blobs.asked_validators(market.state, placement)


@pytest.mark.parametrize("preset", PRESETS)
def test_a_submitter_cannot_demand_a_model_that_validators_keep_or_that_it_has_released(preset: str) -> None:
    with proved(preset) as (market, task):
        market.run(lambda: phase(market, task) == "window")
        demand = disputes.DemandState(task, 11, b"")
        if preset != "mainnet":
            assert send(market, SUBMITTER, demand) == "AlreadyDemanded"
        root = proofs.PROOFS.get(market.state, task).checkpoints[-1]
        assert not send(market, SUBMITTER, disputes.ReleaseModel(task, root))
        assert send(market, SUBMITTER, demand) == "NotOwed"


def test_the_verifier_proves_a_wrong_ciphertext_while_the_submitter_is_away(monkeypatch: pytest.MonkeyPatch) -> None:
    seal = withheld_checkpoints.seal_tensor
    monkeypatch.setattr(withheld_checkpoints, "seal_tensor", lambda *given: seal(*given[:-1], bytes(len(given[-1]))))
    with proved(terms=TaskTerms(readers=(SOLVER, VERIFIER))) as (market, task):
        market.run(lambda: phase(market, task) == "void")
        assert market.slashes(task) == {account(SOLVER): market.task(task).estimate.solver_lock}
        assert gain(market, VERIFIER) > 0


@pytest.mark.parametrize("secret", [b"", bytes(32)], ids=["no secret", "a made-up secret"])
def test_another_reader_cannot_have_a_checked_ciphertext_replaced_by_an_appeal(secret: bytes) -> None:
    with proved("mainnet", TaskTerms(readers=(SOLVER, VERIFIER, STRANGER))) as (market, task):
        market.run(lambda: phase(market, task) == "window")
        assert send(market, STRANGER, disputes.DemandState(task, 11, secret)) == "AlreadyDemanded"
        assert not send(market, SUBMITTER, disputes.DemandState(task, 11, b""))


@pytest.mark.parametrize("failures", [3, 10**6], ids=["for a moment", "for good"])
def test_a_verifier_that_cannot_download_a_ciphertext_tries_again_but_keeps_its_deadline(
    failures: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    seal, tries = withheld_checkpoints.seal_tensor, count()

    def check_ciphertext(*arguments: Any) -> None:
        if next(tries) < failures:
            raise withheld_checkpoints.StateMissing(11, "no peer has it")
        withheld_checkpoints.check_ciphertext(*arguments)

    monkeypatch.setattr(withheld_checkpoints, "seal_tensor", lambda *given: seal(*given[:-1], bytes(len(given[-1]))))
    monkeypatch.setattr("solvent.ml.workers.verifier.check_ciphertext", check_ciphertext)
    with proved(terms=TaskTerms(readers=(SOLVER, VERIFIER))) as (market, task):
        market.run(lambda: phase(market, task) in ("void", "window"))
        assert phase(market, task) == ("void" if failures == 3 else "window")
        assert account(VERIFIER) not in market.slashes(task)


def test_a_solver_of_the_last_release_sees_the_demand_as_a_dispute() -> None:
    with playing("testnet") as market:
        market.step([(SOLVER, workers.Declare(workers.SOLVER, 7))])
        market.set_conduct(SOLVER, declares=7)
        task = market.submit(SUBMITTER, TaskTerms())
        market.run(lambda: bool(phase(market, task)))
        assert market.task(task).status == "disputed", "it looks for demands in no other status"
        require_paid(market, task)


@pytest.mark.extended
@pytest.mark.parametrize("status", ["training", "auditing"])
def test_a_task_from_before_the_upgrade_ends_on_its_own_terms(status: str) -> None:
    with playing("testnet", 7) as market:
        old = market.submit(SUBMITTER, TaskTerms())
        market.run_until(old, "assigned" if status == "training" else status)
        upgraded(market)
        require_paid(market, old)
        assert tasks.MODELS.get(market.state, old) is None
        new = market.submit(SUBMITTER, TaskTerms(salt=1))
        market.run_until(new, "settled")
        assert kept(market, new).status == "kept"

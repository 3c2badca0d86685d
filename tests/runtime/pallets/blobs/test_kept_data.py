"""Validators keep the data of a network without holders, and reserve room for the model."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.bench.market.harness.holder import Validator
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import VALIDATORS
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.runtime.pallets import blobs, staking, system, tasks
from solvent.runtime.pallets.blobs.storage import CommitteeDrawn, PlacementLost
from solvent.runtime.pallets.blobs.validators import REPORT_BLOCKS
from solvent.runtime.parameters import TOKEN, week_blocks
from tests.runtime.market.market import PEOPLE, SHORT, SPEC, SUBMITTER, submission
from tests.runtime.pallets.blobs import preset_markets
from tests.runtime.pallets.blobs.preset_markets import playing, require_paid, upgraded
from tests.runtime.pallets.staking.network import STAKES, Network
from tests.support.chain import TestChain, account

TASK = tasks.compute_task_id(SPEC)
TERMS = TaskTerms()


class KeepingNetwork(Network):
    """Three validators, and a task whose data are not placed yet. Mutable."""

    places_data = True

    def __init__(self, **blob_parameters: Any) -> None:
        self.stakes, self.skip_slots, self.lag = STAKES, 0, 1
        consensus = {"epoch_slots": 4, "era_sessions": 2, "maximum_validators": 3}
        parameters = {
            "market": SHORT | {"pool_blocks": 100},
            "consensus": consensus,
            "blobs": {"placement_blocks": 2, **blob_parameters},
        }
        TestChain.__init__(self, dict.fromkeys(PEOPLE, 10_000 * TOKEN), parameters)
        self.submit(SUBMITTER, submission())

    @property
    def placement(self) -> blobs.Placement:
        found = blobs.PLACEMENTS.get(self.state, TASK)
        assert found is not None
        return found

    def place(self, *signers: str) -> KeepingNetwork:
        self.submit(SUBMITTER, tasks.PlaceData(TASK, 2000))
        self.confirm(*signers)
        return self

    def confirm(self, *signers: str) -> None:
        assert all(
            receipt.ok for receipt in self.author(*[(f"{one}//session", blobs.SignReceipt(TASK)) for one in signers])
        )

    def finish_round(self) -> None:
        deadline = self.placement.deadline
        while self.placement.deadline == deadline:
            self.skip(1)


def store_of(market: PalletMarket, name: str) -> Any:
    validator = market.workers[name]
    assert isinstance(validator, Validator)
    return validator._node.blobs


def test_a_task_has_its_data_once_a_third_of_the_stake_has_signed_for_them_and_for_the_models_room() -> None:
    network = KeepingNetwork()
    assert not tasks.has_data(network.state, TASK)
    network.place("//Bob")
    assert not tasks.has_data(network.state, TASK)
    network.confirm("//Charlie")
    assert tasks.has_data(network.state, TASK)
    model = tasks.MODELS.get(network.state, TASK)
    assert model is not None
    assert blobs.KEEPING.get(network.state, TASK) == blobs.Keeping(room=model.size, within=b"")


def test_data_cannot_be_reported_missing() -> None:
    network = KeepingNetwork().place()
    assert network.placement.deadline - system.CLOCK.get(network.state) <= REPORT_BLOCKS + 5
    network.skip(6)
    assert not blobs.may_report(network.state, account("//Alice//session"), blobs.ReportMissing(TASK))


def test_a_new_validator_is_asked_and_a_signer_that_left_keeps_its_seat_until_it_is_replaced() -> None:
    network = KeepingNetwork().place("//Alice")
    network.stand("//Solver0", 5_000 * TOKEN)
    network.submit("//Alice", staking.Chill())
    while account("//Alice") in network.members():
        network.skip(1)
    if network.placement.status == blobs.PLACED:
        network.finish_round()
        assert network.events(PlacementLost)
        assert network.event(CommitteeDrawn).committee == (account("//Solver0"),)
    assert not tasks.has_data(network.state, TASK)
    assert blobs.Seat(account("//Alice"), True) in network.placement.seats

    network.confirm("//Solver0")
    assert tasks.has_data(network.state, TASK)
    network.finish_round()
    assert {seat.holder for seat in network.placement.seats} == set(network.members())
    assert tasks.has_data(network.state, TASK)


def test_validators_are_spared_only_what_a_url_serves() -> None:
    network = KeepingNetwork()
    network.reject(SUBMITTER, tasks.PlaceUnhosted(TASK, 2000, (0,)), "BadLocation")
    urls = [tasks.Location(root, "https://example.org/file") for root in (SPEC.data_blob, SPEC.scalars_blob)]
    network.submit(SUBMITTER, tasks.Locate(TASK, tuple(urls)))
    network.reject(SUBMITTER, tasks.PlaceUnhosted(TASK, 2000, (2,)), "BadLocation")
    network.submit(SUBMITTER, tasks.PlaceUnhosted(TASK, 2**50, (0, 1)))
    assert (blobs.ITEMS.get(network.state, TASK), network.placement.pot) == ((), 0)
    assert not tasks.has_data(network.state, TASK), "the model still needs its room"
    network.confirm("//Alice")
    assert tasks.has_data(network.state, TASK)


def test_a_gibibyte_of_data_costs_at_most_twelve_tokens() -> None:
    network = KeepingNetwork()
    network.submit(SUBMITTER, tasks.PlaceData(TASK, 2**30))
    assert 0 < network.placement.pot <= 12 * TOKEN


@pytest.mark.parametrize("preset", ["testnet", "mainnet"])
def test_a_submitter_that_is_off_after_its_submission_loses_nothing(preset: str) -> None:
    with playing(preset, market={"pool_blocks": 1000}) as market:
        task = market.submit(preset_markets.SUBMITTER, TERMS)
        market.set_offline(preset_markets.SUBMITTER)
        market.play(lambda: False, 600)
        assert (market.task(task).status, market.task(task).attempt) == ("pooled", 0)
        market.set_offline(preset_markets.SUBMITTER, False)
        market.run(lambda: tasks.has_data(market.state, task), blocks=60)
        market.set_offline(preset_markets.SUBMITTER)
        market.run_to_status(task, "training", "proved", blocks=40)
        require_paid(market, task)
        assert not blobs.KEEPING.contains(market.state, task)


@pytest.mark.extended
@pytest.mark.thorough
def test_a_week_of_asking_takes_few_rounds() -> None:
    with playing("testnet") as market:
        for name in VALIDATORS:
            market.set_conduct(name, offline=True)
        market.leave(preset_markets.SOLVER, preset_markets.VERIFIER)
        task = market.submit(preset_markets.SUBMITTER, TERMS)
        market.step()
        deadlines = set()
        while placement := blobs.PLACEMENTS.get(market.state, task):
            deadlines.add(placement.deadline)
            market.advance()
        assert market.task(task).status == "expired"
        assert len(deadlines) < 130
        assert {payment.role for payment in market.task(task).payments} == {"listing", "refund"}


def test_a_task_waits_for_room_before_training_and_nobody_is_fined() -> None:
    with playing("testnet") as market:
        for name in VALIDATORS:
            store_of(market, name).capacity = 1
        task = market.submit(preset_markets.SUBMITTER, TERMS)
        market.play(lambda: False, 200)
        assert (market.task(task).status, market.task(task).attempt) == ("pooled", 0)
        for name in VALIDATORS:
            store_of(market, name).capacity = 2**30
        require_paid(market, task)


def test_room_that_an_expired_task_kept_is_paid_for() -> None:
    with playing("testnet", disputes={"clock_blocks": 70}, market={"pool_blocks": 80}) as market:
        market.leave(preset_markets.SOLVER)
        task = market.submit(preset_markets.SUBMITTER, TERMS)
        ended = market.run_to_status(task, "expired")
        assert week_blocks(system.parameters(market.state)) == 70
        model = tasks.MODELS.get(market.state, task)
        assert model is not None
        paid = {payment.account: payment.amount for payment in ended.payments if payment.role == "storage"}
        assert paid == {account(name): model.fee // 10 for name in VALIDATORS}


def test_a_chain_with_one_author_places_no_data() -> None:
    with playing("dev") as market:
        task = market.submit(preset_markets.SUBMITTER, TERMS)
        market.step()
        assert tasks.has_data(market.state, task)
        assert not blobs.status(market.state, task)


def test_a_task_that_was_pooled_before_the_upgrade_needs_no_placement() -> None:
    with playing("testnet", version=7) as market:
        task = market.submit(preset_markets.SUBMITTER, TERMS)
        market.step()
        assert market.task(task).status == "pooled"
        upgraded(market)
        require_paid(market, task)

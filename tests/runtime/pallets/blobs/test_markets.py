"""Demands on every preset, with its real amounts, played by the shipped workers and holders."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import VALIDATORS
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.errors import WaitTimedOut
from solvent.ml.training.proof import read_manifest
from solvent.ml.workers.admission.demand_costs import compute_answer_fee
from solvent.ml.workers.resources.limits import Limits
from solvent.runtime.codec import Record, replace
from solvent.runtime.pallets import balances, blobs, disputes, jackpot, proofs, tasks
from solvent.runtime.pallets.disputes.fees import compute_receipt_fees
from solvent.runtime.pallets.tasks.pricing import NETWORK_BANDWIDTH
from solvent.runtime.parameters import TOKEN
from tests.runtime.pallets.blobs.preset_markets import (
    FEES,
    HOLDERS,
    PRESETS,
    SHORT_WEEK,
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
from tests.support.first_runtimes import omit_later_calls

pytestmark = pytest.mark.extended


def to_window(market: PalletMarket, **plan: Any) -> bytes:
    task = market.submit(SUBMITTER, TaskTerms(**plan))
    market.run(lambda: phase(market, task) == "window")
    return task


def demand(market: PalletMarket, task: bytes, *segments: int) -> list[str]:
    """The stranger demands states; returns the error codes."""
    sent = market.step([(STRANGER, disputes.DemandState(task, segment, b"")) for segment in segments])
    return [one.code for one in sent[: len(segments)]]


def deliver_model(market: PalletMarket, task: bytes) -> None:
    market.run(lambda: bool(phase(market, task)) and not tasks.awaits_model(market.state, task))


def serve_nothing(market: PalletMarket, task: bytes) -> None:
    """Let the solver deliver its model, and from then on answer demands without serving a byte."""
    deliver_model(market, task)
    market.set_offline(SOLVER)


def require_slashed(market: PalletMarket, task: bytes) -> None:
    market.run(lambda: phase(market, task) == "void")
    stake = market.task(task).estimate.solver_lock
    assert market.slashes(task) == {account(SOLVER): stake}
    assert gain(market, SOLVER) < -stake
    assert gain(market, VERIFIER) > -FEES


@pytest.mark.parametrize("preset", PRESETS)
def test_a_solver_that_serves_states_only_on_demand_is_audited_and_paid(preset: str) -> None:
    with playing(preset) as market:
        market.set_conduct(SOLVER, shares=False)
        task = market.submit(SUBMITTER, TaskTerms())
        require_paid(market, task)
        assert "state demanded" in market.log()
        assert market.payments(task)[account(VERIFIER), "verifier"] > 0


@pytest.mark.parametrize("answers", [False, True], ids=["silent", "roots"])
@pytest.mark.parametrize("preset", PRESETS)
def test_a_solver_that_trains_nothing_and_serves_nothing_loses_its_stake(preset: str, answers: bool) -> None:
    with playing(preset, disputes=SHORT_WEEK) as market:
        market.set_conduct(SOLVER, trains=False, delivers=answers)
        task = market.submit(SUBMITTER, TaskTerms())
        serve_nothing(market, task)
        require_slashed(market, task)
        assert all(gain(market, name) > -FEES for name in HOLDERS)


def test_holders_that_sign_for_a_cheat_and_serve_nothing_do_not_save_it() -> None:
    with playing("mainnet", disputes=SHORT_WEEK) as market:
        market.set_conduct(SOLVER, trains=False)
        task = market.submit(SUBMITTER, TaskTerms())
        market.run(lambda: bool(phase(market, task)))
        for name in HOLDERS:  # before they have the model, which equals every state of this proof
            market.set_conduct(name, signs_blindly=True)
        serve_nothing(market, task)
        require_slashed(market, task)
        assert sum(gain(market, name) < -9 * TOKEN for name in HOLDERS) >= 3


def test_a_verifier_appeals_although_full_blocks_keep_its_chunk_challenges_out() -> None:
    def keep_challenges_out(_: str, call: Record) -> Record:
        if isinstance(call, blobs.ChallengeChunk):
            raise WaitTimedOut("calls with higher tips have filled the blocks")
        return call

    with playing("mainnet", disputes=SHORT_WEEK) as market:
        market.set_conduct(SOLVER, trains=False)
        market.set_conduct(VERIFIER, filter=keep_challenges_out)
        task = market.submit(SUBMITTER, TaskTerms())
        market.run(lambda: bool(phase(market, task)))
        for name in HOLDERS:  # before they have the model, which equals every state of this proof
            market.set_conduct(name, signs_blindly=True)
        serve_nothing(market, task)
        require_slashed(market, task)


def test_a_submitter_that_owns_all_holders_and_a_validator_does_not_get_the_model_for_nothing() -> None:
    with playing("mainnet") as market:
        task = to_window(market)
        for name in (*HOLDERS, VALIDATORS[0]):
            market.set_conduct(name, offline=True)
        assert demand(market, task, 2, 3) == ["", ""]
        require_paid(market, task)


@contextmanager
def jammed(market: PalletMarket, task: bytes) -> Iterator[None]:
    """Leave the holders away, and the validators without room until the demand made inside has outlasted its time."""
    stores = [market.workers[name]._node.blobs for name in VALIDATORS if name in market.workers]
    for name in market.workers.keys() & HOLDERS:
        market.set_conduct(name, offline=True)
    for store in stores:
        store.capacity = 0
    yield
    market.run(lambda: any(one.answered and one.open for _, one in disputes.DEMANDS.items(market.state)))
    board = proofs.AUDITS.get(market.state, task)
    end = max(board.window, *(audit.deadline for audit in board.audits))
    market.run(lambda: market.clock > end + 100)
    assert (market.task(task).status, phase(market, task)) == ("disputed", board.phase)
    for store in stores:
        store.capacity = 2**30


@pytest.mark.parametrize("preset", PRESETS)
def test_a_submitter_that_jams_the_validators_only_delays_the_solvers_pay(preset: str) -> None:
    with playing(preset, disputes=SHORT_WEEK) as market:
        task = to_window(market)
        with jammed(market, task):
            demand(market, task, 2)
        require_paid(market, task)


@pytest.mark.thorough(except_cases=["True"])
@pytest.mark.parametrize("is_honest", [True, False])
def test_a_verifier_outlasts_jammed_validators_and_is_paid_for_a_verdict(is_honest: bool) -> None:
    with playing("testnet", disputes=SHORT_WEEK) as market:
        market.set_conduct(SOLVER, false_segments=() if is_honest else range(2, 11), shares=False)
        task = market.submit(SUBMITTER, TaskTerms())
        deliver_model(market, task)
        with jammed(market, task):
            market.set_offline(SOLVER, not is_honest)
        (require_paid if is_honest else require_slashed)(market, task)
        assert (gain(market, VERIFIER) > 0) == is_honest, "a solver's silence rewards nobody"


def test_junk_that_takes_every_seat_neither_blocks_a_demand_nor_cancels_a_task() -> None:
    with playing("mainnet", blobs={"lock": 500 * TOKEN}) as market:
        task = to_window(market)
        junk = [market.submit(STRANGER, TaskTerms(salt=salt, price_limit=10_000)) for salt in range(1, 4)]
        market.play(lambda: False, 30)
        assert sum(holder.seats < 2 for _, holder in blobs.HOLDERS.items(market.state)) < 3
        assert demand(market, task, 2) == [""]
        require_paid(market, task)
        assert {market.task(name).status for name in junk} == {"pooled"}


def test_demands_for_every_state_cost_the_solvers_accomplice_and_delay_only_as_long_as_they_take() -> None:
    with playing("mainnet") as market:
        task = to_window(market)
        window = proofs.AUDITS.get(market.state, task).window
        before = market.wealth(SOLVER) + market.wealth(STRANGER)
        assert set(demand(market, task, *range(1, 11))) == {""}
        start = market.clock
        market.run(lambda: not proofs.AUDITS.get(market.state, task).disputes)
        assert proofs.AUDITS.get(market.state, task).window == window + market.clock - 1 - start, (
            "hooks see the last clock"
        )
        cost = before - market.wealth(SOLVER) - market.wealth(STRANGER)
        assert abs(cost - (10 - market.task(task).spec.audits) * 5 * TOKEN) < FEES, "audited states are free"
        require_paid(market, task)


@pytest.mark.parametrize("preset", PRESETS)
def test_a_whistleblower_demands_in_time_and_refutes_a_proof_that_a_lazy_verifier_passed(preset: str) -> None:
    with playing(preset, disputes=SHORT_WEEK) as market:
        market.leave(VERIFIER)
        market.verifier(HOLDERS[0], "rubber-stamp")
        market.whistleblower(STRANGER, extra_segments=10).demander.grace = 1e9
        market.workers[STRANGER].demander.waits = lambda name: False
        market.set_conduct(SOLVER, false_segments=[2], shares=False)
        task = market.submit(SUBMITTER, TaskTerms(segments=2, audits=2))
        market.run(lambda: phase(market, task) in ("void", "done"))
        assert market.slashes(task)[account(SOLVER)] == market.task(task).estimate.solver_lock
        assert gain(market, STRANGER) > 0


@pytest.mark.thorough(except_cases=["mainnet-exact"])
@pytest.mark.parametrize("mode", ["exact", "tolerant"])
@pytest.mark.parametrize("preset", PRESETS)
def test_a_solver_that_serves_states_only_on_demand_costs_a_whistleblower_only_fees(preset: str, mode: str) -> None:
    with playing(preset, market={"forced_rarity": 2**31}) as market:
        market.whistleblower(STRANGER, extra_segments=2, price=0)
        market.solver(SOLVER, price=1)
        market.verifier(VERIFIER, price=1)
        task = to_window(market, mode=mode, fee=100 * TOKEN)
        market.hosts.of.update(dict.fromkeys(_states(market, task), frozenset()))
        require_paid(market, task)
        demands = [one for _, one in disputes.DEMANDS.items(market.state) if one.demander == account(STRANGER)]
        assert len(demands) >= market.task(task).spec.audits
        answers = len(demands) * (
            compute_answer_fee(market.connection(STRANGER), task) + compute_receipt_fees(market.state)
        )
        assert -TOKEN // 10 - answers < gain(market, STRANGER) < 0
        assert "states skipped" in market.log()


def _states(market: PalletMarket, task: bytes) -> list[bytes]:
    manifest = read_manifest(market.connection(SUBMITTER), proofs.PROOFS.get(market.state, task).manifest)
    return [state.blob for state in manifest.states]


def test_a_free_demand_that_fails_slashes_the_solver_and_rewards_nobody() -> None:
    with playing("testnet", disputes=SHORT_WEEK) as market:
        market.verifier(HOLDERS[0], "rubber-stamp")
        market.whistleblower(STRANGER, price=0)
        market.set_conduct(SOLVER, trains=False, shares=False, delivers=False)
        task = market.submit(SUBMITTER, TaskTerms())
        market.run_to_status(task, "assigned")
        market.leave(VERIFIER)
        market.run(lambda: phase(market, task) in ("void", "done"))
        assert market.slashes(task) == {account(SOLVER): market.task(task).estimate.solver_lock}
        assert -TOKEN // 10 < gain(market, STRANGER) < 0


def test_a_solver_that_answers_every_demand_late_does_not_outlast_the_whistleblower() -> None:
    def late(_: str, call: Any) -> Any:
        if not isinstance(call, disputes.PlaceState):
            return call
        found = disputes.DEMANDS.get(market.state, disputes.DemandKey(call.task, call.segment))
        return call if market.clock >= found.deadline - 30 else None

    with playing("mainnet", disputes=SHORT_WEEK) as market:
        market.leave(VERIFIER)
        market.verifier(HOLDERS[0], "accomplice", accomplice_of=SOLVER)
        market.whistleblower(STRANGER)
        market.set_conduct(SOLVER, trains=False, shares=False, filter=late)
        task = market.submit(SUBMITTER, TaskTerms())
        market.run(lambda: phase(market, task) in ("void", "done"))
        assert gain(market, STRANGER) > market.task(task).estimate.solver_lock // 2 - FEES


def test_a_verifier_appeals_although_its_chunk_challenges_fail() -> None:
    def spoil(_: str, call: Any) -> Any:
        return replace(call, item=99) if isinstance(call, blobs.ChallengeChunk) else call

    with playing("mainnet", disputes=SHORT_WEEK) as market:
        market.set_conduct(SOLVER, trains=False)
        market.set_conduct(VERIFIER, filter=spoil)
        task = market.submit(SUBMITTER, TaskTerms())
        serve_nothing(market, task)
        for name in HOLDERS:
            market.set_conduct(name, signs_blindly=True)
        require_slashed(market, task)


def test_a_verifier_declines_an_audit_whose_states_it_could_not_keep() -> None:
    with playing("testnet") as market:
        task = market.submit(SUBMITTER, TaskTerms())
        market.run_to_status(task, "assigned")
        market.workers[VERIFIER].session.reservations.limits = Limits(
            2**40, tasks.FOOTPRINTS.get(market.state, task).disk
        )
        market.run(lambda: "NoRoom" in market.log(), 500)
        market.verifier(STRANGER)
        require_paid(market, task)
        assert -TOKEN // 10 < gain(market, VERIFIER) < 0


def test_a_verifier_defends_its_witness_after_the_solver_has_stopped_serving_the_state() -> None:
    with playing("testnet", market={"forced_rarity": 2**31}) as market:
        task, who, false = to_window(market), account(VERIFIER), bytes(32)
        market.set_offline(SOLVER)
        hidden = jackpot.commitment_of(task, who, false, false, account(STRANGER))
        market.step([(STRANGER, jackpot.Commit(task, who, hidden))])
        market.run(lambda: any(one.exposed for _, one in jackpot.ROUNDS.items(market.state)))
        assert market.step([(STRANGER, jackpot.Reveal(task, who, false, false, 0))])[0].code == ""
        require_paid(market, task)
        assert gain(market, STRANGER) < -FEES
        assert market.payments(task)[who, "verifier"] > 0


@pytest.mark.parametrize("preset", ["testnet", "mainnet"])
def test_a_placement_leaves_a_solver_the_time_that_the_slowest_link_needs(preset: str) -> None:
    with playing(preset) as market:
        seconds = blobs.transfer_time(market.state, [blobs.Item(bytes(32), 1_500 * 2**20)]) * 2
        assert seconds >= 1_500 * 2**20 // NETWORK_BANDWIDTH


def test_without_holders_an_attempt_from_before_the_upgrade_cannot_be_demanded_of(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    omit_later_calls(monkeypatch)
    with playing("testnet", version=2) as market:
        task = to_window(market)
        market.set_conduct(SOLVER, offline=True)
        upgraded(market)
        assert demand(market, task, 2) == ["AvailabilityOff"]
        require_paid(market, task)


def test_a_demand_that_is_open_at_the_upgrade_is_delivered_by_holders_from_before_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    omit_later_calls(monkeypatch)
    with playing("mainnet", version=2) as market:
        task = to_window(market)
        demand(market, task, 2)
        market.step()
        upgraded(market)
        require_paid(market, task)


@pytest.mark.parametrize("preset", ["testnet", "mainnet"])
def test_a_demand_of_version_4_is_answered_after_the_upgrade_by_a_solver_without_a_free_balance(preset: str) -> None:
    """Nobody has paid for that answer in advance."""
    with playing(preset, version=4) as market:
        task = to_window(market)
        market.set_conduct(SOLVER, offline=True)
        assert market.step([(SOLVER, balances.TransferAll(account(STRANGER), keep_alive=True))])[0].ok
        assert demand(market, task, 2) == [""]
        upgraded(market)
        market.set_conduct(SOLVER, offline=False)
        market.run_to_status(task, "settled")
        record = market.task(task)
        assert (record.solver, record.slashes) == (account(SOLVER), ())


@pytest.mark.parametrize("preset", ["testnet", "mainnet"])
def test_a_demand_of_version_4_that_is_ignored_after_the_upgrade_costs_the_stake(preset: str) -> None:
    with playing(preset, version=4, disputes=SHORT_WEEK) as market:
        task = to_window(market)
        market.set_conduct(SOLVER, offline=True)
        assert demand(market, task, 2) == [""]
        upgraded(market)
        market.run(lambda: phase(market, task) == "void")
        assert market.slashes(task) == {account(SOLVER): market.task(task).estimate.solver_lock}

"""Validators as the last committee of a demanded state, and holders that miss a receipt."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.ml.workers.outage.obligations import list_obligations
from solvent.runtime.codec import replace
from solvent.runtime.pallets import balances, blobs, disputes, proofs, system, tasks, workers
from solvent.runtime.pallets.blobs.storage import POOL, CommitteeDrawn, PlacementFailed, PlacementLost
from solvent.runtime.pallets.blobs.validators import REPORT_BLOCKS
from solvent.runtime.pallets.disputes.demands import POLL_BLOCKS
from solvent.runtime.pallets.disputes.storage import ROUND_ENDS, StateDelivered, StateWithheld
from solvent.runtime.pallets.proofs.debts import STALLS, compute_time_left, count_delay
from solvent.runtime.pallets.tasks.candidates import build_dry_run
from solvent.runtime.pallets.workers.consent import has_declared
from tests.runtime.market.market import NAMES, SUBMITTER
from tests.runtime.pallets.blobs.holder_market import BOND, HolderMarket
from tests.runtime.pallets.blobs.withholding_markets import (
    ALICE,
    BOB,
    CHARLIE,
    OUTSIDER,
    STAKES,
    ValidatorHolderMarket,
    WithholdingMarket,
    key,
    tensor,
)
from tests.support.chain import account


def test_session_keys_sign_for_free_and_more_than_a_third_of_the_stake_places_the_state() -> None:
    market = ValidatorHolderMarket().answered()
    assert set(market.events(CommitteeDrawn)[0].committee) == {account(one) for one in STAKES}
    assert not balances.held(market.state, account(market.solver), blobs.pot_reason(market.name)), "it reserved nothing"
    receipt = blobs.SignReceipt(market.name)
    assert market.submit(key(BOB), receipt).fee == 0
    assert blobs.status(market.state, market.name) == "placing"
    market.refuse(market.sign(key(BOB), receipt), "unaffordable")
    market.refuse(market.sign(key(ALICE), receipt, tip=1), "unaffordable")
    market.reject(OUTSIDER, receipt, "NotAsked")
    assert market.submit(CHARLIE, receipt).fee > 0
    market.until_event(StateDelivered)


def test_a_validator_answers_a_challenge_for_free_or_loses_its_seat_and_no_stake() -> None:
    market = ValidatorHolderMarket().answered()
    market.submit(key(ALICE), blobs.SignReceipt(market.name))
    challenge = blobs.ChallengeChunk(market.name, account(ALICE), 0, 0)
    answer, before = blobs.PostChunk(market.name, 0, 0, tensor(market.segment - 1), ()), market.owned(ALICE)
    market.submit(OUTSIDER, challenge)
    market.refuse(market.sign(key(ALICE), replace(answer, data=bytes(16))), "unaffordable")
    assert market.submit(key(ALICE), answer).fee == 0
    market.submit(OUTSIDER, challenge)
    market.until_event(PlacementLost)
    assert market.owned(ALICE) >= before + market.figures["challenge_bond"] // 2
    market.submit(market.verifier, market.demand(market.verifier))


@pytest.mark.extended
@pytest.mark.parametrize(
    ("reporters", "is_slashed"), [((), False), ((ALICE, CHARLIE), False), ((ALICE, BOB), True)], ids=str
)
def test_a_solver_that_answered_fails_only_if_more_than_two_thirds_report_its_state_missing(
    reporters: tuple[str, ...], is_slashed: bool
) -> None:
    market = ValidatorHolderMarket().answered()
    report = blobs.ReportMissing(market.name)
    market.reject(ALICE, report, "NotAsked")
    market.to_reports()
    market.reject(OUTSIDER, report, "NotAsked")
    for validator in reporters:
        assert market.submit(key(validator), report).fee == 0
        market.reject(validator, report, "NotAsked")
    if is_slashed:
        assert market.loss_when_void() == market.stake
    else:
        market.until_asked_again()
    assert {one.account for one in market.record.slashes} <= {account(market.cheat)}


def test_a_solver_that_serves_just_too_few_validators_is_slashed() -> None:
    market = ValidatorHolderMarket().answered()
    market.submit(key(BOB), blobs.SignReceipt(market.name))
    market.to_reports()
    market.author(*[(key(one), blobs.ReportMissing(market.name)) for one in (ALICE, CHARLIE)])
    assert market.loss_when_void() == market.stake


@pytest.mark.extended
@pytest.mark.parametrize("is_served", [False, True])
def test_an_inconclusive_round_is_repeated_from_scratch(is_served: bool) -> None:
    market = ValidatorHolderMarket().answered()
    market.submit(key(CHARLIE), blobs.SignReceipt(market.name))
    market.to_reports()
    market.submit(key(BOB), blobs.ReportMissing(market.name))
    market.until_asked_again()
    market.to_reports()
    market.submit(key(ALICE), blobs.ReportMissing(market.name))
    market.until_asked_again()
    if is_served:
        market.submit(key(ALICE), blobs.SignReceipt(market.name))
        market.until_event(StateDelivered)
        assert market.audit(market.verifier).deadline > market.number + market.record.estimate.verdict_blocks
    else:
        market.to_reports()
        market.author(*[(key(one), blobs.ReportMissing(market.name)) for one in (ALICE, BOB)])
        assert market.loss_when_void() == market.stake


class LongWeek(ValidatorHolderMarket):
    """The same market, with a week of several rounds. Mutable."""

    WEEK = 140

    def other_parameters(self) -> dict[str, dict[str, Any]]:
        return super().other_parameters() | {"disputes": {"clock_blocks": self.WEEK}}

    def stall_for_a_week(self) -> int:
        """Let the validators decide nothing, and return for how many blocks."""
        round_blocks = blobs.compute_time(self.state, blobs.ITEMS.get(self.state, self.name) or ()) + REPORT_BLOCKS
        rounds = self.WEEK // round_blocks + 1
        for _ in range(rounds):
            self.until_asked_again()
        return rounds * round_blocks

    def report_missing(self) -> None:
        self.to_reports()
        self.author(*[(key(one), blobs.ReportMissing(self.name)) for one in (ALICE, BOB)])
        self.until_event(PlacementFailed)
        self.skip(POLL_BLOCKS)


@pytest.mark.extended
@pytest.mark.parametrize("returns", [True, False])
def test_undecided_rounds_take_nothing_from_a_solvers_week_and_add_nothing(returns: bool) -> None:
    market = LongWeek().answered()
    first_deadline = market.record_of(market.segment).deadline
    stalled = market.stall_for_a_week()
    market.report_missing()
    demand = market.record_of(market.segment)
    assert (demand.open, demand.answered, demand.deadline) == (True, False, first_deadline + stalled)
    obligations = list_obligations(market.state, account(market.solver))
    assert [one.deadline for one in obligations if one.duty.startswith("deliver")] == [demand.deadline]
    market.skip(demand.deadline - system.CLOCK.get(market.state) - 2)
    assert market.auditors("opened") == [market.verifier], "only the verifier that waits has got more time"
    if returns:
        market.answered().submit(key(ALICE), blobs.SignReceipt(market.name))
        market.until_event(StateDelivered)
        assert market.stake == workers.locked(market.state, account(market.solver), market.task)
    else:
        market.until_event(StateWithheld, blocks=4)
        assert market.until_void().slashed == market.stake
        assert not list(STALLS.keys(market.state))
    assert not list(ROUND_ENDS.keys(market.state))


@pytest.mark.extended
def test_a_later_demand_has_the_week_that_undecided_rounds_have_left() -> None:
    """Two demands stall together, which gives the time back only once."""
    market = LongWeek()
    second, third = [segment for segment in range(1, 5) if segment != market.segment][:2]
    market.submit(OUTSIDER, disputes.DemandState(market.task, second, b""))
    away = LongWeek.WEEK // 2
    market.skip(away)
    market.author(*[(market.solver, market.answer_demand(segment)) for segment in (market.segment, second)])
    stalled = market.stall_for_a_week()
    market.skip(POLL_BLOCKS)
    left = compute_time_left(build_dry_run(market.state), market.task, account(market.solver))
    assert 0 <= LongWeek.WEEK - away - left <= 3 * POLL_BLOCKS
    assert count_delay(build_dry_run(market.state), market.task) > away + stalled, "the stake's week still waits"
    market.submit(OUTSIDER, disputes.DemandState(market.task, third, b""))


@pytest.mark.extended
def test_a_doomed_proof_does_not_wait_for_silent_validators() -> None:
    market = ValidatorHolderMarket().answered()
    market.submit(OUTSIDER, disputes.DemandState(market.task, market.segment % 4 + 1, b""))
    market.until_event(StateWithheld)
    for one in market.auditors("opened"):
        market.submit(one, market.verdict(one))
    voided = market.until_event(proofs.ProofVoided, 400)
    assert voided.challengers == (account(OUTSIDER),)
    assert blobs.PLACEMENTS.get(market.state, market.name) is None


def test_a_downgrade_does_not_withdraw_consent_from_an_active_job() -> None:
    market = ValidatorHolderMarket()
    market.submit(market.solver, workers.Declare(workers.SOLVER, 2))
    assert not has_declared(market.state, account(market.solver), workers.SOLVER, market.number + 1)
    assert market.loss_when_void() == market.stake


def test_a_late_receipt_outweighs_reports() -> None:
    market = ValidatorHolderMarket().answered()
    market.to_reports()
    market.author(*[(key(one), blobs.ReportMissing(market.name)) for one in STAKES])
    market.submit(key(ALICE), blobs.SignReceipt(market.name))
    market.until_event(StateDelivered)


@pytest.mark.parametrize(("rules", "is_slashed"), [(2, False), (4, True)])
def test_without_holders_only_a_solver_that_declared_version_4_stakes_on_its_answer(
    rules: int, is_slashed: bool
) -> None:
    market = ValidatorHolderMarket(rules)
    fees = market.owned(market.cheat) - market.owned_after_tab(market.cheat)
    assert market.loss_when_void() == (market.stake if is_slashed else fees)


@pytest.mark.parametrize("rules", [2, 4])
def test_a_proof_whose_state_is_missing_is_not_called_refuted(rules: int) -> None:
    market = ValidatorHolderMarket(rules)
    market.loss_when_void()
    assert [event.reason for event in market.events(tasks.Pooled)] == ["proof not defended"]


def test_a_verifier_that_runs_out_of_time_while_a_demand_is_open_is_not_fined() -> None:
    market = WithholdingMarket(answer_blocks=500)
    verifier = market.to_drawn()
    market.submit(verifier, market.demand(verifier))
    assert market.until_event(proofs.VerifierReplaced).verifier != account(verifier)
    assert market.record.slashes == ()


def weight(market: HolderMarket, holder: str) -> int:
    return POOL.offer(market.state, market.number, account(holder)).stake


def test_a_committee_that_fails_neither_voids_a_proof_nor_is_drawn_less() -> None:
    """Else a solver could lower the weight of all honest holders, by serving only the validators."""
    market = WithholdingMarket()
    verifier = market.to_drawn()
    segment = market.drawn(verifier)
    market.submit(verifier, market.demand(verifier))
    market.submit(market.solver, market.answer_demand(segment))
    name = market.record_of(segment).placement
    market.sign_state(segment, receipts=2)
    absent = [NAMES[seat.holder] for seat in blobs.PLACEMENTS.get(market.state, name).seats if not seat.signed]
    assert market.until_event(CommitteeDrawn).committee == (account(ALICE),)
    market.submit(ALICE, blobs.SignReceipt(name))
    market.until_event(StateDelivered)
    before = [weight(market, holder) for holder in absent]
    market.skip(market.figures["placement_blocks"] + REPORT_BLOCKS)
    assert [weight(market, holder) for holder in absent] == before
    assert all(market.holder(holder).bond == BOND for holder in market.holders)


def test_holders_that_sign_blindly_do_not_lower_the_weight_of_the_others() -> None:
    keeping = HolderMarket(holders=5, solvers=0).to_asked()
    keeping.confirm(*keeping.asked[:3])
    keeping.skip(8)
    assert len(keeping.placement.seats) == 3
    assert [weight(keeping, one) for one in keeping.holders] == [BOND] * 5


def test_blobs_that_nobody_got_cost_no_holder_anything() -> None:
    keeping = HolderMarket(solvers=0).to_asked()
    while not blobs.asked_validators(keeping.state, keeping.task):
        keeping.skip(1)
    assert all(weight(keeping, one) == keeping.holder(one).bond == BOND for one in keeping.holders)


def test_a_demand_goes_to_the_validators_at_once_while_all_seats_are_taken() -> None:
    market = WithholdingMarket(lock=BOND, placement_blocks=200)
    verifier = market.to_drawn()
    assert sum(not market.holder(one).seats for one in market.holders) == 1
    market.submit(verifier, market.demand(verifier))
    market.submit(market.solver, market.answer_demand(market.drawn(verifier)))
    assert market.until_event(CommitteeDrawn).committee == (account(ALICE),)


def test_a_state_that_holders_signed_for_can_be_demanded_of_the_validators_once() -> None:
    market = WithholdingMarket()
    verifier = market.to_drawn()
    segment, payers = market.drawn(verifier), []
    for _ in range(2):
        market.submit(verifier, market.demand(verifier))
        market.submit(market.solver, market.answer_demand(segment))
        name = market.record_of(segment).placement
        payers.append(balances.held(market.state, account(market.solver), blobs.pot_reason(name)))
        market.sign_state(segment)
        market.until_event(StateDelivered)
    assert [one.account for one in blobs.asked_validators(market.state, name)] == [account(ALICE)]
    assert payers == [10**7, 0]
    market.reject(verifier, market.demand(verifier), "AlreadyDemanded")
    market.reject(OUTSIDER, disputes.DemandState(market.task, segment, b""), "AlreadyDemanded")


def test_the_slashed_seat_pays_for_placing_a_lost_state_again() -> None:
    market = WithholdingMarket(challenge_blocks=2)
    verifier = market.to_drawn()
    segment, payer = market.drawn(verifier), account(market.solver)
    for _ in range(3):
        market.submit(verifier, market.demand(verifier))
        market.submit(market.solver, market.answer_demand(segment))
        market.sign_state(segment)
        name = market.record_of(segment).placement
        placement = blobs.PLACEMENTS.get(market.state, name)
        assert (placement.payer, placement.pot) == (payer, 10**7)
        payer = placement.seats[0].holder
        market.submit(OUTSIDER, blobs.ChallengeChunk(name, payer, 0, 0))
        market.skip(6)


@pytest.mark.parametrize("receipts", [0, 3])
def test_a_task_whose_model_is_too_large_to_place_is_refused_with_the_size_that_fits(receipts: int) -> None:
    market = WithholdingMarket(receipts=receipts, maximum_bytes=15)
    message = market.reject(SUBMITTER, market.submission(), "InvalidSpec").error.message
    assert "training changes 16 bytes" in message
    assert "at most 15 bytes" in message

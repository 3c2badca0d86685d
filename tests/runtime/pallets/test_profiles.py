"""Profiles of tolerant tasks: which task is fit to be trained, who says so, and who answers for it."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import Record, replace
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallets import disputes, profiles, tasks
from solvent.runtime.vm.noise import judge_noise
from tests.runtime.market import referee
from tests.runtime.market.market import BOND, NAMES, SOLVERS, SUBMITTER, VERIFIERS, Market
from tests.runtime.market.tolerant import TOLERANT, Tolerant
from tests.runtime.pallets.profile_challenges import ANNA, BERT, challenge, reveal_call, to_hearing
from tests.support.chain import account
from tests.support.finality import finalized_by

FAR = 2.2e-3
"""A squared distance: 4.7 % of the way, where the task tolerates 5 %, is no margin."""


def paid(market: Market) -> list[tuple[str, str, int]]:
    return [(NAMES.get(one.account, ""), one.role, one.amount) for one in market.record.payments]


def test_a_fit_task_goes_to_the_pool_and_its_verifier_is_paid_out_of_the_escrow() -> None:
    market = Tolerant().to_profiling()
    estimate, verifier = market.record.estimate, market.profiler
    assert market.record.status == "profiling"
    assert market.worker(verifier).locked == 10 * estimate.profile_fee
    market.submit(verifier, market.profile())
    before = market.owned(verifier)
    (event,) = market.events(profiles.TaskProfiled)
    assert (event.fit, event.distance // 10**3, event.threshold) == (True, 999, market.spec.tau_max)
    market.skip(event.until - market.number)
    assert market.record.status == "profiling"
    assert market.worker(verifier).locked
    market.skip(1)
    assert market.record.status == "pooled"
    assert market.owned(verifier) == before + estimate.profile_fee
    assert [(who, role) for who, role, _ in paid(market)] == [(verifier, "verifier"), ("", "treasury")]
    assert not market.worker(verifier).locked
    market.until("assigned")
    assert market.record.attempt == 1


def test_an_unfit_task_fails_before_anybody_trains_and_the_rest_of_the_escrow_is_refunded() -> None:
    market = Tolerant()
    rich = market.owned(SUBMITTER)
    market.to_profiling()
    estimate, verifier, fees = market.record.estimate, market.profiler, rich - market.owned(SUBMITTER)
    market.submit(verifier, market.profile(1e-6, FAR, 1e-6))
    market.until("failed")
    (event,) = market.events(tasks.Failed)
    assert "bf16" in event.reason
    assert "4.6904 % apart, where 5.0000 %" in event.reason
    assert "shorten the segments" in event.reason
    cost = estimate.profile_fee + parts_of(estimate.profile_fee, 20_000_000)
    assert event.refund == estimate.escrow - cost
    assert market.owned(SUBMITTER) == rich - fees - cost
    assert market.record.attempt == 0


@pytest.mark.parametrize("place", range(3))
def test_every_noisy_end_state_is_judged_like_a_solvers(place: int) -> None:
    market = Tolerant()
    noise = [1e-6] * 3
    noise[place] = 2e-3
    figures = market.profile(*noise).figures
    assert round(judge_noise(figures, 1, 2, 50_000_000).distance, -5) == 44_700_000


@pytest.mark.parametrize("number", [float("nan"), float("inf")])
def test_a_task_that_diverges_is_unfit_and_the_reason_is_given(number: float) -> None:
    market = Tolerant().to_profiling()
    market.submit(market.profiler, market.profile(1e-6, 1e-6, number))
    assert not market.events(profiles.TaskProfiled)[0].fit
    market.until("failed")
    assert "diverges" in market.events(tasks.Failed)[0].reason


def test_exact_tasks_are_not_profiled_and_pay_nothing_for_it() -> None:
    market = Market().to_pooled()
    estimate = market.record.estimate
    assert market.record.status == "pooled"
    assert (estimate.profile_gas, estimate.profile_fee, estimate.profile_blocks) == (0, 0, 0)
    tolerant = Tolerant().to_sought().record.estimate
    exact = replace(tolerant, noise_operations=0, distance_operations=0)
    assert tolerant.profile_gas > 4 * tasks.replayed_gas(TOLERANT, exact, (1,)), "four replays and a comparison"


def test_a_silent_verifier_pays_a_small_fine_and_another_one_profiles() -> None:
    market = Tolerant().to_sought()
    while market.record.deadline:
        market.skip(1)
    silent = market.profiler
    event = market.until_event(profiles.ProfilerReplaced)
    assert (NAMES[event.verifier], event.reason) == (silent, "did not accept")
    assert 0 < event.penalty == BOND - market.worker(silent).bond
    market.let_profile()
    second = market.profiler
    assert second != silent
    assert market.until_event(profiles.ProfilerReplaced).reason == "gave no report"
    market.let_profile()
    market.submit(market.profiler, market.profile())
    market.until("pooled")
    assert {NAMES[one] for one in market.record.reviewers} == {silent, second, market.profiler}


def test_a_task_that_no_verifier_profiles_in_time_expires_with_a_refund() -> None:
    market = Tolerant(verifiers=0).to_sought()
    market.until("expired")
    assert [role for _, role, _ in paid(market)] == ["listing", "refund"]


def test_a_submitter_may_cancel_a_task_until_a_verifier_works_on_it() -> None:
    market = Tolerant().to_profiling()
    market.reject(SUBMITTER, tasks.Cancel(market.task), "WrongStatus")
    waiting = Tolerant(verifiers=0).to_sought()
    waiting.submit(SUBMITTER, tasks.Cancel(waiting.task))
    assert waiting.record.status == "cancelled"


@pytest.mark.parametrize("noise", [(1e-6,) * 3, (FAR,) * 3], ids=["fit", "unfit"])
def test_a_refuted_profile_costs_the_verifier_its_lock_and_the_task_is_profiled_again(
    noise: tuple[float, ...],
) -> None:
    market = Tolerant()
    liar = to_hearing(market, (ANNA, 5), noise=noise)
    lock = market.worker(liar).locked
    market.reject(BERT, reveal_call(market, 0, 5), "UnknownCommitment")
    market.reject(ANNA, reveal_call(market, 0, 4), "WrongRevelation")
    market.submit(ANNA, reveal_call(market, 0, 5))
    before, dispute = market.owned(ANNA), market.dispute()
    assert (dispute.kind, dispute.part, dispute.defender) == ("profile", 5, account(liar))
    referee.refute(market)
    event = market.until_event(profiles.ProfileRefuted)
    assert (event.winners, event.share, event.slashed) == ((account(ANNA),), lock // 2, lock)
    assert market.owned(ANNA) == before + lock // 2
    assert market.worker(liar).bond == BOND - lock
    assert account(liar) in market.record.excluded
    assert account(ANNA) in market.record.reviewers
    market.let_profile()
    assert market.profiler != liar
    market.submit(market.profiler, market.profile())
    market.until("pooled")
    market.to_settled()
    assert liar not in market.auditors()


def test_an_honest_verifier_keeps_the_bond_of_its_challenger_and_the_task_waits_for_that() -> None:
    market = Tolerant()
    verifier = to_hearing(market, (ANNA, 1))
    market.submit(ANNA, reveal_call(market, 0, 1))
    market.answer()
    before, bond, fee = market.owned(verifier), market.dispute().bond, market.record.estimate.profile_fee
    while market.record.status == "profiling":
        market.skip(1)
    assert market.dispute().status == "defender_won"
    to_treasury = disputes.parameters(market.state).bond // 2
    assert market.owned(verifier) == before + bond - to_treasury + fee


def test_challengers_that_refute_a_profile_share_the_reward_and_one_that_never_reveals_loses_its_bond() -> None:
    market = Tolerant()
    others = VERIFIERS[4], SOLVERS[5]
    liar = to_hearing(market, (ANNA, 2), (BERT, 0), (others[0], 2), (others[1], 3))
    lock = market.worker(liar).locked
    for number, who, part in ((1, BERT, 0), (0, ANNA, 2), (2, others[0], 2)):
        market.submit(who, reveal_call(market, number, part))
    poor = market.owned(others[1])
    referee.refute(market)
    event = market.until_event(profiles.ProfileRefuted, 100)
    assert (set(event.winners), event.share) == ({account(one) for one in (ANNA, BERT, others[0])}, lock // 8)
    while disputes.COMMITMENTS.contains(market.state, 3):
        market.skip(1)
    assert market.owned(others[1]) < poor
    assert not disputes.LINES.contains(market.state, market.task)


def test_a_commitment_that_nobody_opens_holds_a_task_up_for_the_hearing_only() -> None:
    market = Tolerant()
    verifier = to_hearing(market, (ANNA, 0))
    heard = market.number + disputes.parameters(market.state).reveal_blocks
    while market.record.status == "profiling":
        market.skip(1)
    assert market.number == heard + 1
    assert market.record.status == "pooled"
    market.reject(ANNA, reveal_call(market, 0, 0), "UnknownCommitment")
    assert market.found_profile(verifier).status == "stood"


@pytest.mark.extended
def test_a_jump_of_finality_over_the_hearing_of_a_profile_leaves_time_to_open_challenges() -> None:
    market = Tolerant().to_profiling()
    liar = market.profiler
    market.submit(liar, market.profile(*(FAR,) * 3))
    market.submit(ANNA, challenge(market, ANNA, 5))
    while not market.found_profile(liar).heard:
        market.skip(1)
    began, long = market.number, 2 * disputes.parameters(market.state).reveal_blocks
    with finalized_by(lambda parent: began - 1 if parent < began + long else parent):
        market.skip(long - 1)
        market.reject(ANNA, reveal_call(market, 0, 5), "WrongTime")
        market.skip(1)
        market.submit(ANNA, reveal_call(market, 0, 5))
    assert market.until_event(profiles.ProfileRefuted).winners == (account(ANNA),)


def test_a_profile_is_challenged_in_its_window_opened_after_that_and_never_by_its_author() -> None:
    market = Tolerant().to_profiling()
    verifier = market.profiler
    market.reject(ANNA, challenge(market, ANNA, 0), "WrongProfileStatus")
    market.submit(verifier, market.profile())
    until = market.events(profiles.TaskProfiled)[0].until
    market.reject(verifier, challenge(market, verifier, 0), "NotTheProfiler")
    market.submit(ANNA, challenge(market, ANNA, 6))
    market.reject(ANNA, reveal_call(market, 0, 6), "WrongTime")
    market.skip(until - market.number)
    market.reject(BERT, challenge(market, BERT, 0), "WrongTime")
    market.reject(ANNA, reveal_call(market, 0, 6), "UnknownClaim")


def hostile(market: Tolerant) -> list[Record]:
    good = market.profile()
    return [
        replace(good, start=()),
        replace(good, replayed=good.replayed * 2),
        replace(good, noisy=good.noisy[:2]),
        replace(good, noisy=good.noisy * 30),
        replace(good, noisy=(*good.noisy[:2], ())),
        replace(good, figures=good.figures[:-4]),
        replace(good, figures=b""),
    ]


def test_a_malformed_profile_is_refused_and_changes_nothing() -> None:
    market = Tolerant().to_profiling()
    for report in hostile(market):
        market.reject(market.profiler, report, "BadProfile")
    others = [one for one in VERIFIERS[:4] if one != market.profiler]
    market.reject(others[0], market.profile(), "NotTheProfiler")
    market.reject(market.profiler, profiles.Accept(market.task), "WrongProfileStatus")
    market.submit(market.profiler, market.profile())
    market.reject(market.profiler, market.profile(), "WrongProfileStatus")


def test_the_noise_follows_from_a_beacon_after_the_acceptance_and_is_each_verifiers_own() -> None:
    market = Tolerant().to_sought()
    while market.record.deadline:
        market.skip(1)
    verifier = market.profiler
    assert market.found_profile(verifier).beacon == b""
    market.submit(verifier, profiles.Accept(market.task))
    assert market.found_profile(verifier).beacon == b""
    market.skip(1)
    beacon = market.found_profile(verifier).beacon
    seeds = profiles.noises(beacon, account(verifier), 2)
    assert len(set(seeds)) == 3
    assert not set(seeds) & set(profiles.noises(beacon, account(ANNA), 2))

"""Magnitudes of a tolerant task's segments: the solver's claims decide which segments are always audited."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from solvent.runtime.codec import replace
from solvent.runtime.pallets import disputes, proofs
from solvent.runtime.pallets.proofs.draw import find_largest, required_segments
from tests.runtime.market.market import BOND, Market, bits
from tests.runtime.market.tolerant import TOLERANT, Tolerant, tensor
from tests.runtime.pallets.magnitude_claims import ANNA, BERT, SALT, ClaimedMagnitudesMarket, commitment, reveal_call
from tests.support.chain import account

NAN, INFINITY, NEGATIVE = 0x7FC00000, 0x7F800000, 0xBF800000


def test_every_verifier_audits_the_segment_of_the_largest_magnitude_besides_those_that_it_draws() -> None:
    market = ClaimedMagnitudesMarket(spec=replace(TOLERANT, audits=1), largest_audits=1)
    market.to_drawn()
    for verifier in market.auditors():
        assert market.segments(verifier) == tuple(sorted({*market.drawn(verifier), 3}))
        market.report_all(verifier)
        market.give_verdict(verifier)
    market.until("settled")
    assert max(market.audit(verifier).gas for verifier in market.auditors()) <= market.record.estimate.audit_gas


def test_a_tolerant_proof_has_a_magnitude_for_every_training_segment_and_an_exact_one_has_none() -> None:
    market = Tolerant().to_training()
    good = market.registration()
    for wrong in ((), good.magnitudes[:-1], (*good.magnitudes, 0)):
        market.reject(market.solver, replace(good, magnitudes=wrong), "WrongMagnitudes")
    market.submit(market.solver, good)
    exact = Market().to_training()
    exact.reject(exact.solver, replace(exact.registration(), magnitudes=(0,) * 4), "WrongMagnitudes")


words = st.one_of(st.sampled_from((0, bits(1.0), INFINITY, NAN, NEGATIVE, 2**32 - 1)), st.integers(0, 2**32 - 1))


@given(st.lists(words, min_size=1, max_size=40), st.integers(0, 4))
def test_the_largest_of_any_magnitudes_are_found_and_no_more_than_are_paid_for(
    claimed: list[int], largest: int
) -> None:
    found = find_largest(claimed, largest)
    assert len(found) == min(largest, len(claimed))
    left = [number for place, number in enumerate(claimed, 1) if place not in found]
    assert all(claimed[place - 1] >= other for place in found for other in left)
    checkpoints = tuple(number.to_bytes(32, "big") for number in range(len(claimed) + 1))
    proof = proofs.Proof(bytes(32), 1, bytes(32), checkpoints, tuple(claimed), bytes(32), 1)
    assert required_segments(proof, largest) == tuple(sorted(found))


def test_nan_counts_as_the_largest_magnitude_and_ties_go_to_the_first() -> None:
    assert find_largest([bits(5.0), INFINITY, NAN, bits(7.0), NAN], 3) == [3, 5, 2]
    assert find_largest([bits(1.0)] * 4, 2) == [1, 2]
    assert find_largest([0, bits(1e-45), bits(3e38)], 2) == [3, 2]


def test_an_undefended_magnitude_voids_the_proof_and_penalizes_no_verifier() -> None:
    market = ClaimedMagnitudesMarket(challenge_blocks=12).to_window()
    solver, verifiers = market.solver, market.auditors()
    segment, stake = market.segments(verifiers[0])[1], market.record.estimate.solver_lock
    fees = {one: market.audit(one).gas * market.spec.price_limit for one in verifiers}
    market.submit(ANNA, commitment(market, ANNA, segment))
    market.to_exposed()
    market.submit(ANNA, reveal_call(segment))
    poor, before = market.owned(solver), {one: market.owned(one) for one in (ANNA, *verifiers)}
    assert (market.dispute().kind, market.dispute().defender) == (disputes.MAGNITUDE, account(solver))
    assert market.record.status == "disputed"
    assert market.until_decided().status == "challenger_won"
    market.skip(1)
    assert market.owned(solver) == poor - stake
    assert market.owned(ANNA) == before[ANNA], "nobody earns from silence"
    for one in verifiers:
        assert market.owned(one) == before[one] + fees[one], "paid for an audit that was right"
        assert market.worker(one).bond == BOND
    assert (market.record.status, market.board.phase) == ("pooled", "void")


def test_a_challenger_of_a_true_magnitude_pays_the_solver_and_the_task_settles() -> None:
    market = ClaimedMagnitudesMarket(challenge_blocks=12).to_window()
    market.submit(BERT, commitment(market, BERT, 2))
    market.to_exposed()
    market.submit(BERT, reveal_call(2))
    market.answer()
    rich, bond = market.owned(market.solver), market.dispute().bond
    assert market.until_decided().status == "defender_won"
    assert market.owned(market.solver) == rich + bond - disputes.parameters(market.state).bond // 2
    market.until("settled")


def test_a_verifier_may_challenge_what_its_report_does_not_cover() -> None:
    market = ClaimedMagnitudesMarket(challenge_blocks=12).to_window()
    solver, verifier = market.solver, market.auditors()[0]
    market.submit(verifier, commitment(market, verifier, 4))
    market.to_exposed()
    market.submit(verifier, reveal_call(4))
    assert market.until_decided().status == "challenger_won"
    market.skip(1)
    assert market.record.status == "pooled"
    assert [slash.account for slash in market.record.slashes] == [account(solver)]


def test_only_magnitudes_of_registered_states_are_disputed() -> None:
    market = ClaimedMagnitudesMarket(challenge_blocks=12).to_window()
    for segment in (0, 2, 5):
        market.submit(ANNA, commitment(market, ANNA, segment))
    good = reveal_call(2, 1)
    market.reject(ANNA, good, "NotHeardYet")
    market.to_exposed()
    market.reject(ANNA, replace(reveal_call(2, 0), segment=0), "UnknownSegment")
    market.reject(ANNA, replace(reveal_call(2, 2), segment=5), "UnknownSegment")
    market.reject(BERT, good, "UnknownCommitment")
    market.reject(ANNA, replace(good, segment=3), "WrongRevelation")
    for wrong in ((), (tensor("another"),), good.start * 2):
        market.reject(ANNA, replace(good, start=wrong), "WrongTensors")
        market.reject(ANNA, replace(good, end=wrong), "WrongTensors")
    market.reject(ANNA, disputes.Reveal(1, 2, SALT), "NoExactClaim")
    market.submit(ANNA, good)

"""Reports on tolerant tasks: who is believed, who has to answer, and who pays."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import replace
from solvent.runtime.pallets import disputes, proofs, reports, tasks
from tests.runtime.market import referee
from tests.runtime.market.market import BOND, SUBMITTER, WHISTLEBLOWERS, Market, secret_of
from tests.runtime.market.tolerant import TOLERANT, Tolerant, pack_distances, tensor
from tests.runtime.pallets.report_challenges import SALT, challenge, reveal_call
from tests.support.chain import account

ANNA, BERT = WHISTLEBLOWERS
NAN, INFINITY = float("nan"), float("inf")


def test_a_tolerant_task_settles_when_reports_have_passed_every_segment_drawn() -> None:
    market = Tolerant().to_settled()
    roles = [payment.role for payment in market.record.payments]
    profiled = ["verifier", "treasury"]
    assert roles == [*profiled, "solver", "verifier", "verifier", "treasury", "jackpot", "refund"]
    assert not market.record.slashes
    for verifier in market.auditors():
        audit = market.audit(verifier)
        assert set(audit.reported) == set(audit.segments) - {0}
        exact = replace(market.record.estimate, noise_operations=0, distance_operations=0)
        assert audit.gas > 3 * tasks.replayed_gas(market.spec, exact, audit.segments) - 10, "three replays of each"


def test_a_pass_needs_a_report_on_every_training_segment_and_a_fail_of_one_is_a_report() -> None:
    market = Tolerant().to_drawn()
    verifier = market.auditors()[0]
    _, first, second = market.segments(verifier)
    market.reject(verifier, market.verdict(verifier), "BadVerdict")
    market.submit(verifier, market.report(verifier, first))
    market.reject(verifier, market.verdict(verifier), "BadVerdict")
    market.reject(verifier, market.verdict(verifier, second), "BadVerdict")
    market.submit(verifier, market.report(verifier, second))
    market.submit(verifier, market.verdict(verifier))
    assert market.audit(verifier).status == "sealed"


def test_the_initialisation_stays_exact() -> None:
    market = Tolerant().to_drawn()
    verifier = market.auditors()[0]
    market.submit(verifier, market.verdict(verifier, 0))
    market.submit(verifier, disputes.Open(market.task, 0))
    assert (market.dispute().kind, market.audit(verifier).status) == ("proof", "disputing")


def test_the_solver_claims_no_exact_end_state_of_a_training_segment() -> None:
    market = Tolerant().to_window()
    hidden = disputes.commitment_of(market.task, 1, SALT, account(ANNA))
    market.submit(ANNA, disputes.Commit(market.task, hidden))
    market.to_exposed()
    market.reject(ANNA, disputes.Reveal(0, 1, SALT), "NoExactClaim")


def test_an_accusation_that_nobody_refutes_voids_the_proof_and_costs_the_solver_its_stake() -> None:
    market = Tolerant().to_drawn()
    solver, verifier = market.solver, market.auditors()[0]
    segment, stake = market.accuse(verifier), market.record.estimate.solver_lock
    (event,) = market.events(reports.SegmentReported)
    assert (event.passed, event.tensor) == (False, "")
    assert (round(event.distance, -3), round(event.threshold, -3)) == (100_000_000, market.spec.tau_max)
    assert (market.audit(verifier).status, market.audit(verifier).failed) == ("accusing", (segment,))
    before, poor = market.owned(verifier), market.owned(solver)
    market.skip(event.until - market.number)
    assert market.audit(verifier).status == "accusing"
    gas = market.audit(verifier).gas
    market.skip(1)
    (stood,) = market.events(reports.AccusationStood)
    assert stood.solver == account(solver)
    assert market.audit(verifier).status == "confirmed"
    other = market.auditors("opened")[0]
    market.report_all(other)
    market.submit(other, market.verdict(other))
    market.until("pooled")
    assert market.owned(solver) == poor - stake
    assert market.owned(verifier) == before + gas * market.spec.price_limit
    assert market.worker(verifier).faults == 0
    assert market.record.status == "pooled"
    assert account(solver) in market.record.excluded


def test_a_solver_refutes_a_lying_verifier_and_another_one_audits_that_segment() -> None:
    market = Tolerant().to_drawn()
    solver, (liar, honest) = market.solver, market.auditors()
    segment, lock = market.accuse(liar), market.stake(liar)
    market.report_all(honest)
    market.give_verdict(honest)
    market.submit(solver, market.contest(liar, segment))
    assert (market.record.status, market.dispute().defender) == ("disputed", account(liar))
    bond = market.dispute().bond
    rich = market.owned(solver)
    referee.refute(market)
    assert market.until_decided().status == "challenger_won"
    market.skip(1)
    assert market.owned(solver) == rich + lock // 2
    assert bond > 0
    assert (market.audit(liar).status, market.worker(liar).bond) == ("replaced", BOND - lock)
    assert market.worker(solver).faults == 0
    while not market.auditors("drawn"):
        market.skip(1)
    (third,) = market.auditors("drawn")
    market.accept_audit(third)
    market.skip(1)
    assert segment in market.segments(third)
    assert len(market.segments(third)) in (3, 4)
    market.report_all(third)
    market.give_verdict(third)
    market.until("settled")


def test_sham_disputes_neither_save_a_cheat_nor_hold_up_its_end() -> None:
    market = Tolerant().to_drawn()
    solver, verifier = market.solver, market.auditors()[0]
    segment = market.accuse(verifier)
    until = market.found(verifier, segment).until
    for part in range(4):
        market.submit(solver, market.contest(verifier, segment, part))
    assert (market.found(verifier, segment).contested, market.board.contested) == (4, 4)
    for number in range(4):
        market.answer(number)
    bonds, before = sum(market.dispute(number).bond for number in range(4)), market.owned(verifier)
    while market.record.status == "disputed":
        market.skip(1)
    assert market.number > until
    assert [market.dispute(number).status for number in range(4)] == ["defender_won"] * 4
    other = market.auditors("opened")[0]
    market.report_all(other)
    market.submit(other, market.verdict(other))
    market.until("pooled", 5)
    assert before < market.owned(verifier) < before + bonds, "it is paid for its audit, and not for the silence"
    assert market.record.slashes[0] == tasks.Payment(account(solver), "solver", market.record.estimate.solver_lock)


def test_a_whistleblower_refutes_a_false_pass_and_the_proof_is_audited_again() -> None:
    market = Tolerant(challenge_blocks=12).to_window()
    liar = market.auditors()[0]
    segment, lock = market.segments(liar)[1], market.stake(liar)
    market.submit(ANNA, challenge(market, ANNA, liar, segment, 3))
    market.reject(ANNA, reveal_call(market, liar, segment, 3), "NotHeardYet")
    market.to_exposed()
    market.reject(BERT, reveal_call(market, liar, segment, 3), "UnknownCommitment")
    market.reject(ANNA, reveal_call(market, liar, segment, 2), "WrongRevelation")
    market.submit(ANNA, reveal_call(market, liar, segment, 3))
    assert market.dispute().part == 3
    before = market.owned(ANNA)
    referee.refute(market)
    market.skip(1)
    assert market.owned(ANNA) == before + lock // 2
    assert market.audit(liar).status == "replaced"
    assert (market.board.phase, market.board.required) == ("searching", (segment,))


def test_all_challengers_that_refute_a_verifier_share_the_reward_whichever_claim_they_dispute() -> None:
    """The liar has a friend, who wins at once; the honest two are not shut out."""
    market = Tolerant(challenge_blocks=12).to_window()
    liar, friend = market.auditors()[0], "//Solver5"
    _, first, second = market.segments(liar)
    challenges = ((friend, second, 0), (ANNA, first, 1), (BERT, first, 1))
    for who, segment, part in challenges:
        market.submit(who, challenge(market, who, liar, segment, part))
    market.to_exposed()
    for number, (who, segment, part) in enumerate(challenges):
        market.submit(who, reveal_call(market, liar, segment, part, number))
    lock, before = market.stake(liar), market.owned(ANNA)
    referee.refute(market)
    while not (refuted := market.events(proofs.VerifierRefuted)):
        market.skip(1)
    assert refuted[0].challengers == tuple(account(who) for who in (friend, ANNA, BERT))
    assert (refuted[0].share, refuted[0].slashed) == (lock // 2 // 4, lock)
    assert market.owned(ANNA) == before + lock // 2 // 4
    assert market.audit(liar).status == "replaced"


def test_a_cheat_that_lets_an_accomplice_accuse_it_falsely_pays_for_another_audit_of_the_same_segment() -> None:
    market = Tolerant().to_drawn()
    solver, puppet = market.solver, market.auditors()[0]
    segment, lock = market.accuse(puppet), market.stake(puppet)
    market.submit(solver, market.contest(puppet, segment))
    together = market.owned(solver) + market.owned(puppet)
    referee.refute(market)
    market.skip(1)
    assert market.owned(solver) + market.owned(puppet) == together - (lock - lock // 2)
    assert market.board.required == (segment,)


@pytest.mark.parametrize(
    "changes",
    [
        {"start": (tensor("another"),)},
        {"claimed": (tensor("another"),)},
        {"start": ()},
        {"replayed": (tensor("one"), tensor("two"))},
        {"noisy": ()},
        {"noisy": ((tensor("one"),),) * 7},
        {"noisy": ((tensor("one"),), ())},
        {"figures": b""},
        {"figures": bytes(33)},
        {"figures": bytes(100_000)},
    ],
)
def test_a_report_without_its_parts_or_about_other_states_is_refused(changes: dict[str, object]) -> None:
    market = opened()
    verifier = market.auditors()[0]
    good = market.report(verifier, market.segments(verifier)[1])
    market.reject(verifier, replace(good, **changes), "BadReport")


SHARED: list[Tolerant] = []


def opened() -> Tolerant:
    """One market for all tests in which every call is refused."""
    if not SHARED:
        SHARED.append(Tolerant(verdict_blocks=400))
        SHARED[0].to_drawn()
    return SHARED[0]


def test_a_report_on_an_undrawn_segment_or_a_second_report_is_refused() -> None:
    market = Tolerant().to_drawn()
    verifier, other = market.auditors()
    drawn = market.segments(verifier)
    left = next(one for one in (1, 2, 3, 4) if one not in drawn)
    good = market.report(verifier, drawn[1])
    for segment in (0, left, 5):
        market.reject(verifier, replace(good, segment=segment), "UnknownSegment")
    market.reject(verifier, replace(good, secret=secret_of(other)), "WrongSecret")
    market.reject(market.solver, good, "NotTheVerifier")
    market.submit(verifier, good)
    market.reject(verifier, good, "UnknownSegment")
    exact = Market().to_opened()
    verifier = exact.auditors()[0]
    copied = replace(good, task=exact.task, secret=secret_of(verifier), segment=exact.segments(verifier)[1])
    exact.reject(verifier, copied, "UnknownSegment")


def test_a_copied_report_claims_noise_that_its_author_never_had() -> None:
    market = Tolerant(spec=replace(TOLERANT, audits=4)).to_drawn()
    first, second = market.auditors()
    for verifier in (first, second):
        market.submit(verifier, market.report(verifier, 2))
    theirs, copied = market.claims(first, 2), market.claims(second, 2)
    assert theirs[0] == copied[0]
    assert [one.end for one in theirs] == [one.end for one in copied]
    assert all(one.job.noise != other.job.noise for one, other in zip(theirs[1:3], copied[1:3], strict=True))
    assert theirs[3] == copied[3]


def test_nan_measurements_fail_unless_the_solvers_state_is_identical() -> None:
    for number in (NAN, INFINITY):
        market = Tolerant().to_drawn()
        verifier, other = market.auditors()
        report = replace(market.report(verifier, market.segments(verifier)[1]), figures=pack_distances(number))
        market.submit(verifier, report)
        assert market.audit(verifier).status == "accusing"
        report = replace(market.report(other, market.segments(other)[1]), figures=pack_distances(number))
        market.submit(other, replace(report, replayed=report.claimed))
        assert market.audit(other).status == "opened"


def test_only_the_accused_solver_disputes_without_a_commitment_and_only_in_time() -> None:
    market = Tolerant().to_drawn()
    solver, (verifier, other) = market.solver, market.auditors()
    passed = market.segments(other)[1]
    market.submit(other, market.report(other, passed))
    segment = market.accuse(verifier)
    for stranger in (ANNA, SUBMITTER, other):
        market.reject(stranger, market.contest(verifier, segment), "NotTheSolver")
    market.reject(solver, market.contest(other, passed), "NotAccused")
    market.reject(solver, market.contest(verifier, segment, 4), "UnknownClaim")
    market.reject(solver, market.contest(ANNA, segment), "UnknownReport")
    definition = reports.PALLET.calls["contest"]
    contest = market.contest(verifier, segment)
    assert definition.is_operational(market.state, account(solver), contest)
    assert not definition.is_operational(market.state, account(ANNA), contest)
    assert not definition.is_operational(market.state, account(solver), market.contest(other, passed))
    market.submit(solver, contest)
    while market.number < market.found(verifier, segment).until:
        market.skip(1)
    market.reject(solver, contest, "AccusationOver")


def test_a_verifier_that_reports_on_half_of_its_segments_and_stops_responding_is_replaced() -> None:
    market = Tolerant(verdict_blocks=6).to_drawn()
    verifier = market.auditors()[0]
    market.submit(verifier, market.report(verifier, market.segments(verifier)[1]))
    while not (gone := market.events(proofs.VerifierReplaced)):
        market.skip(1)
    assert "gave no verdict" in {event.reason for event in gone}
    assert market.audit(verifier).status == "replaced"


def test_a_segments_end_state_can_be_demanded_by_the_verifier_that_must_measure_it() -> None:
    market = Tolerant(spec=replace(TOLERANT, audits=1)).to_drawn()
    verifier = market.auditors()[0]
    (_, drawn), last = market.segments(verifier), len(market.checkpoints()) - 1

    def demand(segment: int, who: str) -> bool:
        """In a block that nobody finishes; whether the demander is one that drew the segment."""
        where = (market.task, segment, account(who), secret_of(who) if who == verifier else b"")
        ctx = market.start_block()
        assert proofs.require_debtor(ctx, *where) == account(market.solver)
        return proofs.on_state_demanded(ctx, *where, 10)

    assert demand(drawn, verifier)
    assert demand(drawn + 1, verifier)
    assert not demand(last + 1, ANNA), "the final state"
    with pytest.raises(proofs.UnknownSegment):
        demand(last + 2, ANNA)
    others = [segment for segment in range(1, last + 2) if segment not in (drawn, drawn + 1)]
    for segment in others:
        with pytest.raises(proofs.RoleConflict):
            demand(segment, verifier)

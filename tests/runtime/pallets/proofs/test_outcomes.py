"""What the outcome of a dispute means: slashes, rewards, repaid audits, the next attempt, and the window."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import permutations

import pytest

from solvent.runtime.pallets import balances, disputes, jackpot, proofs, tasks, treasury, workers
from tests.runtime.market import referee
from tests.runtime.market.market import BOND, SUBMITTER, WHISTLEBLOWERS, Market
from tests.runtime.pallets.proofs.dispute_outcomes import lose, open_dispute, win
from tests.support.chain import account

ANNA, BERT = WHISTLEBLOWERS


@pytest.fixture(autouse=True)
def _referee() -> Iterator[None]:
    with referee.registered():
        yield


def test_the_claim_passed_to_the_game_is_the_solvers() -> None:
    market = Market().to_window()
    open_dispute(market, ANNA, 3)
    (event,) = market.events(referee.Claimed)
    proof = proofs.PROOFS.get(market.state, market.task)
    assert proof is not None
    assert event.claim == proofs.segment_claim(market.spec, proof, 3)
    assert (event.claim.job.first_step, event.claim.job.steps) == (600, 300)
    assert (event.claim.job.start, event.claim.end) == (proof.checkpoints[2], proof.checkpoints[3])
    assert market.record.status == "disputed"


def test_any_segment_can_be_disputed_by_several_but_only_once_by_each() -> None:
    market = Market().to_window()
    for segment in range(5):
        open_dispute(market, ANNA, segment)
    assert (market.record.status, market.board.disputes) == ("disputed", 5)
    market.reject(BERT, referee.Open(market.task, 5), "UnknownSegment")
    market.reject(ANNA, referee.Open(market.task, 2), "AlreadyDisputed")
    open_dispute(market, BERT, 2)


def test_disputes_need_a_standing_proof() -> None:
    market = Market().to_training()
    market.reject(ANNA, referee.Open(market.task, 0), "NoProof")
    market.reject(ANNA, referee.Open(bytes(32), 0), "UnknownTask")
    market = Market().to_settled()
    market.reject(ANNA, referee.Open(market.task, 0), "NoProof")


def test_nobody_challenges_in_a_second_role() -> None:
    market = Market(challenge_blocks=20).to_window()
    for suri in (market.solver, *market.auditors()):
        market.reject(suri, disputes.Commit(market.task, bytes(32)), "RoleConflict")


def test_an_open_dispute_blocks_settlement_and_closes_the_window_for_others() -> None:
    market = Market().to_window()
    open_dispute(market, ANNA, 1)
    market.skip(8)
    assert market.record.status == "disputed"
    market.reject(BERT, disputes.Commit(market.task, bytes(32)), "WindowClosed")
    lose(market, ANNA, 1)
    assert market.record.status == "auditing"
    assert market.events(proofs.DisputeClosed) == [proofs.DisputeClosed(market.task, 1, account(ANNA), 0)]
    market.skip(1)
    market.to_exposed().skip(1)
    assert market.record.status == "settled"


def test_a_lost_challenge_clears_nothing_while_the_window_lasts() -> None:
    market = Market(challenge_blocks=20).to_window()
    open_dispute(market, ANNA, 1)
    lose(market, ANNA, 1)
    open_dispute(market, ANNA, 1)
    open_dispute(market, BERT, 1)
    assert market.board.disputes == 2


def test_a_verifier_that_failed_one_segment_does_not_vouch_for_the_others() -> None:
    """It stops at the first one that differs. Somebody else may be quicker with the dispute about another."""
    market = Market(verdict_blocks=20).to_opened()
    verifier, other = market.auditors("opened")
    _, first, second = market.segments(verifier)
    market.give_verdict(verifier, first)
    open_dispute(market, verifier, first)
    open_dispute(market, ANNA, second)
    before = market.owned(verifier)
    win(market, ANNA, second)
    win(market, verifier, first)
    market.submit(other, market.verdict(other))
    market.skip(1)
    assert market.record.status == "pooled"
    assert market.worker(verifier).faults == 0
    assert market.owned(verifier) > before, "its audit is repaid"


def test_a_whistleblower_wins_half_the_stake_and_the_rest_repays_the_audits() -> None:
    market = Market(solvers=2).to_window()
    solver, estimate = market.solver, market.record.estimate
    segment, honest = 1, market.auditors()
    gas = {suri: market.audit(suri).gas for suri in honest}
    open_dispute(market, ANNA, segment)
    before = {suri: market.owned(suri) for suri in (SUBMITTER, solver, ANNA, *honest)}
    market.submit("//Alice", referee.Win(market.task, segment, account(ANNA)))
    pot, escrow = balances.free(market.state, treasury.ACCOUNT), market.record.escrow
    market.skip(1)
    stake, repaid = estimate.solver_lock, {suri: gas[suri] * market.spec.price_limit for suri in honest}
    reward = stake // 2
    assert market.owned(ANNA) == before[ANNA] + reward
    assert market.owned(solver) == before[solver] - stake
    for suri in honest:
        assert market.owned(suri) == before[suri] + repaid[suri]
    to_treasury = stake - reward - sum(repaid.values())
    figures = (reward, stake, sum(repaid.values()), to_treasury)
    assert market.events(proofs.ProofVoided) == [
        proofs.ProofVoided(market.task, account(solver), (account(ANNA),), *figures)
    ]
    fees = sum(event.treasury_amount for event in market.events(treasury.FeesDistributed))
    assert balances.free(market.state, treasury.ACCOUNT) == pot + to_treasury + fees
    assert market.owned(SUBMITTER) == before[SUBMITTER]
    assert market.record.escrow == escrow == estimate.escrow


def test_after_a_refuted_proof_another_solver_is_found_and_paid_in_full() -> None:
    market = Market(solvers=2, verifiers=5).to_window()
    first = market.solver
    open_dispute(market, ANNA, 4)
    win(market, ANNA, 4)
    assert market.record.status == "pooled"
    assert account(first) in market.record.excluded
    assert market.worker(first).locked == 0
    market.to_settled()
    assert market.solver != first
    roles = [payment.role for payment in market.record.payments]
    assert roles[0] == "challenger"
    settled = [role for role in roles if role in ("solver", "verifier", "treasury")]
    assert settled == ["solver", "verifier", "verifier", "treasury"]


def test_a_reviewer_of_an_earlier_attempt_does_not_solve_the_next_one() -> None:
    market = Market(solvers=1, verifiers=3)
    market.submit(ANNA, workers.Register("solver", BOND, 1, 8))
    market.submit(ANNA, workers.SetAsk("solver", 1, 0))
    market.to_window()
    for suri in market.auditors():
        market.submit(suri, workers.Register("solver", BOND, 1, 8))
    open_dispute(market, ANNA, 1)
    win(market, ANNA, 1)
    market.submit(ANNA, workers.SetAsk("solver", 1, 8))
    market.until("expired")


def test_a_verifier_that_passed_the_losing_segment_keeps_its_stake() -> None:
    market = Market(solvers=2, verifiers=4).to_window()
    passed = market.auditors()
    open_dispute(market, ANNA, 0)
    win(market, ANNA, 0)
    for suri in passed:
        worker = market.worker(suri)
        assert (worker.bond, worker.locked, worker.faults, market.audit(suri).status) == (BOND, 0, 0, "voided")
    assert [slash.role for slash in market.record.slashes] == ["solver"]


def test_only_a_challenger_of_a_segment_disputes_a_pass_and_only_once() -> None:
    market = Market(solvers=2).to_window()
    verifier = market.auditors()[0]
    passed, other = market.segments(verifier)[-1], min({1, 2, 3, 4} - set(market.segments(verifier)))
    contest = jackpot.ContestPass(market.task, account(verifier), passed)
    market.reject(ANNA, contest, "NotChallengeable")
    open_dispute(market, ANNA, other)
    market.reject(ANNA, jackpot.ContestPass(market.task, account(verifier), other), "NotChallengeable")
    open_dispute(market, ANNA, passed)
    market.submit(ANNA, contest)
    market.reject(ANNA, contest, "AlreadyCommitted")
    assert market.board.contested == 1


def test_a_verifier_that_fails_a_segment_and_wins_is_rewarded_and_repaid() -> None:
    market = Market(solvers=2, verdict_blocks=20).to_opened()
    verifier, other = market.auditors()
    segment = market.segments(verifier)[1]
    market.give_verdict(verifier, segment)
    market.reject(verifier, referee.Open(market.task, 0), "RoleConflict")
    market.reject(other, referee.Open(market.task, segment), "RoleConflict")
    open_dispute(market, verifier, segment)
    assert market.audit(verifier).status == "disputing"
    before, gas = market.owned(verifier), market.audit(verifier).gas
    win(market, verifier, segment)
    assert market.audit(verifier).status == "confirmed"
    assert market.record.status == "auditing", "the other one has begun its replay"
    reward = market.record.estimate.solver_lock // 2
    market.until("pooled")
    assert market.owned(verifier) == before + reward + gas * market.spec.price_limit
    assert market.worker(verifier).locked == market.worker(other).locked == 0
    assert market.worker(other).faults == 0, "it need not go on with a proof that is void anyway"


def test_a_verifier_waits_for_its_dispute_without_another_deadline() -> None:
    market = Market().to_opened()
    verifier = market.auditors()[0]
    market.give_verdict(verifier, 0)
    open_dispute(market, verifier, 0)
    market.skip(12)
    assert (market.audit(verifier).status, market.worker(verifier).faults) == ("disputing", 0)


def test_a_verifier_that_fails_a_good_segment_and_loses_is_slashed_and_replaced() -> None:
    market = Market(verifiers=3, dispute_opening_blocks=8).to_opened()
    liar, honest = market.auditors()
    market.give_verdict(liar, 0)
    market.give_verdict(honest)
    open_dispute(market, liar, 0)
    lose(market, liar, 0)
    assert market.worker(liar).slashed == market.record.estimate.verifier_lock
    assert market.audit(liar).status == "replaced"
    market.skip(1)
    (replacement,) = market.auditors("drawn")
    market.accept_audit(replacement)
    market.skip(1)
    market.give_verdict(replacement)
    market.until("settled")
    assert market.worker(market.solver).faults == 0


def test_a_proof_is_void_when_all_disputes_about_it_have_ended_and_every_winner_has_a_share() -> None:
    market = Market(solvers=2, verifiers=5).to_window()
    for challenger, segment in ((ANNA, 1), (BERT, 1), (BERT, 2)):
        open_dispute(market, challenger, segment)
    win(market, ANNA, 1)
    assert (market.board.phase, market.board.disputes) == ("hearing", 2)
    market.reject("//Solver7", disputes.Commit(market.task, bytes(32)), "WindowClosed")
    market.skip(8)
    assert market.record.status == "disputed"
    win(market, BERT, 1)
    lose(market, BERT, 2)
    market.skip(1)
    (voided,) = market.events(proofs.ProofVoided)
    assert (voided.challengers, voided.share) == (
        (account(ANNA), account(BERT)),
        market.record.estimate.solver_lock // 4,
    )
    assert list(proofs.DISPUTES.items(market.state)) == []
    market.to_window()
    assert (market.board.disputes, market.record.attempt) == (0, 2)


@pytest.mark.extended
def test_what_everybody_earns_does_not_depend_on_which_dispute_ends_first() -> None:
    """The solver can hurry one game and stall another: it makes no difference."""
    endings = {ANNA: 1, BERT: 2, "//Solver7": 3}
    earned = set()
    for order in permutations(endings):
        market = Market(solvers=2).to_window()
        for who, segment in endings.items():
            open_dispute(market, who, segment)
        before = {who: market.owned(who) for who in endings}
        for who in order:
            (lose if who == "//Solver7" else win)(market, who, endings[who])
        market.skip(1)
        assert market.record.slashes
        earned.add(tuple(market.owned(who) - before[who] for who in endings))
    share = market.record.estimate.solver_lock // 4
    assert earned == {(share, share, 0)}


def test_a_proof_that_is_lost_by_silence_is_not_called_refuted() -> None:
    market = Market(solvers=2, verifiers=3, maximum_attempts=1).to_window()
    open_dispute(market, ANNA, 4)
    market.submit("//Alice", referee.Win(market.task, 4, account(ANNA), by_silence=True))
    market.skip(1)
    assert [event.reason for event in market.events(tasks.Failed)] == ["proof not defended"]


def test_the_last_attempt_refuted_fails_the_task_with_its_whole_escrow() -> None:
    market = Market(solvers=2, verifiers=3, maximum_attempts=1).to_window()
    before, escrow = market.owned(SUBMITTER), market.record.escrow
    open_dispute(market, ANNA, 4)
    win(market, ANNA, 4)
    assert market.record.status == "failed"
    assert market.events(tasks.Failed) == [tasks.Failed(market.task, "proof refuted", escrow)]
    assert market.owned(SUBMITTER) == before


def test_playing_against_oneself_costs_at_least_half_the_stake() -> None:
    market = Market().to_window()
    solver, stake = market.solver, market.record.estimate.solver_lock
    together = market.owned(solver) + market.owned(ANNA)
    open_dispute(market, ANNA, 2)
    fee = together - market.owned(solver) - market.owned(ANNA)
    win(market, ANNA, 2)
    assert market.owned(solver) + market.owned(ANNA) == together - fee - (stake - stake // 2)


def test_the_solver_of_a_refuted_attempt_cannot_challenge_the_next() -> None:
    market = Market(solvers=2, verifiers=5).to_window()
    first = market.solver
    open_dispute(market, ANNA, 4)
    win(market, ANNA, 4)
    market.to_window()
    market.reject(first, disputes.Commit(market.task, bytes(32)), "RoleConflict")

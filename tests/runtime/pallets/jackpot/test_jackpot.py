"""Witnesses, forced errors and jackpots: who is paid, who loses; that neither copying, splitting nor silence pays."""

from __future__ import annotations

import pytest

from solvent.rpc.index.earnings import find_earnings
from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import DEV_MARKET
from solvent.runtime.pallets import balances, disputes, jackpot, proofs, treasury, workers
from solvent.runtime.pallets.proofs.rewards import jackpot_share
from solvent.runtime.pallets.transaction_payment import FeePaid
from solvent.runtime.trees import hash_tagged
from tests.runtime.market import referee
from tests.runtime.market.market import FALSE, NAMES, SPEC, SUBMITTER, VERIFIERS, WHISTLEBLOWERS, Market
from tests.runtime.pallets.jackpot.pot_markets import ALWAYS, FULL, NEVER, FullPotMarket
from tests.support.chain import account

ANNA, BERT = WHISTLEBLOWERS


@pytest.mark.parametrize("rarity", [ALWAYS, NEVER])
def test_a_verifier_against_whose_witness_nobody_bets_may_be_offline(rarity: int) -> None:
    market = FullPotMarket(rarity)
    window = market.board.window
    while market.record.status != "settled":
        market.skip(1)
    assert market.number <= window + 1
    assert (market.worker(market.verifier).faults, market.worker(market.verifier).locked) == (0, 0)
    assert (account(market.verifier), "verifier") in [(one.account, one.role) for one in market.record.payments]


def test_a_challenged_verifier_gets_the_time_of_a_dispute_and_bettors_get_theirs_after_it() -> None:
    market = FullPotMarket(NEVER)
    market.commit(ANNA, FALSE)
    market.to_revealing()
    market.skip(8)  # of 10
    market.submit(market.verifier, market.exposure(market.verifier))
    (exposed,) = market.events(jackpot.WitnessExposed)
    assert (exposed.forced, exposed.claim) == (False, market.truth)
    market.skip(10)  # of 12
    market.submit(ANNA, market.reveal(FALSE))
    assert [dispute.kind for _, dispute in disputes.DISPUTES.items(market.state)] == ["witness"]


@pytest.mark.parametrize("rarity", [ALWAYS, NEVER])
def test_the_index_accounts_for_all_that_a_bet_and_its_reveal_cost(rarity: int) -> None:
    market = FullPotMarket(rarity)
    before = market.owned(ANNA)
    market.commit(ANNA, market.truth)
    events = market.events()
    market.to_revealing()
    market.submit(market.verifier, market.exposure(market.verifier))
    market.submit(ANNA, market.reveal(market.truth))
    events += market.events()
    fees = sum(event.fee for event in events if isinstance(event, FeePaid))
    losses = [earning for at, event in enumerate(events) for earning in find_earnings(event, events[:at])]
    assert all(loss.is_slash and loss.about == market.task for loss in losses)
    assert before - market.owned(ANNA) == fees + sum(loss.amount for loss in losses)


def test_an_account_that_can_afford_a_bet_can_complete_it() -> None:
    """The bet holds what the dispute takes that it leads to. Somebody with no more than that is heard."""
    market = FullPotMarket(NEVER)
    market.submit(ANNA, balances.Transfer(account(BERT), market.owned(ANNA) - 1_100_000_000))
    market.commit(ANNA, FALSE)
    (committed,) = market.events(jackpot.WitnessCommitted)
    market.to_revealing()
    market.expose_all()
    market.submit(ANNA, market.reveal(FALSE))
    ((_, dispute),) = disputes.DISPUTES.items(market.state)
    assert balances.free(market.state, account(ANNA)) < dispute.bond <= committed.bond


@pytest.mark.parametrize("finders", [1, 2, 3])
def test_finders_of_a_forced_error_share_the_jackpot_after_a_second_window(finders: int) -> None:
    market = FullPotMarket(ALWAYS)
    assert market.audit(market.verifier).witness == FALSE
    replayed = market.replayed(market.verifier)
    assert market.jackpot == min(50 * replayed, 20 * market.record.estimate.solver_fee), "what a slash would fund"
    crowd = [ANNA, BERT, VERIFIERS[4]][:finders]
    for who in crowd:
        market.commit(who, market.truth)
    market.to_revealing()
    market.submit(market.verifier, market.exposure(market.verifier))
    (exposed,) = market.events(jackpot.WitnessExposed)
    assert (exposed.forced, exposed.claim) == (True, market.truth)
    for who in crowd:
        market.submit(who, market.reveal(market.truth))
    market.skip(1)
    assert market.board.phase == "window", "the witness that it stands by has a window of its own"
    before, pot = {who: market.owned(who) for who in crowd}, balances.free(market.state, treasury.POT)
    while market.board.phase == "window":
        market.skip(1)
    (stood,) = market.events(jackpot.WitnessStood)
    assert stood.share == market.jackpot >> (finders - 1)
    assert {who: market.owned(who) - before[who] for who in crowd} == dict.fromkeys(crowd, stood.share)
    assert market.record.status == "settled"
    assert balances.free(market.state, treasury.POT) == pot - finders * stood.share + replayed * 5 // 2


def test_a_finder_that_has_closed_its_account_does_not_stop_the_chain() -> None:
    """On a new chain the pot is nearly empty: a jackpot may be too small to open an account."""
    market = FullPotMarket(ALWAYS, pot=1000)
    assert 0 < market.jackpot < balances.existential_deposit(market.state)
    market.commit(ANNA, market.truth)
    market.to_revealing()
    market.submit(market.verifier, market.exposure(market.verifier))
    market.submit(ANNA, market.reveal(market.truth))
    market.submit(ANNA, balances.TransferAll(account(BERT), keep_alive=False))
    assert market.owned(ANNA) == 0
    market.issuance = -1  # what cannot be paid is burned
    market.until("settled")
    assert market.owned(ANNA) == 0


def test_several_identities_win_no_more_of_a_jackpot_than_one() -> None:
    jackpots = [1_000_000 * jackpot_share(1_000, count) for count in (1, 2, 3, 4)]
    assert 1 * jackpots[0] >= 2 * jackpots[1] >= 3 * jackpots[2] >= 4 * jackpots[3]
    assert 2 * (2 * jackpots[2]) <= 2 * jackpots[1], "beside somebody else it earns less"
    assert workers.parameters(Market().state).witness_fee > 0


def test_a_commitment_after_the_exposure_gets_no_share() -> None:
    market = FullPotMarket(ALWAYS)
    market.commit(BERT, market.truth)
    market.to_revealing()
    market.submit(market.verifier, market.exposure(market.verifier))
    market.submit(BERT, market.reveal(market.truth))
    market.skip(1)
    assert market.board.phase == "window"
    owned = market.owned(ANNA)
    market.commit(ANNA, market.truth)
    market.to_revealing()
    market.submit(ANNA, market.reveal(market.truth))
    market.skip(2)
    assert market.record.status == "settled"
    assert market.owned(ANNA) < owned


def test_a_copied_commitment_cannot_be_opened_and_loses_what_the_audit_pays() -> None:
    market = FullPotMarket(ALWAYS)
    market.commit(ANNA, market.truth)
    market.submit(BERT, market.commitment(ANNA, market.truth))
    bert, pot = market.owned(BERT), balances.free(market.state, treasury.POT)
    market.to_revealing()
    market.submit(market.verifier, market.exposure(market.verifier))
    market.submit(ANNA, market.reveal(market.truth))
    market.reject(BERT, market.reveal(market.truth), "WrongOpening")
    fees = bert - market.owned(BERT)
    while not (forfeited := market.events(jackpot.WitnessForfeited)):
        market.skip(1)
    paid = market.audit(market.verifier).gas * SPEC.price_limit
    assert (forfeited[0].account, forfeited[0].bond) == (account(BERT), paid)
    assert market.owned(BERT) == bert - fees - forfeited[0].bond
    assert balances.free(market.state, treasury.POT) == pot + forfeited[0].bond


def test_a_verifier_that_withholds_loses_its_lock_to_nobody_and_is_replaced() -> None:
    market = FullPotMarket(ALWAYS)
    silent, lock = market.verifier, market.stake(market.verifier)
    assert lock == market.record.estimate.verifier_lock
    market.commit(ANNA, market.truth)
    anna, bond = market.owned(ANNA), market.owned(silent)
    market.to_revealing()
    market.reject(ANNA, market.reveal(market.truth), "NotExposedYet")
    anna = market.owned(ANNA)
    while not (refuted := market.events(jackpot.WitnessRefuted)):
        market.skip(1)
    assert (refuted[0].reason, refuted[0].slashed, refuted[0].share) == ("withheld its witness", lock, 0)
    assert market.owned(ANNA) == anna
    assert market.owned(silent) == bond - lock
    assert market.audit(silent).status == "replaced"
    market.skip(2)
    assert market.auditors("drawn") not in ([], [silent])


def test_a_verifier_that_opens_so_late_that_nobody_can_answer_has_withheld() -> None:
    """It lied, somebody found out, and it waits until those who bet would have no time left."""
    market = FullPotMarket(NEVER)
    market.commit(ANNA, FALSE)
    market.to_revealing()
    market.skip(10)
    market.reject(market.verifier, market.exposure(market.verifier), "NotRevealing")
    while not (refuted := market.events(jackpot.WitnessRefuted)):
        market.skip(1)
    assert refuted[0].challengers == (account(ANNA),)
    assert market.events(jackpot.WitnessForfeited) == []


def test_keeping_others_out_of_an_audit_costs_more_than_they_pay() -> None:
    market = FullPotMarket(NEVER)
    for who in (ANNA, BERT, VERIFIERS[4]):
        market.commit(who, FALSE)
        (committed,) = market.events(jackpot.WitnessCommitted)
        assert committed.fee == workers.parameters(market.state).witness_fee << [ANNA, BERT, VERIFIERS[4]].index(who)


def test_openings_that_do_not_match_their_commitment_are_refused() -> None:
    market = FullPotMarket(NEVER)
    good = market.exposure(market.verifier)
    market.reject(market.verifier, good, "NotRevealing")
    market.commit(BERT, FALSE)
    market.to_revealing()
    market.reject(ANNA, good, "NotChallengeable")
    market.reject(market.verifier, replace(good, secret=bytes(32)), "WrongOpening")
    market.reject(market.verifier, replace(good, witness=bytes(32)), "WrongOpening")
    market.reject(market.verifier, replace(good, roots=good.roots[1:]), "WrongOpening")
    market.submit(market.verifier, good)


def test_commitments_that_break_a_rule_are_refused() -> None:
    market = FullPotMarket(NEVER)
    for suri in (SUBMITTER, market.solver, market.verifier):
        market.reject(suri, market.commitment(suri, FALSE), "RoleConflict")
    stranger = replace(market.commitment(ANNA, FALSE), verifier=account(ANNA))
    market.reject(ANNA, stranger, "NotChallengeable")
    market.commit(ANNA, FALSE)
    market.reject(ANNA, market.commitment(ANNA, FALSE), "AlreadyCommitted")
    market.to_revealing()
    market.reject(BERT, market.commitment(BERT, FALSE), "NotChallengeable")


def test_a_verifier_that_plays_only_against_an_accomplice_pays_the_honest_challengers_as_well() -> None:
    """The verifier stands by what no replay gives; two found the same truth, and its friend says something else."""
    market = FullPotMarket(NEVER)
    found = hash_tagged(b"test:found", b"")
    crowd = ((VERIFIERS[4], FALSE), (ANNA, found), (BERT, found))
    for who, witness in crowd:
        market.commit(who, witness)
    market.to_revealing()
    market.expose_all()
    for who, witness in crowd:
        market.submit(who, market.reveal(witness))
    assert [dispute.kind for _, dispute in disputes.DISPUTES.items(market.state)] == ["witness"] * 3
    lock = market.stake(market.verifier)
    anna = market.owned(ANNA)
    referee.refute(market)
    while not (refuted := market.events(jackpot.WitnessRefuted)):
        market.skip(1)
    assert (refuted[0].slashed, refuted[0].share) == (lock, lock // 8)
    assert [NAMES[who] for who in refuted[0].challengers] == [who for who, _ in crowd]
    assert market.owned(ANNA) == anna + lock // 8
    assert {dispute.status for _, dispute in disputes.DISPUTES.items(market.state)} == {"challenger_won"}
    assert market.record.status != "settled"


@pytest.mark.parametrize("tail", [1, 2, 300])
def test_the_pot_receives_at_least_what_it_is_expected_to_pay(tail: int) -> None:
    """Segments of 1,000 steps and of ``tail``, of which one is drawn: the jackpot and the pot's share go by what was
    replayed, so that nobody empties the pot by tasks whose audits are priced for the longer one."""
    spec = replace(SPEC, steps=1000 + tail, checkpoint_interval=1000, scalar_rows=1000 + tail, audits=1, verifiers=3)
    market = Market(spec=spec)
    market.submit("//Alice", balances.Transfer(treasury.POT, FULL))
    market.to_window()
    jackpots = [market.audit(verifier).jackpot for verifier in market.auditors()]
    market.until("settled")
    paid = sum(payment.amount for payment in market.record.payments if payment.role == "jackpot")
    replayed = [proofs.witnessed_gas(spec, market.record.estimate, market.segments(one)) for one in market.auditors()]
    funded = market.record.estimate.solver_fee // 3 * 20
    assert jackpots == [min(50 * gas * spec.price_limit, funded) for gas in replayed]
    assert paid == 50 * sum(replayed) * spec.price_limit // DEV_MARKET.forced_rarity >= sum(jackpots) // 20


def test_a_witness_that_needs_no_replay_wins_no_jackpot() -> None:
    """A segment of one step has no inner states: its true witness is a constant that everybody knows."""
    spec = replace(SPEC, steps=20, checkpoint_interval=1, verifiers=1, audits=1)
    market = Market(spec=spec)
    market.submit("//Alice", balances.Transfer(treasury.POT, FULL))
    (verifier,) = market.to_window().auditors()
    assert proofs.witness_root(account(verifier), ()) == market.true_witness(verifier)
    assert market.audit(verifier).jackpot == 0
    market.until("settled")
    assert "jackpot" not in {payment.role for payment in market.record.payments}

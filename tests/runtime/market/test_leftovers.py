"""A commitment, demand, report or deadline that outlasts what it was about has no effect on what comes later."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.pallets import disputes, magnitudes, profiles, proofs, reports, tasks
from solvent.runtime.pallets.disputes.storage import REVELATIONS, StateDelivered
from solvent.runtime.pallets.tasks import storage
from tests.runtime.market import referee
from tests.runtime.market.market import WHISTLEBLOWERS, Market
from tests.runtime.market.tolerant import SEGMENTS, Tolerant, tensor
from tests.runtime.pallets.blobs.withholding_markets import OUTSIDER, WithholdingMarket
from tests.runtime.pallets.profile_challenges import ANNA, BERT, SALT, challenge, reveal_call, to_hearing
from tests.runtime.pallets.proofs.dispute_outcomes import open_dispute, win
from tests.support.chain import account


def delay_forfeits(market: Market) -> None:
    """Postpone the deadlines of all commitments, as a thousand others in their queue would."""
    state = market.state
    for place, item in list(REVELATIONS.entries.items(state)):
        REVELATIONS.entries.delete(state, place)
        REVELATIONS.schedule(state, market.number + 1_000, item)
    market._commit(state.changes())


def test_a_commitment_about_a_profile_opens_no_dispute_about_the_proof() -> None:
    market = Tolerant().to_profiling()
    market.submit(market.profiler, market.profile())
    market.submit(ANNA, profiles.Commit(market.task, disputes.commitment_of(market.task, 0, SALT, account(ANNA))))
    market.submit(ANNA, profiles.Commit(market.task, disputes.commitment_of(market.task, 1, SALT, account(ANNA))))
    delay_forfeits(market)
    market.until("pooled", 100)
    market.to_drawn()
    verifier = market.auditors()[0]
    segment = market.accuse(verifier)
    assert len(list(disputes.COMMITMENTS.keys(market.state))) == 2
    market.reject(ANNA, disputes.Reveal(0, 0, SALT), "UnknownCommitment")
    market.reject(ANNA, magnitudes.Reveal(1, 1, SALT, (tensor("end 0"),), (tensor("end 1"),)), "UnknownCommitment")
    market.reject(ANNA, reports.Reveal(0, account(verifier), segment, 0, SALT), "UnknownCommitment")


def test_a_commitment_about_a_profile_opens_no_dispute_about_the_next_one() -> None:
    market = Tolerant()
    to_hearing(market, (ANNA, 0), (BERT, 0))
    delay_forfeits(market)
    market.submit(ANNA, reveal_call(market, 0, 0))
    market.until_event(profiles.ProfileRefuted, 100)
    market.let_profile()
    market.submit(market.profiler, market.profile())
    market.submit(BERT, challenge(market, BERT, 0))
    while not 0 < market.found_profile(market.profiler).heard <= market.number:
        market.skip(1)
    market.reject(BERT, reveal_call(market, 1, 0), "WrongTime")
    market.submit(BERT, reveal_call(market, 2, 0))


def test_a_report_that_is_not_of_the_current_audit_cannot_be_disputed() -> None:
    market = Tolerant()
    market.to_drawn()
    verifier = market.auditors()[0]
    accused = market.accuse(verifier)
    other = next(segment for segment in SEGMENTS if segment != accused)
    state = market.state
    left_over = reports.ReportKey(market.task, 1, account(verifier), other)
    reports.REPORTS.put(state, left_over, market.found(verifier, accused))
    market._commit(state.changes())
    market.reject(market.solver, market.contest(verifier, other), "UnknownReport")


@pytest.mark.extended
def test_the_demands_of_a_pruned_task_do_not_count_when_it_is_submitted_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage, "RETENTION", 5)
    market = WithholdingMarket(answer_blocks=1_000)
    market.to_placed()
    market.to_window()
    demand = disputes.DemandState(market.task, 1, b"")
    market.submit(OUTSIDER, demand)
    market.submit(market.solver, market.answer_demand(1))
    market.sign_state(1)
    market.until_event(StateDelivered)
    with referee.registered():
        open_dispute(market, WHISTLEBLOWERS[0], 4)
        win(market, WHISTLEBLOWERS[0], 4)
    while tasks.TASKS.contains(market.state, market.task):  # no solver accepts it, so it ends and is pruned
        market.skip(1)
    first = market.record_of(1)

    market.to_placed()
    market.to_window()
    assert proofs.AUDITS.get(market.state, market.task).attempt == 1
    market.submit(OUTSIDER, demand)
    assert market.record_of(1).open
    assert market.record_of(1).placement != first.placement


def leave_over(market: Market, queue: DeadlineQueue, item: Record) -> None:
    """Let a deadline of a pruned task with the same id fall due."""
    state = market.state
    queue.schedule(state, market.number, item)
    market._commit(state.changes())
    market.skip(2)


def test_a_deadline_of_a_pruned_task_fines_no_solver_of_its_successor() -> None:
    market = Market().to_training()
    leave_over(market, storage.TURNS, storage.Turn(market.task, market.record.turn))
    assert (market.record.status, market.record.slashes) == ("training", ())


def test_a_deadline_of_a_pruned_task_fines_no_profiler_of_its_successor() -> None:
    market = Tolerant().to_profiling()
    verifier = market.profiler
    key = profiles.ProfileKey(market.task, account(verifier))
    leave_over(market, profiles.storage.APPOINTMENTS, profiles.storage.Appointment(key, "opened"))
    assert market.found_profile(verifier).status == "opened"


def test_a_deadline_of_an_audit_that_the_successor_lacks_is_skipped() -> None:
    market = Market().to_opened()
    board = market.board
    leave_over(market, proofs.APPOINTMENTS, proofs.Appointment(market.task, 1, len(board.audits), "opened"))
    assert market.board == board

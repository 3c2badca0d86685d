"""What has ended leaves little or nothing behind: the state's size follows the work in progress."""

from __future__ import annotations

import pytest

from solvent.ml.workers.expected_reward import read_records
from solvent.runtime.codec import replace
from solvent.runtime.pallets import disputes, jackpot, profiles, proofs, reports, tasks
from solvent.runtime.pallets.disputes.storage import StateDelivered
from solvent.runtime.pallets.tasks import pruning, storage
from solvent.runtime.pallets.tasks.storage import PROGRAMS, USES
from solvent.runtime.state import Map, State
from tests.runtime.dispute.dispute_market import DisputeMarket
from tests.runtime.market import referee
from tests.runtime.market.market import SOLVERS, SPEC, SUBMITTER, WHISTLEBLOWERS, Market, submission, with_salt
from tests.runtime.market.tolerant import Tolerant
from tests.runtime.market.upgrades import upgrade_from_version_1
from tests.runtime.pallets.blobs.withholding_markets import WithholdingMarket
from tests.runtime.pallets.magnitude_claims import ANNA, ClaimedMagnitudesMarket, commitment, reveal_call
from tests.runtime.pallets.proofs.dispute_outcomes import open_dispute, win
from tests.runtime.pallets.tasks.continued import ContinuedMarket
from tests.support.chain import account

PALLETS = (tasks, proofs, disputes, reports, profiles, jackpot)


@pytest.fixture(autouse=True)
def short_retention(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage, "RETENTION", 20)


def stored(market: Market) -> set[str]:
    """The storage items of the market that hold anything of a task; all know when to look at one."""
    maps = {name: item for pallet in PALLETS for name, item in pallet.PALLET.storage.items() if isinstance(item, Map)}
    waiting = {name for name in maps if f"{name}_counts" in maps or name.endswith("_counts")}
    return {name for name, item in maps.items() if name not in waiting and list(item.keys(market.state))}


def test_tasks_that_are_submitted_and_cancelled_leave_nothing() -> None:
    market = Market(solvers=0, verifiers=0)
    for number in range(10):
        spec = with_salt(number + 1)
        market.submit(SUBMITTER, submission(spec))
        market.submit(SUBMITTER, tasks.Cancel(tasks.compute_task_id(spec)))
    assert {"tasks", "programs"} <= stored(market)
    assert tasks.require_task(market.state, tasks.compute_task_id(spec)).status == "cancelled", "people can read of it"
    market.skip(30)
    assert not stored(market)


def test_a_proof_that_was_refuted_to_the_end_leaves_nothing() -> None:
    with referee.registered():
        market = Market(solvers=2, verifiers=3, maximum_attempts=1).to_window()
        open_dispute(market, WHISTLEBLOWERS[0], 4)
        win(market, WHISTLEBLOWERS[0], 4)
        assert market.record.status == "failed"
        assert {"proofs", "audits", "losses"} <= stored(market)
        market.skip(30)
        assert not stored(market)


def test_a_settled_task_keeps_what_is_needed_to_fetch_and_continue_its_model() -> None:
    market = Market().to_settled()
    market.submit(SUBMITTER, tasks.Name(market.task, "digits"))
    before, manifest = market.record, market.registration().manifest
    market.skip(30)
    assert stored(market) == {"tasks", "names", "results", "settlement_hashes"}
    left = market.record
    assert (left.spec, left.final_root, left.solver) == (before.spec, before.final_root, before.solver)
    assert before.payments
    assert not left.payments
    assert proofs.RESULTS.get(market.state, market.task) == proofs.Result(manifest, audited=True)
    assert tasks.NAMES.get(market.state, market.task) == "digits"
    market.submit(SUBMITTER, tasks.Name(market.task, "numbers"))


def test_slashes_of_a_settled_task_are_kept_since_whistleblowers_use_them() -> None:
    market = Market().to_settled()
    state, record = market.state, market.record
    lost = tasks.Payment(account(SOLVERS[1]), "solver", record.estimate.solver_lock)
    won = tasks.Payment(account(WHISTLEBLOWERS[0]), "whistleblower", 5)
    tasks.TASKS.put(state, market.task, replace(record, payments=(*record.payments, won), slashes=(lost,)))
    market._commit(state.changes())
    before = read_records([market.record])
    assert (before.solvers.refuted, before.verifiers.refuted) == (1, 1)
    market.skip(30)
    assert (market.record.payments, market.record.slashes) == ((won,), (lost,))
    assert read_records([market.record]) == before


def test_open_tasks_are_listed_without_ended_ones() -> None:
    market = Market().to_settled()
    assert not list(tasks.list_open(market.state))
    market.submit(SUBMITTER, submission(with_salt(1)))
    assert list(tasks.list_open(market.state)) == [tasks.compute_task_id(with_salt(1))]


def test_a_settled_task_can_be_continued_when_the_rest_of_it_is_pruned() -> None:
    market = ContinuedMarket()
    market.to_settled()
    market.skip(30)
    assert not PROGRAMS.contains(market.state, SPEC.program)
    market.continue_().to_pooled()
    assert market.record.status == "pooled"


def test_a_program_stays_as_long_as_an_unpruned_task_uses_it() -> None:
    market = Market(solvers=1).to_settled()
    other = with_salt(1)
    market.submit(SUBMITTER, submission(other))
    assert set(dict(USES.items(market.state)).values()) == {2}
    market.skip(10)
    market.submit(SUBMITTER, tasks.Cancel(tasks.compute_task_id(other)))
    market.skip(12)
    assert set(dict(USES.items(market.state)).values()) == {1}
    assert PROGRAMS.contains(market.state, SPEC.program)
    market.skip(30)
    assert not PROGRAMS.contains(market.state, SPEC.program)


def test_a_dispute_is_pruned_a_while_after_it_has_ended() -> None:
    dispute_market = DisputeMarket()
    dispute_market.open()
    assert dispute_market.play(moves=3) == 3
    dispute_market.skip(30)
    assert dispute_market.dispute().status == "open"
    dispute_market.skip(dispute_market.dispute().deadline - dispute_market.number + 2)
    assert dispute_market.dispute().ended
    dispute_market.skip(30)
    assert disputes.OLDEST.get(dispute_market.state) == 1
    assert not {"disputes", "verdicts", "moves"} & stored(dispute_market)


@pytest.mark.extended
def test_a_demand_for_a_state_is_pruned_with_its_task() -> None:
    market = WithholdingMarket()
    verifier = market.to_drawn()
    segment = market.drawn(verifier)
    market.submit(verifier, market.demand(verifier))
    market.submit(market.solver, market.answer_demand(segment))
    market.sign_state(segment)
    market.until_event(StateDelivered)
    assert {"demands", "debts"} <= stored(market)
    for one in market.auditors("opened"):
        market.give_verdict(one)
    market.until("settled")
    market.skip(60)
    assert stored(market) == {"tasks", "results", "settlement_hashes"}


def test_tolerant_tasks_are_pruned_with_their_profiles_and_reports() -> None:
    market = Tolerant(solvers=0).to_pooled()
    market.until("expired")
    market.skip(30)
    assert not stored(market)
    settled = Tolerant().to_settled()
    assert {"profiles", "findings", "reports"} <= stored(settled)
    settled.skip(30)
    assert stored(settled) == {"tasks", "results", "settlement_hashes"}


def test_the_program_of_a_dispute_about_a_magnitude_goes_with_its_task() -> None:
    market = ClaimedMagnitudesMarket(challenge_blocks=12).to_window()
    segment = market.segments(market.auditors()[0])[1]
    market.submit(ANNA, commitment(market, ANNA, segment))
    market.to_exposed()
    before = set(PROGRAMS.keys(market.state))
    market.submit(ANNA, reveal_call(segment))
    assert set(PROGRAMS.keys(market.state)) > before
    market.answer()
    market.until_decided()
    market.until("settled", 90)
    market.skip(40)
    assert stored(market) == {"tasks", "results", "settlement_hashes"}


def test_tasks_of_version_1_are_migrated_a_few_in_each_block(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pruning, "SWEPT", 2)
    market = Market(solvers=0, verifiers=0)
    for number in range(5):
        market.submit(SUBMITTER, submission(with_salt(number + 1)))
    market.submit(SUBMITTER, tasks.Cancel(tasks.compute_task_id(with_salt(1))))

    def uncount(state: State) -> None:
        for root in list(USES.keys(state)):
            USES.delete(state, root)

    upgrade_from_version_1(market, uncount)
    assert not list(USES.keys(market.state)), "the block in which the rules change does none of the work"
    market.submit(SUBMITTER, submission(with_salt(6)))  # the sweep may be past its place, or not
    market.skip(4)
    assert set(dict(USES.items(market.state)).values()) == {6}
    market.skip(60)
    assert not stored(market)

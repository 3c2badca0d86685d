"""The search for verifiers never ends: who may return, what a week unlocks, and what the submitter can do meanwhile."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from solvent.runtime.codec import replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import disputes, proofs, tasks, workers
from solvent.runtime.pallets.proofs import appointments, search
from solvent.runtime.pallets.proofs.settlements import SETTLEMENTS
from tests.runtime.market import referee
from tests.runtime.market.market import BOND, SPEC, SUBMITTER, VERIFIERS, WHISTLEBLOWERS, Market
from tests.runtime.pallets.private_market import PrivateMarket
from tests.runtime.pallets.proofs.dispute_outcomes import lose, open_dispute, win
from tests.support.chain import account

WEEK = 28
ONE_VERIFIER = replace(SPEC, verifiers=1)
FIRST, SECOND, NEWCOMER = VERIFIERS[:3]


@pytest.fixture(autouse=True)
def _referee() -> Iterator[None]:
    with referee.registered():
        yield


class ShortWeek(Market):
    """A market whose week lasts `WEEK` blocks. Mutable."""

    def other_parameters(self) -> dict[str, dict[str, Any]]:
        return {"disputes": {"clock_blocks": WEEK}}

    def set_capacity(self, names: list[str], capacity: int) -> None:
        self.author(*[(name, workers.SetAsk("verifier", 400_000, capacity)) for name in names])

    def prove_without(self, names: list[str]) -> ShortWeek:
        self.to_training()
        self.set_capacity(names, 0)
        self.submit(self.solver, self.registration())
        return self

    def change(self, write: Callable[[Context], None]) -> None:
        ctx = Context(self.state, self.number, self.number, b"", b"")
        write(ctx)
        self.backend.apply(ctx.state.changes())

    def wait_for_draw(self, blocks: int = 30) -> str:
        """Return the verifier that is drawn next."""
        for _ in range(blocks):
            if drawn := self.auditors("drawn"):
                return drawn[0]
            self.skip(1)
        raise AssertionError("nobody was drawn")

    def decline(self) -> str:
        verifier = self.wait_for_draw()
        self.submit(verifier, proofs.Decline(self.task))
        return verifier

    def audit_as(self, verifier: str, *failed: int) -> None:
        assert self.wait_for_draw() == verifier
        self.accept_audit(verifier)
        self.skip(1)
        self.give_verdict(verifier, *failed)

    def paid_to(self, name: str) -> list[tuple[str, int]]:
        return [(payment.role, payment.amount) for payment in self.record.payments if payment.account == account(name)]

    @property
    def fee(self) -> int:
        return self.record.estimate.gas * self.record.price


class PrivateShortWeek(PrivateMarket, ShortWeek):
    """The same market, with a private task. Mutable."""


def without_verifier(is_private: bool = False) -> ShortWeek:
    """Return a market whose only verifier has paused just before the proof."""
    terms = {"solvers": 1, "verifiers": 1, "spec": ONE_VERIFIER}
    market = PrivateShortWeek(chosen=("//Solver0", FIRST), **terms) if is_private else ShortWeek(**terms)
    return market.prove_without([FIRST])


# --- Verifiers that return


def test_a_proof_with_one_of_two_passes_waits_for_the_verifier_that_missed_its_verdict() -> None:
    market = ShortWeek(verifiers=2)
    market.to_opened()
    absent, present = market.auditors()
    market.give_verdict(present)
    while market.audit(absent).status != "replaced":
        market.skip(1)
    assert market.board.phase == "searching"
    market.audit_as(absent)
    market.until("settled")
    assert market.auditors() == [absent, present], "it has its old place"
    assert [role for name in (absent, present) for role, _ in market.paid_to(name)] == ["verifier"] * 2
    assert proofs.POOLS.get(market.state, market.task).replaced == 1


def test_verifiers_return_only_after_all_others_and_in_the_order_in_which_they_left() -> None:
    market = ShortWeek(verifiers=4, spec=ONE_VERIFIER)
    market.to_proved()
    left = [market.decline() for _ in range(4)]
    assert sorted(left) == VERIFIERS[:4]
    assert [market.decline() for _ in range(3)] == left[:3]
    market.submit(VERIFIERS[5], workers.Register("verifier", BOND, 400_000, 8))
    assert market.wait_for_draw() == VERIFIERS[5]


def test_the_only_verifier_is_the_whole_pool_when_it_returns() -> None:
    market = ShortWeek(verifiers=1, spec=ONE_VERIFIER)
    market.to_proved()
    market.decline()
    market.wait_for_draw()
    assert proofs.POOLS.get(market.state, market.task).pool.stake == BOND


def test_a_verifier_that_has_left_waits_for_one_that_is_only_busy() -> None:
    market = ShortWeek(verifiers=2, spec=ONE_VERIFIER, verifier_search_blocks=24)
    market.to_auditing()
    (leaver,) = market.auditors()
    (busy,) = {FIRST, SECOND} - {leaver}
    market.change(lambda ctx: workers.lock(ctx, account(busy), "verifier", bytes(32), BOND))
    market.decline()
    market.skip(8)
    assert market.auditors("drawn") == []
    market.change(lambda ctx: workers.unlock(ctx, account(busy), bytes(32)))
    assert market.wait_for_draw() == busy


def test_a_verifier_that_lost_its_dispute_never_returns() -> None:
    market = ShortWeek(verifiers=1, spec=ONE_VERIFIER)
    market.to_proved()
    market.audit_as(FIRST, 0)
    open_dispute(market, FIRST, 0)
    lose(market, FIRST, 0)
    market.submit(FIRST, workers.BondMore("verifier", BOND))
    market.skip(20)
    assert (market.board.phase, market.auditors("replaced")) == ("searching", [FIRST])


def test_absent_verifiers_give_up_their_places_on_a_full_board(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "MAXIMUM_BOARD", 2)
    market = ShortWeek(verifiers=6, spec=ONE_VERIFIER)
    market.to_proved()
    left = {market.decline() for _ in range(5)}
    (last,) = set(VERIFIERS) - left
    market.audit_as(last)
    market.until("settled")
    assert len(market.board.audits) == 2
    assert proofs.POOLS.get(market.state, market.task).replaced == 5


def test_an_endless_search_costs_ever_fewer_draws(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also with a verifier that declines whenever it is drawn, which starts each search again."""
    searches = []
    run_search = appointments._search
    monkeypatch.setattr(
        appointments, "_search", lambda ctx, *rest: (searches.append(ctx.clock), run_search(ctx, *rest))
    )
    market = ShortWeek(verifiers=1, spec=ONE_VERIFIER)
    market.to_proved()
    declines = []
    while market.number < 400:
        if market.auditors("drawn"):
            declines.append(market.number)
            market.decline()
        market.skip(1)
    assert 1 <= sum(number > 200 for number in declines) <= 3 < sum(number <= 100 for number in declines)
    assert sum(clock > 300 for clock in searches) < sum(clock <= 100 for clock in searches)
    assert market.stake(market.solver) == 0


# --- After a week


def test_after_a_week_the_solver_has_its_stake_but_no_pay_until_a_verifier_passes() -> None:
    market = without_verifier()
    solver, key = market.solver, (account(market.solver), "solver")
    market.skip(WEEK - 1)
    assert market.stake(solver) == market.record.estimate.solver_lock
    market.skip(3)
    assert (market.worker(solver).locked, market.worker(solver).jobs) == (0, ())
    assert proofs.UNSTAKED.get(market.state, key) == (market.task,)
    assert (market.board.phase, market.record.payments) == ("searching", ())
    market.reject(SUBMITTER, tasks.Cancel(market.task), "WrongStatus")

    market.set_capacity([FIRST], 8)
    market.audit_as(FIRST)
    market.until("settled")
    assert market.paid_to(solver) == [("solver", market.fee)]
    assert SETTLEMENTS.get(market.state, market.task).stake == 0
    assert not proofs.UNSTAKED.contains(market.state, key)


def test_a_private_task_pays_its_solver_after_a_week_and_only_once() -> None:
    market = without_verifier(is_private=True)
    market.skip(WEEK + 2)
    assert market.paid_to(market.solver) == [("solver", market.fee)]
    assert (market.record.status, market.record.final_root) == ("proved", b"")
    market.set_capacity([FIRST], 8)
    market.audit_as(FIRST)
    market.until("settled")
    assert market.paid_to(market.solver) == [("solver", market.fee)]


@pytest.mark.parametrize("is_private", [False, True])
def test_a_later_audit_that_fails_is_paid_from_the_escrow_and_ends_the_task(is_private: bool) -> None:
    market = without_verifier(is_private)
    solver = market.solver
    market.skip(WEEK + 2)
    market.set_capacity([FIRST], 8)
    market.audit_as(FIRST, 0)
    market.submit(FIRST, disputes.Open(market.task, 0))
    market.until("failed", blocks=2 * WEEK)
    assert market.board.phase == "void"
    assert market.paid_to(FIRST) == [(tasks.PaymentRole.AUDIT_REPAID, market.audit(FIRST).gas * SPEC.price_limit)]
    assert bool(market.paid_to(solver)) == is_private
    assert (market.record.slashes, market.record.escrow) == ((), 0)
    assert not list(proofs.UNSTAKED.items(market.state))


def test_a_verifier_that_has_passed_gets_its_stake_back_a_week_later_and_its_pay_at_settlement() -> None:
    market = ShortWeek(verifiers=2, audit_acceptance_blocks=20).prove_without([SECOND])
    market.skip(10)
    market.audit_as(FIRST)
    sealed = market.audit(FIRST).sealed
    market.skip(sealed + WEEK - market.number - 1)
    assert market.stake(market.solver) == 0 < market.stake(FIRST)
    market.skip(8)
    assert market.worker(FIRST).locked == 0
    market.set_capacity([SECOND], 8)
    market.audit_as(SECOND)
    market.until("settled")
    assert [role for role, _ in market.paid_to(FIRST)] == ["verifier"]
    assert not list(proofs.UNSTAKED.items(market.state))


def test_a_cheat_does_not_outlast_a_verifier_at_work() -> None:
    market = ShortWeek(verifiers=2, verdict_blocks=3 * WEEK).prove_without([SECOND])
    market.accept_audit(market.wait_for_draw())
    market.skip(2 * WEEK + 8)
    assert (market.board.phase, market.auditors("opened")) == ("searching", [FIRST])
    assert market.stake(market.solver) == market.record.estimate.solver_lock


def stall_for_two_weeks(verifiers: int = 1) -> ShortWeek:
    """Return a market whose only verifier has declined, returned, stalled, and left just after `NEWCOMER` came."""
    spec = replace(SPEC, verifiers=verifiers)
    times = {"audit_acceptance_blocks": WEEK, "verdict_blocks": WEEK + 4, "dispute_opening_blocks": WEEK}
    market = ShortWeek(verifiers=verifiers, spec=spec, **times)
    market.prove_without(VERIFIERS[1:verifiers])
    market.decline()
    market.accept_audit(market.wait_for_draw())
    market.skip(WEEK)
    market.give_verdict(FIRST, 0)
    market.skip(WEEK - 4)
    market.submit(NEWCOMER, workers.Register("verifier", BOND, 400_000, 8))
    while market.auditors("failed"):
        market.skip(1)
    return market


@pytest.mark.parametrize("verifiers", [1, 2])
def test_a_cheat_whose_accomplice_has_stalled_does_not_escape_a_new_verifier(verifiers: int) -> None:
    """With two seats, further draws follow while the new verifier has yet to accept."""
    market = stall_for_two_weeks(verifiers)
    solver, stake = market.solver, market.record.estimate.solver_lock
    market.skip(WEEK // 2)
    assert NEWCOMER in market.auditors("drawn")
    assert market.stake(solver) == stake
    market.accept_audit(NEWCOMER)
    market.skip(1)
    market.give_verdict(NEWCOMER, 0)
    open_dispute(market, NEWCOMER, 0)
    win(market, NEWCOMER, 0)
    assert market.worker(solver).slashed == stake


def test_a_new_verifier_that_declines_gives_no_more_time_to_one_that_has_stalled() -> None:
    market = stall_for_two_weeks()
    assert market.decline() == NEWCOMER
    assert market.wait_for_draw() == FIRST
    assert market.stake(market.solver) == 0


@pytest.mark.extended
def test_new_verifiers_that_decline_in_turn_keep_a_stake_locked_for_free_until_none_is_left() -> None:
    """SECURITY.md names this weakness."""
    market = ShortWeek(verifiers=6, spec=ONE_VERIFIER, audit_acceptance_blocks=WEEK)
    market.to_proved()
    proved = market.number
    for _ in VERIFIERS:
        market.wait_for_draw()
        market.skip(WEEK // 2)
        assert market.stake(market.solver) == market.record.estimate.solver_lock
        assert market.worker(market.decline()).slashed == 0
    assert market.number > proved + 3 * WEEK
    market.skip(WEEK // 2)
    assert market.stake(market.solver) == 0


def test_a_slashed_verifier_does_not_use_up_the_solvers_week() -> None:
    market = ShortWeek(verifiers=1, spec=ONE_VERIFIER)
    market.to_proved()
    market.audit_as(FIRST, 0)
    open_dispute(market, FIRST, 0)
    market.skip(2 * WEEK + 8)
    lose(market, FIRST, 0)
    market.skip(WEEK - 4)
    assert market.stake(market.solver) == market.record.estimate.solver_lock
    market.skip(8)
    assert market.worker(market.solver).locked == 0


def test_a_cheat_does_not_outlast_a_dispute() -> None:
    market = without_verifier()
    solver, stake = market.solver, market.record.estimate.solver_lock
    open_dispute(market, SUBMITTER, 1)
    market.skip(2 * WEEK + 8)
    win(market, SUBMITTER, 1)
    assert market.worker(solver).slashed == stake
    assert market.record.status == "pooled"


# --- The submitter's dispute


def test_only_the_submitter_disputes_without_a_commitment_and_only_before_the_window() -> None:
    market = without_verifier()
    market.reject(WHISTLEBLOWERS[0], disputes.Open(market.task, 1), "CommitFirst")
    market.reject(market.solver, disputes.Open(market.task, 1), "CommitFirst")
    market.submit(SUBMITTER, disputes.Open(market.task, 1))
    assert market.record.status == "disputed"
    audited = Market().to_window()
    audited.reject(SUBMITTER, disputes.Open(audited.task, 1), "CommitFirst")


def test_a_submitter_that_loses_its_dispute_leaves_the_proof_to_the_verifiers() -> None:
    market = without_verifier()
    open_dispute(market, SUBMITTER, 1)
    lose(market, SUBMITTER, 1)
    market.skip(10)
    assert (market.record.status, market.board.phase) == ("proved", "searching")

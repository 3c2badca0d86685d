"""A longer challenge window: who is drawn for it, and what the wait pays."""

from __future__ import annotations

from solvent.runtime.codec import replace
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.pallets.tasks.window import compute_window_pay
from solvent.runtime.pallets.workers.consent import ANY_STAKE
from solvent.runtime.parameters import TOKEN
from tests.runtime.market.market import SOLVERS, SPEC, SUBMITTER, VERIFIERS, Market

BLOCKS = 50


def with_window(market: Market, blocks: int) -> tasks.SubmitWithOptions:
    plain = market.submission()
    counted = tasks.SubmitCounted(plain, tasks.count_distinct(plain, workers.parameters(market.state)))
    return tasks.SubmitWithOptions(counted, tasks.Options(challenge_blocks=blocks))


def agree(market: Market, who: str, blocks: int) -> None:
    role = "solver" if who in SOLVERS else "verifier"
    market.author((who, workers.Declare(role, 4)), (who, workers.SetTerms(role, ANY_STAKE, False, blocks)))


class LongWindowMarket(Market):
    """A market whose workers have agreed to the window that its task asks for. Mutable."""

    def __init__(self, blocks: int) -> None:
        super().__init__(solvers=1, verifiers=2, spec=replace(SPEC, price_limit=10**8))
        self.window = blocks
        for who in (SOLVERS[0], *VERIFIERS[:2]):
            agree(self, who, BLOCKS)

    def to_pooled(self) -> LongWindowMarket:
        self.submit(SUBMITTER, with_window(self, self.window))
        return self


def test_the_window_lasts_as_asked_and_each_worker_is_paid_for_its_stake() -> None:
    usual, market = LongWindowMarket(0).to_window(), LongWindowMarket(BLOCKS).to_window()
    assert market.board.window - market.board.begun == BLOCKS > usual.board.window - usual.board.begun
    priced = market.record.estimate
    solver, verifier = (stake * 500 * BLOCKS // 10**9 for stake in (priced.solver_lock, priced.verifier_lock))
    assert priced.escrow - usual.record.estimate.escrow == solver + 2 * verifier
    market.until("settled", 2 * BLOCKS)
    paid = {(one.account, one.role): one.amount for one in market.record.payments}
    assert paid[market.record.solver, "solver"] == priced.gas * market.record.price + solver
    for audit in market.board.audits:
        assert paid[audit.verifier, "verifier"] == audit.gas * market.spec.price_limit + verifier
    assert paid[market.record.submitter, "refund"] >= priced.listing_fee


def test_only_workers_that_have_agreed_to_the_window_are_drawn() -> None:
    market = Market(solvers=3, verifiers=3, spec=replace(SPEC, verifiers=1))
    silent, brief, willing = SOLVERS[:3]
    market.submit(silent, workers.Declare("solver", 4))
    agree(market, brief, BLOCKS - 1)
    agree(market, VERIFIERS[1], BLOCKS - 1)
    agree(market, VERIFIERS[2], BLOCKS)
    market.submit(SUBMITTER, with_window(market, BLOCKS))
    market.skip(6)
    assert market.record.status == "pooled"
    agree(market, willing, BLOCKS)
    market.until("assigned")
    assert market.solver == willing
    market.submit(willing, tasks.Accept(market.task))
    market.submit(willing, market.registration())
    market.until("auditing")
    assert market.auditors() == [VERIFIERS[2]]


def test_a_window_beyond_the_longest_training_is_refused_and_a_cancelled_task_pays_for_none() -> None:
    market = Market(solvers=0)
    longest = workers.parameters(market.state).maximum_training_blocks
    market.reject(SUBMITTER, with_window(market, longest + 1), "InvalidSpec")
    before = market.owned(SUBMITTER)
    fees = sum(market.submit(SUBMITTER, call).fee for call in (with_window(market, longest), tasks.Cancel(market.task)))
    assert market.owned(SUBMITTER) == before - fees - market.record.estimate.listing_fee


def test_tiny_tasks_that_fill_a_worker_for_a_day_pay_as_for_a_whole_bond() -> None:
    day = tasks.Options(challenge_blocks=43_200)
    assert compute_window_pay(day, 1_000 * TOKEN, TOKEN) == 21_600_000_000 <= 64 * compute_window_pay(day, 1, TOKEN)

"""A task keeps the market parameters of its submission, whatever referenda change while it runs."""

from __future__ import annotations

import random
from contextlib import suppress
from unittest import mock

import pytest

from solvent.ml.workers.whistleblower import Whistleblower
from solvent.runtime.codec import replace
from solvent.runtime.errors import DispatchError
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import governance, system, tasks, workers
from solvent.runtime.pallets.democracy import SetParameters
from solvent.runtime.pallets.democracy.effects import enact
from solvent.runtime.pallets.tasks import storage
from solvent.runtime.pallets.tasks.terms import TERMS
from tests.runtime.market.market import SUBMITTER, Market, with_salt
from tests.runtime.market.tolerant import Tolerant

SHARE = 100_000_000


def vote_for_share(market: Market) -> int:
    """As a referendum does that has passed; returns the share before."""
    state = market.state
    before = workers.parameters(state)
    tasks.change_market(state, replace(before, treasury_share=SHARE))
    market.backend.apply(state.changes())
    return before.treasury_share


def treasury_part(market: Market) -> tuple[int, int]:
    """What workers and the treasury were paid."""
    payments = market.record.payments
    earned = sum(payment.amount for payment in payments if payment.role in workers.ROLES)
    return earned, sum(payment.amount for payment in payments if payment.role == tasks.PaymentRole.TREASURY)


def test_a_running_task_keeps_its_parameters_and_the_next_one_gets_the_new_ones() -> None:
    market = Market().to_window()
    share = vote_for_share(market)
    market.until("settled")
    earned, taken = treasury_part(market)
    assert taken == parts_of(earned, share)

    market.spec = with_salt(9, market.spec)
    market.task = tasks.compute_task_id(market.spec)
    market.to_settled()
    earned, taken = treasury_part(market)
    assert taken == parts_of(earned, SHARE)
    assert market.record.estimate.treasury_fee >= taken


def test_a_profiler_that_is_drawn_after_a_vote_stakes_by_the_tasks_terms() -> None:
    market = Tolerant()
    market.to_sought()
    state = market.state
    terms = workers.parameters(state)
    tasks.change_market(state, replace(terms, verifier_lock=5 * terms.verifier_lock))
    market.backend.apply(state.changes())
    market.let_profile()
    assert market.stake(market.profiler) == parts_of(market.record.estimate.profile_fee, terms.verifier_lock)


def test_a_whistleblower_expects_a_share_of_what_the_profiler_staked_before_a_vote() -> None:
    market = Tolerant().to_profiling()
    whistleblower = mock.Mock(price=market.spec.price_limit)
    whistleblower.session.chain.read = lambda item, *key: item.get(market.state, *key)

    def is_worth_it(chance: float) -> bool:
        whistleblower._records.verifiers.chance = chance
        return Whistleblower._is_profile_worth_it(whistleblower, market.task, market.record)

    state = market.state
    terms = workers.parameters(state)
    tasks.change_market(state, replace(terms, verifier_lock=5 * terms.verifier_lock))
    market.backend.apply(state.changes())
    # The check costs one fee, and the reward is a quarter of a stake of ten fees.
    assert is_worth_it(0.41)
    assert not is_worth_it(0.39)


def test_a_pruned_task_leaves_no_terms(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage, "RETENTION", 5)
    market = Market()
    vote_for_share(market)
    market.to_pooled()
    assert TERMS.get(market.state, market.task) == 1
    market.submit(SUBMITTER, tasks.Cancel(market.task))
    market.skip(7)
    assert not TERMS.contains(market.state, market.task)


class ChangingParametersMarket(Market):
    """A market whose figures and fees change before every block, as far as any vote could change them."""

    __test__ = False
    draw: random.Random | None = None

    def start_block(self, author: str = "//Alice") -> Context:
        if self.draw is not None:
            state = self.state
            ctx = Context(state, self.number + 1, system.CLOCK.get(state), bytes(32), bytes(32))
            for group in ("fees", "market"):
                able = [bound for bound in governance.bounds_for("dev") if bound.group == group]
                one = self.draw.choice(able)
                change = governance.Change(one.name, self.draw.choice((one.lowest, one.highest)))
                with suppress(DispatchError):
                    enact(ctx, SetParameters(group, (change,)))
            self.backend.apply(state.changes())
        return super().start_block(author)


@pytest.mark.parametrize("seed", range(5))
def test_a_task_is_paid_by_its_initial_parameters_whatever_is_voted_in_every_block(seed: int) -> None:
    market = ChangingParametersMarket().to_pooled()
    assert isinstance(market, ChangingParametersMarket)
    market.draw = random.Random(seed)
    share = workers.parameters(market.state).treasury_share
    market.to_settled()
    earned, taken = treasury_part(market)
    assert taken == parts_of(earned, share)

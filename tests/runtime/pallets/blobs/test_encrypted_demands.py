"""States of private tasks: demanded by readers, stored encrypted by holders, and rejected if they are wrong."""

from __future__ import annotations

import pytest

from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import disputes, workers
from solvent.runtime.pallets.disputes.storage import StateDelivered, StateRejected, StateWithheld
from tests.runtime.pallets.blobs.withholding_markets import (
    OUTSIDER,
    PrivateWithholdingMarket,
    WithholdingMarket,
    tensor,
)
from tests.support.chain import account


@pytest.fixture
def market() -> PrivateWithholdingMarket:
    return PrivateWithholdingMarket()


def test_only_readers_demand_a_state_and_a_silent_solver_loses_as_always(market: PrivateWithholdingMarket) -> None:
    market.reject(OUTSIDER, disputes.DemandState(market.task, market.segment, b""), "NotAReader")
    solver = market.solver
    lock = workers.locked(market.state, account(solver), market.task)
    market.submit(market.verifier, market.demand(market.verifier))
    before = market.owned_after_tab(solver)
    market.until_event(StateWithheld)
    market.until_void()
    assert market.owned(solver) == before - lock
    assert not list(disputes.SEALED.items(market.state))


@pytest.mark.extended
def test_holders_keep_the_state_encrypted_and_nobody_can_reject_it(market: PrivateWithholdingMarket) -> None:
    market.submit(market.verifier, market.demand(market.verifier))
    market.reject(market.solver, market.answer_demand(market.segment), "NotForHolders")
    sealed = market.seal(tensor(market.segment - 1))
    market.reject(market.solver, market.place(sealed, root=bytes(32)), "WrongState")
    market.submit(market.solver, market.place(sealed))
    market.sign_state(market.segment)
    market.until_event(StateDelivered)
    market.reject(market.verifier, market.reject_state(sealed), "NothingWrong")
    for one in market.auditors("opened"):
        market.give_verdict(one)
    market.until("settled")


def test_a_solver_that_gives_holders_something_else_loses_as_one_that_gives_nothing(
    market: PrivateWithholdingMarket,
) -> None:
    """Also after the demand is over: a friend may have made it, and looked at nothing."""
    solver, before = market.solver, market.owned(market.solver)
    lock = workers.locked(market.state, account(solver), market.task)
    market.submit(market.verifier, market.demand(market.verifier))
    wrong = market.seal(tensor(market.segment))
    market.submit(solver, market.place(wrong))
    market.sign_state(market.segment)
    market.until_event(StateDelivered)
    true = market.reject_state(wrong)
    market.reject(solver, true, "RoleConflict")
    part = true.parts[0]
    market.reject(OUTSIDER, true, "NotAReader")
    for changes in (
        {"item": 1},
        {"part": 1},
        {"parts": ()},
        {"parts": (disputes.Part(part.data[:-1] + b"0", part.path, part.proof),)},
        {"parts": (disputes.Part(part.data, part.path, bytes(80)),)},
    ):
        market.reject(market.verifier, market.reject_state(wrong, **changes), "WrongPart")
    market.submit(market.verifier, true)
    assert market.events(StateRejected)
    market.reject(market.auditors()[1], true, "WindowClosed")
    assert market.until_void().share == lock // 2
    assert market.owned(solver) < before - lock, "it has also paid the holders"


def test_public_states_are_not_placed_encrypted() -> None:
    market = WithholdingMarket()
    verifier = market.to_drawn()
    segment = market.drawn(verifier)
    market.submit(verifier, market.demand(verifier))
    root = tensor_root(tensor(segment - 1))
    market.reject(
        market.solver, disputes.PlaceSealed(market.task, segment, (root,), (root,), bytes(32)), "NotForHolders"
    )

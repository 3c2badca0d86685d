"""States of private tasks: demanded by readers, stored encrypted by holders, and rejected if they are wrong."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.ml.privacy.demanded_states import seal_tensor, show_part
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import disputes, groups, workers
from solvent.runtime.pallets.disputes.storage import StateDelivered, StateRejected, StateWithheld
from tests.runtime.market.market import SUBMITTER
from tests.runtime.pallets.blobs.test_demands import OUTSIDER, WithholdingMarket, tensor
from tests.runtime.pallets.test_groups import keys_for
from tests.support.chain import account

SEED = bytes([5]) * 32


class PrivateWithholdingMarket(WithholdingMarket):
    """A market whose task only its submitter and its workers can read, and whose verifiers have drawn. Mutable."""

    __test__ = False

    def __init__(self, **changes: Any) -> None:
        super().__init__(**changes)
        self.verifier = self.to_drawn()
        self.segment = self.drawn(self.verifier)
        readers = keys_for(SUBMITTER, self.solver, *self.auditors())
        state = self.state
        groups.READERS.put(state, self.task, groups.Readers(account(SUBMITTER), "", readers, (), (public_key(SEED),)))
        self._commit(state.changes())

    def seal(self, content: bytes) -> bytes:
        return seal_tensor(SEED, self.record_of(self.segment).placement, 0, content)

    def place(self, sealed: bytes, root: bytes | None = None) -> disputes.PlaceSealed:
        true = tensor_root(tensor(self.segment - 1))
        return disputes.PlaceSealed(self.task, self.segment, (root or true,), (tensor_root(sealed),), public_key(SEED))

    def reject_state(self, sealed: bytes, **changes: Any) -> disputes.RejectState:
        parts = show_part(SEED, self.record_of(self.segment).placement, 0, sealed, 16, 0)
        whole = {"task": self.task, "segment": self.segment, "item": 0, "part": 0, "parts": parts, **changes}
        return disputes.RejectState(**whole)


@pytest.fixture
def market() -> PrivateWithholdingMarket:
    return PrivateWithholdingMarket()


def test_only_readers_demand_a_state_and_a_silent_solver_loses_as_always(market: PrivateWithholdingMarket) -> None:
    market.reject(OUTSIDER, disputes.DemandState(market.task, market.segment, b""), "NotAReader")
    solver, before = market.solver, market.owned(market.solver)
    lock = workers.locked(market.state, account(solver), market.task)
    market.submit(market.verifier, market.demand(market.verifier))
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

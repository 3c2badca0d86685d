"""Markets whose solver withholds its states: public, private, and with validators as holders."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.ml.privacy.demanded_states import seal_tensor, show_part
from solvent.runtime.commitments import state_tree, tensor_root
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import balances, blobs, disputes, groups, proofs, system, tasks, workers
from solvent.runtime.pallets.blobs.storage import CommitteeDrawn
from solvent.runtime.pallets.blobs.validators import REPORT_BLOCKS
from solvent.runtime.pallets.disputes.storage import StateWithheld
from solvent.runtime.pallets.workers.storage import TABS, Tab
from solvent.runtime.parameters import TOKEN
from tests.runtime.market.market import NAMES, SUBMITTER, secret_of
from tests.runtime.pallets.blobs.holder_market import HolderMarket
from tests.runtime.pallets.private_market import keys_for
from tests.runtime.pallets.staking.network import Network
from tests.support.chain import TestChain, account

WEEK = 28
OUTSIDER = "//Verifier5"
SEED = bytes([5]) * 32
ALICE, BOB, CHARLIE = "//Alice", "//Bob", "//Charlie"
STAKES = {ALICE: 4_000 * TOKEN, BOB: 3_000 * TOKEN, CHARLIE: 2_000 * TOKEN}
"""Bob has exactly a third, and the others exactly two thirds."""


def tensor(number: int) -> bytes:
    """The only tensor of the state after ``number`` segments: four f32."""
    return bytes([number + 1]) * 16


class WithholdingMarket(HolderMarket):
    """A market whose solver registers roots of real states, and places none of its own will. Mutable."""

    __test__ = False

    def __init__(self, **changes: Any) -> None:
        super().__init__(holders=6, **changes)

    def other_parameters(self) -> dict[str, dict[str, Any]]:
        return {"blobs": self.figures, "disputes": {"clock_blocks": max(WEEK, self.figures["answer_blocks"])}}

    def checkpoints(self, mark: int = 0) -> tuple[bytes, ...]:
        roots = (tensor_root(tensor(number)) for number in range(tasks.segment_count(self.spec)))
        return tuple(state_tree([("w", "f32", (4,), root)]).root for root in roots)

    def to_drawn(self) -> str:
        """Every verifier knows its segments; returns one that drew segment 1 or later."""
        self.to_placed()
        self.to_opened()
        return self.auditors("opened")[0]

    def drawn(self, verifier: str) -> int:
        return next(segment for segment in self.segments(verifier) if segment)

    def demand(self, verifier: str) -> disputes.DemandState:
        return disputes.DemandState(self.task, self.drawn(verifier), secret_of(verifier))

    def pay_for_demand(self, who: str, demand: disputes.DemandState) -> int:
        """Make a demand, and return its transaction fee together with those that it pays in advance."""
        fee = self.submit(who, demand).fee
        (prepaid,) = self.events(balances.HeldMoved)
        assert (prepaid.account, prepaid.to) == (account(who), balances.TREASURY)
        return int(fee + prepaid.amount)

    def owned_after_tab(self, who: str) -> int:
        """Return what a worker owns once it has paid for the demands on it."""
        return self.owned(who) - (TABS.get(self.state, (account(who), self.task)) or Tab()).moves

    def answer_demand(self, segment: int, root: bytes | None = None) -> disputes.PlaceState:
        return disputes.PlaceState(self.task, segment, (root or tensor_root(tensor(segment - 1)),))

    def record_of(self, segment: int) -> disputes.Demand:
        found = disputes.DEMANDS.get(self.state, disputes.DemandKey(self.task, segment))
        assert found is not None
        return found

    def sign_state(self, segment: int, receipts: int = 3) -> None:
        """Let so many of the committee sign for the state."""
        name = self.record_of(segment).placement
        while blobs.status(self.state, name) == "drawing":
            self.skip(1)
        placement = blobs.PLACEMENTS.get(self.state, name)
        assert placement is not None
        for seat in placement.seats[:receipts]:
            self.submit(NAMES[seat.holder], blobs.SignReceipt(name))

    def until_event(self, kind: type[Any], blocks: int = 200) -> Any:
        for _ in range(blocks):
            if self.events(kind):
                return self.events(kind)[0]
            self.skip(1)
        raise AssertionError(f"no {kind.__name__}")

    def until_void(self) -> proofs.ProofVoided:
        """Let the verifiers that have begun to replay find nothing, and the solver be punished."""
        for one in self.auditors("opened"):
            self.submit(one, self.verdict(one))
        voided = self.until_event(proofs.ProofVoided)
        assert isinstance(voided, proofs.ProofVoided)
        return voided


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


def key(validator: str) -> str:
    return f"{validator}//session"


class ValidatorHolderMarket(WithholdingMarket, Network):
    """Three validators, no holders, and a state that a verifier has demanded and the solver has named. Mutable."""

    def __init__(self, rules: int = system.RULES_VERSION) -> None:
        self.stakes, self.skip_slots, self.lag = STAKES, 0, 1
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Network, "__init__", TestChain.__init__)
            HolderMarket.__init__(self, holders=0, receipts=0)
        self.to_opened()
        while not self.auditors("opened") or self.auditors("accepted"):
            self.skip(1)
        self.verifier, self.cheat = self.auditors("opened")[0], self.solver
        self.segment = self.drawn(self.verifier)
        self.submit(self.solver, workers.Declare(workers.SOLVER, rules))
        self.stake = workers.locked(self.state, account(self.solver), self.task)
        self.submit(self.verifier, self.demand(self.verifier))
        self.name = self.record_of(self.segment).placement

    def other_parameters(self) -> dict[str, dict[str, Any]]:
        return super().other_parameters() | {"consensus": {"beacon_outputs": 1}}

    def answered(self) -> ValidatorHolderMarket:
        self.submit(self.solver, self.answer_demand(self.segment))
        return self

    def to_reports(self) -> None:
        placement = blobs.PLACEMENTS.get(self.state, self.name)
        assert placement is not None
        self.skip(placement.deadline - REPORT_BLOCKS - system.CLOCK.get(self.state))

    def until_asked_again(self) -> None:
        """Let the validators' round end, which must decide nothing."""
        self.skip(1)
        assert len(self.until_event(CommitteeDrawn).committee) == len(STAKES)
        assert blobs.status(self.state, self.name) == "placing"
        assert self.record_of(self.segment).open

    def loss_when_void(self) -> int:
        """What the solver loses from now until its proof is void."""
        before = self.owned(self.cheat)
        self.until_event(StateWithheld)
        self.until_void()
        assert self.record.status == "pooled"
        return before - self.owned(self.cheat)

"""What a worker does when many disputes wait for it at once."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

from solvent.ml.workers.audit.dispute_loop import MAX_MOVES_AT_ONCE, play_disputes
from solvent.ml.workers.resources.compute import Compute
from solvent.ml.workers.service.session import Secrecy, Session
from solvent.runtime.codec import Record
from solvent.runtime.pallets import disputes
from tests.runtime.dispute.dispute_market import ALICE, BOB, HONEST, DisputeMarket
from tests.support.chain import account

CROWD = ((ALICE, 2), (BOB, 2), ("//Verifier3", 2), ("//Verifier4", 2))


class RecordingSession:
    """The solver's session. Mutable: ``sent`` are the batches of calls, each of which shares a block."""

    def __init__(self, market: DisputeMarket) -> None:
        self.court, self.sent = market, list[Sequence[disputes.Play]]()
        self.account, self.chain = account(market.accused), self
        self.compute = Compute()
        self.secrecy = Secrecy()
        self.folder = Path("no-files")
        self.log = SimpleNamespace(event=lambda *_, **__: None)

    def head(self) -> Any:
        return self.court.head

    def read(self, descriptor: Any, key: Any, at: bytes) -> Any:
        return descriptor.get(self.court.state, key)

    def call_all(self, _: str, calls: Sequence[Record], anchor: Any) -> list[object]:
        plays = cast(Sequence[disputes.Play], calls)
        receipts = self.court.author(*((self.court.accused, play) for play in plays))
        assert all(receipt.ok for receipt in receipts)
        self.sent.append(plays)
        return list(receipts)

    def turn(self) -> list[int]:
        """Let the solver take a turn; returns the disputes in which it moved."""
        assert play_disputes(cast(Session, self), self.court.task, lambda *_: self.court.defender())
        return [play.dispute for play in self.sent[-1]]


def test_replays_run_one_by_one_and_ready_moves_are_sent_together() -> None:
    market = DisputeMarket(HONEST)
    numbers = market.open_all(*CROWD)
    session = RecordingSession(market)
    assert session.turn() == [0], "the root whose clock ends first"
    assert session.turn() == [0], "what is at hand goes before the next replay"
    for number in numbers[1:]:
        assert session.turn() == [number]
        assert session.turn() == [number]


def test_moves_that_wait_together_share_a_block() -> None:
    market = DisputeMarket(HONEST)
    numbers = market.open_all(*CROWD)
    for number in numbers:
        market.play(number, moves=1)
    assert RecordingSession(market).turn() == numbers
    assert len(numbers) < MAX_MOVES_AT_ONCE

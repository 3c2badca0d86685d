"""A submitter's download and `task verify`, as players on a market."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import cast

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.client import Client
from solvent.ml.adversaries.verifiers import verifier_strategy
from solvent.ml.submitter.outputs.delivery import Delivery
from solvent.ml.submitter.outputs.verification import Verification, Verified
from solvent.ml.workers.service.session import Session
from tests.runtime.pallets.blobs.preset_markets import SUBMITTER

ACQUITS = verifier_strategy("acquit")


class Buyer:
    """Gives a step of the submitter's client its turns, as a worker has them. Mutable: it keeps what was said."""

    def __init__(self, session: Session, step: Callable[[], Iterable[object]]) -> None:
        self.session, self.step, self.messages = session, step, list[str]()

    def turn(self) -> bool:
        self.messages += map(str, self.step())
        self.session.wake_timer.follows_blocks = True
        return False

    def leave(self) -> None:
        """Do nothing, since it has no ask."""


def watch(market: PalletMarket, task: bytes, secret: bytes | None = None) -> list[str]:
    """Let the submitter follow its task; returns what it is told, from now on."""

    def build(session: Session) -> Buyer:
        delivery = Delivery(cast(Client, session.chain), session.secret_key if secret is None else secret)
        return Buyer(session, lambda: delivery.secure(task))

    return market.enrol(SUBMITTER, "whistleblower", build).messages


class Check:
    """`task verify` as a player, which can be killed and started again. Mutable."""

    def __init__(self, market: PalletMarket, task: bytes, segments: int | None = None, who: str = SUBMITTER) -> None:
        self.market, self.task, self.segments, self.who = market, task, segments, who
        self.start()

    def start(self) -> None:
        def build(session: Session) -> Buyer:
            self.check = Verification(session, self.task, self.segments)
            self.check.demander.grace = 0.0
            return Buyer(session, lambda: () if self.check.result else self.check.step())

        self.messages = self.market.enrol(self.who, "whistleblower", build).messages

    def finish(self) -> Verified:
        self.market.run(lambda: self.check.result is not None, 3_000)
        assert self.check.result is not None
        return self.check.result

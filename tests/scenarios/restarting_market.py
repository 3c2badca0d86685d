"""A market whose workers restart after every turn."""

from __future__ import annotations

from collections.abc import Callable

from solvent.ml.workers.service.session import Worker
from solvent.ml.workers.solver import Solver
from solvent.ml.workers.verifier import Verifier
from solvent.ml.workers.whistleblower import Whistleblower
from tests.scenarios.market import Market


class RestartingMarket(Market):
    """A market whose workers are killed after every single turn: they begin anew with their folder and the chain."""

    def run(self, until: Callable[[], bool], blocks: int = 0) -> None:
        def killed_after_its_turn() -> bool:
            self.workers = {suri: restarted(worker) for suri, worker in self.workers.items()}
            return until()

        super().run(killed_after_its_turn, blocks)


def restarted(worker: Worker) -> Worker:
    """What a restarted process knows: its options and its folder."""
    if isinstance(worker, Solver):
        return Solver(worker.session, worker.offer, worker.strategy)
    if isinstance(worker, Verifier):
        return Verifier(worker.session, worker.offer, worker.strategy)
    assert isinstance(worker, Whistleblower)
    return Whistleblower(worker.session, worker.extra_segments, worker.price)

"""The stages on which trainings in shards run in this process."""

from __future__ import annotations

from pathlib import Path

from solvent.bench.market.shard_faults import VERIFIERS
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.solver import Solver
from solvent.runtime.state import State
from tests.scenarios.market import BOND, Market


class DirectStage:
    """The market in one process. Mutable."""

    def __init__(self, folder: Path, market: Market | None = None) -> None:
        self.market = market or Market(folder)
        for name in VERIFIERS:
            self.market.verifier(f"//{name}")

    @property
    def state(self) -> State:
        return self.market.chain.chain.state

    def enter(self, name: str, strategy: SolverStrategy, capacity: int) -> None:
        session = self.market.session(f"//{name}", "solver")
        self.market._join(f"//{name}", Solver(session, Offer(10, BOND, capacity), strategy))

    def leave(self, name: str, is_dead: bool = False) -> None:
        if is_dead:
            del self.market.workers[f"//{name}"]
        else:
            self.market.leave(f"//{name}")

    def turn(self) -> None:
        busy = [worker.turn() for worker in list(self.market.workers.values())]
        if not any(busy):
            self.market.chain.chain.skip(1)


class ReadyStage(DirectStage):
    """Solvers declare their runtime version as they enter."""

    def enter(self, name: str, strategy: SolverStrategy, capacity: int) -> None:
        super().enter(name, strategy, capacity)
        self.market.workers[f"//{name}"].turn()

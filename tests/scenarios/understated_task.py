"""Tolerant tasks whose solvers misstate the magnitude of an update."""

from __future__ import annotations

from solvent.ml.adversaries.leaps import MisstatingTracer
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.tolerant.magnitudes import MagnitudeMeter
from solvent.ml.training.replay import State
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.runtime.pallets import disputes
from solvent.runtime.vm.job import Job
from tests.scenarios.market import Market
from tests.scenarios.tiny import long_task
from tests.support.chain import account

VERIFIER1, VERIFIER2, WHISTLE = account("//Verifier1"), account("//Verifier2"), account("//Whistle")
INFINITY = 0x7F800000


class OverstatingStrategy(SolverStrategy):
    """Trains rightly, and has the first segment audited in the place of another one by overstating it."""

    def magnitudes(self, materials: TaskInputs, moved: tuple[int, ...]) -> tuple[int, ...]:
        return (INFINITY, *moved[1:])

    def measurement(self, ruler: MagnitudeMeter, job: Job, state: State, magnitude: int) -> ExecutorTracer:
        return MisstatingTracer(ruler, job, state, magnitude)


def understate_unseen(market: Market) -> tuple[bytes, int]:
    """The first task in which a solver understates its leap and the verifier finds nothing in what it draws; and the
    dispute that a whistleblower has about that."""
    market.verifier("//Verifier1")
    market.solver("//Mallory", "understate")
    market.whistleblower("//Whistle")
    for salt in range(10):
        name = market.submit(long_task(salt))
        market.run(lambda name=name: bool(market.slashes(name)))  # type: ignore[misc]
        for number, dispute in market.chain.items(disputes.DISPUTES):
            if dispute.challenger == WHISTLE:
                return name, number
    raise AssertionError("one in twelve is drawn, and that was always the leap, or what followed from it")

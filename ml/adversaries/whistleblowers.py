"""Dishonest whistleblowers: the ways in which one can deviate, and the subclass of `Whistleblower` that does."""

from __future__ import annotations

import sys
from dataclasses import dataclass

from solvent.ml.adversaries.strategies import HONEST, SILENT, become
from solvent.ml.adversaries.verifiers import erring_runner
from solvent.ml.workers.audit.auditing import Auditor
from solvent.ml.workers.audit.betting import Bettor
from solvent.ml.workers.whistleblower import Whistleblower
from solvent.runtime.pallets.proofs import Board
from solvent.runtime.pallets.tasks import Task


@dataclass(frozen=True)
class WhistleblowerStrategy:
    """How a whistleblower deviates; by default it does not."""

    errs: bool = False
    """Its replays go wrong in the first step of training, so that it accuses the honest."""
    shams: bool = False
    """It commits to what is wrong in a friend's proof, and opens that only if somebody else has found out, too."""

    def take_over(self, worker: Whistleblower) -> None:
        """Make a new whistleblower follow this strategy."""
        if self.errs:
            worker.auditor = Auditor(worker.session, erring_runner)
            worker.bettor = Bettor(worker.session, worker.auditor)
        if self.shams:
            become(worker, ShamWhistleblower).extra_segments = sys.maxsize


class ShamWhistleblower(Whistleblower):
    """Checks all of a friend's proof at any cost, and opens its challenge only once somebody else has."""

    def _is_worth_it(self, name: bytes, task: Task, board: Board) -> bool:
        return True

    def _reveal(self, name: bytes, task: Task, board: Board) -> bool:
        return board.disputes > 0 and super()._reveal(name, task, board)


def whistleblower_strategy(name: str = HONEST) -> WhistleblowerStrategy | None:
    """The strategy of that name in `strategies.SENTENCES`, or None for the honest whistleblower."""
    return {
        HONEST: None,
        SILENT: WhistleblowerStrategy(errs=True),
        "accuse": WhistleblowerStrategy(errs=True),
        "sham": WhistleblowerStrategy(shams=True),
    }[name]

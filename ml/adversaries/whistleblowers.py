"""Dishonest whistleblowers: the ways in which one can deviate, and the subclass of `Whistleblower` that does."""

from __future__ import annotations

import sys
from dataclasses import dataclass

from solvent.ml.adversaries.strategies import HONEST, SILENT, become
from solvent.ml.adversaries.verifiers import erring_runner
from solvent.ml.workers.audit.jackpot_bets import Bettor
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.whistleblower import Whistleblower
from solvent.runtime.pallets.proofs import Board
from solvent.runtime.pallets.tasks import Task


@dataclass(frozen=True)
class WhistleblowerStrategy:
    """How a whistleblower deviates; by default it does not."""

    errs: bool = False
    """Its replays have a fault in the first training step, so it accuses honest workers."""
    shams: bool = False
    """It commits to a challenge of an accomplice's proof, and reveals it only if somebody else does too."""

    def take_over(self, worker: Whistleblower) -> None:
        """Make a new whistleblower follow this strategy."""
        if self.errs:
            worker.auditor = Auditor(worker.session, erring_runner)
            worker.bettor = Bettor(worker.session, worker.auditor)
        if self.shams:
            become(worker, ShamWhistleblower).extra_segments = sys.maxsize


class ShamWhistleblower(Whistleblower):
    """Checks all of an accomplice's proof at any cost, and reveals its challenge only after somebody else."""

    def _is_worth_it(self, task_id: bytes, task: Task, board: Board) -> bool:
        return True

    def _reveal(self, task_id: bytes, task: Task, board: Board) -> bool:
        return board.disputes > 0 and super()._reveal(task_id, task, board)


def whistleblower_strategy(name: str = HONEST) -> WhistleblowerStrategy | None:
    """Return the whistleblower strategy ``name`` of `strategies.SENTENCES`, or None if it is honest."""
    return {
        HONEST: None,
        SILENT: WhistleblowerStrategy(errs=True),
        "accuse": WhistleblowerStrategy(errs=True),
        "sham": WhistleblowerStrategy(shams=True),
    }[name]

"""Matching a script's live trainings, those of `solvent.record` and of GRPO, with a folder's training."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from solvent.certificates import Verified
from solvent.ml.certificates.scripts.reader_run import ReaderRun
from solvent.ml.certificates.scripts.stored_recording import StoredRecording
from solvent.ml.certificates.scripts.trainings import CannotContinue
from solvent.ml.live.interface import LiveSetup
from solvent.ml.live.mirrors import list_mirrors
from solvent.ml.training.program_limit import ProgramLimit


def infer_live_limit(verified: Verified) -> ProgramLimit:
    """Return a limit under which an online trainer chooses the folder's programs. It always begins with the largest."""
    certified = verified.certified
    has_one_program = certified.last.spec.program not in certified.plans
    return ProgramLimit.OLD_RUNTIME if has_one_program and verified.weights.counter else ProgramLimit.NONE


class LiveMatcher:
    """Opens a script's live trainings. Each follows the folder as far as it can. Mutable.

    :param on_outcome: As in `ReaderRun`.
    :ivar lines: By training, the script's line that opened it.
    """

    def __init__(self, verified: Verified, scratch: Path, on_outcome: Callable[[ReaderRun], None]) -> None:
        self.lines: dict[ReaderRun, int] = {}
        self._verified = verified
        self._scratch = scratch
        self._on_outcome = on_outcome
        self._stored: StoredRecording | None = None

    @property
    def final(self) -> ReaderRun | None:
        """The first training that has ended in the folder's state."""
        root = self._verified.certified.last.task.final_root
        return next((run for run in self.lines if run.ending is not None and run.ending.root == root), None)

    @property
    def closest(self) -> ReaderRun | None:
        """The `final` one, or else the one with an outcome that has followed the folder furthest."""
        decided = (run for run in reversed(self.lines) if run.mismatch or run.ending)
        return self.final or max(decided, key=lambda run: (bool(run.ending), run.followed_steps), default=None)

    def open(self, setup: LiveSetup, line: int) -> ReaderRun:
        """Return what `open_training` does. Raises `SolventError`."""
        for run in self.lines:
            if run.continues_in(setup):
                return run
        if self._stored is None:
            model_bytes = sum(tensor.nbytes for tensor in list_mirrors(setup.model, setup.optimizer).values())
            self._stored = StoredRecording(self._verified, model_bytes)
        if self._stored.spec.base or self._stored.parts[0].origins:
            raise CannotContinue("the folder's training started from another task's result, as no recording does")
        run = ReaderRun(setup, self._stored, self._scratch / f"live-{len(self.lines) + 1}", self._on_outcome)
        self.lines[run] = line
        return run

    def close(self) -> None:
        """Delete the trainings' journals."""
        for run in self.lines:
            run.is_short = False
            run.close()

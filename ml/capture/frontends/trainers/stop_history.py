"""What a loop does with the weights at its stops, by which a repeated call can pass a stop without them."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from solvent.ml.capture.frontends.trainers.recorded_draws import Draws

MetricTables = list[dict[str, Any]]
"""The results of one evaluation, in an order that the library's front end chooses."""


@dataclass(frozen=True)
class Evaluation:
    """What one evaluation has reported and drawn. The fields' names are stored."""

    tables: MetricTables
    draws: Draws
    rows: str = ""
    """The `digest_datasets` and the `digest_metrics` of the call that ran it."""


@dataclass(frozen=True)
class KeepPolicy:
    """Which of its stops' weights a trainer keeps."""

    checkpoints: int | None = 0
    """The most checkpoints that it keeps at a time; None for all."""
    settings: str = ""
    """What decides which those are."""
    needs_every_state: bool = False
    """Whether the user's code takes part in evaluating or saving, so that neither can be left out."""
    only_saves: bool = False
    """Whether nothing reads the weights but the saving of checkpoints, of which the latest stay."""

    def count_unread(self, stops: int) -> int:
        """Return how many of the first stops need no weights, since their checkpoints would be deleted unread."""
        if not self.only_saves or not self.checkpoints:
            return 0
        return max(stops - self.checkpoints, 0)


class StopHistory:
    """Is told what the replay does at its latest stop. This one remembers nothing, and so skips no stop."""

    is_skipped = False
    """Whether the weights of the latest part are not loaded. The guard asks for them if any code reads them."""
    lacks_rows = False
    """Whether it needs `note_rows` before the next evaluation."""

    def note_rows(self, digest: str) -> None:
        """Note the `Evaluation.rows` of this call."""

    def note_read(self) -> None:
        """Note that code reads the weights which a repeated call would have to run again."""

    def note_checkpoint(self, path: Path) -> None:
        """Note that the library saves a checkpoint, or would if the stop were not skipped."""

    def note_evaluation(self, evaluation: Evaluation) -> None:
        """Note an evaluation that the library has run."""

    def recall_evaluation(self) -> Evaluation | None:
        """Return an earlier call's results, if they are to stand for the evaluation that is due."""
        return None

    def require_written(self, paths: Collection[Path]) -> None:
        """Raise `SolventError` if one of these checkpoints, which the trainer ends with as its best, was skipped."""

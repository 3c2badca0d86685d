"""Evaluating and saving in the replay, at the ends of parts. An earlier call may have done that already."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import Any

from solvent.ml.capture.frontends.trainers.evaluated_rows import digest_datasets
from solvent.ml.capture.frontends.trainers.guards.guard import Guard
from solvent.ml.capture.frontends.trainers.random_streams import RandomStreams
from solvent.ml.capture.frontends.trainers.recorded_draws import recording_draws, repeating_draws
from solvent.ml.capture.frontends.trainers.stop_history import Evaluation, MetricTables, StopHistory
from solvent.ml.patching import assigning

BeforeSave = Callable[[Path | None], None]
"""Is told where the library is about to save a checkpoint; None if that leaves this machine."""


class PartEnds:
    """Runs, repeats or skips what the library does with the weights of a part. Mutable.

    `LibraryLoop.replay` sets the public attributes.
    """

    def __init__(
        self,
        guard: Guard,
        streams: RandomStreams,
        count_updates: Callable[[], int],
        list_best_checkpoints: Callable[[], list[Path]],
    ) -> None:
        self.loaded_updates = 0
        """The last update of the latest part."""
        self.before_save: BeforeSave = lambda _: None
        self.before_end: Callable[[], None] = lambda: None
        self.history = StopHistory()
        self.metrics_digest = ""
        """Of the metrics' code, from before the loop has changed any variable."""
        self._is_evaluating = False
        self._guard = guard
        self._streams = streams
        self._count_updates = count_updates
        self._list_best_checkpoints = list_best_checkpoints

    def is_within_part(self) -> bool:
        """Return whether the replay has yet to make the last update of the latest part."""
        return self._count_updates() < self.loaded_updates

    @property
    def _is_at_stop(self) -> bool:
        """Whether the replay has just made the last update of a part."""
        return 0 < self._count_updates() == self.loaded_updates

    def evaluate(
        self,
        evaluate: Callable[[], Any],
        recording: AbstractContextManager[MetricTables],
        repeat: Callable[[MetricTables], Any],
        list_datasets: Callable[[], Sequence[Any]],
    ) -> Any:
        """Run the library's evaluation within ``recording``, or ``repeat`` what that has yielded in an earlier call."""
        if self._is_at_stop and self._guard.is_in_hook:
            self._guard.read_stop()
        if not self._is_at_stop or self._guard.is_in_hook or self._is_evaluating:
            return evaluate()
        if self.history.lacks_rows:
            self.history.note_rows(f"{digest_datasets(list_datasets())} {self.metrics_digest}")
        recalled = self.history.recall_evaluation()
        if recalled is not None:
            with repeating_draws(self._streams.borrowed, recalled.draws):
                return repeat(recalled.tables)

        self._guard.load_skipped()
        with (
            assigning(self, _is_evaluating=True),
            recording as tables,
            recording_draws(self._streams.borrowed) as draws,
        ):
            result = evaluate()
        self.history.note_evaluation(Evaluation(tables, draws))
        return result

    def save(self, save: Callable[[], None], path: Path | None, is_last: bool, is_uploaded: bool = False) -> None:
        """Let the library save a checkpoint of the replay, unless its stop is skipped.

        :param path: None if it is not on this machine.
        :param is_last: whether the loop ends here, so that the trainer keeps the checkpoint.
        """
        if self._is_at_stop:
            if path is None or self._guard.is_in_hook:
                self._guard.read_stop()
            else:
                if is_last:
                    self._guard.load_skipped()
                self.history.note_checkpoint(path)
            if self.history.is_skipped:
                return
        with self._guard.paused():
            self.before_save(None if is_uploaded else path)
        with self._guard.paused() if self._is_at_stop else nullcontext():
            save()

    @contextmanager
    def choosing_result(self) -> Iterator[None]:
        """Have the last weights in the model, and the best checkpoints on disk, in this block."""
        if self._is_at_stop:
            self.history.require_written(self._list_best_checkpoints())
            self._guard.load_skipped()
        yield

    @contextmanager
    def ending(self) -> Iterator[None]:
        """Let the library call the hooks of the end of training in this block, which often export the model."""
        with self.choosing_result(), self._guard.paused():
            self.before_end()
        yield

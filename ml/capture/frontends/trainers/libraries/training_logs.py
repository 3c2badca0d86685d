"""`TrainingLogs`: the metrics that the replay of a ``transformers.Trainer`` logs besides the loss."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from solvent.ml.capture.frontends.trainers.libraries.trl_metrics import (
    TOKEN_COUNT,
    count_tokens,
    find_table,
    read_batch_metrics,
)
from solvent.ml.capture.frontends.trainers.step_reports import BatchReports, Reports
from solvent.ml.training.updates import GRADIENT_NORM
from solvent.text.terminal import print_line

UNAVAILABLE = "These training metrics are unavailable, so they are not logged: {names}."
TOKEN_TOTAL = "_total_train_tokens"
"""TRL's attribute with the tokens of all batches so far."""


class TrainingLogs:
    """Gives a trainer the metrics of each batch, as its own loss would have. Mutable."""

    def __init__(self, trainer: Any) -> None:
        self._trainer = trainer
        self.collected_names: set[str] = set()
        """The metrics that the library's loss collects."""
        self.gradient_norm: float | None = None
        """That of the latest update, if it is known."""
        self._lacking: set[str] = set()
        """The metrics that a batch since the last log lacks. The mean of the other batches is not the library's."""
        self._announced: set[str] = set()

    def prepare_undo(self) -> Callable[[], None]:
        """Return a function that takes back what later batches add to the trainer."""
        trainer = self._trainer
        table = find_table(trainer)
        earlier = {name: list(values) for name, values in (table or {}).items()}
        tokens = getattr(trainer, TOKEN_TOTAL, None)

        def undo() -> None:
            if (current := find_table(trainer)) is not None:
                current.clear()
                current.update(earlier)
            if tokens is not None:
                setattr(trainer, TOKEN_TOTAL, tokens)

        return undo

    def add_update(self, steps: Sequence[Reports], has_all_gradients: bool) -> None:
        """Note the gradient norm of an update. Its last step has it, which may hold several packed batches.

        :param has_all_gradients: whether the optimizer has every parameter that the library's norm includes.
        """
        is_norm_known = has_all_gradients and steps and GRADIENT_NORM in steps[-1]
        self.gradient_norm = float(steps[-1][GRADIENT_NORM][0]) if is_norm_known else None

    def add_batch(self, inputs: Mapping[str, Any], steps: Sequence[Reports]) -> None:
        """Add a batch that these ``steps`` have trained on."""
        table = find_table(self._trainer)
        if table is None:
            return
        metrics = read_batch_metrics(self._trainer, BatchReports(steps))
        has_tokens = self._add_tokens(inputs)
        self._lacking |= self.collected_names - metrics.keys() - ({TOKEN_COUNT} if has_tokens else set())
        for name, value in metrics.items():
            if value is not None and name in self.collected_names:
                table.setdefault(name, []).append(value)
        if has_tokens:
            table[TOKEN_COUNT] = [getattr(self._trainer, TOKEN_TOTAL)]
        for name in self._lacking:
            table.pop(name, None)

    def _add_tokens(self, inputs: Mapping[str, Any]) -> bool:
        """Add a batch to TRL's count of tokens, and return whether the trainer has one."""
        trainer = self._trainer
        tokens = count_tokens(inputs) if TOKEN_COUNT in self.collected_names else None
        if tokens is None or not hasattr(trainer, TOKEN_TOTAL):
            return False
        setattr(trainer, TOKEN_TOTAL, getattr(trainer, TOKEN_TOTAL) + tokens)
        return True

    def end_interval(self) -> frozenset[str]:
        """Return the metrics that the log of the batches since the last one lacks, and print each name once."""
        unavailable = self._lacking | ({GRADIENT_NORM} if self.gradient_norm is None else set())
        self._lacking = set()
        if new_names := unavailable - self._announced:
            self._announced |= new_names
            print_line(UNAVAILABLE.format(names=", ".join(sorted(new_names))))
        return frozenset(unavailable)

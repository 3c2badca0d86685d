"""Replaying a library's loop on the results of a backend."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import torch
from torch import Tensor

from solvent.ml.backend.objects.optimizer_state import load_optimizer, without_state
from solvent.ml.backend.trained_state import TrainedState, load_weights
from solvent.ml.backend.training import Parts
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.capture.optim.initial_state import ParameterState
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.train.rollback import resetting_optimizer_on_error, resetting_weights_on_error


class Replay:
    """Runs a loop with its callbacks, and loads the weights where it needs them. Mutable.

    :param carried: the optimizer's state at the start of the call.
    :ivar updates: How many the loop has asked for.
    """

    def __init__(self, loop: LibraryLoop, parts: Parts, carried: Mapping[str, ParameterState]) -> None:
        self.updates = 0
        self._loop = loop
        self._parts = parts
        self._carried = carried
        self._stops = set(loop.stops)
        self._loaded_update = 0

    def run(self) -> Any:
        """Return what the library does. The loop's `Guard` refuses any update that is not the task's."""
        parts = self._parts
        with _undoing_on_error(self._loop), parts.running():
            return self._loop.replay(
                self._advance,
                parts.keep,
                parts.settle,
                self._load_update,
                parts.history,
                parts.is_stepwise,
                parts.read_reports,
            )

    def _advance(self, update: int) -> Sequence[float]:
        parts = self._parts
        parts.advance(update)
        self.updates = update
        # From the first update on, the optimizer must have tensors, since a hook can ask for them.
        is_due = update == 1 if parts.is_stepwise else not parts.history.is_skipped
        if is_due:
            self._load()
        return parts.read_losses()

    def _load(self) -> None:
        self._parts.load(self.updates)
        self._loaded_update = self.updates

    def _load_update(self, update: int, caller: str) -> None:
        """Load the state after an update of the current part, for a ``caller`` that reads the weights there."""
        is_new_stop = update == self.updates != self._loaded_update and update in self._stops
        if not is_new_stop or self._parts.history.is_skipped:  # into the very tensors that a hook may hold
            _load_in_place(self._parts.state_at(update, caller), self._loop, self._carried, update)
        if is_new_stop:
            self._load()


def _load_in_place(
    trained: TrainedState, loop: LibraryLoop, carried: Mapping[str, ParameterState], update: int
) -> None:
    """Write the state after an ``update`` into a loop's tensors. ``carried`` is the optimizer's before the first."""
    model = unwrap(loop.model)
    load_weights(trained, model)

    # The hook may hold one of the optimizer's tensors already, so they are written to, and not replaced.
    optimizer = loop.optimizer
    with without_state(optimizer):
        load_optimizer(optimizer, model, trained, carried, update)
        loaded = optimizer.state
    for name, parameter in model.named_parameters():
        if parameter in loaded:
            _overwrite(optimizer.state[parameter], loaded[parameter])
        elif name not in carried:  # it has had no gradient yet
            for value in optimizer.state.get(parameter, {}).values():
                if isinstance(value, Tensor):
                    value.zero_()


def _overwrite(state: dict[str, Any], values: Mapping[str, Any]) -> None:
    for key, value in values.items():
        if isinstance(state.get(key), Tensor):
            with torch.no_grad():
                state[key].copy_(value)
        else:
            state[key] = value


@contextmanager
def _undoing_on_error(loop: LibraryLoop) -> Iterator[None]:
    """Undo the parts that this block has loaded, if it fails.

    Otherwise the repeated call would start from the latest part, and train the rest a second time.
    """
    undo = loop.prepare_undo()
    with resetting_weights_on_error(loop.model), resetting_optimizer_on_error(loop.optimizer):
        try:
            yield
        except BaseException:
            undo()
            raise

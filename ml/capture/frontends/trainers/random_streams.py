"""`RandomStreams`: separate random numbers for a loop's batches and for all that runs between them.

The dry run has no callbacks and no evaluation. If these drew from the loop's stream in the replay, it would shuffle and
augment differently, and its batches could not be compared with the recorded ones.
"""

from __future__ import annotations

import random
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from typing import Any

import numpy as np
import torch

from solvent.ml.samples.recording import seeded


class RandomStreams:
    """Switches the global generators of PyTorch, NumPy and Python between two states. Mutable."""

    def __init__(self) -> None:
        self._script_state: tuple[Any, ...] | None = None
        """The state of the script's own stream, while the loop's is in use."""
        self._marks: dict[Hashable, tuple[Any, ...]] = {}
        self._reached: set[Hashable] = set()
        """The marks that the current run has passed."""

    @contextmanager
    def of_loop(self, seed: int) -> Iterator[None]:
        """Draw from the loop's stream in this block, from its start."""
        self._reached.clear()
        self._script_state = _get_state()
        try:
            with seeded(seed):
                yield
        finally:
            _set_state(self._script_state)
            self._script_state = None

    def align(self, mark: Hashable) -> None:
        """Give the loop's stream the state that it had when the first run reached this ``mark``. Once in each run.

        A module's own hooks draw from the loop's stream, and not always as much: one may sample from the model.
        """
        if mark not in self._reached:
            self._reached.add(mark)
            _set_state(self._marks.setdefault(mark, _get_state()))

    @contextmanager
    def of_script(self) -> Iterator[None]:
        """Draw from the script's own stream in this block, and leave the loop's where it is."""
        if self._script_state is None:
            yield
            return
        loop_state = _get_state()
        _set_state(self._script_state)
        self._script_state = None
        try:
            yield
        finally:
            self._script_state = _get_state()
            _set_state(loop_state)


def _get_state() -> tuple[Any, ...]:
    return torch.get_rng_state(), np.random.get_state(), random.getstate()


def _set_state(state: tuple[Any, ...]) -> None:
    torch.set_rng_state(state[0])
    np.random.set_state(state[1])
    random.setstate(state[2])

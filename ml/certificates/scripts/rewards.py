"""Judging whether a script's rewards gave a folder's advantages.

A reward is the reader's Python. A model rounds otherwise on another CPU, and a test of generated code may time out on a
slower one. So only rewards that run no model, and that are far off in most steps, contradict a folder.
"""

from __future__ import annotations

import zlib
from dataclasses import dataclass

import numpy as np
from torch.nn.modules.module import register_module_forward_pre_hook
from torch.utils.hooks import RemovableHandle

from solvent.ml.certificates.rounding import NEAR_SHARE

NOISE = 0.01
"""An advantage that rounding may give a group of equal rewards, since TRL divides by their deviation plus 1e-4."""
ENOUGH_STEPS = 8
"""After so many differing steps, the rest of the training is not run."""


@dataclass
class RewardTally:
    """The steps whose advantages were compared. Mutable."""

    first_update: int = 0
    """The first update that differs by more than rounding; 0 if none does."""
    differing: int = 0
    with_signal: int = 0
    """The steps in which the script prefers some completions. A reward that cannot run often gives 0 for all."""
    far: int = 0
    """Those of them that are far from the folder's."""
    checksum: int = 0
    """Of the script's own advantages, which a second run must repeat."""
    has_model: bool = False
    _hook: RemovableHandle | None = None

    @property
    def has_enough(self) -> bool:
        """Whether further steps would not change the verdict."""
        return self.differing >= ENOUGH_STEPS

    @property
    def contradicts(self) -> bool:
        """Whether no other machine explains the differences."""
        return not self.has_model and 2 * self.far > self.with_signal

    def add(self, own: np.ndarray, published: np.ndarray) -> None:
        """Count a step's advantages."""
        self.checksum = zlib.crc32(own.tobytes(), self.checksum)
        largest = float(np.abs(own).max())
        if largest > NOISE:
            self.with_signal += 1
            self.far += not np.abs(own - published).max() <= max(NEAR_SHARE * largest, NOISE)

    def add_difference(self, update: int) -> None:
        """Count a step that differs by more than rounding."""
        self.first_update = self.first_update or update
        self.differing += 1

    def watch(self) -> None:
        """Note whether a model runs from now on, until `stop_watching`."""
        self._hook = self._hook or register_module_forward_pre_hook(self._note_model)

    def stop_watching(self) -> None:
        """Undo `watch`."""
        if self._hook is not None:
            self._hook.remove()
        self._hook = None

    def _note_model(self, *_: object) -> None:
        self.has_model = True

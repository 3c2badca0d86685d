"""Judging whether a script's rewards gave a folder's advantages.

A reward is the reader's Python. A model rounds otherwise on another CPU, a service may have changed, and a test of
generated code may time out. A reward with a state of its own also saw the publisher's evaluations and restarts. So
rewards contradict a folder only if they use nothing outside Python, and are far off from the first batch on.
"""

from __future__ import annotations

import sys
import zlib
from dataclasses import dataclass
from functools import cache

import numpy as np
from torch.nn.modules.module import register_module_forward_pre_hook
from torch.utils.hooks import RemovableHandle

from solvent.ml.certificates.rounding import NEAR_SHARE

NOISE = 0.01
"""An advantage that rounding may give a group of equal rewards, since TRL divides by their deviation plus 1e-4."""
ENOUGH_STEPS = 8
"""After so many differing steps, the rest of the training is not run."""
MODEL = "They come from a model, which rounds otherwise on another CPU"
OUTSIDE = "They come from another process or a service, which may answer otherwise here"
OUTSIDE_EVENTS = ("socket.connect", "subprocess.Popen", "os.fork", "os.posix_spawn", "os.system")
"""Python's audit events."""


@dataclass(eq=False)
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
    excuse: str = ""
    """Why the rewards may depend on the machine; empty if no reason was seen."""
    _hook: RemovableHandle | None = None

    @property
    def has_enough(self) -> bool:
        """Whether further steps would not change the verdict."""
        return self.differing >= ENOUGH_STEPS

    @property
    def contradicts(self) -> bool:
        """Whether no other machine explains the differences."""
        return not self.excuse and self.far == self.with_signal > 0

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
        """Note what the rewards use from now on, until `stop_watching`."""
        self._hook = self._hook or register_module_forward_pre_hook(self._note_model)
        _get_watchers().add(self)

    def stop_watching(self) -> None:
        """Undo `watch`."""
        if self._hook is not None:
            self._hook.remove()
            _get_watchers().discard(self)
        self._hook = None

    def _note_model(self, *_: object) -> None:
        self.excuse = MODEL


@cache
def _get_watchers() -> set[RewardTally]:
    """Return the tallies that learn of `OUTSIDE_EVENTS`. An audit hook cannot be removed, so all share one."""
    watchers: set[RewardTally] = set()

    def note(event: str, _: object) -> None:
        if watchers and event in OUTSIDE_EVENTS:
            for tally in tuple(watchers):
                tally.excuse = OUTSIDE

    sys.addaudithook(note)
    return watchers

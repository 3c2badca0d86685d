"""How much a comparison with PyTorch may run: all of it if that is quick, or else a small share of the training."""

from __future__ import annotations

from dataclasses import dataclass

FIRST_UPDATES, LATER_UPDATES = 5, 5
"""The updates of a full comparison: from the start, and at most so many of other kinds."""
FEWEST_UPDATES = 2
"""The second update is the first that reads the optimizer's state, or has a gradient behind a layer of zeros."""
FREE_OPERATIONS = 2e9
"""The scalar operations of the updates that any training can afford to compare: about a second in all."""
SHARE_OF_TRAINING = 40
"""Beyond that, one in so many updates is compared. Each costs about three: PyTorch's, the program's, and the copies."""
LONG_STEP = 2e10
"""The scalar operations above which an update is long: one or two are compared, and a small difference is accepted."""
SHARE_OF_LONG_TRAINING = 10
"""A second long update is compared only if that is at most one in so many."""


@dataclass(frozen=True)
class Budget:
    """What a training can afford, given the `step_time` of one update and the number of its updates."""

    update_time: int
    total: int

    @property
    def is_long(self) -> bool:
        """Whether an update is so long that the comparison is cut to its least, however many there are."""
        return self.update_time > LONG_STEP

    @property
    def is_free(self) -> bool:
        """Whether a full comparison is so quick that nothing is gained by saving a run."""
        return not self.is_long and (FIRST_UPDATES + LATER_UPDATES) * self.update_time <= FREE_OPERATIONS

    @property
    def updates(self) -> int:
        """The updates that may be compared. It can be less than `FEWEST_UPDATES`, which are compared anyway."""
        return 0 if self.is_long else max(int(FREE_OPERATIONS // self.update_time), self.total // SHARE_OF_TRAINING)

    def count_first(self, starts_at_zero: bool, reserved: int = 0) -> int:
        """Return how many of the first updates to compare, if so many of the budget are ``reserved`` for later ones.

        :param starts_at_zero: whether the first update moves nothing, as a warm-up's rate is 0.
        """
        if self.is_long:
            return FEWEST_UPDATES if starts_at_zero or self.total >= FEWEST_UPDATES * SHARE_OF_LONG_TRAINING else 1
        return min(max(self.updates - reserved, FEWEST_UPDATES + starts_at_zero), FIRST_UPDATES)

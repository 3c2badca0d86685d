"""Comparing every exact update with the loop's own, tensor by tensor.

No fixed tolerance separates rounding from a fault. A ReLU at 0 changes a tenth of a small layer's gradient, and Adam
turns the rounding of a bias before batch norm into a full step, while a hook may scale gradients by a thousandth.
So the gaps are summed over the updates, and once a tensor's sum is above `BUDGET`, that update is repeated in PyTorch
from its tape. The loop must have done what the tape does, and the exact result must differ from it no more than
PyTorch's own does if its weights are rounded otherwise.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

import numpy as np

from solvent.ml.live.mirrors import MODEL
from solvent.ml.loops.edits import Arrays
from solvent.ml.loops.errors import Edit, Fault
from solvent.ml.loops.reference import LOSS, Noise, Reference

FLOAT32 = np.dtype(np.float32)
ROUNDING = 2.0**-23
BUDGET = 1e-3
"""The sum of a tensor's gaps that nothing has explained. A gap is the distance beyond one rounding of each value, as a
share between 0 and 1 of the tensor's movement in its update."""
USUAL_FACTOR = 4.0
"""So many times an explained gap is *usual*, and is not summed."""
USUAL_DECAY = 0.98
"""What each update leaves of a usual gap."""
USUAL_LIMIT = 0.02
"""A larger gap is only usual if two repetitions in a row have shown it."""
LOOP_TOLERANCE = 1e-4
"""The gap from the repetition to the loop that needs no explanation."""
EXACT_TOLERANCE = 1e-3
"""The same from the loop to the exact update."""
SPREAD_FACTOR = 4.0
LOOP_TRIALS = 12
EXACT_TRIALS = 32
OTHER_THAN_TAPE = (
    "the loop's update of {} differs by {:.2%} from what its calls of PyTorch give. Something else has changed a "
    "gradient, a weight or a buffer: a backward hook, a write through NumPy, or a forward pass under no_grad in "
    "training mode"
)
OTHER_THAN_EXACT = (
    "the exact update of {} differs by {:.2%} from the loop's, which is more than rounding explains. The loss may "
    "need float64, an autograd function may read a variable that has changed, or the exact optimizer may treat a "
    "missing gradient otherwise"
)
DIVERGED = "the training has diverged: {} is infinite or NaN. Lower the learning rate, or skip such a batch"


class Comparison:
    """Mutable: what is known about the rounding of one training."""

    def __init__(self) -> None:
        self.repeats = 0
        """The number of updates that were repeated."""
        self.most_trials = 0
        """The most repetitions with noise that one gap needed. After `EXACT_TRIALS`, the update is refused."""
        self.is_due = True
        """Whether to repeat the next update in any case."""
        self._sums: defaultdict[str, float] = defaultdict(float)
        self._usual: defaultdict[str, float] = defaultdict(float)
        self._tolerances: defaultdict[str, float] = defaultdict(lambda: EXACT_TOLERANCE)
        """The gaps to the exact update that noise has been seen to cause, up to `USUAL_LIMIT`."""
        self._explained: dict[str, float] = {}
        self._largest_gradient = 0.0
        self._scratch = np.empty(0, FLOAT32)
        self._scratch_views: dict[tuple[int, ...], np.ndarray] = {}

    @np.errstate(all="ignore")
    def validate(self, own: Arrays, exact: Arrays, reference: Reference) -> None:
        """Raise `Fault` unless the ``exact`` result of an update is the loop's ``own``, up to rounding."""
        before = reference.held.arrays
        gaps = {}
        for name, array in own.items():
            size = self._measure(array, None)
            # A weight may have been infinite all along, as for a transition that a CRF forbids.
            has_jumped = size == math.inf and self._measure(array, before.get(name)) == math.inf
            if has_jumped and not np.isfinite(array).all() and not reference.is_buffer(name):
                raise Fault(DIVERGED.format(_describe(name)))
            distance = self._measure(array, exact[name])
            if distance <= _round(array, size):
                gaps[name] = 0.0
            elif array.dtype.kind != "f" or distance == math.inf:
                gaps[name] = 1.0
            else:
                gaps[name] = (distance - _round(array, size)) / (self._measure_movement(name, own, before) + distance)
            self._sums[name] += max(gaps[name] - self._usual[name], 0.0)
            self._usual[name] *= USUAL_DECAY
        if not self.is_due and max(self._sums.values()) <= BUDGET:
            return

        self.repeats += 1
        self.is_due = False
        self._explain(own, exact, reference)
        self._sums.clear()
        for name, gap in gaps.items():
            limit = max(USUAL_LIMIT, USUAL_FACTOR * self._explained.get(name, 0.0))
            self._usual[name] = max(self._usual[name], min(USUAL_FACTOR * gap, limit))
        self._explained = gaps

    def _explain(self, own: Arrays, exact: Arrays, reference: Reference) -> None:
        """Raise `Fault` unless the loop has done what its tape does, and rounding explains the exact result."""
        self._largest_gradient = max(self._largest_gradient, reference.measure_gradients())
        repeated = reference.repeat(Noise())
        scales = {name: self._measure_movement(name, own, reference.held.arrays) for name in own}
        floors = {name: 2 * _round(array, self._measure(array, None)) for name, array in own.items()}
        spreads = dict.fromkeys(own, 0.0)

        def add_trial(noise: Noise) -> None:
            nudged = reference.repeat(noise)
            for name in (name for name, array in own.items() if array.dtype.kind == "f"):
                spreads[name] = max(spreads[name], SPREAD_FACTOR * _finite(self._measure(nudged[name], repeated[name])))

        def validate(other: Arrays, tolerances: Mapping[str, float], noises: Sequence[Noise], cause: str) -> None:
            distances = {name: self._measure(own[name], other[name]) for name in own}
            excesses = {name: distances[name] - tolerances[name] * scales[name] - floors[name] for name in own}
            trials = 0
            while unexplained := [name for name, excess in excesses.items() if excess > spreads[name]]:
                if trials == len(noises):
                    shares = {name: distances[name] / (scales[name] or distances[name]) for name in unexplained}
                    worst = max(shares, key=shares.__getitem__)
                    raise Edit(cause.format(_describe(worst), shares[worst]))
                add_trial(noises[trials])
                trials += 1
            self.most_trials = max(self.most_trials, trials)

        least_noises = [Noise(seed, ROUNDING) for seed in range(LOOP_TRIALS)]
        validate(repeated, dict.fromkeys(own, LOOP_TOLERANCE), least_noises, OTHER_THAN_TAPE)
        validate(exact, self._tolerances, list(self._list_noises()), OTHER_THAN_EXACT)
        for name in filter(scales.__getitem__, own):
            self._tolerances[name] = max(self._tolerances[name], min(spreads[name] / scales[name], USUAL_LIMIT))

    def _list_noises(self) -> Iterable[Noise]:
        """Yield 8 to 32 roundings. A gradient's are absolute, since a small one is a difference of large ones."""
        for trial in range(EXACT_TRIALS):
            size = ROUNDING * 2 ** min(3 + trial // 4, 5)
            yield Noise(LOOP_TRIALS + trial, size, size * self._largest_gradient, trial < EXACT_TRIALS // 2)

    def _measure_movement(self, name: str, own: Arrays, before: Arrays) -> float:
        """Return how far an update has moved a tensor; 0 if that is not finite. That of the loss is at least 1."""
        movement = _finite(self._measure(own[name], before.get(name)))
        return max(movement, 1.0) if name == LOSS else movement

    def _measure(self, array: np.ndarray, other: np.ndarray | None) -> float:
        """Return the distance between two arrays, or from 0. It is infinite if a difference is not finite."""
        if array.dtype == FLOAT32:
            difference = array if other is None else np.subtract(array, other, self._find_scratch(array))
            flat = difference.ravel("K")
            if (square := float(flat.dot(flat))) < math.inf:
                return math.sqrt(square)
        wide = array.astype(np.float64)
        other_wide = np.asarray(0.0 if other is None else other, np.float64)
        is_equal = (wide == other_wide) | (np.isnan(wide) & np.isnan(other_wide))
        distance = float(np.linalg.norm(np.where(is_equal, 0.0, wide - other_wide).ravel()))
        return math.inf if math.isnan(distance) else distance

    def _find_scratch(self, array: np.ndarray) -> np.ndarray:
        """Return room for an array of this shape. All shapes share one block, which thus stays in the CPU's cache."""
        view = self._scratch_views.get(array.shape)
        if view is None:
            if self._scratch.size < array.size:
                self._scratch = np.empty(array.size, FLOAT32)
                self._scratch_views.clear()
            view = self._scratch_views[array.shape] = self._scratch[: array.size].reshape(array.shape)
        return view


def _round(array: np.ndarray, size: float) -> float:
    """Return the distance that one rounding of each value makes, in an array with the norm ``size``."""
    return ROUNDING * _finite(size) if array.dtype.kind == "f" else 0.0


def _finite(number: float) -> float:
    return number if math.isfinite(number) else 0.0


def _describe(name: str) -> str:
    if name == LOSS:
        return "the loss"
    return name.removeprefix(MODEL) if name.startswith(MODEL) else f"the optimizer's state of {name.partition('.')[2]}"

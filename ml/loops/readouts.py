"""The numbers that a loop has read out of tensors. They may be a row's values, and a program's constants are public.

Python's arithmetic cannot be watched. So a number is suspected if it equals one that was read, or has so many digits
that it may have been computed from one.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator
from typing import Any

import numpy as np
from torch import Tensor

READOUTS = frozenset({Tensor.item, Tensor.tolist, Tensor.numpy, Tensor.__array__, Tensor.__float__, Tensor.__int__})
KEPT_NUMBERS = 4096
KEPT_ARRAYS = 4
ROUND_DIGITS = 6
LARGEST_COINCIDENCE = 10
"""A logged accuracy or count often equals a round number of the model that is no larger."""
EXTREMES = (1e-30, 1e30)
"""Beyond these are only the limits of float32, as in a mask."""


class _Reads:
    """The latest results of `READOUTS`. Mutable."""

    def __init__(self) -> None:
        self.has_float = False
        self._numbers: deque[float] = deque(maxlen=KEPT_NUMBERS)
        self._arrays: deque[Any] = deque(maxlen=KEPT_ARRAYS)

    def note(self, result: Any) -> None:
        (self._arrays if isinstance(result, list | np.ndarray) else self._numbers).append(result)
        while isinstance(result, list) and result:
            result = result[0]
        self.has_float |= result.dtype.kind == "f" if isinstance(result, np.ndarray) else type(result) is float

    def __contains__(self, number: float) -> bool:
        return number in self._numbers or any(_holds(array, number) for array in self._arrays)


class Readouts:
    """What one loop has read, within its model and outside. Mutable."""

    def __init__(self) -> None:
        self._inside = _Reads()
        self._outside = _Reads()

    def note(self, result: Any, is_in_model: bool) -> None:
        """Note the result of one of `READOUTS`."""
        (self._inside if is_in_model else self._outside).note(result)

    def may_be_data(self, number: float) -> bool:
        """Return whether a number may come from a tensor. It may also be a constant, in a loop that only logs."""
        has_float = self._inside.has_float or self._outside.has_float
        return self._was_read(number) or (has_float and not _looks_constant(number))

    def is_likely_data(self, number: float) -> bool:
        """Return whether there is more evidence for that than a loop's logging gives."""
        if self._inside.has_float:
            return self._was_read(number) or not _looks_constant(number)
        return self._outside.has_float and self._was_read_outside(number)

    def _was_read(self, number: float) -> bool:
        return (number not in (-1, 0, 1) and number in self._inside) or self._was_read_outside(number)

    def _was_read_outside(self, number: float) -> bool:
        is_common = abs(number) <= LARGEST_COINCIDENCE and _is_round(number)
        return not is_common and number in self._outside


def list_floats(frozen: Any) -> Iterator[float]:
    """Yield the finite floats in frozen arguments. Integers are left out, since they are sizes and positions."""
    if type(frozen) is tuple:
        for item in frozen:
            yield from list_floats(item)
    elif type(frozen) is float and math.isfinite(frozen) and abs(frozen) < EXTREMES[1]:
        yield frozen


def _holds(values: Any, number: float) -> bool:
    if isinstance(values, list):  # which the loop may have changed since
        return any(_holds(value, number) for value in values)
    if isinstance(values, np.ndarray):
        return values.dtype.kind in "fiu" and bool((values == np.float64(number)).any())
    return isinstance(values, int | float) and values == number


def _is_round(number: float) -> bool:
    return math.isclose(number, float(f"{number:.{ROUND_DIGITS}g}"), rel_tol=1e-14)


def _looks_constant(number: float) -> bool:
    """Return whether a number is round, a power of two, or a root such as attention's scale and that in GELU."""
    if not EXTREMES[0] < abs(number) < EXTREMES[1] or abs(math.frexp(number)[0]) == 0.5:
        return True
    return any(map(_is_round, (number, number**2, number**-2, number**2 * math.pi)))

"""`ShapeChooser`: which step program a batch of completions runs, so that short ones cost less.

The choice follows from the earlier batches alone. So a resumed training and a reader get the same programs.
"""

from __future__ import annotations

from collections import Counter
from itertools import product
from typing import NamedTuple

SHORTEST = 8
"""The fewest tokens of a program's prompts or completions, unless none may be as long."""
OPERATIONS_PER_LAYER = 25 * 10**9
"""The floating-point operations that a step does in the time that compiling takes for each layer of the model."""
OPERATIONS_PER_WEIGHT = 4
"""For each token: a multiplication and an addition, in the forward and in the backward pass."""


class Shape(NamedTuple):
    """The tokens of a batch's prompts, and of its completions."""

    width: int
    length: int

    def holds(self, other: Shape) -> bool:
        return self.width >= other.width and self.length >= other.length


def estimate_compile_tokens(layers: int, weights: int) -> int:
    """Return how many tokens a model's step trains on in the time that compiling it takes."""
    return layers * OPERATIONS_PER_LAYER // (OPERATIONS_PER_WEIGHT * weights)


class ShapeChooser:
    """Adds a smaller program once the padding that it would have saved has cost as much as compiling it. Mutable.

    The first batch runs the ``largest`` shape, so a task of one program has the same one under any limit.

    :param groups: the prompts of a batch, each of which is read once for its share of the ``rows``.
    :param compile_tokens: what a program costs, by `estimate_compile_tokens`.
    """

    def __init__(self, largest: Shape, groups: int, rows: int, compile_tokens: int, max_programs: int) -> None:
        self._groups = groups
        self._rows = rows
        self._compile_tokens = compile_tokens
        self._max_programs = max_programs
        self._chosen = [largest]
        self._candidates = [Shape(*sizes) for sizes in product(*map(_list_sizes, largest))]
        self._savings: Counter[Shape] = Counter()
        self._has_begun = False

    def choose(self, needed: Shape) -> Shape:
        """Return the shape for the next batch, whose longest prompt and completion are ``needed``."""
        best = min((shape for shape in self._chosen if shape.holds(needed)), key=self._count_tokens)
        is_first = not self._has_begun
        self._has_begun = True
        if len(self._chosen) >= self._max_programs:
            return best
        savings = {shape: self._count_tokens(best) - self._count_tokens(shape) for shape in self._candidates}
        smaller = [shape for shape in self._candidates if shape.holds(needed) and savings[shape] > 0]
        self._savings.update({shape: savings[shape] for shape in smaller})
        new = max(smaller, key=self._savings.__getitem__, default=None)
        if is_first or new is None or self._savings[new] < self._compile_tokens:
            return best
        self._chosen.append(new)
        self._savings.clear()
        return new

    def _count_tokens(self, shape: Shape) -> int:
        return self._groups * shape.width + self._rows * shape.length


def _list_sizes(largest: int) -> list[int]:
    """Return ``largest``, and the powers of two and their halfway points below it, down to `SHORTEST`."""
    steps = (SHORTEST * halves * 2**power // 2 for power in range(largest.bit_length()) for halves in (2, 3))
    return [*(size for size in steps if size < largest), largest]

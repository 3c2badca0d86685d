"""The holes of a compact placement."""

from __future__ import annotations

import random

from solvent.ml.exact.backend import Placement
from solvent.ml.exact.placement import _FreeList
from solvent.runtime.vm.schedule import ALIGNMENT


def list_holes(is_free: list[bool]) -> list[tuple[int, int]]:
    """Return the length and the start of each run of free cells."""
    holes: list[tuple[int, int]] = []
    for cell in (cell for cell, free in enumerate(is_free) if free):
        if holes and sum(holes[-1]) == cell:
            holes[-1] = holes[-1][0] + 1, holes[-1][1]
        else:
            holes.append((1, cell))
    return holes


def test_a_buffer_gets_the_first_of_the_smallest_holes_that_fit() -> None:
    free = _FreeList(Placement([]))
    is_free: list[bool] = []
    taken: list[tuple[int, int]] = []
    for _ in range(2000):
        if taken and random.random() < 0.5:
            start, cells = taken.pop(random.randrange(len(taken)))
            free.give(start * ALIGNMENT, cells * ALIGNMENT - 1)
            is_free[start : start + cells] = [True] * cells
            continue
        cells = random.randint(1, 6)
        _, start = min((hole for hole in list_holes(is_free) if hole[0] >= cells), default=(0, len(is_free)))
        assert free.take(cells * ALIGNMENT - 1) == start * ALIGNMENT
        is_free[start : start + cells] = [False] * cells
        taken.append((start, cells))

"""The lengths of packed rows, and which sequences share a row.

Each length is a program. A further one saves padding and attention, but must be compiled, checked and stored.
The choice is part of the task, which anyone must be able to compile again. So it compares integers of estimated gas,
never times.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from itertools import count, takewhile
from typing import NamedTuple

RowGas = Callable[[int], int]
"""The estimated gas of a step, from the length of its row."""
MIN_SAVING_PERCENT = 5
"""The least share of the gas that a further length must save."""
SAMPLED = 2_000
"""About how many sequences are packed to compare two sets of lengths."""


class Row(NamedTuple):
    """A row of ``length`` tokens, and the indices of the sequences that it holds."""

    length: int
    indices: list[int]


def fit_rows(sizes: Sequence[int], lengths: Sequence[int], gas: RowGas) -> list[Row]:
    """Distribute sequences over at least one row, at little gas. The ``lengths`` ascend, and the last holds any.

    Short rows have cheap attention, but long ones are filled better. So each length is tried as the least to open.
    """
    if not sizes:
        return [Row(lengths[0], [])]
    attempts = (_fit_decreasing(sizes, lengths, least) for least in lengths)
    return min(attempts, key=lambda rows: sum(gas(row.length) for row in rows))


def _fit_decreasing(sizes: Sequence[int], lengths: Sequence[int], least: int) -> list[Row]:
    """First fit decreasing, in rows of at least ``least`` tokens. Each then gets the shortest length that holds it."""
    waiting = sorted((size, -index) for index, size in enumerate(sizes))  # of equal sizes, the first is taken first
    rows = []
    while waiting:
        longest, _ = waiting[-1]
        capacity = lengths[bisect_left(lengths, max(least, longest))]
        indices = []
        used = 0
        while fitting := bisect_left(waiting, (capacity - used + 1,)):
            size, negated_index = waiting.pop(fitting - 1)
            indices.append(-negated_index)
            used += size
        rows.append(Row(lengths[bisect_left(lengths, used)], indices))
    return rows


def choose_lengths(
    groups: Sequence[Sequence[int]], longest: int, gas: RowGas, program_gas: RowGas, max_lengths: int
) -> tuple[int, ...]:
    """Return ascending lengths that end with ``longest``. The best further one is added for as long as that pays.

    :param groups: the sizes of the sequences, in groups that may share rows.
    :param program_gas: what a further length costs once, as gas.
    """
    sampled = _sample(groups)

    def estimate(lengths: Sequence[int]) -> int:
        total = sum(gas(row.length) for sizes in sampled for row in fit_rows(sizes, lengths, gas))
        return total * len(groups) // len(sampled)

    lengths: tuple[int, ...] = (longest,)
    current = estimate(lengths)
    while len(lengths) < max_lengths:
        needed = current * MIN_SAVING_PERCENT // 100
        paying = []
        for length in takewhile(lambda length: length < longest, _list_candidates()):
            if length in lengths or program_gas(length) >= current:
                continue
            extended = tuple(sorted((*lengths, length)))
            total = estimate(extended)
            if current - total >= needed and current - total > program_gas(length):
                paying.append((total, extended))
        if not paying:
            break
        current, lengths = min(paying)
    return lengths


def _list_candidates() -> Iterator[int]:
    """Yield 8, 10, 12, 14, 16, 20 and so on: four lengths for each doubling."""
    return (base << doublings for doublings in count() for base in (8, 10, 12, 14))


def _sample(groups: Sequence[Sequence[int]]) -> Sequence[Sequence[int]]:
    """Return groups of each kind, in their proportions. Taken in order, they could all be a sampler's longest."""
    stride = min(sum(map(len, groups)) // SAMPLED + 1, len(groups))
    ranked = sorted(groups, key=lambda sizes: (max(sizes, default=0), sum(sizes)))
    return ranked[stride // 2 :: stride]

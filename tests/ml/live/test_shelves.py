"""A shelf stores each row once, however the rows arrive."""

from __future__ import annotations

import tracemalloc
from pathlib import Path

import numpy as np
import pytest

from solvent.ml.live import shelves
from solvent.ml.live.checkpoints import MOST_SEGMENTS, choose_interval, is_checkpoint
from solvent.ml.live.shelves import Shelf

INT32 = np.dtype(np.int32)


@pytest.mark.parametrize("row_shape", [(), (2, 3)])
def test_a_shelf_numbers_rows_as_a_dictionary_does(
    row_shape: tuple[int, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shelves, "FIRST_SLOTS", 4)
    monkeypatch.setattr(shelves, "MOVED_SLOTS", 50)
    chance = np.random.default_rng(0)
    pool = chance.integers(0, 3 if row_shape else 900, (900, *row_shape), INT32)
    shelf = Shelf(tmp_path / "rows", INT32, row_shape)
    known: dict[bytes, int] = {}
    for block in range(40):
        if block % 15 == 14:  # as after resuming
            shelf = Shelf(tmp_path / "rows", INT32, row_shape, shelf.file.count)
        rows = pool[chance.integers(0, 900, chance.integers(1, 90))]

        numbers = shelf.add(rows)

        assert numbers.tolist() == [known.setdefault(row.tobytes(), len(known)) for row in rows]
        assert np.array_equal(shelf.read(numbers), rows)
    assert (tmp_path / "rows").read_bytes() == b"".join(known)


def test_new_rows_take_no_memory(tmp_path: Path) -> None:
    shelf = Shelf(tmp_path / "rows", INT32, ())
    tracemalloc.start()
    try:
        for first in range(0, 100_000, 5000):
            shelf.add(np.arange(first, first + 5000, dtype=INT32))
        kept, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert kept < 100_000


def test_a_task_of_any_length_finds_the_roots_of_its_checkpoints() -> None:
    for steps in (*range(1, 700), 10**6):
        interval = choose_interval(steps)
        assert min(steps // 2, MOST_SEGMENTS // 2) <= -(-steps // interval) <= MOST_SEGMENTS
        assert all(map(is_checkpoint, range(interval, steps, interval)))

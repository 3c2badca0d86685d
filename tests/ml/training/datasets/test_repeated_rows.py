"""Samples whose rows are stored once behave as all samples do, and a malformed file is refused."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from solvent.ml.training.datasets import data
from solvent.ml.training.datasets.data import Dataset, data_root_of, data_tree_of
from solvent.ml.training.datasets.repeated_rows import (
    join_rows,
    map_samples,
    repeat_rows,
    split_rows,
    write_all_samples,
)
from solvent.ml.training.tensor_files import encode_tensors, write_tensors
from solvent.ml.training.tensors import ArtifactError, layout_of

ROWS = np.arange(30, dtype=np.float32).reshape(5, 2, 3)
INDEX = np.uint32([4, 0, 0, 1, 2, 3, 4])
LABELS = np.arange(7, dtype=np.int32)
WHOLE = {"x": ROWS[INDEX], "y": LABELS}
REPEATED = {"x": repeat_rows(ROWS, INDEX), "y": LABELS}


@pytest.mark.parametrize(
    "key",
    [3, -1, slice(1, 5), [6, 0], LABELS > 3, (2, ...), (slice(3), 1), ([1, 6], 0, slice(2)), (..., 0), None],
    ids=repr,
)
def test_indexing_gives_what_all_samples_would(key: Any) -> None:
    assert np.array_equal(REPEATED["x"][key], WHOLE["x"][key])


def test_any_other_use_gets_all_samples() -> None:
    assert (REPEATED["x"] == REPEATED["x"]).shape == WHOLE["x"].shape
    assert REPEATED["x"].reshape(-1).tobytes() == WHOLE["x"].tobytes()
    with pytest.raises(MemoryError, match="with their repetitions"):
        np.asarray(repeat_rows(np.zeros((1, 2**24), np.float32), np.zeros(2**24, np.uint32)))


@pytest.mark.parametrize("count", [1, 2, 5, 8, 255, 256, 257, 700])
def test_the_data_root_is_that_of_the_tree_of_all_samples(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(data, "HASHED_LEVELS", 3)
    chance = np.random.default_rng(count)
    distinct = min(count, 300)
    rows = {"x": chance.random((distinct, 3), np.float32), "long": chance.integers(0, 9, (distinct, 5000), np.uint8)}
    index = (np.arange(count) * 7 % distinct).astype(np.uint32)
    whole = {name: column[index] for name, column in rows.items()} | {"y": np.arange(count, dtype=np.int32)}
    fields = Dataset(whole).layout
    repeated = whole | {name: repeat_rows(column, index) for name, column in rows.items()}

    assert data_root_of(repeated, fields) == data_root_of(whole, fields) == data_tree_of(whole, fields).root


def test_both_kinds_of_file_give_the_samples(tmp_path: Path) -> None:
    write_tensors(tmp_path / "distinct", split_rows(REPEATED))
    write_all_samples(tmp_path / "whole", map_samples(tmp_path / "distinct", layout_of(WHOLE)))

    assert (tmp_path / "whole").read_bytes() == encode_tensors(WHOLE)
    assert np.array_equal(map_samples(tmp_path / "whole", layout_of(WHOLE))["x"], WHOLE["x"])


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"x/row": INDEX + 1}, "names row 5, but x has 5 rows"),
        ({"x/row": INDEX % 4}, "row 4 of tensor x belongs to no sample"),
        ({"x/row": INDEX.astype(np.int32)}, "must be a u32 for each sample"),
        ({"x/row": INDEX[None]}, "must be a u32 for each sample"),
        ({"x/row": INDEX[:-1]}, r"expected f32\[7, 2, 3\]"),
        ({"x": ROWS[:0]}, "their distinct rows"),
        ({"x": np.array(1, np.float32)}, "their distinct rows"),
        ({"x": ROWS[:, :1]}, r"expected f32\[7, 2, 3\]"),
        ({"z/row": INDEX}, "missing or unexpected"),
    ],
)
def test_malformed_tensors_are_refused(changes: dict[str, np.ndarray], message: str) -> None:
    with pytest.raises(ArtifactError, match=message):
        join_rows(split_rows(REPEATED) | changes, layout_of(WHOLE))


def test_a_changed_file_is_refused_or_has_samples_of_the_right_shape(tmp_path: Path) -> None:
    content = encode_tensors(split_rows(REPEATED))
    chance = np.random.default_rng(0)
    for trial in range(300):
        changed = bytearray(content)
        changed[chance.integers(len(content))] = chance.choice(list(b'\0\1\7\xff0159,"'))
        (path := tmp_path / str(trial)).write_bytes(changed)
        with suppress(ArtifactError):
            assert np.asarray(map_samples(path, layout_of(WHOLE))["x"]).shape == WHOLE["x"].shape

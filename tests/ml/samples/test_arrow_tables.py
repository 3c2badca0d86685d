"""Files and folders that pandas and pyarrow write, compared with what those libraries read back."""

from __future__ import annotations

from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from pyarrow import dataset, parquet

from solvent.ml.samples import arrow_tables
from solvent.ml.samples.sources import load_data
from solvent.ml.training.datasets.data import DataMalformed, Dataset

FRAME = pd.DataFrame({"a": np.arange(6) / 4, "year": [2023, 2024] * 3, "price": np.arange(6) + 100.5})
INDEXES = {
    "range": FRAME.index,
    "shuffled": pd.Index([4, 1, 0, 5, 3, 2]),
    "floats": pd.Index(np.arange(6) / 10),
    "text": pd.Index(list("uvwxyz")),
    "dates": pd.date_range("2024-01-01", periods=6),
    "levels": pd.MultiIndex.from_product([[7, 8], [1, 2, 3]]),
}


def read(folder: Path, name: str, target: str | None = None) -> Dataset:
    """Load all rows in their order."""
    return load_data((name, name), folder, target)[0]


def assert_same(data: Dataset, frame: pd.DataFrame, target: str = "price") -> None:
    assert list(data.fields) == ["features", target]
    assert np.array_equal(data.fields["features"], frame.drop(columns=target).astype(np.float64).to_numpy(np.float32))
    assert np.array_equal(data.fields[target], frame[target].to_numpy(np.float32))


@pytest.mark.parametrize("is_named", [False, True])
@pytest.mark.parametrize("index", INDEXES)
def test_a_stored_index_is_not_data(
    index: str, is_named: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    frame = FRAME.set_axis(INDEXES[index])
    frame = frame.rename_axis(["id", "visit"][: frame.index.nlevels]) if is_named else frame
    frame.to_parquet(tmp_path / "t.parquet", index=True)
    frame.to_feather(tmp_path / "t.feather")
    expected = pd.read_parquet(tmp_path / "t.parquet")
    for source in (frame, pa.Table.from_pandas(frame), pa.RecordBatch.from_pandas(frame)):
        assert_same(load_data(source, tmp_path)[0], expected)
    assert_same(read(tmp_path, "t.parquet"), expected)
    assert_same(read(tmp_path, "t.feather"), expected)
    monkeypatch.setattr(arrow_tables, "LARGE", 1)
    assert_same(read(tmp_path, "t.parquet"), expected)


def test_an_index_may_be_named_as_the_target(tmp_path: Path) -> None:
    FRAME.set_index("price").to_parquet(tmp_path / "t.parquet")
    assert_same(read(tmp_path, "t.parquet", "price"), FRAME)


@pytest.mark.parametrize(
    ("index", "options"),
    [*((index, {}) for index in INDEXES), *((index, {"index_label": False}) for index in ("range", "text", "dates"))],
)
def test_an_index_without_a_name_in_csv_is_not_data(index: str, options: dict[str, Any], tmp_path: Path) -> None:
    FRAME.set_axis(INDEXES[index]).to_csv(tmp_path / "t.csv", **options)
    levels = list(range(INDEXES[index].nlevels))
    assert_same(read(tmp_path, "t.csv"), pd.read_csv(tmp_path / "t.csv", index_col=None if options else levels))


def test_indexes_pile_up_when_csv_is_saved_again(tmp_path: Path) -> None:
    FRAME.to_csv(tmp_path / "t.csv")
    for _ in range(2):
        pd.read_csv(tmp_path / "t.csv").to_csv(tmp_path / "t.csv")
    assert_same(read(tmp_path, "t.csv"), FRAME)


@pytest.mark.parametrize(
    "column",
    [
        *(pd.array([9, 1, 1, 0, 5, 7], kind) for kind in ("Int8", "UInt64", "Float32", "int64[pyarrow]", "category")),
        *(np.array([9, 1, 1, 0, 5, 7], kind) for kind in (np.uint8, np.uint64, np.float16, bool, object)),
        pd.array([True, False] * 3, "boolean"),
        np.arange(6) * 10**12,
        [Decimal(row) / 100 + Decimal("19.99") for row in range(6)],
    ],
    ids=lambda column: str(getattr(column, "dtype", "decimal")),
)
@pytest.mark.parametrize("name", ["a", "price"])
def test_every_number_type_keeps_its_values(name: str, column: Any, tmp_path: Path) -> None:
    frame = FRAME.assign(**{name: column})
    frame.to_parquet(tmp_path / "t.parquet")
    if name == "price" and frame.price.astype(float).max() > 2**31:
        with pytest.raises(DataMalformed, match="integers must be between"):
            read(tmp_path, "t.parquet")
        return
    assert_same(read(tmp_path, "t.parquet"), pd.read_parquet(tmp_path / "t.parquet"))
    assert_same(load_data(frame, tmp_path)[0], frame)


@pytest.mark.parametrize(
    ("column", "words"),
    [
        (pd.Categorical([1, 2, None] * 2), r"a\[2\] is nan"),
        (pd.array([True, False, None] * 2, "boolean"), r"a\[2\] is .*fill"),
        ([Decimal(1), Decimal(2), None] * 2, r"a\[2\] is .*fill"),
        (np.arange(6) + 1_700_000_000, "subtract the smallest"),
        (np.arange(6) + 2**60, "float32 cannot distinguish"),
        (np.arange(6, dtype=np.uint64) + 2**63, "float32 cannot distinguish"),
        (pd.date_range("2024-01-01", periods=6), "Convert times"),
        (pd.date_range("2024-01-01", periods=6, tz="UTC"), "numbers"),
        (pd.period_range("2024-01", periods=6, freq="M"), "numbers"),
        (pd.to_timedelta(range(6), "s"), "Convert times"),
        ([b"ab"] * 6, "is not a number"),
        ([[1, 2], [3]] * 3, "pad all rows"),
        ([[1, 2], [3, None]] * 3, "fill"),
        ([[1, 2], None] * 3, "fill|pad"),
    ],
)
def test_a_value_that_float32_cannot_hold_is_refused(column: Any, words: str, tmp_path: Path) -> None:
    frame = FRAME.assign(a=column)
    frame.to_parquet(tmp_path / "t.parquet")
    for source in (frame, "t.parquet"):
        with pytest.raises(DataMalformed, match=words):
            load_data(source, tmp_path)


@pytest.mark.parametrize("first", [10**15, 2**60])
def test_large_integers_in_csv_are_not_merged(first: int, tmp_path: Path) -> None:
    FRAME.assign(a=np.arange(6) + first).to_csv(tmp_path / "t.csv")
    with pytest.raises(DataMalformed, match="float32 cannot distinguish"):
        read(tmp_path, "t.csv")


def test_nested_columns_keep_their_shape(tmp_path: Path) -> None:
    cube = np.arange(36, dtype=np.float32).reshape(6, 2, 3)
    columns = {
        "tensor": pa.FixedShapeTensorArray.from_numpy_ndarray(cube),
        "lists": cube.tolist(),
        "fixed": pa.array(cube[:, 0].tolist(), pa.list_(pa.float32(), 3)),
        "point": [{"x": row, "y": -row} for row in range(6)],
        "words": [["a"], ["b", "c"]] * 3,
        "nothing": pa.nulls(6),
        "label": pa.array(["yes", "no"] * 3).dictionary_encode(),
    }
    parquet.write_table(pa.table(columns), tmp_path / "t.parquet", row_group_size=4)
    data = read(tmp_path, "t.parquet")
    assert {name: array.tolist() for name, array in data.fields.items()} == {
        "features": [[row, -row] for row in range(6)],
        "tensor": cube.tolist(),
        "lists": cube.tolist(),
        "fixed": cube[:, 0].tolist(),
        "label": [1, 0] * 3,
    }
    assert "ignored ('words', 'nothing')" in data.note


def test_json_lines_are_a_table(tmp_path: Path) -> None:
    FRAME.to_json(tmp_path / "t.jsonl", orient="records", lines=True)
    assert_same(read(tmp_path, "t.jsonl"), pd.read_json(tmp_path / "t.jsonl", lines=True))


@pytest.mark.parametrize("name", ["t", "t.parquet"])
@pytest.mark.parametrize("keys", [["year"], ["price"], ["year", "a"]])
def test_partition_keys_are_columns_and_do_not_move_the_target(keys: list[str], name: str, tmp_path: Path) -> None:
    frame = FRAME.assign(price=[7, 8, 9] * 2)
    frame.to_parquet(tmp_path / name, partition_cols=keys)
    expected = pd.read_parquet(tmp_path / name)
    assert_same(read(tmp_path, name), expected)
    assert_same(read(tmp_path, name, "a"), expected, "a")
    assert sum(map(len, load_data(name, tmp_path))) == 6


@pytest.mark.parametrize("kind", ["parquet", "csv"])
def test_a_text_partition_key_may_be_the_target(kind: str, tmp_path: Path) -> None:
    table = pa.table({"a": [1, 2, 3], "b": [4, 5, 6], "label": ["x/y", "no way", "x/y"]})
    dataset.write_dataset(table, tmp_path / "t", format=kind, partitioning=["label"], partitioning_flavor="hive")
    data = read(tmp_path, "t")
    assert (data.fields["features"][:, 0].tolist(), data.fields["label"].tolist()) == ([2, 1, 3], [0, 1, 1])
    assert data.note == "the target is 'label' (0 no way, 1 x/y)"


def test_only_a_partition_key_called_split_names_splits(tmp_path: Path) -> None:
    for key in ("split", "label"):
        FRAME.assign(**{key: ["train"] * 4 + ["test"] * 2}).to_parquet(tmp_path / key, partition_cols=[key])
    train, test = load_data("split", tmp_path)
    assert_same(train, FRAME[:4])
    assert_same(test, FRAME[4:])
    assert load_data("label", tmp_path)[0].note == "the target is 'label' (0 test, 1 train)"


def test_categories_may_be_string_views_as_polars_writes_them(tmp_path: Path) -> None:
    labels = pa.DictionaryArray.from_arrays([0, 1, 0], pa.array(["yes", "no"], pa.string_view()))
    assert load_data(pa.table({"a": [1, 2, 3], "label": labels}), tmp_path)[0].fields["label"].tolist() == [1, 0, 1]


def test_shards_may_differ_in_index_and_type_but_not_in_columns(tmp_path: Path) -> None:
    folder = tmp_path / "t.parquet"
    (folder / "_temporary").mkdir(parents=True)
    for name in ("_SUCCESS", "._part-0.parquet", ".part-0.parquet.crc", "_temporary/part-9.parquet"):
        (folder / name).write_bytes(b"x")
    FRAME[:1].astype({"a": int}).to_parquet(folder / "part-0.parquet")
    FRAME[:0].to_parquet(folder / "part-1.parquet")
    FRAME[1:].to_parquet(folder / "part-2.parquet", index=True)
    assert_same(read(tmp_path, "t.parquet"), FRAME)
    FRAME.assign(b=1).to_parquet(folder / "part-3.parquet")
    with pytest.raises(DataMalformed, match=r"part-3.parquet has the columns a, year, price, b"):
        load_data("t.parquet", tmp_path)
    (folder / "_delta_log").mkdir()
    with pytest.raises(DataMalformed, match="may hold outdated rows"):
        load_data("t.parquet", tmp_path)


@pytest.mark.parametrize(
    "pattern",
    ["{}.parquet", "houses_{}.parquet", "data/{}-00000-of-00001.parquet", "{}/0.parquet", "{}.parquet/0.parquet"],
)
@pytest.mark.parametrize("test", [FRAME.drop(columns="price"), FRAME.assign(price=-1), FRAME.assign(price=None)])
def test_the_first_split_with_labels_is_held_out(test: pd.DataFrame, pattern: str, tmp_path: Path) -> None:
    splits = {"train": FRAME[:4], "test": test, "validation": FRAME[4:]}
    for name, frame in splits.items():
        (tmp_path / pattern.format(name)).parent.mkdir(exist_ok=True)
        frame.to_parquet(tmp_path / pattern.format(name))
    for source in (tmp_path, splits):
        train, held_out = load_data(source, tmp_path)
        assert_same(train, FRAME[:4])
        assert_same(held_out, FRAME[4:])
    (tmp_path / pattern.format("validation")).unlink()
    assert [len(part) for part in load_data(tmp_path, tmp_path)] == [3, 1]


def test_minus_one_may_be_a_class_and_test_a_word(tmp_path: Path) -> None:
    signs = FRAME.assign(price=[1, -1] * 3)
    assert len(load_data({"train": signs, "test": signs[1:2]}, tmp_path)[1]) == 1
    for name in ("blood_test.csv", "other.csv"):
        FRAME.to_csv(tmp_path / name)
    assert [len(part) for part in load_data(tmp_path, tmp_path)] == [10, 2]

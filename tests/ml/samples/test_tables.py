"""Every table format gives the same numbers, or an error that names the offending cell."""

from __future__ import annotations

import csv
import gzip
import resource
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from pyarrow import parquet

from solvent.ml.samples import arrow_tables, table_format, text_tables
from solvent.ml.samples.sources import load_data
from solvent.ml.samples.table_cells import read_number
from solvent.ml.samples.tables import build_dataset, build_splits, find_layout, read_table
from solvent.ml.samples.text_tables import read_text
from solvent.ml.training import large_arrays
from solvent.ml.training.datasets import data as data_module
from solvent.ml.training.datasets.data import DataMalformed, DataMissing, Dataset

CLEAN = """length,width,weight,count,species
5.1,3.5,1200.25,12,setosa
4.9,3.0,1340.5,7,setosa
7.0,3.2,2210.75,1250,versicolor
6.4,3.2,980.5,3,virginica
"""
FEATURES = [[5.1, 3.5, 1200.25, 12], [4.9, 3.0, 1340.5, 7], [7.0, 3.2, 2210.75, 1250], [6.4, 3.2, 980.5, 3]]
GERMAN = CLEAN.replace(",", ";").replace(".", ",")
THOUSANDS = (
    GERMAN.replace("1200,", "1.200,").replace("1340,", "1.340,").replace("2210,", "2.210,").replace("1250", "1.250")
)
TITLE = "Flowers of the garden,,,,\n,,,,\n"


def read(path: Path, target: str | None = None) -> Dataset:
    columns = read_table(path)
    return build_dataset(columns, find_layout(columns, target))


@pytest.mark.parametrize("with_arrow", [True, False])
@pytest.mark.parametrize(
    "text",
    [
        CLEAN,
        CLEAN.replace(",", ";"),
        CLEAN.replace(",", "\t"),
        CLEAN.replace(",", ", "),
        CLEAN.replace("\n", "\r\n"),
        CLEAN.replace("\n", "\r"),
        CLEAN.replace("\n", ",\n"),
        CLEAN.replace("\n", ",,\n"),
        CLEAN.replace("7.0,", "\n   \n7.0,").replace("\n4.9", "\n,,,,\n4.9"),
        "".join(f"{','.join(chr(34) + cell + chr(34) for cell in line.split(','))}\n" for line in CLEAN.splitlines()),
        CLEAN.replace("1200.25", "1.20025e3").replace("12,", "12.0,"),
        CLEAN.replace("1200.25", '"1,200.25"').replace("1250", '"1,250"'),
        TITLE + CLEAN,
        "Exported by,me,,,\nOn,Tuesday,,,\n" + CLEAN,
        "sep=,\n" + CLEAN,
        GERMAN,
        CLEAN.replace("1200.25", "$1200.25").replace("3.5,", "350%,"),
        CLEAN.replace("length,width,weight,count", "0,1,2,3"),
        CLEAN.replace("length,width,weight,count", "2021,2022,2023,2024"),
        CLEAN.replace("width", "50"),
        "\n".join(f"{90 // row if row else ''},{line}" for row, line in enumerate(CLEAN.splitlines())),
        THOUSANDS,
        THOUSANDS.replace("1.", "1\u202f").replace("2.", "2\u00a0"),
        "\n".join(f"{row - 1 if row else ''},{line}" for row, line in enumerate(CLEAN.splitlines())),
        "\n".join(CLEAN.splitlines()[1:]),
    ],
)
def test_the_form_of_a_text_file_changes_no_number(
    text: str, with_arrow: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not with_arrow:
        monkeypatch.setitem(sys.modules, "pyarrow", None)
    path = tmp_path / "table.csv"
    for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-32"):
        path.write_bytes(text.encode(encoding))
        data = read(path)
        assert np.array_equal(data.fields["features"], np.array(FEATURES, np.float32))
        assert list(data.fields.values())[-1].tolist() == [0, 0, 1, 2]


def test_numbers_alone_are_read_alike_with_and_without_arrow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    numbers = np.random.default_rng(0).normal(size=(500, 3))
    pd.DataFrame({"a": numbers[:, 0], "y": np.arange(500) % 7, "b": numbers[:, 1]}).to_csv(tmp_path / "t.csv")
    (tmp_path / "t.csv.gz").write_bytes(gzip.compress((tmp_path / "t.csv").read_bytes()))
    by_arrow = [read(tmp_path / name) for name in ("t.csv", "t.csv.gz")]
    monkeypatch.setitem(sys.modules, "pyarrow", None)
    for data in (*by_arrow, read(tmp_path / "t.csv")):
        assert list(data.fields) == ["features", "y"]
        assert np.array_equal(data.fields["features"], numbers[:, :2].astype(np.float32))
        assert np.array_equal(data.fields["y"], np.arange(500) % 7)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_text_beyond_ascii_is_read(encoding: str, tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_bytes("größe,ort\n1,Köln\n2,Genf\n".encode(encoding))
    columns = read_table(tmp_path / "t.csv")
    assert list(columns) == ["größe", "ort"]
    assert str(find_layout(columns, None)) == "the target is 'ort' (0 Genf, 1 Köln)"


@pytest.mark.parametrize("name", ["t.csv", "t.csv.gz"])
@pytest.mark.parametrize(
    ("content", "words"),
    [
        pytest.param("x,ort\n1,Köln\n".encode("cp1252"), "line 2 of .* is not UTF-8 text; save", id="Windows-1252"),
        pytest.param(b"x,ort\n" + b"1,Genf\n" * 3000 + b"2,K\xf6ln\n", "line 3,002 of .* is not UTF-8", id="far down"),
        pytest.param("x,ort\n1,Genf\n".encode("utf-16-le"), "without a byte order mark", id="UTF-16"),
    ],
)
def test_another_encoding_is_refused_with_its_cause(
    content: bytes, words: str, name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(table_format, "SNIFFED_BYTES", 256)
    (tmp_path / name).write_bytes(gzip.compress(content) if name.endswith(".gz") else content)
    with pytest.raises(DataMalformed, match=words):
        read_table(tmp_path / name)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (CLEAN.replace("4.9", "about 5"), r"line 3 of .*: 'length' is 'about 5', while other rows have numbers"),
        (TITLE + CLEAN.replace("4.9", ""), "line 5 of .*: 'length' is empty"),
        (CLEAN.replace("4.9", "nan"), "'length' is 'nan'"),
        (CLEAN.replace("4.9,", ""), r"line 3 of .* has 4 cells, .* 5 columns"),
        (CLEAN.replace(",setosa", ",SETOSA", 1), "species .* 'SETOSA' and 'setosa'"),
        (CLEAN.replace(",setosa", ",", 1), r"species\[0\] is empty: fill"),
        (CLEAN.replace("width", "length"), "two columns called 'length'"),
        ("a;b\n1.250;1\n1.300;2\n", "line 2 of .*: 1.250 is ambiguous"),
        (CLEAN + "23.4,12.9,5732,1272,all\n", "the last row of .* holds the sums of 'length' and 'width'"),
        ("a,b\n$1,0\n£2,1\n", "line 3 of .*use one currency"),
        ("a,b\n" + "".join(f"1,{row} kg\n" for row in range(12)), "b has amounts as text, such as '0 kg'"),
        ("a,b\n", "column names on line 1, and no rows"),
        ("", "is not a table"),
        ("hello\nworld\n", "is not a table"),
    ],
)
def test_the_offending_cell_is_named(text: str, words: str, tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text(text)
    with pytest.raises(DataMalformed, match=words):
        read(tmp_path / "t.csv")


FRAME = pd.DataFrame({"a": [1, 2, 3], "label": ["x", "y", "x"], "b": [0.5, 1.5, 2.5]})


@pytest.mark.parametrize("frame", [FRAME, pa.Table.from_pandas(FRAME)])
def test_a_data_frame_is_a_table(frame: Any, tmp_path: Path) -> None:
    train, test = load_data(lambda: (frame, frame[:1]), tmp_path)
    assert train.fields["features"].tolist() == [[1, 0.5], [2, 1.5], [3, 2.5]]
    assert (train.fields["label"].tolist(), test.fields["label"].tolist()) == ([0, 1, 0], [0])
    assert load_data(frame.drop(columns=["label"]) if frame is FRAME else frame.drop(["label"]), tmp_path, "a")[
        0
    ].fields["a"].tolist() == [1, 2, 3]


@pytest.mark.parametrize(
    ("frame", "words"),
    [
        (FRAME.assign(a=[1, None, 3]), r"a\[1\] is nan: fill"),
        (FRAME.assign(a=pd.array([1, None, 3], "Int64")), r"a\[1\] is .*: fill"),
        (FRAME.assign(a=pd.to_datetime(["2024-01-01"] * 3)), "Convert times"),
        (FRAME[["label"]], "at least one input column"),
        (FRAME[["label"]].assign(text="a review"), "only inputs are text .'text'.*tokenize"),
    ],
)
def test_a_frame_with_non_numeric_values_is_refused(frame: Any, words: str, tmp_path: Path) -> None:
    with pytest.raises(DataMalformed, match=words):
        load_data(frame, tmp_path)


def test_a_parquet_file_with_lists_has_a_field_for_each(tmp_path: Path) -> None:
    table = {"input_ids": [[1, 2], [3, 4]] * 5, "attention_mask": [[1, 1]] * 10, "label": list(range(10))}
    parquet.write_table(pa.table(table), tmp_path / "t.parquet")
    train, test = load_data("t.parquet", tmp_path)
    assert [(one.name, one.dtype, one.shape) for one in train.layout] == [
        ("input_ids", "i32", (2,)),
        ("attention_mask", "i32", (2,)),
        ("label", "i32", ()),
    ]
    assert (len(train), len(test)) == (8, 2)


def test_without_its_library_a_parquet_file_names_the_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "t.parquet").write_bytes(b"PAR1")
    with pytest.raises(DataMalformed, match="not a readable parquet file"):
        load_data("t.parquet", tmp_path)
    monkeypatch.setitem(sys.modules, "pyarrow", None)
    with pytest.raises(DataMissing, match="pip install pyarrow"):
        load_data("t.parquet", tmp_path)


def test_a_folder_may_have_splits_and_shards_with_equal_columns(tmp_path: Path) -> None:
    for name, rows in {"train-0.csv": "1,0\n2,1\n", "train-1.csv": "3,1\n", "test.csv": "4,0\n"}.items():
        (tmp_path / name).write_text(f"a,y\n{rows}")
    train, test = load_data(".", tmp_path)
    assert (train.fields["y"].tolist(), test.fields["y"].tolist()) == ([0, 1, 1], [0])
    (tmp_path / "train-1.csv").write_text("b,y\n1,2\n")
    with pytest.raises(DataMalformed, match=r"train-1.csv has the columns b, y, .*train-0.csv has a, y"):
        load_data(".", tmp_path)


def test_a_missing_column_cannot_be_the_target(tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text("a,y\n1,2\n2,3\n")
    with pytest.raises(DataMalformed, match="TARGET is 'price', but the columns are a, y"):
        load_data("t.csv", tmp_path, "price")


def test_columns_of_text_are_left_out_and_named(tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text("name,size,street,sold\nA,1,Mill Lane,yes\nB,2,High Street,no\n")
    data = read(tmp_path / "t.csv")
    assert data.fields["features"].tolist() == [[1], [2]]
    left_out = "; text columns are ignored ('name', 'street'): encode them as numbers to use them"
    assert data.note == "the target is 'sold' (0 no, 1 yes)" + left_out


@pytest.mark.parametrize(
    "name", ["K\u00e4ufer", "\u0446\u0435\u043d\u0430", "How likely are you to come again? " * 5, "features"]
)
def test_a_target_may_have_any_name(name: str, tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text(f"size,{name}\n1,3\n2,4\n", encoding="utf-8")
    data = read(tmp_path / "t.csv")
    assert {field: array.tolist() for field, array in data.fields.items()} == {"features": [[1], [2]], "target": [3, 4]}
    assert data.note == f"the target is {name.strip()!r}"


@pytest.mark.parametrize("kind", ["csv", "parquet"])
def test_a_table_that_is_read_in_pieces_has_the_same_numbers(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    frame = pd.DataFrame({"a": np.arange(2000), "b": np.arange(2000) / 7, "kind": ["odd", "even"] * 1000})
    path = tmp_path / f"t.{kind}"
    frame.to_csv(path, index=False) if kind == "csv" else frame.to_parquet(path)
    whole = load_data(path, tmp_path)
    for module, name, value in (
        (arrow_tables, "LARGE", 1),
        (text_tables, "LARGE", 1),
        (text_tables, "PIECE_BYTES", 1000),
    ):
        monkeypatch.setattr(module, name, value)
    monkeypatch.setattr(large_arrays, "LARGE", 1)
    monkeypatch.setattr(data_module, "LARGE", 100)
    for one, other in zip(whole, load_data(path, tmp_path), strict=True):
        assert one.root == other.root
        assert one.note == other.note


def test_two_files_are_the_training_and_the_test_samples(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("size,sold\n1,yes\n2,no\n")
    (tmp_path / "b.csv").write_text("size,sold\n3,yes\n")
    train, test = load_data(("a.csv", "b.csv"), tmp_path)
    assert train.fields["sold"].tolist() == [1, 0]
    assert test.fields["sold"].tolist() == [1]
    with pytest.raises(DataMissing, match="is not a table: pass one folder"):
        load_data(("a.csv", "pictures"), tmp_path)


def test_columns_are_identified_by_their_names(tmp_path: Path) -> None:
    train, test = load_data((FRAME, FRAME[["b", "label", "a"]]), tmp_path)
    assert train.root == test.root
    assert list(load_data((FRAME[["a"]], FRAME[["b"]]), tmp_path)[0].fields) == ["input", "target"]
    FRAME.iloc[[2, 0, 1]][["a", "b"]].to_parquet(tmp_path / "t.parquet")
    assert read(tmp_path / "t.parquet").note == "the target is 'b'"


def test_a_non_numeric_cell_in_a_large_file_does_not_turn_its_column_into_text(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(text_tables, "LARGE", 1)
    (tmp_path / "t.csv").write_text(CLEAN.replace("4.9", "?"))
    with pytest.raises(DataMalformed, match=r"line 3 of .*'length' is '\?'"):
        read(tmp_path / "t.csv")


@pytest.mark.parametrize("text", ["0,25;3,5;0\n0,75;2,5;1\n", "0.25,3.5,0,\n0.75,2.5,1,\n"])
def test_a_file_without_column_names_may_have_several_formats(text: str, tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text(text)
    found = read(tmp_path / "t.csv").fields
    assert (found["features"].tolist(), found["column3"].tolist()) == ([[0.25, 3.5], [0.75, 2.5]], [0, 1])


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("n/a,3.5,0\n0.75,2.5,1\n0.5,1.5,1\n", "line 1 of .*'column1' is 'n/a'"),
        ("size,kind,remarks\n1,a,checked\n2,b,checked\n", "'remarks', has only the value 'checked'"),
        ("size,kind\n1,a\n2,a\0\n3,b\n", "one spelling per class"),
    ],
)
def test_values_that_would_be_mistaken_for_names_or_classes_are_refused(text: str, words: str, tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text(text)
    with pytest.raises(DataMalformed, match=words):
        read(tmp_path / "t.csv")


@pytest.mark.parametrize(
    "cell", ["12 45 7", "16 0", "5'11", "10²", "12 45 700", "1 200 3", "1234 567", "0 123", "1.5 200", "12 .5", "3$4"]
)
def test_a_cell_with_several_numbers_is_text(cell: str, tmp_path: Path) -> None:
    path = tmp_path / "t.csv"
    path.write_text(f"a,b,label\n1,{cell},0\n2,{cell},1\n", encoding="utf-8")
    assert read_table(path)["b"].tolist() == pd.read_csv(path)["b"].tolist()
    assert "text columns are ignored ('b')" in read(path).note
    path.write_text(f"1,{cell},0\n2,3,1\n3,4,1\n", encoding="utf-8")
    with pytest.raises(DataMalformed, match=r"line 1 of .*'column2' is .*, while other rows have numbers"):
        read(path)


@pytest.mark.parametrize("cell", ["-1 234 567.5", "-1'234'567.5", "- $ 1\u202f234\u202f567.5", "'-1234567.5 €"])
def test_blanks_may_divide_thousands_or_stand_beside_a_sign_or_unit(cell: str) -> None:
    assert read_number(cell, ".") == read_number(cell.replace(".", ","), ",") == -1234567.5


FRUIT = ".1,.2,.3,apple\n.2,.3,.4,pear\n.3,.1,.2,apple\n"
LABEL_FIRST = "0,.1,.2,.3\n1,.2,.3,.4\n0,.3,.1,.2\n"


@pytest.mark.parametrize("title", ["", "Fruit\n"])
@pytest.mark.parametrize(
    ("text", "target"),
    [
        ("400,402,404,class\n" + FRUIT, "class"),
        ("400,402,404,kind\n" + FRUIT, "kind"),
        ("0,1,size,label\n" + FRUIT, "label"),
        ("0,1,2,kind\n" + FRUIT.replace("\n", ",,\n"), "kind"),
        ("label,a,b,c\n" + LABEL_FIRST.replace("\n", ",\n"), "label"),
        ("label,a,b,c,\n" + LABEL_FIRST, "label"),
        ("label,a,,c\n" + LABEL_FIRST, "label"),
        ("label,,,\n" + LABEL_FIRST, "label"),
        ("a,b,c,\n" + FRUIT.replace("apple", "0").replace("pear", "1"), "column4"),
        ("a,b,c,,kind\n" + FRUIT.replace(",a", ",,a").replace(",p", ",,p"), "kind"),
        (FRUIT.replace("\n", ",,\n"), "column4"),
    ],
)
def test_a_header_is_neither_a_sample_nor_a_title(title: str, text: str, target: str, tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text(title + text)
    features, labels = read(tmp_path / "t.csv").fields.items()
    assert np.array_equal(features[1], np.array([[0.1, 0.2, 0.3], [0.2, 0.3, 0.4], [0.3, 0.1, 0.2]], np.float32))
    assert (labels[0], labels[1].tolist()) == (target, [0, 1, 0])


@pytest.mark.parametrize(
    "text",
    [
        "0,1,0\n1,1,1\n0,0,0\n1,0,1\n",
        "1,2,3\n4,5,6\n7,8,9\n10,11,12\n",
        "0,0,0\n.1,.5,1\n.2,.7,0\n",
        "1,2,fig\n1.5,2.5,pear\n2.5,3.5,pear\n",
        "1,,3,0\n2,,4,1\n1,good,3,0\n2,bad,4,1\n",
    ],
)
def test_a_first_sample_is_not_a_header(text: str, tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text(text)
    assert len(read(tmp_path / "t.csv")) == len(pd.read_csv(tmp_path / "t.csv", header=None))


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("label,a,b\n" + LABEL_FIRST, "line 1 of .* has 3 names, but the rows below have 4 values"),
        ("1,,3,0\n2,,4,1\n" + LABEL_FIRST, "line 1 of .*'column2' is empty"),
        ("label,a,,c\n1,,3,0\n" + LABEL_FIRST, "line 2 of .*'a' is empty"),
        ("?,?,?,apple\n" + FRUIT, r"line 1 of .*'column1' is '\?'"),
    ],
)
def test_doubtful_first_lines_are_named(text: str, words: str, tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text(text)
    with pytest.raises(DataMalformed, match=words):
        read(tmp_path / "t.csv")


@pytest.mark.parametrize(("header", "samples"), [("3,7,1", 3), ("a,b,label", 2)])
def test_the_note_says_when_the_first_row_counts_as_a_sample(tmp_path: Path, header: str, samples: int) -> None:
    path = tmp_path / "table.csv"
    path.write_text(f"{header}\n4,2,0\n5,8,1\n")
    data, _ = build_splits(read_text(path), None, None)
    assert len(data) == samples
    assert ("first row of numbers counts as a sample" in data.note) == (samples == 3)


def build_wide_frame(columns: int, rows: int) -> pd.DataFrame:
    values = np.random.default_rng(0).integers(0, 2**20, (rows, columns)) / 2**20
    return pd.DataFrame(values).add_prefix("pixel_").assign(label=np.arange(rows) % 2)


@pytest.mark.parametrize("with_arrow", [True, False])
@pytest.mark.parametrize("options", [{}, {"header": False}, {"sep": ";", "decimal": ","}])
def test_lines_longer_than_the_sniffed_start_are_read(
    options: dict[str, Any], with_arrow: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(table_format, "SNIFFED_BYTES", 256)
    if not with_arrow:
        monkeypatch.setitem(sys.modules, "pyarrow", None)
    frame = build_wide_frame(columns=40, rows=100)
    frame.to_csv(tmp_path / "t.csv", index=False, **options)
    features, labels = read(tmp_path / "t.csv").fields.values()
    assert np.array_equal(features, frame.iloc[:, :-1])
    assert np.array_equal(labels, frame["label"])


@pytest.mark.extended
@pytest.mark.parametrize("text", ["word " * 30_000, 'a "line", and more\n' * 15_000], ids=["one line", "many lines"])
def test_a_cell_may_be_longer_than_the_limit_of_the_csv_module(text: str, tmp_path: Path) -> None:
    frame = pd.DataFrame({"x": [0.5, 1.5, 2.5], "text": [text.strip(), "short", "other"], "label": [1, 0, 1]})
    frame.to_csv(tmp_path / "t.csv", index=False)
    limit = csv.field_size_limit()
    assert pd.DataFrame(read_table(tmp_path / "t.csv")).to_dict() == frame.to_dict()
    assert csv.field_size_limit() == limit


def test_a_wide_header_of_numbers_is_read_as_a_sample_with_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(table_format, "SNIFFED_BYTES", 256)
    build_wide_frame(columns=40, rows=30).set_axis(range(400, 810, 10), axis=1).to_csv(tmp_path / "t.csv", index=False)
    with pytest.warns(UserWarning, match="could be column names or a sample"):
        assert len(read(tmp_path / "t.csv")) == 31


@pytest.mark.parametrize(
    ("text", "words", "rows"),
    [
        ("0,1,2,0\n" + LABEL_FIRST, r"line 1 of .* \(0, 1, 2, 0\), and is read as a sample", 4),
        ("400,402,404,406\n" + LABEL_FIRST, "line 1 of .* column names or a sample", 4),
        ("3,1,2,kind\n" + FRUIT * 10, "line 1 of .* column names or a sample", 31),
        ("Fruit, weighed in May, by hand\n" + FRUIT * 2, "line 1 of .* skipped as a title", 6),
        ("Fruit, in May, June, July, August, by hand\n" + FRUIT * 2, "skipped as a title", 6),
        ("Fruit, May 3, 2020\n" + FRUIT * 2, "skipped as a title", 6),
    ],
)
def test_ambiguous_first_lines_are_read_with_a_warning(text: str, words: str, rows: int, tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text(text)
    with pytest.warns(UserWarning, match=words):
        data = read(tmp_path / "t.csv")
    assert len(data) == rows


@pytest.mark.parametrize("row", [0, 3])
@pytest.mark.parametrize("cell", ["1984", "1,5", "1,234", "007", "True", "$5"])
def test_a_text_column_stays_text_if_a_cell_looks_like_a_number(cell: str, row: int, tmp_path: Path) -> None:
    titles = ["Emma", "Dune", "", "Ulysses", "€7", "Beloved"]
    titles.insert(row, cell)
    lines = [f'"{title}",{number}.500,{number % 2}\n' for number, title in enumerate(titles, 1)]
    (tmp_path / "t.csv").write_text("".join(["title,x,label\n", *lines]), encoding="utf-8")
    expected = pd.read_csv(tmp_path / "t.csv", keep_default_na=False)
    assert pd.DataFrame(read_table(tmp_path / "t.csv")).to_dict() == expected.to_dict()
    assert "text columns are ignored ('title')" in read(tmp_path / "t.csv").note


@pytest.mark.parametrize("gap", ["unknown", "NA", ""])
def test_numbers_with_mostly_gaps_are_not_taken_for_text(gap: str, tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text("age,x,label\n" + "".join(f"{age},1,0\n" for age in [31, gap, gap, gap, 45]))
    with pytest.raises(DataMalformed, match=r"line 3 of .*'age' is .*such as line 2"):
        read(tmp_path / "t.csv")


def test_a_large_table_may_have_more_columns_than_a_process_has_open_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    frame = build_wide_frame(columns=300, rows=20)
    frame.to_csv(tmp_path / "t.csv", index=False)
    monkeypatch.setattr(text_tables, "LARGE", 1)
    monkeypatch.setattr(text_tables, "PIECE_BYTES", 30_000)
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, hard))
    try:
        features = read(tmp_path / "t.csv").fields["features"]
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    assert np.array_equal(features, frame.iloc[:, :-1])

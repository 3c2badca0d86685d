"""A stray quote in a text table is refused with its line, and properly quoted line breaks are read."""

from __future__ import annotations

import csv
import gzip
import itertools
from pathlib import Path

import pytest

from solvent.ml.samples.tables import read_table
from solvent.ml.training.datasets.data import DataMalformed

NAMES = ["name", "price", "remark", "label", "comment"]
TEXT_COLUMNS = (0, 2, 4)


def make_rows(count: int) -> list[list[str]]:
    return [[*NAMES], *(["Ann", str(row), "fine", str(row % 2), "good"] for row in range(count))]


def write(path: Path, rows: list[list[str]], separator: str = ",", end: str = "\n") -> Path:
    content = "".join(separator.join(row) + end for row in rows).encode()
    path.write_bytes(gzip.compress(content) if path.suffix == ".gz" else content)
    return path


@pytest.mark.parametrize(("separator", "end"), [(",", "\n"), ("\t", "\n"), (";", "\r\n"), (", ", "\r")])
@pytest.mark.parametrize("later", ["good", '"Bad', '5"', '"', '"so, so"'])
def test_a_quote_that_swallows_rows_is_refused(separator: str, end: str, later: str, tmp_path: Path) -> None:
    for column, (row, later_row) in itertools.product(range(5), [(0, 3), (1, 2), (4, 9), (11, 12)]):
        rows = make_rows(12)
        rows[row][column] = '"' + rows[row][column]
        rows[later_row][column] = later
        with pytest.raises(DataMalformed, match=f"line {row + 1} has a quote"):
            read_table(write(tmp_path / "t.csv", rows, separator, end))


@pytest.mark.extended
@pytest.mark.parametrize(("name", "row"), [("t.csv", 2), ("t.csv.gz", 14_000)])
def test_an_open_quote_is_found_anywhere_in_a_large_file(name: str, row: int, tmp_path: Path) -> None:
    rows = make_rows(15_000)
    rows[row][-1] = '"Great value'
    with pytest.raises(DataMalformed, match=f"line {row + 1:,} has a quote that is never closed"):
        read_table(write(tmp_path / name, rows))


@pytest.mark.parametrize("text", ['5" wide', '"Great" value', 'a "b" c'])
def test_a_quote_within_its_line_loses_no_row(text: str, tmp_path: Path) -> None:
    rows = make_rows(6)
    for column in TEXT_COLUMNS:
        rows[2][column] = rows[4][column] = text
    assert read_table(write(tmp_path / "t.csv", rows))["price"].tolist() == list(range(6))


@pytest.mark.parametrize("quoting", [csv.QUOTE_MINIMAL, csv.QUOTE_ALL])
@pytest.mark.parametrize("text", ["Hello\nWell, bye", 'a, b\n\n"c", d\n', "1,2\n3,4", '"\n"', "a,b,c,d,e\nf"])
def test_cells_may_have_line_breaks(text: str, quoting: int, tmp_path: Path) -> None:
    for columns in ([1, 4], [0, 1], range(5)):
        rows = make_rows(6)
        for column in TEXT_COLUMNS:
            rows[2][column] = rows[6][column] = text
        with (tmp_path / "t.csv").open("w", newline="") as file:
            csv.writer(file, quoting=quoting).writerows([row[column] for column in columns] for row in rows)
        assert read_table(tmp_path / "t.csv")["price"].tolist() == list(range(6))


@pytest.mark.parametrize("address", ["Calle Mayor, 12\n28013, Madrid", "Calle Mayor,12\nCentro,Madrid"])
def test_the_lines_of_an_address_are_no_rows(address: str, tmp_path: Path) -> None:
    with (tmp_path / "t.csv").open("w", newline="") as file:
        csv.writer(file).writerows([["rooms", "address", "price"], *([3, text, 0.5] for text in (address, "x") * 3)])
    assert read_table(tmp_path / "t.csv")["price"].tolist() == [0.5] * 6

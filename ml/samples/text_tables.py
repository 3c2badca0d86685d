"""Parsing of text tables: clean files with pyarrow, if it is installed, and others cell by cell."""

from __future__ import annotations

import csv
import sys
from array import array
from collections import Counter
from collections.abc import Mapping
from pathlib import Path

import numpy as np

from solvent.ml.samples.chunked_tables import gather
from solvent.ml.samples.table_cells import CURRENCY, has_several_numbers, is_text_column, read_digits
from solvent.ml.samples.table_format import TableFormat, allowing_long_cells, detect_format
from solvent.ml.samples.table_header import UNNAMED, report_ambiguous_header
from solvent.ml.training.datasets.data import DataMalformed
from solvent.ml.training.large_arrays import LARGE
from solvent.ml.training.tensor_files import PIECE_BYTES

Columns = Mapping[str, np.ndarray]
WORDS = {"true": 1.0, "false": 0.0}
SHOWN_CHARACTERS = 200


@allowing_long_cells()
def read_text(path: Path) -> Columns:
    """Read a file's columns as numbers or text. Raises `UnreadableFile`, or `DataMalformed` with line and value."""
    try:
        form = detect_format(path)
    except csv.Error as error:
        raise DataMalformed(f"{path} is not a valid table: {error}") from None
    if form.doubt:
        report_ambiguous_header(form.doubt)
    twice = next((name for name, count in Counter(form.columns).items() if name and count > 1), None)
    if twice is not None:
        raise DataMalformed(f"{path} has two columns called {twice!r}")
    try:
        columns = _read_clean(form) or _read_rows(form)
    except csv.Error as error:
        raise DataMalformed(f"{path} is not a valid table: {error}") from None
    summed = [name for name, column in columns.items() if _ends_in_its_sum(column)]
    if len(summed) > 1:
        raise DataMalformed(
            f"the last row of {path} holds the sums of {summed[0]!r} and {summed[1]!r}: remove that row"
        )
    return columns


def _ends_in_its_sum(column: np.ndarray) -> bool:
    if column.dtype.kind != "f" or len(column) < 5 or column[-1] <= column[:1000][:-1].max():
        return False
    return bool(np.isclose(column[:-1].sum(), column[-1], rtol=1e-4, atol=0))


def _read_clean(form: TableFormat) -> Columns | None:
    """Read a clean file with pyarrow, which is much faster; None if a cell needs the slow path."""
    try:
        from pyarrow import csv as arrow
    except ModuleNotFoundError:
        return None
    if not form.is_utf8 or form.columns.count("") > 1:
        return None
    reading = arrow.ReadOptions(column_names=form.columns, skip_rows=form.first - 1)
    parsing = arrow.ParseOptions(delimiter=form.separator, newlines_in_values=True)
    converting = arrow.ConvertOptions(decimal_point=form.decimal, strings_can_be_null=True)
    try:
        reading.block_size = PIECE_BYTES
        first = arrow.open_csv(str(form.path), reading, parsing, converting).schema
        kinds = {"int64": "double", "double": "double", "bool": "bool"}
        converting.column_types = {field.name: kinds.get(str(field.type), "string") for field in first}
        if form.path.stat().st_size >= LARGE:
            columns = gather(arrow.open_csv(str(form.path), reading, parsing, converting))
        else:
            table = arrow.read_csv(str(form.path), reading, parsing, converting)
            is_whole = not any(column.null_count for column in table.columns)
            columns = {name: table[name].to_numpy() for name in table.column_names} if is_whole else None
    except ValueError:
        return None
    if columns is None:
        return None
    words = (word for column in columns.values() if column.dtype == object for word in set(column))
    return columns if all(_is_plain_text(word.strip(), form) for word in words) else None


def _is_plain_text(cell: str, form: TableFormat) -> bool:
    return bool(cell) and '"' not in cell and cell.lower() not in WORDS and read_digits(cell, form.decimal) is None


def _read_rows(form: TableFormat) -> Columns:
    """Parse a file cell by cell, accepting spreadsheet formats."""
    columns = [_Column(form, name) for name in form.columns]
    named = max(place for place, name in enumerate(form.columns, 1) if name)
    for line, row in form.rows():
        if len(row) < named or any(row[len(columns) :]):
            raise DataMalformed(
                f"line {line} of {form.path} has {len(row)} cells, but the table has {len(columns)} columns: "
                f"{_shorten(str(row))}"
            )
        for place, column in enumerate(columns):
            column.append(line, row[place] if place < len(row) else "")
    _settle_mixed_columns(form, columns)
    for place, column in enumerate(columns[:-1], 1):
        if not column.name and any(column.words):  # further down than `detect_format` looks
            column.name = UNNAMED.format(place)
    return {
        column.name: np.frombuffer(column.numbers, np.float64) if column.numbers else np.array(column.words, object)
        for column in columns
        if column.numbers or any(column.words) or column.name
    }


def _settle_mixed_columns(form: TableFormat, columns: list[_Column]) -> None:
    """Read the columns with both numbers and words again, as text. Raises `DataMalformed` if one is not text."""
    mixed: dict[int, list[str]] = {place: [] for place, column in enumerate(columns) if column.numbers and column.words}
    for _, row in form.rows() if mixed else ():
        for place, cells in mixed.items():
            cells.append(sys.intern(row[place]) if place < len(row) else "")
    for place, column in enumerate(columns):
        if place in mixed:
            column.replace_by_text(mixed[place])
        elif column.second_currency:
            line, cell = column.second_currency
            raise DataMalformed(f"line {line} of {form.path}: {column.name!r} is {cell!r}; use one currency")


def _shorten(text: str) -> str:
    return text if len(text) <= SHOWN_CHARACTERS else f"{text[:SHOWN_CHARACTERS]}..."


class _Column:
    """The cells of a column that are numbers, and the others. Mutable while it is read."""

    def __init__(self, form: TableFormat, name: str) -> None:
        self.form, self.name = form, name
        self.numbers, self.words = array("d"), list[str]()
        self.first_word, self.currencies = 0, set[str]()
        self.first_number = 0
        self.second_currency: tuple[int, str] | None = None

    def append(self, line: int, cell: str) -> None:
        number = WORDS.get(cell.lower(), read_digits(cell, self.form.decimal))
        if number is not None and has_several_numbers(cell):
            number = None
        if number is None:
            self.words.append(sys.intern(cell))
            self.first_word = self.first_word or line
        else:
            self.numbers.append(number)
            self.currencies.update(CURRENCY.findall(cell))
            self.first_number = self.first_number or line
            if len(self.currencies) > 1 and not self.second_currency:
                self.second_currency = line, cell

    def replace_by_text(self, cells: list[str]) -> None:
        """Take all ``cells`` as text. Raises `DataMalformed` if they are rather numbers with some faults."""
        with_booleans_as_numbers = [str(WORDS.get(cell.lower(), cell)) for cell in cells]
        if not is_text_column(with_booleans_as_numbers):
            word = _shorten(repr(self.words[0])) if self.words[0] else "empty"
            raise DataMalformed(
                f"line {self.first_word} of {self.form.path}: {self.name!r} is {word}, while other rows have numbers "
                f"there, such as line {self.first_number}. Fix such cells, or drop those rows"
            )
        self.numbers = array("d")
        self.words = cells

"""Format detection for text tables: separator, decimal mark, and title lines above the header.

Spreadsheets write the same table in many ways. The format is inferred from the start of the file, and ambiguous files
are rejected.
"""

from __future__ import annotations

import csv
import gzip
import io
import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import islice, zip_longest
from pathlib import Path

from solvent.ml.samples.stray_quotes import find_stray_quote
from solvent.ml.samples.table_cells import has_several_numbers, is_numeric, is_text_column, read_digits
from solvent.ml.samples.table_header import MANY_ROWS, Rows, find_header
from solvent.ml.training.datasets.errors import DataMalformed
from solvent.text.files import Opener, read_encoding, read_lines, validate_no_nul

SNIFFED_BYTES = 1 << 18
"""The number of bytes from which the format is inferred, unless they have fewer than `MANY_ROWS` rows."""
LONGEST_CELL = 2**31 - 1
"""The largest limit that the module `csv` takes on every platform. Its default is 128 KiB."""
SEPARATORS = ",;\t|"
SEPARATOR_LINE = re.compile(r'"?sep=(.)"?\s*$', re.IGNORECASE)
"""Excel's optional first line, which specifies the separator."""


@dataclass(frozen=True, slots=True)
class TableFormat:
    """The format of a text table. ``columns`` are the names, and ``first`` is the first data line, from 1."""

    path: Path
    separator: str
    decimal: str
    columns: tuple[str, ...]
    first: int
    doubt: str = field(default="", compare=False)
    """A warning about the header."""

    def rows(self) -> Iterator[tuple[int, list[str]]]:
        """Yield every non-empty data row, with the line on which it starts."""
        return number_rows(islice(_read_lines(self.path), self.first - 1, None), self.separator, self.first)

    @property
    def is_utf8(self) -> bool:
        """Whether the file is encoded as UTF-8."""
        return read_encoding(self.path, _choose_opener(self.path)).startswith("utf-8")


@contextmanager
def allowing_long_cells() -> Iterator[None]:
    """Lift the limit of the module `csv` in this block. It is a setting of the process, which the user may rely on."""
    previous = csv.field_size_limit(LONGEST_CELL)
    try:
        yield
    finally:
        csv.field_size_limit(previous)


def _choose_opener(path: Path) -> Opener:
    return gzip.open if path.suffix.lower() == ".gz" else open


def _read_lines(path: Path) -> Iterator[str]:
    return read_lines(path, _choose_opener(path), newline="")


def number_rows(lines: Iterable[str], separator: str, first: int = 1) -> Iterator[tuple[int, list[str]]]:
    """Yield the rows that are not empty, each with the number of its first line."""
    reader = csv.reader(lines, delimiter=separator, skipinitialspace=True)
    line = first
    for row in reader:
        cells = [unicodedata.normalize("NFC", cell).strip() for cell in row]
        if any(cells):
            yield line, cells
        line = first + reader.line_num


def detect_format(path: Path) -> TableFormat:
    """Detect the format of a text table. Raises `DataMalformed` or `UnreadableFile`."""
    size = SNIFFED_BYTES
    text, is_cut = _read_start(path, size)
    while is_cut and _has_too_few_rows(text):
        size *= 4
        text, is_cut = _read_start(path, size)

    first_line = text.split("\n", 1)[0]
    validate_no_nul(path, first_line)  # a cell further down may have one
    separator_line = SEPARATOR_LINE.match(first_line)
    separator = separator_line[1] if separator_line else _find_separator(text)
    if fault := find_stray_quote(_read_lines(path), separator, is_numeric):
        raise DataMalformed(f"in {path}, {fault}")
    rows = list(number_rows(io.StringIO(text, newline=""), separator))
    if separator_line:
        rows = rows[1:]
    columns, body, doubt = find_header(path, rows)
    decimal = _find_decimal(path, body, separator)
    return TableFormat(path, separator, decimal, columns, body[0][0], doubt)


def _has_too_few_rows(text: str) -> bool:
    """Return whether the start of a file does not show what its columns usually hold."""
    # Only the right separator finds the quotes around a cell with line breaks. Any other counts more rows.
    readers = (csv.reader(io.StringIO(text, newline=""), delimiter=mark, skipinitialspace=True) for mark in SEPARATORS)
    return any(len(list(islice(filter(None, reader), MANY_ROWS))) < MANY_ROWS for reader in readers)


def _read_start(path: Path, size: int) -> tuple[str, bool]:
    """Return the first lines that fit into ``size`` bytes of UTF-8, and whether more follow."""
    lines: list[str] = []
    for line in _read_lines(path):
        size -= len(line.encode())
        if size < 0:
            break
        lines.append(line)
    return "".join(lines), size < 0


def _find_separator(text: str) -> str:
    """Choose the separator that gives most rows the same number of cells.

    Ties go to the one that leaves more numeric cells, as in 0,5;1,5, and then to the one that gives more cells.
    """

    def evenness(separator: str) -> tuple[float, float, int]:
        rows = [row for _, row in number_rows(io.StringIO(text, newline=""), separator)]
        width, count = Counter(map(len, rows)).most_common(1)[0] if rows else (0, 0)
        if width < 2:
            return 0.0, 0.0, 0
        return count / len(rows), sum(map(is_numeric, rows[-1])) / len(rows[-1]), width

    return max(SEPARATORS, key=evenness)


def _find_decimal(path: Path, body: Rows, separator: str) -> str:
    """Detect the decimal mark: 1,5 and 0,125 determine it, but 1,234 does not, nor does a number in a text column."""
    ambiguous = None
    certain_marks = set[str]()
    is_text = [is_text_column(cells) for cells in zip_longest(*(row for _, row in body), fillvalue="")]
    for line, row in body:
        for place, cell in enumerate(row):
            if "," not in cell and "." not in cell:
                continue
            marks = [mark for mark in ",." if read_digits(cell, mark) is not None]
            is_stray = bool(marks) and is_text[place] and not has_several_numbers(cell)
            if is_stray:
                continue
            if len(marks) == 1:
                certain_marks.add(marks[0])
            elif marks and ambiguous is None:
                ambiguous = line, cell
    if len(certain_marks) == 1:
        return certain_marks.pop()
    if certain_marks:
        return "."
    if ambiguous is not None and not (separator == "," and "." in ambiguous[1]):
        line, cell = ambiguous
        raise DataMalformed(
            f"line {line} of {path}: {cell} is ambiguous, because its separator could mark decimals or thousands; "
            "write numbers without thousands separators"
        )
    return "."

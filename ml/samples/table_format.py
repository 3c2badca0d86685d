"""Format detection for text tables: encoding, separator, decimal mark, and title lines above the header.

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
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import islice, zip_longest
from pathlib import Path
from typing import IO

from solvent.ml.samples.misreadings import keep_misreading
from solvent.ml.samples.stray_quotes import find_stray_quote
from solvent.ml.samples.table_cells import has_several_numbers, is_numeric, is_text_column, read_digits
from solvent.ml.samples.table_header import MANY_ROWS, Rows, find_header
from solvent.ml.training.datasets.errors import DataMalformed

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
    encoding: str
    separator: str
    decimal: str
    columns: tuple[str, ...]
    first: int
    doubt: str = field(default="", compare=False)
    """A warning about the header."""

    def rows(self) -> Iterator[tuple[int, list[str]]]:
        """Yield every non-empty data row, with the line on which it starts."""
        with open_text(self.path, self.encoding) as file:
            for _ in range(self.first - 1):
                file.readline()
            yield from number_rows(file, self.separator, self.first)


@contextmanager
def allowing_long_cells() -> Iterator[None]:
    """Lift the limit of the module `csv` in this block. It is a setting of the process, which the user may rely on."""
    previous = csv.field_size_limit(LONGEST_CELL)
    try:
        yield
    finally:
        csv.field_size_limit(previous)


def open_text(path: Path, encoding: str) -> IO[str]:
    """Open a text file, which may be compressed."""
    if path.suffix.lower() == ".gz":
        return gzip.open(path, "rt", encoding=encoding, newline="")
    return path.open(encoding=encoding, newline="")


def number_rows(lines: IO[str] | io.StringIO, separator: str, first: int = 1) -> Iterator[tuple[int, list[str]]]:
    """Yield the rows that are not empty, each with the number of its first line."""
    reader = csv.reader(lines, delimiter=separator, skipinitialspace=True)
    line = first
    for row in reader:
        cells = [unicodedata.normalize("NFC", cell).strip() for cell in row]
        if any(cells):
            yield line, cells
        line = first + reader.line_num


def detect_format(path: Path) -> TableFormat:
    """Detect the format of a text table. Raises `DataMalformed`."""
    size = SNIFFED_BYTES
    while _has_too_few_rows(path, size):
        size *= 4
    if size == SNIFFED_BYTES:
        return _infer_format(path, size)

    # Release 0.5.0 never read further, and so could mistake the header or the decimal mark of a wide table.
    released = None
    with suppress(DataMalformed):
        released = _infer_format(path, SNIFFED_BYTES)
    fault = f"The header and the decimal mark of {path} were inferred from too few rows."
    try:
        form = _infer_format(path, size)
    except DataMalformed:
        if released and keep_misreading(fault):
            return released
        raise
    return released if released and released != form and keep_misreading(fault) else form


def _has_too_few_rows(path: Path, size: int) -> bool:
    """Return whether a file is longer than ``size`` bytes, and these do not show what its columns usually hold."""
    _, text, is_cut = _read_start(path, size)
    if not is_cut:
        return False
    # Only the right separator finds the quotes around a cell with line breaks. Any other counts more rows.
    readers = (csv.reader(io.StringIO(text, newline=""), delimiter=mark, skipinitialspace=True) for mark in SEPARATORS)
    return any(len(list(islice(filter(None, reader), MANY_ROWS))) < MANY_ROWS for reader in readers)


def _infer_format(path: Path, size: int) -> TableFormat:
    encoding, text, _ = _read_start(path, size)
    separator_line = SEPARATOR_LINE.match(text.split("\n", 1)[0])
    separator = separator_line[1] if separator_line else _find_separator(text)
    _refuse_stray_quote(path, encoding, separator)
    rows = list(number_rows(io.StringIO(text, newline=""), separator))
    if separator_line:
        rows = rows[1:]
    columns, body, doubt = find_header(path, rows)
    decimal = _find_decimal(path, body, separator)
    return TableFormat(path, encoding, separator, decimal, columns, body[0][0], doubt)


def _refuse_stray_quote(path: Path, encoding: str, separator: str) -> None:
    opener = gzip.open if path.suffix.lower() == ".gz" else open
    try:
        with opener(path, "rt", encoding=encoding, errors="replace", newline="") as file:
            fault = find_stray_quote(file, separator, is_numeric)
    except (OSError, EOFError) as error:
        raise DataMalformed(f"{path} cannot be read: {error}") from None
    if fault and not keep_misreading(f"In {path}, {fault}."):
        raise DataMalformed(f"in {path}, {fault}")


def _read_start(path: Path, size: int) -> tuple[str, str, bool]:
    """Return the encoding, the lines in the first ``size`` bytes, and whether more may follow.

    Text that is not UTF-8 is read as Windows-1252.
    """
    try:
        with gzip.open(path) if path.suffix.lower() == ".gz" else path.open("rb") as file:
            start = file.read(size)
    except (OSError, EOFError) as error:
        raise DataMalformed(f"{path} cannot be read: {error}") from None
    if start.startswith((b"\xff\xfe", b"\xfe\xff")):
        encoding = "utf-16"
    else:
        encoding = "utf-8-sig"
        try:
            start.decode(encoding)
        except UnicodeDecodeError as error:
            if error.start < len(start) - 4:  # otherwise the last character may just be cut off
                encoding = "cp1252"
    text = start.decode(encoding, errors="replace")
    is_cut = len(start) == size
    if is_cut:
        text = text[: max(text.rfind("\n"), text.rfind("\r")) + 1]
    return encoding, text, is_cut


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
    marks_in_text = set[str]()
    is_text = [is_text_column(cells) for cells in zip_longest(*(row for _, row in body), fillvalue="")]
    for line, row in body:
        for place, cell in enumerate(row):
            if "," not in cell and "." not in cell:
                continue
            marks = [mark for mark in ",." if read_digits(cell, mark) is not None]
            is_stray = bool(marks) and is_text[place] and not has_several_numbers(cell)
            if len(marks) == 1:
                (marks_in_text if is_stray else certain_marks).add(marks[0])
            elif marks and ambiguous is None and not is_stray:
                ambiguous = line, cell
    fault = f"In {path}, numbers with a decimal comma were read as text, because a text column has one with a point."
    if certain_marks == {","} and "." in marks_in_text and keep_misreading(fault):
        return "."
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

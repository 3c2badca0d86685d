"""Tell the title lines, the column names and the first sample of a text table apart."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import dropwhile, pairwise
from pathlib import Path
from typing import NamedTuple

from solvent.ml.samples.table_cells import NO_VALUE, is_numeric, is_word, read_digits
from solvent.ml.training.datasets.errors import DataMalformed
from solvent.ml.training.differences import Difference, Kind
from solvent.text.user_warnings import warn_user

Rows = list[tuple[int, list[str]]]
"""Rows of cells, each with the number of its line."""
TARGETS = ("label", "labels", "target", "y", "class")
"""Common names of a target column, the most certain first."""
YEARS = range(1900, 2100)
INDEX = "__index_level_{}__"
"""The name for a leading column that has none, which is how pandas and R write an index."""
UNNAMED = "column{}"
"""The name for any other column that has none, from 1."""
MANY_ROWS = 20
"""The number of samples that show what a column usually holds."""
LONG_SERIES = 8
"""A sample hardly has this many values in order by chance."""
OUTLIER = 5
"""How far a name lies from the values of its column, as a multiple of their range."""


class AmbiguousHeader(UserWarning):
    """The first lines of a table could be read in another way."""


_NOTED = ContextVar[list[Difference] | None]("ambiguous headers", default=None)


@contextmanager
def noting_ambiguous_headers() -> Iterator[list[Difference]]:
    """Yield a list that gets the doubts about the tables that this block reads, in place of `AmbiguousHeader`."""
    noted: list[Difference] = []
    token = _NOTED.set(noted)
    try:
        yield noted
    finally:
        _NOTED.reset(token)


def report_ambiguous_header(doubt: str) -> None:
    """Note a `Header.doubt`, or warn of it outside `noting_ambiguous_headers`."""
    if (noted := _NOTED.get()) is None:
        warn_user(doubt, AmbiguousHeader)
    else:
        noted.append(Difference(Kind.DATA, f"{doubt[0].upper()}{doubt[1:]}."))


class Header(NamedTuple):
    """The names of the columns, and the samples below them. An empty column has no name."""

    columns: tuple[str, ...]
    body: Rows
    doubt: str = ""
    """A warning, if the first lines could be read in another way."""


def find_header(path: Path, rows: Rows) -> Header:
    """Find the header among the first rows of a file. Raises `DataMalformed` for no table, or an unclear target."""
    width = Counter(len(row) for _, row in rows).most_common(1)[0][0] if rows else 0
    regular = [row for _, row in rows if len(row) == width]
    used = [place for place in range(width) if any(row[place] for row in regular)]
    if len(used) < 2:
        raise DataMalformed(f"{path} is not a table: no line has several values separated by , ; | or tabs")
    wide = [index for index, (_, row) in enumerate(rows) if len(row) == width]
    start = next((index for index in wide if _is_full([rows[index][1][place] for place in used])), wide[-1])
    below = [row for _, row in rows[start + 1 :] if len(row) == width]
    above = rows[start - 1][1] if start else []
    is_as_wide = len(above) != width and [place for place, cell in enumerate(above) if cell] == used
    if is_as_wide and not _has_word_above_numbers(rows[start][1], below[:3]):  # it only ends in other separators
        below.insert(0, rows[start][1])
        start -= 1
    line, first = rows[start]
    is_names = _is_names(first, below)
    doubt = ""
    if is_names is None:
        is_names = _is_heading(first, below[:3])
        doubt = _describe_ambiguous(path, line, first, is_names)
    if is_names:
        if not rows[start + 1 :]:
            raise DataMalformed(f"{path} has column names on line {line}, and no rows below them")
        return Header(_name_columns(first, below, width), rows[start + 1 :], doubt)

    samples = [first, *below]
    while start and _is_sample(rows[start - 1][1], samples[:MANY_ROWS]):
        start -= 1
    body = rows[start:]
    line, above = rows[start - 1] if start else (0, [])
    if columns := _index_heading(above, [row for _, row in body if len(row) == width]):
        return Header(columns, body, doubt)
    names = [cell for cell in above if cell]
    kept = {0, *used}
    unnamed = tuple(UNNAMED.format(place + 1) if place in kept else "" for place in range(width))
    if 2 * len(names) <= len(used) and not any(name.lower() in TARGETS for name in names):  # a title, or nothing
        return Header(unnamed, body, doubt)
    if len(above) > used[-1] and not any(above[width:]):
        return Header(_name_columns(above, samples, width), body, doubt)

    mismatch = f"line {line} of {path} has {len(names)} names, but the rows below have {len(used)} values"
    advice = "name each column, or remove the line if it is a title"
    if any(name.lower() in TARGETS for name in names[:-1]) and names[-1].lower() not in TARGETS:
        raise DataMalformed(f"{mismatch}: {advice}")  # without names, the last column would be the target
    as_title = f"{mismatch}, so it is skipped as a title: {advice}"
    return Header(unnamed, body, ". Also, ".join(filter(None, [as_title, doubt])))


def _name_columns(names: list[str], samples: list[list[str]], width: int) -> tuple[str, ...]:
    """Return a name for each column of the ``samples`` that is not empty, also where the header has none."""
    columns = [*names, *[""] * width][:width]
    columns[0] = columns[0] or INDEX.format(0)
    for place, name in enumerate(columns):
        cells = [] if name else [cell for row in samples for cell in row[place : place + 1] if cell]
        # The last column needs no name, unless its integers would be taken for an index.
        if cells and (place < width - 1 or all(map(_is_integer, cells))):
            columns[place] = UNNAMED.format(place + 1)
    return tuple(columns)


def _is_sample(row: list[str], samples: list[list[str]]) -> bool:
    """Return whether a row with gaps has values like those of the ``samples`` below it."""
    if any(row[len(samples[0]) :]) or _has_word_above_numbers(row, samples[:3]):
        return False
    if any(cell.lower() in TARGETS for cell in _list_new_words(row, samples)):
        return False
    if any(map(is_numeric, row)) and _index_heading(row, samples):
        return False
    for place, (cell, column) in enumerate(zip(row, zip(*samples, strict=False), strict=False)):
        is_alike = is_word(column[0]) and place > 0 if is_word(cell) else is_numeric(column[0])  # titles start at 0
        if cell and (is_alike or cell in column):
            return True
    return False


def _is_names(row: list[str], below: list[list[str]]) -> bool | None:
    """Return whether a first row names the columns; None if it could as well be a sample."""
    if not below or _has_word_above_numbers(row, below[:3]):
        return _is_heading(row, below[:3])
    new_words = _list_new_words(row, below)
    places = [place for place, cell in enumerate(row) if is_numeric(cell)]
    is_heading = _is_heading(row, [])
    if len(new_words) < sum(map(is_word, row)):  # it has one of the classes below
        if not places:
            return not any(map(NO_VALUE.fullmatch, row))
        if not is_heading or len(places) >= LONG_SERIES:
            return is_heading
    elif is_heading or any(word.lower() in TARGETS and len(word) > 1 for word in new_words):  # y may mean yes
        return True
    else:
        columns = list(zip(*below, strict=True))
        filled = [place for place, cell in enumerate(row) if cell]
        numbers = [row[place] for place in places]
        classes = [Counter(columns[place]) for place in (filled[0], filled[-1]) if row[place] in new_words]
        are_names = _are_names(numbers, [columns[place][:MANY_ROWS] for place in places])
        is_unlike = are_names or len(row) != len(columns)
        if is_unlike and any(len(counts) < len(below) for counts in classes):
            return True
        # A word is suspect if it would be the only class with one sample, and sooner beside integers in order.
        is_ordered = all(map(str.isdecimal, numbers)) and _is_series([*map(float, numbers)])
        least = 2 if is_ordered and len(below) > 3 else MANY_ROWS // 2
        is_lone_word = any(min(counts.values()) >= least for counts in classes)
        if not (is_unlike or is_lone_word):
            return False
    return None


def _describe_ambiguous(path: Path, line: int, row: list[str], is_names: bool) -> str:
    reading = "names" if is_names else "a sample"
    shown = ", ".join(row if len(row) <= 6 else [*row[:3], "...", *[*filter(None, row)][-2:]]).rstrip(", ")
    return (
        f"line {line} of {path} could be column names or a sample ({shown}), and is read as {reading}. If it has "
        "names, replace them by words. If it is a sample, add a line of names above it"
    )


def _are_names(numbers: list[str], columns: list[tuple[str, ...]]) -> bool:
    """Return whether numbers look like names of these columns: pandas' 0, 1, 2, or a series such as wavelengths."""
    if len(numbers) < 2:
        return False
    names = [_read_roughly(cell) for cell in numbers]
    # `pd.concat` counts the columns of each part from 0. A sample may well have 0 and 1, if others have them too.
    if all(map(str.isdecimal, numbers)) and all(b in (0, a + 1) for a, b in pairwise([-1, *names])):
        below_ones = [column for name, column in zip(names, columns, strict=True) if name == 1]
        return max(names) > 1 or any({"0", "1"}.isdisjoint(column) for column in below_ones)
    values = [[_read_roughly(cell) for cell in column if is_numeric(cell)] for column in columns]
    if not all(values) or not _is_series(names):
        return False
    if len(names) >= LONG_SERIES and not any(map(_is_series, map(list, zip(*values, strict=False)))):
        return True
    outliers = sum(
        0 < OUTLIER * (max(column) - min(column)) < max(min(column) - name, name - max(column))
        for name, column in zip(names, values, strict=True)
    )
    return 2 * outliers > len(names) and len(columns[0]) > 2


def _is_series(values: list[float]) -> bool:
    return all(a < b for a, b in pairwise(values)) or all(a > b for a, b in pairwise(values))


def _read_roughly(cell: str) -> float:
    """Parse a numeric cell before the decimal mark is known."""
    return read_digits(cell, ".") or read_digits(cell, ",") or 0.0


def _is_integer(cell: str) -> bool:
    return is_numeric(cell) and _read_roughly(cell).is_integer()


def _list_new_words(row: list[str], below: list[list[str]]) -> list[str]:
    """List the words of a row that do not occur again in their column."""
    words = [(place, cell) for place, cell in enumerate(row) if is_word(cell)]
    return [word for place, word in words if all(other[place] != word for other in below)]


def _has_word_above_numbers(row: list[str], below: list[list[str]]) -> bool:
    columns = zip(*below, strict=False)
    return any(is_word(cell) and all(map(is_numeric, column)) for cell, column in zip(row, columns, strict=False))


def _is_heading(row: list[str], below: list[list[str]]) -> bool:
    """Return whether a first row plainly names the columns. Names may be numbers, such as years or pandas' indices."""
    numbers = [cell for cell in row if is_numeric(cell)]
    if not numbers or _has_word_above_numbers(row, below):
        return True
    first = int(numbers[0]) if numbers[0].isdecimal() and int(numbers[0]) in YEARS else 0
    return len(numbers) > 2 and numbers == [str(first + index) for index in range(len(numbers))]


def _index_heading(row: list[str], below: list[list[str]]) -> tuple[str, ...] | None:
    """Return the column names if ``row`` names all columns but an index: pandas leaves the cells above a
    ``MultiIndex`` empty, and R writes no cell above its row names."""
    width = len(below[0])
    names = list(dropwhile(lambda cell: not cell, row))
    if len(names) < 2 or not all(names) or len(row) not in (width - 1, width) or not _is_heading(names, []):
        return None
    levels = width - len(names)
    if not any(other[-1] for other in below) or len({tuple(other[:levels]) for other in below}) < len(below):
        return None
    return (*map(INDEX.format, range(levels)), *names)


def _is_full(row: list[str]) -> bool:
    """Return whether a row can be a header or data. Titles leave cells empty.

    An unnamed index, or a trailing separator, may leave the first or last cell empty.
    """
    return all(row[1:-1]) and (len(row) > 2 or all(row))

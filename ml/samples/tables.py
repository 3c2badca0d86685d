"""Tabular data: CSV, Parquet, Feather and JSON Lines files, and pandas, Polars or Arrow data frames.

One column is the target. The other numeric columns become the float32 field ``features``, in order. Columns of lists or
images become separate fields.
"""

from __future__ import annotations

import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy as np

from solvent.ml.samples import arrow_tables, images
from solvent.ml.samples.table_cells import NUMBER
from solvent.ml.samples.table_header import TARGETS
from solvent.ml.samples.text_tables import Columns, read_text
from solvent.ml.training.datasets.data import ColumnNames, DataMalformed, DataMissing, Dataset
from solvent.ml.training.datasets.dtypes import LARGEST, ROWS_AT_ONCE, SMALLEST, narrow
from solvent.ml.training.large_arrays import allocate_array
from solvent.runtime.vm.check import MAX_NAME
from solvent.text.files import UnreadableFile

Array = np.ndarray
Splits = tuple[Dataset, Dataset | None]
TEXTS = (".csv", ".tsv", ".tab", ".txt", ".csv.gz", ".tsv.gz")
SUFFIXES = (*TEXTS, *arrow_tables.FORMATS)
INDEX = re.compile(r"Unnamed: \d+(\.\d+)*|__index_level_\d+__")
"""The names that pandas gives to an index without a name."""
AMOUNT = re.compile(r"-?\d[\d.,]*(\s\D+|[a-zA-Z]+)")
"""A number and its unit."""
UNNAMED = re.compile(r"column\d+")
"""What a column is called if its table has no header."""
LISTED = 10
"""The most classes that a note lists by name."""
QUOTED = "has its numbers in quotes, which makes them text: save them without quotes"


@dataclass(frozen=True, slots=True)
class Layout:
    """A table's target column, and its class names if it was text. The test set must use the same layout."""

    target: str
    classes: tuple[str, ...] = ()
    texts: tuple[str, ...] = ()
    """Text columns, which are ignored."""
    inputs: tuple[str, ...] = ()
    """Columns that the model gets, in their order."""
    quoted: tuple[str, ...] = ()
    """The text columns that hold only numbers, as a JSON file with numbers in quotes gives them."""

    def __str__(self) -> str:
        target = f"the target is {self.target!r}" + (f" ({list_classes(self.classes)})" if self.classes else "")
        if all(map(UNNAMED.fullmatch, (self.target, *self.inputs))):  # names that are numbers can look like a sample
            target += "; a first row of numbers counts as a sample, so write any column names as words"
        texts = ", ".join(map(repr, self.texts[:LISTED])) + (", ..." if len(self.texts) > LISTED else "")
        if not self.texts:
            return target
        note = f"{target}; text columns are ignored ({texts}): encode them as numbers to use them"
        return f"{note}. {self.quoted[0]!r} {QUOTED}" if self.quoted else note


def list_classes(names: Sequence[str]) -> str:
    """Describe which index stands for which class."""
    known = ", ".join(f"{number} {name}" for number, name in enumerate(names[:LISTED]))
    return known + (", ..." if len(names) > LISTED else "")


def is_field_name(name: str) -> bool:
    """Return whether a task's program can hold this as the name of a field."""
    return 1 <= len(name) <= MAX_NAME and name.isascii() and name.isprintable()


def is_table(path: Path) -> bool:
    return path.name.lower().endswith(SUFFIXES)


def is_frame(value: Any) -> bool:
    """Return whether this is a data frame, of whatever library."""
    return hasattr(value, "columns") and hasattr(value, "shape") and len(value.shape) == 2


def read_table(path: Path, target: str | None = None) -> Columns:
    """Read the columns of a file. Raises `DataMissing`, or `DataMalformed` with the line and the value."""
    if not path.is_file():
        raise DataMissing(f"there is no file {path}")
    try:
        if path.suffix.lower() in arrow_tables.FORMATS:
            return arrow_tables.read_file(path, TARGETS if target is None else [target])
        return read_text(path)
    except UnreadableFile as error:
        raise DataMalformed(str(error)) from None


def join_tables(shards: Sequence[tuple[Path, Columns]]) -> Columns:
    """Concatenate the rows of several files. Raises `DataMalformed` unless they have the same columns."""
    if not shards:
        raise DataMissing("the folder has test samples only: add a file or subfolder called train")
    shards = [(path, shard) for path, shard in shards if any(map(len, shard.values()))] or shards[:1]
    if len(shards) == 1:
        return shards[0][1]
    shapes = [
        {name: column.shape[1:] for name, column in shard.items() if not is_index(name, column)} for _, shard in shards
    ]
    for (path, _), shard_shapes in zip(shards, shapes, strict=True):
        if shard_shapes != shapes[0]:
            these, those = (
                ", ".join(f"{name}{list(shape) or ''}" for name, shape in by_name.items())
                for by_name in (shard_shapes, shapes[0])
            )
            raise DataMalformed(f"{path} has the columns {these}, but {shards[0][0]} has {those}")
    try:
        return {name: np.concatenate([shard[name] for _, shard in shards]) for name in shapes[0]}
    except TypeError as error:
        raise DataMalformed(f"{shards[0][0]} and the files after it differ in a column's type: {error}") from None


def frame_columns(frame: Any, target: str | None = None) -> Columns:
    """Return the columns of a data frame, without its index."""
    is_arrow = type(frame).__module__.startswith("pyarrow")
    names = frame.column_names if is_arrow else list(frame.columns)
    twice = next((name for name, count in Counter(names).items() if count > 1), None)
    if twice is not None:
        raise DataMalformed(f"two columns are called {twice!r}")
    if is_arrow:
        return arrow_tables.table_columns(frame, TARGETS if target is None else [target])
    return {str(name): _unbox(str(name), np.asarray(frame[name])) for name in names}


def _unbox(name: str, column: Array) -> Array:
    """Convert a column of Python numbers, such as the decimals that databases give, to a numeric type."""
    if column.dtype != object:
        return column
    for row, cell in enumerate(column):
        if isinstance(cell, list) and any(value is None for value in cell):
            raise DataMalformed(f"{name}[{row}] has an empty entry: fill it in, or drop the row")
    if not all(isinstance(value, int | float | Decimal | np.number | np.bool_) for value in column):
        return column
    return np.array([float(value) if isinstance(value, Decimal) else value for value in column])


def named_target(names: Iterable[str], target: str | None) -> str | None:
    """Return ``target``, else the column with a common name of a target, if any."""
    conventional = (name for known in TARGETS for name in names if str(name).strip().lower() == known)
    return target if target is not None else next(conventional, None)


def build_splits(train: Columns, test: Columns | None, target: str | None) -> Splits:
    """Convert both splits of a table with the target and the classes of the first."""
    layout = find_layout(train, target)
    first, *others = images.decode_columns([train] if test is None else [train, test])
    return build_dataset(first, layout), build_dataset(others[0], layout) if others else None


def find_layout(columns: Columns, target: str | None) -> Layout:
    """Choose the target: the specified column, else one with a common target name, else the last."""
    if not columns:
        raise DataMalformed("the table has no columns")
    names = [name for name, column in columns.items() if not is_index(name, column)]
    named = named_target(columns, target)
    chosen = named if named is not None else (names or list(columns))[-1]
    if chosen not in columns:
        raise DataMalformed(f"TARGET is {chosen!r}, but the columns are {', '.join(columns)}")
    texts = tuple(name for name in names if name != chosen and is_text(columns[name]))
    inputs = tuple(name for name in names if name != chosen and not is_text(columns[name]))
    quoted = tuple(name for name in texts if _has_quoted_numbers(columns[name]))
    if quoted and not inputs:
        raise DataMalformed(f"the table has no numeric input column. {quoted[0]!r} {QUOTED}")
    if not is_text(columns[chosen]):
        return Layout(chosen, (), texts, inputs, quoted)
    classes = sorted({_text(value) for value in set(columns[chosen]) if not is_missing(value)})
    if len(classes) == 1 < len(columns[chosen]) and named is None:
        raise DataMalformed(
            f"the last column, {chosen!r}, has only the value {classes[0]!r}: set TARGET to the column to predict"
        )
    units = {match and match[1] for match in map(AMOUNT.fullmatch, classes)}
    if len(classes) > LISTED and len(units) == 1 and None not in units:
        raise DataMalformed(
            f"{chosen} has amounts as text, such as {classes[0]!r}: convert them to numbers without a unit"
        )
    # Integers in quotes may well name classes. So may a few fractions, such as ratings.
    is_measured = len(classes) > LISTED and all(map(NUMBER.match, classes))
    if is_measured and not all(float(name).is_integer() for name in classes):
        raise DataMalformed(
            f"the target {chosen!r} {QUOTED}. If each value is a class, such as a code, replace it by an integer label"
        )
    known: dict[str, str] = {}
    for name in classes:
        other = known.setdefault(unicodedata.normalize("NFKC", name).casefold().strip(" .\0"), name)
        if other != name:
            raise DataMalformed(
                f"{chosen} has both {other!r} and {name!r}: use one spelling per class, or integer labels if the "
                "classes differ"
            )
    return Layout(chosen, tuple(classes), texts, inputs, quoted)


def _has_quoted_numbers(column: Array) -> bool:
    """Return whether the first rows of a text column are all numbers, or lists of them."""
    cells = [_text(cell) for cell in column[:1000].ravel() if not is_missing(cell)]
    words = [word.strip("[]' ") for cell in cells for word in cell.split(",")]
    return bool(words) and all(map(NUMBER.match, words))


def is_text(column: Array) -> bool:
    """Return whether a column holds text, or nothing at all."""
    if column.dtype.kind in "UST":
        return True
    return column.dtype == object and isinstance(
        next((cell for cell in column if np.ndim(cell) or not is_missing(cell)), ""), str
    )


def build_dataset(columns: Columns, layout: Layout) -> Dataset:
    """Convert a table to fields. Raises `DataMalformed` with the row (from 0) and value of a non-numeric cell."""
    plain_columns: dict[str, Array] = {}
    lists: dict[str, Array] = {}
    lacking = next((name for name in layout.inputs if name not in columns), None)
    if lacking is not None:
        raise DataMalformed(
            f"the test samples lack the training column {lacking!r}; their columns are {', '.join(columns)}"
        )
    for name in layout.inputs:
        column = columns[name]
        (lists if _is_nested(column) else plain_columns)[name] = column
    if layout.target in columns and layout.texts and not layout.inputs:
        raise DataMalformed(
            f"the table's only inputs are text ({', '.join(map(repr, layout.texts[:LISTED]))}), and a model takes "
            "numbers: tokenize the text in a task file, or pass a tokenized dataset that `save_to_disk` wrote. For "
            "`solvent verify`, pass the publisher's script as --task"
        )
    if layout.target not in columns or not (plain_columns or lists):
        raise DataMalformed(
            f"expected the target {layout.target!r} and at least one input column, got the columns {', '.join(columns)}"
        )
    fields = {name: narrow(name, column) for name, column in lists.items()}
    if plain_columns:
        features = allocate_array((len(columns[layout.target]), len(plain_columns)), np.float32)
        numbers = []
        for name, column in plain_columns.items():
            refuse_missing(name, column)
            if column.dtype.kind in "OUST":
                raise DataMalformed(
                    f"{name}[0] is {column[0]!r}, which is not a number: drop the column, encode it as numbers, or "
                    f"make it the TARGET (now {layout.target!r})"
                )
            _refuse_merged_integers(name, column)
            numbers.append(narrow(name, column.astype(np.float64) if column.dtype.kind in "iu" else column))
        for first in range(0, len(features), ROWS_AT_ONCE):
            rows = slice(first, first + ROWS_AT_ONCE)
            np.stack([column[rows] for column in numbers], axis=1, out=features[rows])
        fields = {"features": features, **fields}
    fields[_field_name(layout.target)] = read_target(columns, layout)
    names = ColumnNames(layout.target, tuple(plain_columns), layout.classes)
    return Dataset(fields, note=str(layout), named_classes=len(layout.classes), columns=names)


def _field_name(target: str) -> str:
    """Return the column's name, unless it is invalid as a field name (non-ASCII or too long)."""
    return target if is_field_name(target) and target != "features" else "target"


def _is_nested(column: Array) -> bool:
    return column.ndim > 1 or (column.dtype == object and len(column) > 0 and np.ndim(column[0]) > 0)


def _refuse_merged_integers(name: str, column: Array) -> None:
    """Refuse large integers that lie close together. `narrow` would take their differences for rounding noise."""
    if column.dtype.kind not in "iuf" or column.dtype.itemsize < 8 or not len(column):
        return
    low, high = column.min().item(), column.max().item()
    size = max(abs(low), abs(high))
    if not LARGEST < size <= 2**64:
        return
    may_be_rounded = column.dtype.kind == "f" and size > 2**53  # text is parsed to float64
    if np.float32(low) == np.float32(high) and (high - low >= 1 or may_be_rounded):
        raise DataMalformed(
            f"{name} lies between {int(low)} and {int(high)}, which float32 cannot distinguish: subtract the smallest "
            "value, or drop the column"
        )


def read_target(columns: Columns, layout: Layout) -> Array:
    """Convert the target column: integral values to integers, and text to class indices."""
    if layout.target not in columns:
        raise DataMalformed(f"the target {layout.target!r} is missing; the columns are {', '.join(columns)}")
    column = columns[layout.target]
    if _is_nested(column):
        return narrow(layout.target, column)
    refuse_missing(layout.target, column)
    if layout.classes:
        numbers = {name: number for number, name in enumerate(layout.classes)}
        texts = [_text(value) for value in column]
        strange = next((row for row, text in enumerate(texts) if text not in numbers), None)
        if strange is not None:
            raise DataMalformed(
                f"{layout.target}[{strange}] is {texts[strange]!r}, a class that no training sample has"
            )
        return np.array([numbers[text] for text in texts], np.int32)
    if column.dtype == np.float16:
        column = column.astype(np.float32)
    if column.dtype.kind == "f" and ((column == np.floor(column)) & (column >= SMALLEST) & (column <= LARGEST)).all():
        return column.astype(np.int32)
    _refuse_merged_integers(layout.target, column)
    return narrow(layout.target, column)


def _text(value: Any) -> str:
    return unicodedata.normalize("NFC", str(value)).strip()


def is_missing(value: Any) -> bool:
    return value is None or str(value).strip() in ("", "<NA>") or value != value


def is_index(name: str, column: Array) -> bool:
    """Check for a pandas index, or a column without a name that is empty or numbers the rows in any order."""
    if name and not INDEX.fullmatch(name):
        return False
    if name.startswith("__"):
        return True
    if column.dtype.kind not in "iuf":
        return all(value in ("", None) for value in column)
    return bool((column == np.floor(column)).all() or np.isnan(column).all())


def refuse_missing(name: str, column: Array) -> None:
    if column.dtype.kind == "f":
        missing = ~np.isfinite(column)
    elif column.dtype == object:
        missing = np.fromiter(map(is_missing, column), bool, len(column))
    else:
        return
    if missing.any():
        row = int(missing.argmax())
        raise DataMalformed(
            f"{name}[{row}] is {str(column[row]).strip() or 'empty'}: fill in missing values, or drop those rows"
        )

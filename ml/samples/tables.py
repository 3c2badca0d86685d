"""Tables as people have them: CSV and parquet files, and data frames of pandas, Polars or Arrow.

All number columns but one become one field ``features`` of float32, in their order; the other is the target. Columns
that hold lists, such as tokens, are fields of their own.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from solvent.ml.samples.pieces import gather
from solvent.ml.samples.text_tables import Columns, read_text
from solvent.ml.training.data import DataMalformed, DataMissing, Dataset
from solvent.ml.training.dtypes import LARGEST, ROWS_AT_ONCE, SMALLEST, narrow
from solvent.ml.training.large_arrays import LARGE, room_for
from solvent.runtime.vm.check import MAX_NAME

Array = np.ndarray
TEXTS = (".csv", ".tsv", ".tab", ".txt", ".csv.gz", ".tsv.gz")
SUFFIXES = (*TEXTS, ".parquet")
TARGETS = ("label", "labels", "target", "y", "class")
"""Names by which a target is known, the surest first."""
INDEXES = ("", "Unnamed: 0", "__index_level_0__")
"""Names of the row numbers that pandas writes beside a table."""
AMOUNT = re.compile(r"-?\d[\d.,]*(\s\D+|[a-zA-Z]+)")
"""A number and its unit."""
LISTED = 10
"""Classes that are told by name."""


@dataclass(frozen=True, slots=True)
class Layout:
    """Which column is the target, and the names behind its numbers if it was text: what a test set has to share."""

    target: str
    classes: tuple[str, ...] = ()
    texts: tuple[str, ...] = ()
    """Columns that are left out, since a model reads numbers."""
    inputs: tuple[str, ...] = ()
    """Columns that the model gets, in their order."""

    def __str__(self) -> str:
        target = f"the target is {self.target!r}" + (f" ({list_classes(self.classes)})" if self.classes else "")
        texts = ", ".join(map(repr, self.texts[:LISTED])) + (", ..." if len(self.texts) > LISTED else "")
        return f"{target}; text is left out ({texts}): number it to use it" if self.texts else target


def list_classes(names: Sequence[str]) -> str:
    """Which number stands for which class."""
    known = ", ".join(f"{number} {name}" for number, name in enumerate(names[:LISTED]))
    return known + (", ..." if len(names) > LISTED else "")


def is_field_name(name: str) -> bool:
    """Whether a task's program can hold this as the name of a field."""
    return 1 <= len(name) <= MAX_NAME and name.isascii() and name.isprintable()


def is_table(path: Path) -> bool:
    return path.name.lower().endswith(SUFFIXES)


def is_frame(value: Any) -> bool:
    """Whether this is a data frame, of whatever library."""
    return hasattr(value, "columns") and hasattr(value, "shape") and len(value.shape) == 2


def read_table(path: Path) -> Columns:
    """The columns of a file. Raises `DataMissing`, or `DataMalformed` with the line and the value."""
    if not path.is_file():
        raise DataMissing(f"there is no file {path}")
    if path.suffix.lower() != ".parquet":
        return read_text(path)
    try:
        from pyarrow import parquet
    except ModuleNotFoundError:
        raise DataMissing(f"{path} needs a library that reads it: pip install pyarrow") from None
    try:
        if path.stat().st_size >= LARGE:
            found = gather(parquet.ParquetFile(path).iter_batches())
            if found is not None:
                return found
        return frame_columns(parquet.read_table(path))
    except (OSError, ValueError) as error:
        raise DataMalformed(f"{path} is no parquet file that can be read: {error}") from None


def frame_columns(frame: Any) -> Columns:
    """The columns of a data frame."""
    names = getattr(frame, "column_names", None) or list(frame.columns)
    twice = next((name for place, name in enumerate(names) if name in names[:place]), None)
    if twice is not None:
        raise DataMalformed(f"two columns are called {twice!r}")
    return {str(name): np.asarray(frame[name]) for name in names}


def find_layout(columns: Columns, target: str | None) -> Layout:
    """The target: the column that is named, else one that is called so, else the last."""
    names = [name for name, column in columns.items() if not _is_index(name, column)]
    named = next((name for known in TARGETS for name in columns if name.strip().lower() == known), None)
    chosen = target if target is not None else named or (names or list(columns))[-1]
    if chosen not in columns:
        raise DataMalformed(f"TARGET is {chosen!r}, but the columns are {', '.join(columns)}")
    texts = tuple(name for name in names if name != chosen and _is_text(columns[name]))
    inputs = tuple(name for name in names if name != chosen and name not in texts)
    if not _is_text(columns[chosen]):
        return Layout(chosen, (), texts, inputs)
    classes = sorted({_text(value) for value in set(columns[chosen]) if not _is_missing(value)})
    if len(classes) == 1 < len(columns[chosen]) and target is None and named is None:
        raise DataMalformed(f"the last column, {chosen!r}, says {classes[0]!r} only: name the one to learn as TARGET")
    units = {found and found[1] for found in map(AMOUNT.fullmatch, classes)}
    if len(classes) > LISTED and len(units) == 1 and None not in units:
        raise DataMalformed(f"{chosen} has amounts as text, such as {classes[0]!r}: make them numbers, without a unit")
    known: dict[str, str] = {}
    for name in classes:
        other = known.setdefault(unicodedata.normalize("NFKC", name).casefold().strip(" .\0"), name)
        if other != name:
            raise DataMalformed(
                f"{chosen} has {other!r} and {name!r}: spell a class in one way, or number the classes if they differ"
            )
    return Layout(chosen, tuple(classes), texts, inputs)


def _is_text(column: Array) -> bool:
    """Whether a column says something in words, or nothing at all."""
    if column.dtype.kind in "UST":
        return True
    return column.dtype == object and isinstance(
        next((one for one in column if np.ndim(one) or not _is_missing(one)), ""), str
    )


def build_dataset(columns: Columns, layout: Layout) -> Dataset:
    """The fields of a table. Raises `DataMalformed` with the row (from 0) and the value of what is no number."""
    given: dict[str, Array] = {}
    lists: dict[str, Array] = {}
    lacking = next((name for name in layout.inputs if name not in columns), None)
    if lacking is not None:
        raise DataMalformed(f"the training samples have a column {lacking!r}, the test samples {', '.join(columns)}")
    for name in layout.inputs:
        column = columns[name]
        is_list = column.dtype == object and len(column) > 0 and np.ndim(column[0]) > 0
        (lists if is_list else given)[name] = column
    if layout.target not in columns or not (given or lists):
        raise DataMalformed(f"the columns are {', '.join(columns)}: a target {layout.target!r} and one more are needed")
    fields = {name: narrow(name, column) for name, column in lists.items()}
    if given:
        features = room_for((len(columns[layout.target]), len(given)), np.float32)
        numbers = []
        for name, column in given.items():
            _refuse_missing(name, column)
            if column.dtype.kind in "OUST":
                raise DataMalformed(
                    f"{name}[0] is {column[0]!r}, and a model reads numbers: leave the column out, number what it "
                    f"says, or name it as TARGET (which is {layout.target!r})"
                )
            numbers.append(narrow(name, column.astype(np.float64) if column.dtype.kind in "iu" else column))
        for first in range(0, len(features), ROWS_AT_ONCE):
            rows = slice(first, first + ROWS_AT_ONCE)
            np.stack([column[rows] for column in numbers], axis=1, out=features[rows])
        fields = {"features": features, **fields}
    return Dataset({**fields, _field_name(layout.target): _target(columns[layout.target], layout)}, note=str(layout))


def _field_name(target: str) -> str:
    """The column's own name, unless a task's program cannot hold it, as an umlaut or a whole question."""
    return target if is_field_name(target) and target != "features" else "target"


def _target(column: Array, layout: Layout) -> Array:
    """Whole numbers as integers, text as the number of its class."""
    if column.dtype == object and len(column) and np.ndim(column[0]):
        return narrow(layout.target, column)
    _refuse_missing(layout.target, column)
    if layout.classes:
        numbers = {name: number for number, name in enumerate(layout.classes)}
        texts = [_text(value) for value in column]
        strange = next((row for row, text in enumerate(texts) if text not in numbers), None)
        if strange is not None:
            raise DataMalformed(f"{layout.target}[{strange}] is {texts[strange]!r}, which no training sample is")
        return np.array([numbers[text] for text in texts], np.int32)
    if column.dtype.kind == "f" and ((column == np.floor(column)) & (column >= SMALLEST) & (column <= LARGEST)).all():
        return column.astype(np.int32)
    return narrow(layout.target, column)


def _text(value: Any) -> str:
    return unicodedata.normalize("NFC", str(value)).strip()


def _is_missing(value: Any) -> bool:
    return value is None or str(value).strip() in ("", "<NA>") or value != value


def _is_index(name: str, column: Array) -> bool:
    """Whether a column without a name holds nothing, or numbers of rows, which may have been filtered or shuffled."""
    if name not in INDEXES:
        return False
    if column.dtype.kind not in "iuf":
        return name == INDEXES[-1] or all(value in ("", None) for value in column)
    return bool((column == np.floor(column)).all() or np.isnan(column).all())


def _refuse_missing(name: str, column: Array) -> None:
    if column.dtype.kind == "f":
        missing = ~np.isfinite(column)
    elif column.dtype == object:
        missing = np.fromiter(map(_is_missing, column), bool, len(column))
    else:
        return
    if missing.any():
        row = int(missing.argmax())
        raise DataMalformed(
            f"{name}[{row}] is {str(column[row]).strip() or 'empty'}: fill such cells, or leave the rows out"
        )

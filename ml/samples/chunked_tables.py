"""Tables that may be larger than memory: read in batches, with each numeric column spilled to a file."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from typing import Any

import numpy as np

from solvent.ml.training.large_arrays import GrowingArray

NUMBERS = frozenset(("bool", "int8", "int16", "int32", "int64", "uint8", "uint16", "uint32", "float", "double"))
"""The Arrow types for which float64 preserves every value that a task can hold."""


def gather(batches: Iterable[Any]) -> Mapping[str, np.ndarray] | None:
    """Collect Arrow batches into float64 or interned-text columns; None if a cell is missing or of another type."""
    with ExitStack() as stack:
        numbers: dict[str, GrowingArray] = {}
        texts: dict[str, list[np.ndarray]] = {}
        interned: dict[str, str] = {}
        names: list[str] = []
        for batch in batches:
            names = batch.schema.names
            for name, column in zip(names, batch.columns, strict=True):
                if column.null_count:
                    return None
                if str(column.type) in ("string", "large_string"):
                    encoded = column.dictionary_encode()
                    categories = [interned.setdefault(word, word) for word in encoded.dictionary.to_pylist()]
                    texts.setdefault(name, []).append(np.array(categories, object)[encoded.indices.to_numpy()])
                elif str(column.type) in NUMBERS:
                    if name not in numbers:
                        numbers[name] = stack.enter_context(GrowingArray(np.dtype(np.float64)))
                    numbers[name].append(column.to_numpy(zero_copy_only=False))
                else:
                    return None
        columns = {}
        for name in names:
            if name in numbers:
                columns[name] = numbers[name].whole()
            else:
                columns[name] = np.concatenate(texts[name])
        return columns

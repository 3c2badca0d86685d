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
        words: dict[str, str] = {}
        names: list[str] = []
        for batch in batches:
            names = batch.schema.names
            for name, column in zip(names, batch.columns, strict=True):
                if column.null_count:
                    return None
                if str(column.type) in ("string", "large_string"):
                    found = column.dictionary_encode()
                    known = [words.setdefault(word, word) for word in found.dictionary.to_pylist()]
                    texts.setdefault(name, []).append(np.array(known, object)[found.indices.to_numpy()])
                elif str(column.type) in NUMBERS:
                    if name not in numbers:
                        numbers[name] = stack.enter_context(GrowingArray(np.dtype(np.float64)))
                    numbers[name].append(column.to_numpy(zero_copy_only=False))
                else:
                    return None
        return {name: numbers[name].whole() if name in numbers else np.concatenate(texts[name]) for name in names}

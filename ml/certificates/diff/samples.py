"""The user's samples in a training's rows. Those of a recording also have what depends on their batch."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from hashlib import blake2b
from itertools import pairwise
from typing import NamedTuple

import numpy as np

from solvent.ml.certificates.program_costs import OF_THE_BATCH
from solvent.ml.training.datasets.repeated_rows import RepeatedRows
from solvent.ml.training.job import epoch_order
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.updates import RECORDED_ORDER
from solvent.runtime.vm.job import DataSource

TOKENS, LABELS, POSITIONS = "input_ids", "labels", "position_ids"
IGNORED = -100
"""The label of a token, or of a row that only fills a batch, which the loss leaves out."""


class Sample(NamedTuple):
    """The ``digest`` of a sample, and the number of the ``row`` that has it."""

    digest: bytes
    row: int


def list_order(data: DataSource) -> np.ndarray:
    """Return the rows as they are numbered. Those of a recording count in the order in which its batches have them."""
    return epoch_order(data, 0) if data.order_seed == RECORDED_ORDER else np.arange(data.sample_count)


def is_packed(data: DataSource) -> bool:
    """Return whether each batch is one row with several sequences."""
    if data.order_seed != RECORDED_ORDER or data.batch_size != 1:
        return False
    return {TOKENS, LABELS, POSITIONS} <= {field.name for field in data.fields}


def list_samples(data: DataSource, rows: Tensors, read_rows: Sequence[int]) -> list[Sample]:
    """Return the samples in the order of their rows.

    :param read_rows: For each step of a recording, in a cycle, how many of its rows are samples. The others fill it.
    """
    is_recorded = data.order_seed == RECORDED_ORDER
    names = sorted(name for name in rows if not is_recorded or name != OF_THE_BATCH)
    columns = {name: rows[name] for name in names}
    arrays: list[np.ndarray | RepeatedRows] = list(columns.values())
    indices = [column.index for column in arrays if isinstance(column, RepeatedRows)]
    plain = [column for column in arrays if not isinstance(column, RepeatedRows)]
    known: dict[tuple[int | bytes, ...], list[bytes]] = {}
    samples = []
    for number, index in enumerate(list_order(data).tolist()):
        step, place = divmod(number, data.batch_size)
        if is_recorded and place >= read_rows[step % len(read_rows)]:
            continue
        if indices:  # a row that is stored once is hashed once, however many epochs repeat it
            key = (*(stored.item(index) for stored in indices), _digest([column[index] for column in plain]))
            if key not in known:
                known[key] = _list_digests(data, columns, index)
            digests = known[key]
        else:
            digests = _list_digests(data, columns, index)
        samples += [Sample(digest, number) for digest in digests]
    return samples


def _list_digests(data: DataSource, columns: Tensors, index: int) -> list[bytes]:
    """Return the digest of each sample in a row."""
    row = {name: column[index] for name, column in columns.items()}
    if data.order_seed == RECORDED_ORDER and LABELS in row and (row[LABELS] == IGNORED).all():
        return []
    return [_digest(arrays) for arrays in (_split_packed(row) if is_packed(data) else [list(row.values())])]


def _split_packed(row: Tensors) -> Iterator[list[np.ndarray]]:
    """Yield the fields of each sequence in a row. What fills the row has no labels."""
    positions = row[POSITIONS]
    if positions.ndim != 1 or any(array.shape != positions.shape for array in row.values()):
        yield list(row.values())
        return
    for start, end in pairwise(sorted({0, *np.flatnonzero(positions == 0).tolist(), len(positions)})):
        if (row[LABELS][start:end] != IGNORED).any():
            yield [array[start:end] for array in row.values()]


def _digest(arrays: Sequence[np.ndarray]) -> bytes:
    return blake2b(b"".join(array.tobytes() for array in arrays), digest_size=16).digest()

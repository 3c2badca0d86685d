"""Shorter batches for the checks that run PyTorch, so that they fit in memory beside a large model."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import numpy as np
from torch import nn

from solvent.ml.training.checkpoints.metric_log import REPORT
from solvent.ml.training.datasets.data import Dataset
from solvent.runtime.vm.check import CheckedProgram

MAX_ACTIVATION_BYTES = 512 * 2**20
"""The bytes of a forward pass's values above which a shorter batch is compared."""
LARGE_MODEL = 50_000_000
"""The number of parameters from which trial passes take few samples."""
TRIAL_TOKENS, FEWEST_TOKENS = 256, 16
COUNTED_ROWS = 1024
"""The samples in which labels are counted, to choose the tokens that a shorter row keeps."""


def find_length(data: Dataset) -> int:
    """Return the number of tokens of each sample; 0 unless each field is one number, or an integer per token."""
    rows = [array for array in data.fields.values() if array.ndim > 1]
    lengths = {array.shape[1:] for array in rows}
    is_tokens = all(array.dtype == np.int32 for array in rows) and len(lengths) == 1
    return shape[0] if is_tokens and len(shape := lengths.pop()) == 1 else 0


def count_trial_rows(model: nn.Module, data: Dataset, batch_size: int, large: int | None = None) -> int:
    """Return the batch size of forward passes that only try whether a model accepts some samples.

    :param large: a number of parameters that takes the place of `LARGE_MODEL`, if it is lower.
    """
    if sum(parameter.numel() for parameter in model.parameters()) < min(LARGE_MODEL, large or LARGE_MODEL):
        return batch_size
    return min(batch_size, max(1, TRIAL_TOKENS // length) if (length := find_length(data)) else 2)


def measure_activations(train: CheckedProgram) -> int:
    """Return the bytes of the values between the batch and the loss, most of which PyTorch keeps for backward."""
    reached = {value for value, source in enumerate(train.program.inputs) if source.kind == "batch"}
    results = [metric.value for metric in train.metrics if not metric.name.startswith(REPORT)]
    last = max((train.producer(value)[0] for value in results), default=-1)
    ends = (*train.node_starts, len(train.values))[1:]
    total = 0
    for node, start, end in zip(train.program.nodes[: last + 1], train.node_starts, ends, strict=False):
        if not reached.isdisjoint(node.inputs):
            reached.update(range(start, end))
            total += 0 if node.op == "reshape" else sum(kind.bytes for kind in train.values[start:end])
    return total


def list_shorter(train: CheckedProgram, data: Dataset, batch_size: int) -> Iterator[tuple[int, Dataset]]:
    """Yield the smaller batch sizes to try, each with its samples; none if the whole batch fits.

    Rows go first, down to two, and then tokens from the end of each row. A model may need whole rows, so those follow.
    """
    excess = measure_activations(train) / MAX_ACTIVATION_BYTES
    if excess <= 1:
        return
    rows = min(batch_size, max(2, int(batch_size / excess)))
    length = find_length(data)
    tokens = max(FEWEST_TOKENS, int(length * batch_size / rows / excess) // FEWEST_TOKENS * FEWEST_TOKENS)
    if tokens < length:
        yield rows, cut_rows(data, tokens)
    if rows < batch_size:
        yield rows, data


def cut_rows(data: Dataset, tokens: int) -> Dataset:
    """Return so many consecutive tokens of each sample: the first, unless only later ones have labels."""
    rows = [array for array in data.fields.values() if array.ndim > 1]
    is_labelled = np.logical_and.reduce([array[:COUNTED_ROWS] >= 0 for array in rows])
    counts = np.convolve(is_labelled.sum(axis=0), np.ones(tokens, int), "valid")
    kept = slice(first := int(counts.argmax()), first + tokens)
    return replace(data, fields={name: x[:, kept] if x.ndim > 1 else x for name, x in data.fields.items()})


def describe_shorter(rows: int, short: Dataset, batch_size: int, data: Dataset) -> str:
    """Return a note on the batches that were compared, in place of the task's."""

    def describe(count: int, samples: Dataset) -> str:
        length = find_length(samples)
        return f"{count:,} sample{'s' if count > 1 else ''}" + (f" of {length:,} tokens" if length else "")

    return (
        f"To save memory, the comparison used the same model compiled for batches of {describe(rows, short)}; the task "
        f"trains on {describe(batch_size, data)}."
    )

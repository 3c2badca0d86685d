"""Reading the rows of an evaluation: each once, in the order of the data, and padded on the right to the longest."""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
from torch import nn
from torch.utils.data import (
    DataLoader,
    IterableDataset,
    RandomSampler,
    SequentialSampler,
    TensorDataset,
    WeightedRandomSampler,
    default_collate,
)
from torch.utils.data import Dataset as TorchDataset

from solvent.ml.capture.batches.padding import conventional_padding
from solvent.ml.capture.frontends.trainers.libraries.vision_language import SIZE_FIELDS
from solvent.ml.samples import hugging_face
from solvent.ml.samples.paths import load_path
from solvent.ml.samples.recording import seeded
from solvent.ml.samples.sample_fields import Array, build_fields, fields_of
from solvent.ml.samples.sources import call_source, load_data, split_source
from solvent.ml.samples.tables import UNNAMED
from solvent.ml.samples.torch_data import is_tensors
from solvent.ml.training.datasets.data import ColumnNames, DataMalformed, Dataset
from solvent.ml.training.tensor_files import map_file

TOKEN_IDS = "input_ids"
SAMPLERS_OF_ALL_ROWS = (SequentialSampler, RandomSampler, WeightedRandomSampler)
SIZED_IMAGES = (
    "vision-language models that compute shapes from {}, as Qwen-VL and LLaVA-NeXT do, can be trained but not scored: "
    "use the library's own evaluation"
)
READING_SEED = 0
"""The seed of whatever a dataset or a collator draws, so that the same data always has the same root."""


@dataclass(frozen=True)
class Rows:
    """Rows of one shape. For each field that was padded, ``lengths`` has the length of every row before that."""

    data: Dataset
    lengths: Mapping[str, Array] = field(default_factory=dict)
    training: ColumnNames | None = None
    """The columns that the model was trained on, if they are known."""
    loader: DataLoader[Any] | None = None
    """The user's loader, whose rows were read one by one."""
    batches: Sequence[Array] = ()
    """The loader's batches, as indices of its dataset. The rows are those indices in ascending order, each once."""
    choices: frozenset[str] = frozenset()
    """The padded fields of multiple choice, [rows, choices, tokens]. Their ``lengths`` count tokens."""

    def __len__(self) -> int:
        return len(self.data)

    def take_unpadded(self, row: int) -> dict[str, Array]:
        """Return one row as a batch of its own."""
        batch = {name: array[row : row + 1].copy() for name, array in self.data.fields.items()}
        for name, lengths in self.lengths.items():
            batch[name] = batch[name].take(range(lengths[row]), axis=2 if name in self.choices else 1)
        return batch

    def take_trimmed(self, rows: Array) -> Dataset:
        """Return some rows. If all sequences were padded to one length, they are cut to the longest of these rows."""
        data = self.data.take(rows)
        sequences = {name: array for name, array in data.fields.items() if array.ndim > 1}
        if sequences.keys() != self.lengths.keys() or len({array.shape for array in sequences.values()}) != 1:
            return data
        length = max(1, *(lengths[rows].max() for lengths in self.lengths.values()))
        axis = 2 if self.choices else 1
        cut = {name: array.take(range(length), axis) for name, array in sequences.items()}
        return replace(data, fields=data.fields | cut)


def read_rows(
    source: Any,
    model: nn.Module,
    beside: Path,
    target: str | None = None,
    is_split: bool = False,
    training: ColumnNames | None = None,
) -> Rows:
    """Read data in any form that a training takes. Of (train, test), only the test set counts. Raises `SolventError`.

    :param is_split: whether a training reads the same source, and so holds out a fifth of a file without a test set.
    :param training: the columns that the model was trained on. By default those of the source's training set.
    """
    is_three = isinstance(source, tuple | list) and len(source) == 3
    if is_three and all(isinstance(split, TorchDataset | DataLoader) for split in source):  # training ignores the last
        raise DataMalformed("the data has three sets: pass only the one to evaluate")
    source = call_source(source)
    if isinstance(source, str | Path):
        path = beside / Path(source).expanduser()
        if path.suffix == ".safetensors" and path.is_file():
            return Rows(build_fields(map_file(path), of_torch=False), training=training)
        if is_split:
            return _load_test(partial(load_path, source, beside), target, training)
        if not hugging_face.is_saved(path):
            return _load_padded(source, beside, model, target, training)
        source = hugging_face.load_saved(path)
    train, test = split_source(source)
    rows = train if test is None else test
    if _is_read_by_row(rows):
        padded = _read_padded(rows, model)
        training = training or (None if test is None else _name_first_row(train))
        return replace(padded, training=training)
    return _load_test(partial(load_data, source, beside), target, training)


def read_training_rows(
    source: Any, model: nn.Module, beside: Path, target: str | None, seed: int = READING_SEED
) -> Rows:
    """Read the training set of a source as `read_rows` reads its test set. Raises `SolventError`."""
    train, _ = split_source(source)
    if _is_read_by_row(train):
        return _read_padded(train, model, seed)
    return Rows(load_data(source, beside, target)[0])


def read_names(source: Any, beside: Path, target: str | None) -> ColumnNames | None:
    """Return the columns of a source's training set, if they can be told. Raises `SolventError`."""
    train, _ = split_source(source)
    if _is_read_by_row(train):
        return _name_first_row(train)
    return load_data(source, beside, target)[0].names


def _name_first_row(rows: Any) -> ColumnNames | None:
    samples = rows.dataset if isinstance(rows, DataLoader) and rows.collate_fn is default_collate else rows
    if not _is_read_by_row(samples) or isinstance(samples, DataLoader | IterableDataset):
        return None
    with suppress(Exception), seeded(READING_SEED):  # the training's files may not be on this machine
        return ColumnNames(fields=tuple(_drop_text(samples[0])))
    return None


def _load_padded(
    source: str | Path, beside: Path, model: nn.Module, target: str | None, training: ColumnNames | None
) -> Rows:
    """Load a file or a folder, of which nothing is held out. A table's lists of different lengths are padded."""
    lengths: dict[str, Array] = {}

    def pad_lists(columns: Mapping[str, Array]) -> dict[str, Array]:
        lengths.clear()  # only the last table counts, which is the test set
        padded = dict(columns)
        for name, column in columns.items():
            if column.dtype == object and len(column) and all(isinstance(cell, np.ndarray) for cell in column):
                lengths[name] = np.array([len(cell) for cell in column])
                padded[name] = _pad_cells(name, list(column), model)
        return padded

    rows = _load_test(partial(load_path, source, beside, holds_out=False, prepare=pad_lists), target, training)
    return replace(rows, lengths={name: lengths[name] for name in rows.data.fields if name in lengths})


def _load_test(
    load: Callable[[str | None], tuple[Dataset, Dataset]], target: str | None, training: ColumnNames | None
) -> Rows:
    """Load a source's test set, or else all its rows. A table's target is that of the training, wherever it stands."""
    if target is None and training is not None and training.target:
        train, test = _load_with_target(load, training.target)
    else:
        train, test = load(target)
    if not len(test):
        return Rows(train, training=training)
    # The classes of a test set have the numbers that the training set gave them, so none can be missing.
    return Rows(replace(test, named_classes=0, columns=train.columns), training=training or train.names)


def _load_with_target(load: Callable[[str | None], tuple[Dataset, Dataset]], target: str) -> tuple[Dataset, Dataset]:
    """Load a table with the training's target. Another column serves only if one of the tables has no header."""
    try:
        return load(target)
    except DataMalformed as error:
        train, test = load(None)
        found = train.columns.target
        if not found or UNNAMED.fullmatch(found) or UNNAMED.fullmatch(target):
            return train, test
        raise DataMalformed(
            f"the training's target {target!r} cannot be read from this table: {error}. If it has another name here, "
            "rename it, or name it with `target=`"
        ) from None


def _is_read_by_row(rows: Any) -> bool:
    """Return whether the data is a sequence of samples, which may differ in length."""
    if hugging_face.is_stored(rows):
        return TOKEN_IDS in rows.column_names
    is_samples = isinstance(rows, list) and bool(rows) and isinstance(rows[0], Mapping)
    return is_samples or isinstance(rows, DataLoader | TorchDataset)


def _read_padded(source: Any, model: nn.Module, seed: int = READING_SEED) -> Rows:
    """Read the numeric fields of every row. A loader's sampler runs only once, since it may pick at random."""
    with seeded(seed):
        if is_tensors(source) and len(source):
            return _take_tensors(source)
        if not isinstance(source, DataLoader):
            return _pad([_drop_text(sample) for sample in _iterate(source)], model)
        if source.batch_sampler is None:
            raise DataMalformed("the loader has batch_size=None, so its rows cannot be told apart: pass the dataset")
        sampled = _list_sampled(source)
        indices = None if sampled is None else sorted({index for batch in sampled for index in batch})
        samples: Any = source.dataset
        if is_tensors(samples) and len(samples) and indices is None and source.collate_fn is default_collate:
            rows = _take_tensors(samples)
        else:
            rows = _pad([_collate_alone(source, sample) for sample in _iterate(samples, indices)], model)
    return replace(rows, loader=source, batches=_list_batches(source, sampled, len(rows)))


def _take_tensors(samples: TensorDataset) -> Rows:
    """Return the rows of a dataset that only indexes tensors, without reading each or copying them."""
    return Rows(build_fields(_drop_text(samples.tensors), of_torch=True))


def _collate_alone(loader: DataLoader[Any], sample: Any) -> dict[str, Array]:
    """Return a sample's row, which is not padded for another."""
    if loader.collate_fn is default_collate:
        return _drop_text(sample)
    batch = _drop_text(loader.collate_fn([sample]))
    if any(array.shape[:1] != (1,) for array in batch.values()):
        if size_field := next((name for name in SIZE_FIELDS if name in batch), None):
            raise DataMalformed(SIZED_IMAGES.format(size_field))
        raise DataMalformed(
            "the collator does not turn one sample into a batch of one row: pass the rows instead. Preference pairs, "
            "as of DPOTrainer and RewardTrainer, can be trained but not scored: use trainer.evaluate()"
        )
    return {name: array[0] for name, array in batch.items()}


def _list_batches(loader: DataLoader[Any], sampled: list[list[int]] | None, row_count: int) -> list[Array]:
    """Return a loader's batches, from what `_list_sampled` returned."""
    sampler = getattr(loader.batch_sampler, "sampler", None)
    if sampled is None:
        is_shuffled = isinstance(sampler, RandomSampler | WeightedRandomSampler)
        order = np.random.default_rng(READING_SEED).permutation(row_count) if is_shuffled else np.arange(row_count)
    elif sampler is None:
        return [np.array(batch) for batch in sampled if batch]
    else:
        order = np.array(sampled[0])
    size = loader.batch_size or getattr(loader.batch_sampler, "batch_size", None) or 2
    return [order[first : first + size] for first in range(0, len(order), size)]


def describe_other_rows(rows: Rows) -> str:
    """Return a warning if the loader does not yield each of the rows once; else nothing."""
    batch_sampler = getattr(rows.loader, "batch_sampler", None)
    sampler: Any = getattr(batch_sampler, "sampler", None)
    size = getattr(batch_sampler, "batch_size", None) or 1
    count = sum(map(len, rows.batches))
    is_drawn = type(sampler) in (RandomSampler, WeightedRandomSampler)
    if is_drawn and (sampler.replacement or sampler.num_samples != count):
        cause = f"{type(sampler).__name__} draws {sampler.num_samples:,}{' with replacement' * sampler.replacement}"
    elif count > len(rows):
        cause = f"sampler repeats some, and yields {count:,}"
    elif sampler is not None and getattr(batch_sampler, "drop_last", False) and (rest := count % size):
        cause = f"drop_last leaves out {rest:,}"
    else:
        return ""
    return f"the score is of {len(rows):,} rows, each once, but the loader's {cause}. To score fewer, pass a Subset"


def load_batch(loader: DataLoader[Any], batches: Sequence[Array], number: int) -> dict[str, Array] | None:
    """Return one of a loader's ``batches`` as it yields it; None if its dataset is a stream that can be read once."""
    first = 0 if isinstance(loader.dataset, IterableDataset) else number
    inner = getattr(loader, "base_dataloader", loader)  # Accelerate's wrapper would move the batch to its device
    single = copy.copy(inner)
    # A loader refuses to have these set.
    vars(single).update(batch_sampler=[batch.tolist() for batch in batches[first : number + 1]], drop_last=False)
    vars(single).update(num_workers=0, timeout=0, pin_memory=False, generator=None)
    with seeded(READING_SEED):
        return next(map(_drop_text, islice(single, number - first, None)), None)


def _iterate(samples: Any, indices: Iterable[int] | None = None) -> Iterable[Any]:
    if isinstance(samples, IterableDataset) or (indices is None and hugging_face.is_hugging_face(samples)):
        return samples  # type: ignore[no-any-return]
    return (samples[index] for index in (range(len(samples)) if indices is None else indices))


def _list_sampled(loader: DataLoader[Any]) -> list[list[int]] | None:
    """Return the rows that a loader's sampler picks as one list, or its batch sampler's lists; None if it takes all."""
    sampler = getattr(loader.batch_sampler, "sampler", None)
    if isinstance(loader.dataset, IterableDataset) or type(sampler) in SAMPLERS_OF_ALL_ROWS:
        return None
    batches: Any = loader.batch_sampler if sampler is None else [sampler]
    return [[int(index) for index in batch] for batch in batches]


def _drop_text(sample: Any) -> dict[str, Array]:
    return {name: array for name, array in fields_of(sample).items() if array.dtype.kind in "biuf"}


def _pad(rows: list[dict[str, Array]], model: nn.Module) -> Rows:
    if not rows or not rows[0]:
        raise DataMalformed("the data has no rows with numbers; if it is text, tokenize it first")
    if any(row.keys() != rows[0].keys() for row in rows):
        raise DataMalformed(f"not all rows have the fields {', '.join(rows[0])}")
    fields = {}
    lengths = {}
    choices = set()
    for name in rows[0]:
        cells = [row[name] for row in rows]
        if len({cell.shape for cell in cells}) == 1:
            fields[name] = np.stack(cells)
        elif _has_choices(rows, name):
            tokens_first = _pad_cells(name, [cell.T for cell in cells], model)
            fields[name] = np.ascontiguousarray(tokens_first.swapaxes(1, 2))
            lengths[name] = np.array([cell.shape[1] for cell in cells])
            choices.add(name)
        else:
            fields[name] = _pad_cells(name, cells, model)
            lengths[name] = np.array([len(cell) for cell in cells])
    return Rows(build_fields(fields, of_torch=True), lengths, choices=frozenset(choices))


def _has_choices(rows: list[dict[str, Array]], name: str) -> bool:
    """Return whether a field has the shape [choices, tokens] of each row's tokens, with one number of choices."""
    if TOKEN_IDS not in rows[0] or any(row[name].ndim != 2 or row[name].shape != row[TOKEN_IDS].shape for row in rows):
        return False
    return len({len(row[name]) for row in rows}) == 1


def _pad_cells(name: str, cells: list[Array], model: nn.Module) -> Array:
    """Stack the cells of one field, padded on the right to the longest."""
    if len({(cell.ndim, cell.shape[1:]) for cell in cells}) > 1:
        raise DataMalformed(f"the rows of {name} differ in more than their length: resize them to one shape")
    longest = max(cells, key=len)
    filler = conventional_padding(name, longest, model)
    stacked = np.full((len(cells), *longest.shape), filler, np.result_type(*{cell.dtype for cell in cells}))
    for padded, cell in zip(stacked, cells, strict=True):
        padded[: len(cell)] = cell
    return stacked

"""Data whose batches are recorded: streams, datasets with random changes, and every loader but a plain shuffle."""

from __future__ import annotations

import copy
import math
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from itertools import count
from typing import Any

import numpy as np
import torch
from torch.utils.data import DataLoader, IterableDataset, default_collate
from torch.utils.data import Dataset as TorchDataset

from solvent.ml.samples.every_row import is_every_row_fixed
from solvent.ml.samples.forecast import Expected, has_reliable_length
from solvent.ml.samples.hugging_face import is_stored, read_fields
from solvent.ml.samples.recording import Recorder, Recording, seeded
from solvent.ml.samples.sample_fields import Array, fields_of
from solvent.ml.samples.torch_data import has_fixed_samples, is_plain_shuffle
from solvent.ml.training.datasets.errors import DataMalformed


def find_loader(data: Any, batch_size: int | None, usual_size: int) -> DataLoader[Any] | None:
    """Return the loader to record, or None if ``data`` are fixed samples that a task may shuffle itself.

    ``batch_size`` replaces a loader's own. A dataset gets a loader of that size, or else of ``usual_size``.
    """

    def is_fixed() -> bool:
        size = batch_size or (data.batch_size if isinstance(data, DataLoader) else None)
        return has_fixed_samples(data) and is_every_row_fixed(data, size or usual_size)

    if not isinstance(data, DataLoader | TorchDataset):
        return None
    if isinstance(data, DataLoader):
        if is_plain_shuffle(data) and is_fixed():
            return None
        return data if batch_size in (None, data.batch_size) or data.batch_size is None else _resized(data, batch_size)
    is_stream = isinstance(data, IterableDataset)
    if not is_stream and is_fixed():
        return None
    return DataLoader(data, batch_size or usual_size, shuffle=not is_stream)


def _resized(loader: DataLoader[Any], batch_size: int | None) -> DataLoader[Any]:
    resized = copy.copy(loader)
    vars(resized).update(batch_size=batch_size, batch_sampler=copy.copy(loader.batch_sampler))
    resized.batch_sampler.batch_size = batch_size  # type: ignore[union-attr]
    return resized


def record_loader(
    loader: DataLoader[Any], seed: int, steps: int | None, epochs: float | None, is_held_out: bool = False
) -> tuple[Recording, int]:
    """Record so many ``steps`` or ``epochs`` of a loader, one batch per update. Raises `DataMalformed`.

    :param is_held_out: such batches may never be stored as samples, so their size refuses nothing.
    :returns: the recording, and the number of batches in an epoch.
    """
    try:
        epoch = len(loader)
    except TypeError:  # a stream
        epoch = 0
    steps = steps or math.ceil((epochs or 0) * epoch) or None
    with repeatable(loader, seed), Recorder(steps) as recorder:
        is_certain = epochs is None or has_reliable_length(loader)
        recorder.expect(Expected(steps, is_certain and not is_held_out))
        for done in count(1):
            before = len(recorder)
            for batch in (batches := read_batches(loader)):
                recorder.add(batch)
                recorder.end_update()
                if len(recorder) == steps:
                    if steps - before == epoch and _list_generators(loader):
                        next(batches, None)  # a sampler draws once more as its epoch ends
                    break
            epoch = len(recorder) if done == 1 and len(recorder) != steps else epoch
            if len(recorder) == before and before:
                raise DataMalformed(
                    f"the loader ends for good after {before:,} batches: train for at most so many steps"
                )
            if len(recorder) in (0, steps) or done >= (epochs or math.inf):
                break
            if epochs is not None and done + 1 > epochs:  # a part of an epoch
                steps = len(recorder) + math.ceil((epochs - done) * epoch)
        recording = replace(recorder.finish(), generators=_read_generators(loader))
    if epochs is not None and epochs < 1:
        recording = replace(recording, updates=recording.updates[: math.ceil(epochs * epoch)])
    return recording, epoch or len(recording.updates)


@contextmanager
def repeatable(loader: DataLoader[Any], seed: int) -> Iterator[None]:
    """Seed what a loader draws from, and restore it afterwards. Generators of its own keep their seeds."""
    states = _read_generators(loader)
    try:
        with seeded(seed):
            yield
    finally:
        for generator, state in states:
            generator.set_state(state)


def _read_generators(loader: DataLoader[Any]) -> tuple[tuple[torch.Generator, torch.Tensor], ...]:
    return tuple((generator, generator.get_state()) for generator in _list_generators(loader))


def _list_generators(loader: DataLoader[Any]) -> set[torch.Generator]:
    holders: Any = loader, loader.sampler, getattr(loader.batch_sampler, "sampler", None)
    return {holder.generator for holder in holders if isinstance(getattr(holder, "generator", None), torch.Generator)}


def advance_generators(source: Any, recording: Recording | None) -> None:
    """Move a loader's own generators on, alone or in a pair (train, test), so that its next epoch has other batches:
    after a ``recording``, those that follow it."""
    if recording is not None:
        for generator, state in recording.generators:
            generator.set_state(state)
        return
    loader = source[0] if isinstance(source, tuple | list) and source else source
    if isinstance(loader, DataLoader):
        for generator in _list_generators(loader):
            generator.manual_seed(int(torch.randint(2**62, (), generator=generator, device=generator.device)))


def read_batches(loader: DataLoader[Any]) -> Iterator[dict[str, Array]]:
    """Yield the numeric fields of one epoch's batches, under the names that the fields of samples have."""
    if type(loader).__iter__ is DataLoader.__iter__ and loader.collate_fn is default_collate:
        loader = copy.copy(loader)  # so that a list of numbers stays one field, as in a shuffling loader
        vars(loader).update(collate_fn=_stack, _iterator=None)
        if is_stored(loader.dataset):
            vars(loader)["dataset"] = _Rows(read_fields(loader.dataset))
    for batch in loader:
        if isinstance(batch, Mapping):
            batch = {name: value for name, value in batch.items() if value is not None}
        yield {name: array for name, array in fields_of(batch).items() if array.dtype.kind not in "US"}


def _stack(samples: list[Any]) -> dict[str, Array]:
    rows = [fields_of(sample) for sample in samples]
    for name in rows[0]:
        if len(shapes := {row[name].shape if name in row else None for row in rows}) > 1:
            raise DataMalformed(
                f"{name} has the shapes {' and '.join(sorted(map(str, shapes))[:2])} in one batch: give the loader a "
                "collate_fn that pads sequences, or resize images"
            )
    return {name: np.stack([row[name] for row in rows]) for name in rows[0]}


class _Rows(TorchDataset[Mapping[str, Array]]):
    def __init__(self, fields: Mapping[str, Array]) -> None:
        self.fields = fields

    def __getitem__(self, row: int) -> Mapping[str, Array]:
        return {name: array[row] for name, array in self.fields.items()}

"""Recordings: the batches of a user's training loop, update by update, exactly as its loss gets them.

A front end runs the loop's data side under `seeded`, and gives what it sees to a `Recorder`. Each field goes to a
temporary file, so a recording may be larger than memory.
"""

from __future__ import annotations

import math
import random
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import torch

from solvent.ml.progress import stage
from solvent.ml.samples.forecast import Expected, Forecast
from solvent.ml.samples.global_generators import GeneratorStates, list_gpu_generators
from solvent.ml.samples.sample_fields import Array, as_array
from solvent.ml.training.datasets.errors import DataMalformed
from solvent.ml.training.large_arrays import GrowingArray

OwnLoop = Callable[[int, Callable[[float], None], Callable[[], AbstractContextManager[None]]], None]
"""Trains the model for so many updates in the user's own loop, and calls the first function with the loss after each.

It computes the loss of each micro-batch within a context from the second function, and everything else outside.
"""


@dataclass(frozen=True, slots=True)
class MicroBatch:
    """The fields of one forward pass, read-only, and the factor of its loss. Fields may be scalars."""

    fields: Mapping[str, Array]
    weight: float = 1.0


@dataclass(frozen=True, slots=True)
class Update:
    """One optimizer update. Its loss is the weighted sum of the losses of its micro-batches."""

    batches: tuple[MicroBatch, ...]
    rates: tuple[float, ...] = ()
    """Each parameter group's learning rate; empty if the optimizer or its schedulers decide."""
    momenta: tuple[Any, ...] = ()
    """Each parameter group's momentum or beta1; empty as ``rates``."""


@dataclass(frozen=True)
class Recording:
    """All updates of a training, in order."""

    updates: tuple[Update, ...]
    constants: Mapping[str, Any] = field(default_factory=dict)
    """The values of every batch that are not arrays, such as ``use_cache=False``."""
    own_loop: OwnLoop | None = None
    generators: tuple[tuple[torch.Generator, torch.Tensor], ...] = ()
    """A loader's own generators, each with its state at the end."""
    values: Mapping[str, Array] = field(default_factory=dict)
    """For each field, its values in all batches as one flat array, of which the batches are views."""

    @property
    def batches(self) -> list[MicroBatch]:
        """Return the micro-batches of all updates."""
        return [batch for update in self.updates for batch in update.batches]

    def as_given(self, fields: Mapping[str, Array]) -> dict[str, Any]:
        """Return a batch as the loss takes it: copies of the fields as tensors, and the constants."""
        return {name: torch.from_numpy(np.array(array)) for name, array in fields.items()} | dict(self.constants)


@dataclass(frozen=True, slots=True)
class _Place:
    offset: int
    shape: tuple[int, ...]


class Recorder:
    """Collects a `Recording` of ``total`` updates, and shows its progress. Mutable; a context manager."""

    def __init__(self, total: int | None = None) -> None:
        self._total, self._size = total, 0
        self._forecast = Forecast(Expected(total))
        self._files: dict[str, GrowingArray] = {}
        self._ends: Counter[str] = Counter()
        self._open: list[tuple[dict[str, _Place], float]] = []
        self._updates: list[tuple[list[tuple[dict[str, _Place], float]], tuple[float, ...], tuple[Any, ...]]] = []
        self._first: tuple[dict[str, tuple[str, int]], dict[str, Any]] | None = None

    def __enter__(self) -> Recorder:
        self._stack = ExitStack()
        self._advance = self._stack.enter_context(stage("recording the batches", self._total, "updates"))
        return self

    def __exit__(self, *error: Any) -> None:
        self._stack.__exit__(*error)

    def __len__(self) -> int:
        return len(self._updates)

    def expect(self, expected: Expected) -> None:
        """Say how long the recording will be. If that is certain, `end_update` may raise `RecordingTooLarge`."""
        self._forecast.expected = expected

    def add(self, batch: Mapping[str, Any], weight: float = 1.0) -> None:
        """Add a micro-batch to the current update. Raises `DataMalformed` if it is unlike the first."""
        arrays, constants = split_fields(batch)
        kinds = {name: (array.dtype.name, array.ndim) for name, array in arrays.items()}
        self._first = self._first or (kinds, constants)
        for ours, first in zip((kinds, constants), self._first, strict=True):
            for name in sorted(ours.keys() | first.keys()):
                if ours.get(name) != first.get(name):
                    raise DataMalformed(
                        f"the field {name} is {ours.get(name)!r:.60} in update {len(self) + 1}, but "
                        f"{first.get(name)!r:.60} in the first: every batch needs the same fields, each a tensor of "
                        "one dtype and number of dimensions, or a constant"
                    )
        self._forecast.add_batch(arrays)
        self._open.append(({name: self._write(name, array) for name, array in arrays.items()}, float(weight)))

    def _write(self, name: str, array: Array) -> _Place:
        if name not in self._files:
            self._files[name] = self._stack.enter_context(GrowingArray(array.dtype))
        place = _Place(self._ends[name], array.shape)
        self._files[name].append(array.reshape(-1))
        self._ends[name] += array.size
        self._size += array.nbytes
        return place

    def end_update(self, optimizer: torch.optim.Optimizer | None = None) -> None:
        """End the current update. If ``optimizer`` is given, its rates and momenta are those of this update."""
        if not self._open:
            raise DataMalformed(f"update {len(self) + 1} has no batch: the optimizer steps without a backward pass")
        groups = optimizer.param_groups if optimizer else []
        momenta = tuple(group["betas"][0] if "betas" in group else group.get("momentum") for group in groups)
        self._updates.append((self._open, tuple(float(group["lr"]) for group in groups), momenta))
        self._open = []
        self._advance(len(self), self._forecast.end_update(len(self), self._size))

    def finish(self, own_loop: OwnLoop | None = None) -> Recording:
        """Return the updates that have ended. Raises `DataMalformed` if there are none."""
        if not self._updates or self._first is None:
            raise DataMalformed("the loader yields no batch: with drop_last=True, use a smaller batch size")
        values = {name: file.whole() for name, file in self._files.items()}

        def read(places: Mapping[str, _Place], weight: float) -> MicroBatch:
            fields = {
                name: values[name][place.offset : place.offset + math.prod(place.shape)].reshape(place.shape)
                for name, place in places.items()
            }
            return MicroBatch(fields, weight)

        updates = (Update(tuple(read(*batch) for batch in batches), *rest) for batches, *rest in self._updates)
        return Recording(tuple(updates), self._first[1], own_loop, values=values)


def split_fields(batch: Mapping[str, Any]) -> tuple[dict[str, Array], dict[str, Any]]:
    """Return the fields of a batch that are recorded as arrays, and the others, which must be constants."""
    arrays = {name: as_array(value) for name, value in batch.items() if _is_numeric(value)}
    return arrays, {name: value for name, value in batch.items() if name not in arrays}


def _is_numeric(value: Any) -> bool:
    if isinstance(value, Array | np.generic):
        return value.dtype.kind in "biufc"
    return isinstance(value, torch.Tensor | int | float) and not isinstance(value, bool)


@contextmanager
def seeded(seed: int) -> Iterator[None]:
    """Seed the random numbers of PyTorch, NumPy and Python in this block, and restore their states after it."""
    states = GeneratorStates.read()
    for generator in (torch.default_generator, *list_gpu_generators()):
        generator.manual_seed(seed)
    np.random.seed(seed % 2**32)
    random.seed(seed)
    try:
        yield
    finally:
        states.restore()

"""What a recording will take: its estimate, and its refusal if the temporary folder cannot hold it."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Mapping
from time import monotonic
from typing import Any, NamedTuple

import numpy as np
from torch.utils.data import BatchSampler, DataLoader, IterableDataset

from solvent.machine.sizes import format_size
from solvent.ml.progress import interrupting
from solvent.ml.samples.sample_fields import Array
from solvent.ml.training.datasets.errors import DataMalformed
from solvent.ml.training.large_arrays import LARGE
from solvent.text.terminal import print_line
from solvent.text.times import show_duration

NOTABLE_BYTES = 10**9
"""The size from which a recording's estimate gets a line of its own."""
SAMPLED_UPDATES = 10
"""The updates from which size and time are first estimated."""
SAMPLER_LIBRARIES = ("torch.", "accelerate.", "transformers.")


class RecordingTooLarge(DataMalformed):
    """The batches of a training do not fit on this machine's disk."""


class Expected(NamedTuple):
    """How many updates a recording will have."""

    updates: int | None = None
    is_certain: bool = False
    """Whether at least so many will be stored as a task's samples. A stream or a hook may end the training earlier."""


def has_reliable_length(loader: Any) -> bool:
    """Return whether a loader is known to yield as many batches as its length says, in every epoch."""
    if type(loader) is not DataLoader or isinstance(loader.dataset, IterableDataset):
        return False
    batches = loader.batch_sampler
    return type(batches) is BatchSampler and type(batches.sampler).__module__.startswith(SAMPLER_LIBRARIES)


class Forecast:
    """Follows one recording. Mutable."""

    def __init__(self, expected: Expected) -> None:
        self.expected = expected
        self._folder = tempfile.gettempdir()
        self._free_bytes = shutil.disk_usage(self._folder).free
        self._field_bytes: dict[str, int] = {}
        """What each field takes in every stored batch, at least: all are padded and filled to the largest."""
        self._first_update_time = 0.0
        self._is_announced = False

    def add_batch(self, arrays: Mapping[str, Array]) -> None:
        """Note the sizes of a batch's fields."""
        # Rows of tokens may be packed instead, and lists of their bounds are then dropped.
        min_dimensions = 3 if "input_ids" in arrays else 2
        for name, array in arrays.items():
            if array.ndim >= min_dimensions:
                stored_bytes = array.size * (1 if array.dtype == np.uint8 else 4)
                self._field_bytes[name] = max(stored_bytes, self._field_bytes.get(name, 0))

    def end_update(self, updates: int, recorded_bytes: int) -> str:
        """Return a note for the progress after so many ``updates``. Raises `RecordingTooLarge`."""
        total = self.expected.updates or 0
        if updates == 1:  # which also starts the loader
            self._first_update_time = monotonic()
        if self.expected.is_certain:
            self._validate_space(total, updates, recorded_bytes)
        if not SAMPLED_UPDATES <= updates < total:
            return format_size(recorded_bytes)

        estimate = recorded_bytes * total // updates
        if estimate >= NOTABLE_BYTES and not self._is_announced:
            self._is_announced = True
            with interrupting():
                print_line(
                    f"The batches of {total:,} updates take about {format_size(estimate)}. They are written twice to "
                    f"{self._folder}, where {format_size(self._free_bytes)} are free."
                )
        seconds = (monotonic() - self._first_update_time) / (updates - 1) * (total - updates)
        return f"about {format_size(estimate)}, {show_duration(seconds)} left"

    def _validate_space(self, total: int, updates: int, recorded_bytes: int) -> None:
        field_totals = (size * total for size in self._field_bytes.values())
        stored_bytes = sum(size for size in field_totals if size >= LARGE)  # smaller fields stay in memory
        if not stored_bytes or recorded_bytes + stored_bytes <= self._free_bytes:
            return
        # The disk holds the recording, the compiled task, and a third copy of each field that is padded or converted.
        update_bytes = 3 * max(recorded_bytes / updates, stored_bytes / total)
        raise RecordingTooLarge(
            f"the batches of {total:,} updates take at least {format_size(stored_bytes)}, because every epoch is "
            f"recorded, but {self._folder} has {format_size(self._free_bytes)} free. With their copies, about "
            f"{int(self._free_bytes / update_bytes):,} updates would fit: train fewer in one call, or set TMPDIR to a "
            "larger disk. Without a trainer, a dataset that has no random augmentation is stored only once"
        )

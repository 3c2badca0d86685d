"""The fields with which padding-free collators tell flash attention where the sequences of a batch begin.

Their size follows the number of sequences and not of rows, so such batches cannot have one shape. Other implementations
of attention read the same from ``position_ids``.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from solvent.ml.capture.batches.arrangement import Fields, count_elements
from solvent.ml.capture.batches.packing import POSITIONS
from solvent.ml.capture.batches.probe import Probe, agree
from solvent.ml.samples.recording import Recording
from solvent.ml.training.datasets.errors import DataMalformed

BOUNDS = ("cu_seq_lens_q", "cu_seq_lens_k", "max_length_q", "max_length_k", "seq_idx")


def has_bounds(fields: Fields) -> bool:
    """Return whether a batch has its sequences' bounds both as `BOUNDS` fields and as positions."""
    return BOUNDS[0] in fields and POSITIONS in fields


def drop_bounds(fields: Fields) -> Fields:
    """Return a batch without the `BOUNDS` fields."""
    return {name: array for name, array in fields.items() if name not in BOUNDS}


def validate_bounds_unused(recording: Recording, probe: Probe) -> None:
    """Raise `DataMalformed` if loss or gradients depend on the `BOUNDS` fields."""
    # Only a row of several sequences shows whether the model keeps them apart.
    sample = min((batch.fields for batch in recording.batches), key=_rank)
    if not agree(probe.measure(sample), [(1.0, probe.measure(drop_bounds(sample)))]):
        raise DataMalformed(
            f"the model needs {', '.join(name for name in BOUNDS if name in sample)} to keep packed sequences apart, "
            "but their sizes vary between batches: turn off packing and padding_free"
        )


def without_bounds(recording: Recording) -> Recording:
    """Return a recording without the `BOUNDS` fields."""
    updates = []
    for update in recording.updates:
        batches = tuple(replace(batch, fields=drop_bounds(batch.fields)) for batch in update.batches)
        updates.append(replace(update, batches=batches))
    return replace(recording, updates=tuple(updates))


def _rank(fields: Fields) -> tuple[int, int]:
    """Prefer a small batch with a row of three or more sequences: the last of a row may be only padding."""
    most_sequences = int(np.count_nonzero(fields[POSITIONS] == 0, axis=-1).max())
    return -min(most_sequences, 3), count_elements(fields)

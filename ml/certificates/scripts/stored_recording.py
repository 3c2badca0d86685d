"""What a folder has of a recorded training: its first weights, and each step's batch and scalars. None is trusted."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property

import numpy as np

from solvent.certificates import Verified
from solvent.formats.rollouts import COMPLETIONS
from solvent.machine.resources import available_memory
from solvent.machine.sizes import format_size
from solvent.ml.backend.inputs.embedded_tensors import read_embedded
from solvent.ml.certificates.folder_tensors import map_model, read_leaves
from solvent.ml.certificates.parts import list_parts
from solvent.ml.certificates.program_costs import SMALL_BYTES, SMALL_OPERATIONS
from solvent.ml.certificates.scripts.trainings import CannotContinue
from solvent.ml.live.layout import Cut
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.job import JobInputs
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.tensors import Tensors
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.spec import segment_count, segment_job

BATCH_COPIES = 3
"""A step has its batch as the folder stores it, as the script gives it, and as the program reads it."""
INIT_COST_FACTOR = 8
"""How many times the size of the reader's model an init program may take, in operations and in bytes."""


class StoredRecording:
    """The inputs of a folder's last training, each checked against its root. Raises as `input_files` does.

    :param model_bytes: The size of the reader's model, which bounds the work that the folder can cause.
    """

    def __init__(self, verified: Verified, model_bytes: int) -> None:
        self.parts = list_parts(verified.certified)
        self.spec = spec = self.parts[0].spec
        self.steps = spec.scalar_rows
        self._verified = verified
        self._leaves = input_files.read_start_leaves(verified.folder, spec) or {}
        self._embedded = self._read_embedded(model_bytes)
        self.first_weights = self._read_start() | self._embedded
        """Those that the folder has the values of."""

        table = input_files.read_scalars(verified.folder, spec)
        shape = (self.steps, len(spec.scalar_names))
        self._table = None if table is None else np.frombuffer(table, "<f4").reshape(shape)
        samples = input_files.read_samples(verified.folder, spec)
        self._inputs = None
        if samples is not None and self._table is not None:
            _validate_batch_size(spec)
            job = segment_job(spec, [b""] * segment_count(spec), 1)
            self._inputs = JobInputs(job, samples, self._table)

    @property
    def has_batches(self) -> bool:
        """Whether the folder has the values of its batches, and not only their root."""
        return self._inputs is not None

    @cached_property
    def first_roots(self) -> dict[str, bytes]:
        """The roots of the first weights that the folder lists."""
        return {name: leaf.root for name, leaf in self._leaves.items()} | hash_tensors(self._embedded)

    def read_batch(self, step: int) -> Tensors | None:
        """Return a step's batch in the layout that all programs share; None if the folder lacks it."""
        return None if self._inputs is None else self._inputs.batch(step)

    def read_scalars(self, step: int) -> dict[str, float] | None:
        """Return a step's scalars; None if the folder lacks them."""
        if self._table is None:
            return None
        return dict(zip(self.spec.scalar_names, self._table[step].tolist(), strict=True))

    def _read_start(self) -> Tensors:
        verified = self._verified
        final = read_leaves(verified)
        frozen = {name: tensor for name, tensor in map_model(verified).items() if self._leaves.get(name) == final[name]}
        return frozen | input_files.read_start_tensors(verified.folder, self.spec, self._leaves)

    def _read_embedded(self, model_bytes: int) -> Tensors:
        """Return the small tensors whose values are in the init program."""
        code = self._verified.certified.programs.get(self.spec.init_program)
        if code is None:
            return {}
        init = check_bytes(code)
        allowed = INIT_COST_FACTOR * model_bytes
        if init.gas > max(allowed, SMALL_OPERATIONS) or init.value_bytes > max(allowed, SMALL_BYTES):
            return {}
        return read_embedded(init, {name for name, _, _ in init.state})


def _validate_batch_size(spec: TaskSpec) -> None:
    """A small file of distinct rows can stand for batches of any size."""
    size = spec.data.batch_size * sum(tensor_bytes(field.dtype, field.shape) for field in spec.data.fields)
    if BATCH_COPIES * size > available_memory():
        raise CannotContinue(
            f"each of the folder's batches has {format_size(size)}, too much for this machine's memory"
        )


def find_rows(batch: Tensors, cut: Cut) -> np.ndarray | None:
    """Return the rows of a stored batch that a field of this cut would be in; None if the batch has no room for it."""
    shape = (cut.rows, *cut.row_shape)
    for rows in _list_stored(batch, cut.name):
        if rows.ndim == len(shape) and rows[cut.region].shape == shape:
            return rows[cut.region]
    return None


def find_completions(batch: Tensors) -> np.ndarray | None:
    """Return a stored batch's completions, one in each row and then rows of zeros; None if it has none."""
    stored = [rows for rows in _list_stored(batch, COMPLETIONS) if rows.dtype == np.int32 and rows.ndim > 1]
    # Programs with long prompts have several completions in a row, and so another field. A step fills only its own.
    filled = max(stored, key=np.count_nonzero, default=None)
    return None if filled is None or not filled.size else filled.reshape(-1, filled.shape[-1])


def _list_stored(batch: Mapping[str, np.ndarray], name: str) -> list[np.ndarray]:
    return [rows for stored_name, rows in batch.items() if name in (stored_name, stored_name.rpartition("#")[0])]

"""What travels between a worker and the machines of its cluster: pickles whose tensors are in the shared storage.

An executor travels without its memory, and gets the backend of the machine where it arrives. A session, which holds the
signing key, cannot be packed. Like Dask's own messages, these are only for machines that the worker's owner trusts.
"""

from __future__ import annotations

import io
import pickle
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import numpy as np

from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.dispute.tracer import Trees
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere
from solvent.ml.training.job import JobInputs
from solvent.ml.training.tensors import DTYPES
from solvent.ml.workers.cluster.storage import Storage
from solvent.ml.workers.resources.compute import Allocation
from solvent.ml.workers.service.session import Session

INLINE_BYTES = 64
"""Tensors up to this size, such as losses, stay in the pickle."""
TRANSFERS = 8
"""Tensors that are written or read at once."""
ALLOCATION = "allocation"


@dataclass(frozen=True)
class Message:
    """A pickle, and the stored tensors that it refers to by their position."""

    data: bytes
    tensors: tuple[Elsewhere, ...]


def pack(value: object, storage: Storage, freezes: bool = False) -> Message:
    """Pickle a value, and store its tensors. Raises `StorageFailed`.

    :param freezes: whether to make the tensors read-only, so that the storage can return them without reading.
    """
    data = io.BytesIO()
    packer = _Packer(data)
    packer.dump(value)
    arrays = [array for _, array in packer.arrays.values()]
    if freezes:
        for array in arrays:
            array.flags.writeable = False
    with ThreadPoolExecutor(TRANSFERS) as pool:
        return Message(data.getvalue(), tuple(pool.map(storage.put, arrays)))


class Unpacker(pickle.Unpickler):
    """Reads one message with `load`. Its ``executors`` compute on the ``allocation``. Raises `StorageFailed`."""

    def __init__(self, message: Message, storage: Storage, allocation: Allocation, threads: int = 1) -> None:
        super().__init__(io.BytesIO(message.data))
        self._allocation = allocation
        self._threads = threads
        with ThreadPoolExecutor(TRANSFERS) as pool:
            self._arrays = list(pool.map(storage.get, message.tensors))
        self.executors: list[Executor | StepExecutor] = []

    def persistent_load(self, pid: Any) -> Any:
        if isinstance(pid, int):
            return self._arrays[pid]
        return self._allocation if pid == ALLOCATION else self._open_executor

    def _open_executor(
        self, kind: type[Executor | StepExecutor], programs: Any, recompute: Any
    ) -> Executor | StepExecutor:
        backend = self._allocation.backend(self._threads)
        self.executors.append(kind(programs, backend=backend, recompute=recompute))
        return self.executors[-1]


def _open_executor() -> None:
    """Stand for `Unpacker._open_executor` in a pickle."""


class _Packer(pickle.Pickler):
    def __init__(self, file: io.BytesIO) -> None:
        super().__init__(file, pickle.HIGHEST_PROTOCOL)
        self.arrays: dict[int, tuple[int, np.ndarray]] = {}
        """Identity of a tensor -> its position in the message, and the tensor."""

    def persistent_id(self, obj: Any) -> int | str | None:
        if isinstance(obj, np.ndarray) and obj.nbytes > INLINE_BYTES and obj.dtype in DTYPES.values():
            position, _ = self.arrays.setdefault(id(obj), (len(self.arrays), obj))
            return position
        if isinstance(obj, Allocation):
            return ALLOCATION
        if obj is _open_executor:
            return "executor"
        return None

    def reducer_override(self, obj: Any) -> Any:
        """Leave out buffers and caches."""
        if isinstance(obj, Session):
            raise TypeError("a session holds the signing key, and never leaves its process")
        if isinstance(obj, Executor):
            return _open_executor, (Executor, obj.checked, obj.schedule or False)
        if isinstance(obj, StepExecutor):
            return _open_executor, (StepExecutor, obj.steps, [one.schedule or False for one in obj.executors])
        if type(obj) is ExecutorTracer:
            return ExecutorTracer, (obj.runner, obj.job, obj.state(0))
        if type(obj) is JobInputs:
            return JobInputs, (obj.job, obj.arrays, obj.table)
        if isinstance(obj, Trees):
            return Trees, (obj.tracer,)
        return NotImplemented

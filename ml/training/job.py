"""A job's inputs: the batch of samples and the row of scalars for each global step.

The order is the one that ``solvent.runtime.vm.shuffle`` defines. There one index costs `SHUFFLE_ROUNDS` hashes, as the
chain needs it; here all of an epoch's hashes are computed at once, and 256 indices share each.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache

import numpy as np

from solvent.ml.exact.executor import Executor, ExecutorError
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.training.large_arrays import take_rows
from solvent.runtime.codec import Hash
from solvent.runtime.commitments import EMPTY_STATE_ROOT, tensor_root
from solvent.runtime.errors import SolventError
from solvent.runtime.hashing import HASH_BYTES, hash_rows, split_hashes
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.job import SHUFFLE_ROUNDS, DataSource, Job
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.shuffle import epoch_key

Array = np.ndarray
Arrays = Mapping[str, Array]
_COINS = 256
_HASHED_BLOCKS = 64
"""The blocks of coins that are hashed at once, for all rounds. It bounds the memory of their messages."""
_TAG = b"solvent:shuffle"
WINDOW = 1 << 16
"""Positions of an epoch that are permuted at once."""
_NO_SAMPLES: Array = np.empty(0, np.int64)


@cache
def _load_compiled_shuffle() -> Callable[[int, list[int], Array], Array] | None:
    """Return the kernel that orders a whole epoch, or None if the compiled kernels are missing or stale."""
    try:
        from solvent.ml.exact.kernels import shuffle
    except SolventError:  # opening a backend reports it
        return None
    return shuffle


class _Shuffle:
    """The order of one epoch, which takes 3 bytes a sample."""

    def __init__(self, data: DataSource, epoch: int) -> None:
        self.epoch = epoch
        self._count = data.sample_count
        key = epoch_key(data.order_seed, epoch)
        seeds = b"".join(key + bytes([shuffle_round]) for shuffle_round in range(SHUFFLE_ROUNDS))
        seed_bytes = len(key) + 1
        digests = split_hashes(hash_rows(_TAG, seeds, seed_bytes))
        self._pivots = [int.from_bytes(digest, "little") % self._count for digest in digests]

        # The coins of a block are the hash of the round's seed and the block's number.
        block_count = -(-self._count // _COINS)
        self._coins = np.empty((SHUFFLE_ROUNDS, block_count, HASH_BYTES), np.uint8)
        """Each round's coins, as packed bits."""
        for first in range(0, block_count, _HASHED_BLOCKS):
            blocks = np.arange(first, min(first + _HASHED_BLOCKS, block_count))
            messages = np.empty((SHUFFLE_ROUNDS, len(blocks)), [("seed", np.uint8, seed_bytes), ("block", "<u8")])
            messages["seed"] = np.frombuffer(seeds, np.uint8).reshape(SHUFFLE_ROUNDS, 1, seed_bytes)
            messages["block"] = blocks
            coins = np.frombuffer(hash_rows(_TAG, messages.tobytes(), messages.itemsize), np.uint8)
            self._coins[:, first : first + len(blocks)] = coins.reshape(SHUFFLE_ROUNDS, -1, HASH_BYTES)

    def permute(self, start: int) -> Array:
        """Return the samples of the window that begins at position ``start``."""
        if self._count <= WINDOW and (shuffle := _load_compiled_shuffle()):
            return shuffle(self._count, self._pivots, self._coins)
        return self._permute_window(start).astype(np.int64)

    def _permute_window(self, start: int) -> Array:
        """Follow each position of a window through the rounds. Divisions and branches would double the time."""
        width = 32 if self._count < 1 << 31 else 64
        index = np.arange(start, min(start + WINDOW, self._count), dtype=f"int{width}")
        for pivot, coins in zip(self._pivots, self._coins, strict=True):
            mirror = pivot - index
            mirror += (mirror >> (width - 1)) & self._count  # wraps the negative ones around
            larger = np.maximum(index, mirror)
            is_swapped = coins.take(larger >> 3) >> (larger & 7) & 1
            index += (mirror - index) * is_swapped
        return index


def epoch_order(data: DataSource, epoch: int) -> Array:
    """Return the samples of one epoch in the order in which a job takes them: int64 of shape (sample_count,)."""
    shuffle = _Shuffle(data, epoch)
    return np.concatenate([shuffle.permute(start) for start in range(0, data.sample_count, WINDOW)])


class JobInputs:
    """Batches and scalar rows of a job by global step. Mutable: it remembers the last epoch's order.

    ``arrays`` holds each field of every sample, shape (sample_count, *field shape); ``table`` the f32 scalars, shape
    (rows, columns). The caller has checked both against their roots.
    """

    def __init__(self, job: Job, arrays: Arrays, table: Array) -> None:
        self.job = job
        self.table = np.ascontiguousarray(table, dtype=np.float32)
        self.arrays = {field.name: arrays[field.name] for field in job.data.fields}
        for name, array in self.arrays.items():
            if len(array) != job.data.sample_count:
                raise ExecutorError(
                    f"field {name!r} has {len(array)} samples, but the job expects {job.data.sample_count}"
                )
        if self.table.shape != (job.scalar_rows, len(job.scalar_names)):
            raise ExecutorError(
                f"the scalar table has shape {list(self.table.shape)}, but the job expects {job.scalar_rows} rows of "
                f"{job.scalar_names}"
            )
        self._shuffle: _Shuffle | None = None
        self._window = _NO_SAMPLES
        """The samples from the job's position ``_window_start`` on."""
        self._window_start = 0

    def indices(self, step: int) -> Array:
        """Return the sample numbers of a global step's batch, row by row. The caller must not change them."""
        size = self.job.data.batch_size
        first = step * size
        offset = first - self._window_start
        if 0 <= offset <= len(self._window) - size:
            return self._window[offset : offset + size]
        rows = np.empty(size, np.int64)
        done = 0
        while done < size:
            taken = self._read_window(first + done)[: size - done]
            rows[done : done + len(taken)] = taken
            done += len(taken)
        return rows

    def batch(self, step: int) -> dict[str, Array]:
        """Return the samples of a global step by field: shape (batch_size, *field shape)."""
        if not self.arrays:
            return {}
        indices = self.indices(step)
        return {name: take_rows(array, indices) for name, array in self.arrays.items()}

    def scalars(self, step: int) -> Array:
        """Return the row of step scalars of a global step."""
        return self.table[step] if self.table.size else np.zeros(len(self.job.scalar_names), dtype=np.float32)

    def forget_order(self) -> None:
        """Free the cached order."""
        self._shuffle = None
        self._window = _NO_SAMPLES

    def _read_window(self, position: int) -> Array:
        """Return the samples from a position of the job to the end of its window."""
        if not 0 <= position - self._window_start < len(self._window):
            epoch, within = divmod(position, self.job.data.sample_count)
            if self._shuffle is None or self._shuffle.epoch != epoch:
                self.forget_order()  # first, so that two are never in memory
                self._shuffle = _Shuffle(self.job.data, epoch)
            self._window = self._shuffle.permute(within - within % WINDOW)
            self._window_start = position - within % WINDOW
        return self._window[position - self._window_start :]


OnStep = Callable[[int, dict[str, Array]], None]
"""on_step(global step just done, its metrics)."""


def run_segment(
    executor: StepExecutor | Executor,
    inputs: JobInputs,
    start: Arrays,
    on_step: OnStep | None = None,
    steps: int | None = None,
) -> dict[str, Array]:
    """Execute all steps of ``inputs.job`` (or the first ``steps``) from ``start`` and return the state they end in."""
    job = inputs.job
    root = StepExecutor.of(executor).steps.root
    if root != job.program:
        raise ExecutorError(f"the job runs program {job.program.hex()}, but the executor has {root.hex()}")
    executor.load(start)
    for step in range(job.first_step, job.first_step + (job.steps if steps is None else steps)):
        metrics = executor.advance(job, step, inputs.batch(step), inputs.scalars(step))
        if on_step is not None:
            on_step(step, metrics)
    return executor.state()


def compute_scalars_root(table: Array) -> Hash:
    """Return the root that a job commits its table of step scalars with."""
    return tensor_root(np.ascontiguousarray(table, dtype="<f4").tobytes())


def standalone_job(program: StepPrograms | CheckedProgram, scalar_names: tuple[str, ...] = ()) -> Job:
    """Build a job of one step, for running a program on arbitrary inputs."""
    return Job(
        program=program.root,
        start=EMPTY_STATE_ROOT,
        first_step=0,
        steps=1,
        seed=0,
        data=DataSource(EMPTY_STATE_ROOT, 0, (), EMPTY_STATE_ROOT, 0),
        scalar_names=scalar_names,
        scalars_root=EMPTY_STATE_ROOT,
        scalar_rows=0,
        noise=0,
    )

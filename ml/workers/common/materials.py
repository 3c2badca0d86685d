"""Everything a worker must have before it can compute a task, fetched once and checked against the spec's roots.

Programs come from the chain, samples and step scalars from the blob store, or from where somebody hosts them
(`solvent.ml.workers.common.hosted`); so does the state that a task starts from, if it starts from any. Downloads
are kept in the worker's folder under their blob root, bounded by what the spec says they hold before the first byte is
read; `solvent.ml.workers.common.limits` counts what they take.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from typing import Protocol

import numpy as np

from solvent.blobs import root_of_file
from solvent.client import BlobFailed
from solvent.ml.exact.backend import DTYPES
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.executor import Executor
from solvent.ml.training.artifacts import (
    ArtifactError,
    CheckpointStore,
    Layout,
    Tensors,
    decode_state,
    file_limit,
    map_tensors,
    tensor_content,
    write_atomically,
)
from solvent.ml.training.data import data_root_of
from solvent.ml.training.proof import Blobs, state_layout
from solvent.ml.training.replay import Inputs, Runner, StepRunner
from solvent.ml.workers.common.closed import blobs_of, find_readers
from solvent.ml.workers.common.hosted import HostedBlobs
from solvent.ml.workers.common.limits import BLOBS, TaskRefused, compute_need, data_layout
from solvent.ml.workers.common.session import Session
from solvent.runtime.commitments import state_tree, tensor_root
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.reports.claims import count_replays
from solvent.runtime.pallets.tasks import TaskSpec, segment_job, task_id
from solvent.runtime.trees import PADDING
from solvent.runtime.vm.check import CheckedProgram, StateEntry, check_program, decode_program
from solvent.runtime.vm.job import Job


@dataclass(frozen=True)
class Materials:
    """One task, ready to be computed. ``folder`` is where its checkpoints go, ``replays`` how many noisy ones an audit
    of a tolerant task takes. ``start`` reads the state that the task starts from: no tensors, unless it continues
    another one or its submitter brings them. A task that continues another may have no init program; then only who
    trains it needs its start at any rate."""

    task: bytes
    spec: TaskSpec
    program: CheckedProgram
    init_program: CheckedProgram | None
    inputs: Inputs
    folder: Path
    threads: int = 1
    device: str = "cpu"
    replays: int = 0
    start: Callable[[], Tensors] = dict

    @property
    def layout(self) -> dict[str, tuple[str, tuple[int, ...]]]:
        """Names, dtypes and shapes of the training state."""
        return state_layout(self.program)

    @property
    def store(self) -> CheckpointStore:
        return CheckpointStore(self.folder, self.layout)

    @cached_property
    def trainer(self) -> StepRunner:
        """Runs training steps (segments from 1 on)."""
        return self._runner(self.program, 1, self.threads)

    @cached_property
    def initializer(self) -> StepRunner:
        """Runs the init program (segment 0), where there is one."""
        assert self.init_program is not None
        return self._runner(self.init_program, 0, 1)

    @cached_property
    def learner(self) -> Runner:
        """What a solver trains with: ordinary PyTorch kernels where the task allows them."""
        if self.spec.mode != tasks.TOLERANT:
            return self.trainer
        from solvent.ml.tolerant.runner import (
            TorchRunner,  # PyTorch takes hundreds of megabytes, and nobody else here needs it
        )

        return TorchRunner(self.program, self._job(1), self.inputs, self.spec.precision, self.device)

    def runner(self, segment: int) -> StepRunner:
        return self.trainer if segment else self.initializer

    def _runner(self, program: CheckedProgram, segment: int, threads: int) -> StepRunner:
        executor = Executor(program, backend=open_backend(self.device, threads))
        return StepRunner(program, self._job(segment), self.inputs, executor=executor)

    def _job(self, segment: int) -> Job:
        """A job with the task's seed, data and scalars; its start state does not matter to a runner."""
        return segment_job(self.spec, (PADDING[0],) * (segment + 1), segment)


def fetch_cached(blobs: Blobs, root: bytes, limit: int, cache: Path) -> bytes:
    """A blob from the cache folder or the node, checked against its root."""
    path = cache / root.hex()
    if path.exists() and path.stat().st_size <= limit:
        data = path.read_bytes()
        if tensor_root(data) == root:
            return data
    data = blobs.get_blob(root, max_bytes=limit)
    if tensor_root(data) != root:
        raise ArtifactError(f"the node sent other bytes than blob {root.hex()}")
    write_atomically(path, data)
    return data


class FileBlobs(Blobs, Protocol):
    """Blobs that may be larger than the memory."""

    def save_blob(self, root: bytes, path: Path, max_bytes: int = ...) -> None: ...


def fetch_file(blobs: FileBlobs, root: bytes, limit: int, cache: Path) -> Path:
    """Where a blob lies in the cache folder, checked against its root, after it was fetched if need be."""
    path = cache / root.hex()
    if not path.exists() or path.stat().st_size > limit or root_of_file(path) != root:
        blobs.save_blob(root, path, limit)
    return path


def fetch_inputs(blobs: FileBlobs, spec: TaskSpec, cache: Path) -> Inputs:
    """The task's samples and step scalars, checked against the roots in its spec. Raises `ArtifactError`."""
    layout: Layout = data_layout(spec)
    fields = map_tensors(fetch_file(blobs, spec.data_blob, file_limit(layout), cache), layout)
    if data_root_of(fields, spec.data.fields) != spec.data.root:
        raise ArtifactError(f"the data blob does not hold the samples of root {spec.data.root.hex()}")
    size = 4 * spec.scalar_rows * len(spec.scalar_names)
    table = fetch_cached(blobs, spec.scalars_blob, size, cache) if size else b""
    if len(table) != size or tensor_root(table) != spec.scalars_root:
        raise ArtifactError(f"the scalars blob does not hold the table of root {spec.scalars_root.hex()}")
    scalars = np.frombuffer(table, "<f4").reshape(spec.scalar_rows, len(spec.scalar_names))
    return Inputs(fields, scalars)


def fetch_materials(
    session: Session, task: bytes, spec: TaskSpec, trains: bool = False, is_taken: bool = False
) -> Materials:
    """Programs, samples and scalars of a task, for which room is reserved before anything large is fetched.

    Who ``trains`` keeps checkpoints, too. Raises `TaskRefused` where the task does not fit, unless it ``is_taken``, or
    needs newer rules than this release knows.
    """
    needed = session.chain.read(tasks.NEEDS, task) or system.FIRST_RULES
    if needed > system.RULES_VERSION:
        raise TaskRefused(
            f"the task needs version {needed} of the rules, and this release knows those up to {system.RULES_VERSION}: "
            "install a newer one"
        )
    program, programs = _read_program(session, spec.program), []
    init = _read_program(session, spec.init_program) if spec.init_program else None
    if spec.mode == tasks.TOLERANT:
        derived = session.chain.read(tasks.AUDIT_PROGRAMS, task)
        programs = [_read_program(session, root) for root in (derived.perturbed, derived.distance)]
    items = session.chain.read(tasks.STARTS, task) or ()
    hosted = HostedBlobs(session, session.chain.read(tasks.LOCATIONS, task) or ())
    need = compute_need(spec, [program, *filter(None, (init, *programs))], trains, items)
    session.room.admit(task, need, is_taken)
    inputs = fetch_inputs(blobs_of(session, task, hosted), spec, session.folder / BLOBS)
    threads = max(1, min(session.threads, os.cpu_count() or 1))
    folder = session.folder / task.hex()
    replays = count_replays(program, programs[1]) if programs else 0
    start = partial(fetch_start_state, session, spec, items, (init or program).start_state) if items else dict
    if not is_taken and (trains or init is not None):
        start()  # nobody should promise to go on from what cannot be had
    return Materials(task, spec, program, init, inputs, folder, threads, session.device, replays, start)


def _read_program(session: Session, root: bytes) -> CheckedProgram:
    data = session.chain.read(tasks.PROGRAMS, root)
    if not isinstance(data, bytes):
        raise TaskRefused(f"the chain holds no program {root.hex()}")
    return check_program(decode_program(data))


def fetch_start_state(
    session: Session, spec: TaskSpec, items: Sequence[Item], tensors: Sequence[StateEntry]
) -> Tensors:
    """The state that a task starts from: of nodes, where every tensor is a blob, else whole from a URL. Raises
    `ArtifactError`, `BlobFailed` or `FetchFailed`."""
    readers = find_readers(session, task_id(spec))
    if readers is not None and readers.start:
        layout = {name: (kind.dtype, tuple(kind.shape)) for name, _, kind in tensors}
        data = blobs_of(session, task_id(spec)).get_blob(readers.start[0].root, max_bytes=file_limit(layout))
        return decode_state(data, layout, spec.start)
    state, cache = {}, session.folder / BLOBS
    try:
        for item, (name, _, kind) in zip(items, tensors, strict=True):
            data = fetch_cached(session.chain, item.root, item.size, cache)
            state[name] = np.frombuffer(data, DTYPES[kind.dtype]).reshape(kind.shape).copy()
    except BlobFailed:
        hosted = HostedBlobs(session, session.chain.read(tasks.LOCATIONS, task_id(spec)) or ())
        if not hosted.urls(spec.start):
            raise
        state = hosted.get_state(spec.start, {name: (kind.dtype, kind.shape) for name, _, kind in tensors})
        for item, (name, _, _) in zip(items, tensors, strict=True):
            write_atomically(cache / item.root.hex(), tensor_content(state[name]))
    parts = zip(items, tensors, strict=True)  # each has been checked against its root
    if state_tree((name, kind.dtype, kind.shape, item.root) for item, (name, _, kind) in parts).root != spec.start:
        raise ArtifactError(f"the tensors to start from are not state {spec.start.hex()}, which the task names")
    return state

"""A task's programs and data in a worker, fetched once and checked against the spec's roots.

Programs come from the chain, samples and step scalars from the blob store, or from where somebody hosts them
(`solvent.ml.workers.inputs.hosted_data`); so does the state that a task starts from
(`solvent.ml.workers.inputs.start_state`). Downloads are kept in the worker's folder under their blob root, bounded by
what the spec says they hold before the first byte is read; `solvent.ml.workers.resources.limits` counts what they take.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Protocol

import numpy as np

from solvent.connection.blobs import root_of_file
from solvent.errors import BadAnswer
from solvent.machine.resources import count_cores
from solvent.ml.dispute.costs import Workload
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.privacy.blobs import SealedBlobs
from solvent.ml.training.checkpoints.partial_checkpoints import (
    Elsewhere,
    PartialCheckpointStore,
    is_worth_listing,
    refuse_omitted,
)
from solvent.ml.training.checkpoints.store import CheckpointStore
from solvent.ml.training.datasets.data import build_data_top
from solvent.ml.training.proof import Blobs, state_layout
from solvent.ml.training.replay import Inputs, Runner, StepRunner
from solvent.ml.training.tensor_files import METADATA_KEY, file_limit, map_tensors
from solvent.ml.training.tensors import ArtifactError, Layout, Tensors, samples_layout
from solvent.ml.training.weights.start_weights import find_sources, find_untouched
from solvent.ml.workers.inputs.frozen_tensors import read_frozen
from solvent.ml.workers.inputs.hosted_data import HostedBlobs
from solvent.ml.workers.inputs.own_start import find_own_start
from solvent.ml.workers.inputs.private_tasks import SAMPLES_FILE, blobs_of, migrate_samples
from solvent.ml.workers.inputs.start_state import StartState, fetch_cached
from solvent.ml.workers.resources.activations import choose_schedules
from solvent.ml.workers.resources.compute import CPU, Allocation
from solvent.ml.workers.resources.limits import BLOBS, CannotRun, Need, TaskRefused, TooSlow, compute_need
from solvent.ml.workers.resources.task_folders import TaskDownloads, open_task_folder
from solvent.ml.workers.resources.tolerant_runner import TolerantRunner
from solvent.ml.workers.service.session import Session, read_options
from solvent.reads.step_programs import read_steps
from solvent.runtime import codec
from solvent.runtime.commitments import tensor_bytes, tensor_root
from solvent.runtime.pallets import proofs, system, tasks, workers
from solvent.runtime.pallets.reports.claims import count_replays
from solvent.runtime.pallets.tasks import TaskSpec, segment_job
from solvent.runtime.pallets.tasks.pricing import scalar_bytes
from solvent.runtime.releases.versions import worker_version
from solvent.runtime.trees import PADDING
from solvent.runtime.vm.check import CheckedProgram, check_encoded
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.plan import StepPrograms, is_plan, join_programs, unpack_steps
from solvent.runtime.vm.schedule import Schedule, find_schedule, require_schedule

MIN_OMITTED_SHARE = 1 / 16
"""Omitting less of a state saves too little to make its readers depend on other blobs."""
NO_INPUTS = Inputs({}, np.zeros((0, 0), "<f4"))
"""No samples and no step scalars."""


@dataclass(frozen=True)
class TaskInputs:
    """A task's programs and data, ready to be computed.

    ``folder`` is where its checkpoints go, and ``replays`` is the number of noisy replays in a tolerant audit. It has a
    ``start_state`` if it continues another task or has uploaded weights. A continued task may have no init program;
    then only its solver is sure to need the start. Its checkpoints omit frozen tensors if they ``may_be_partial``.
    It has ``schedules``, one for each step program, only with the option ``recompute``: otherwise a dispute's clocks
    leave no time to compute values again, so they are kept. ``workloads`` are what its disputes can be about.
    """

    task: bytes
    spec: TaskSpec
    steps: StepPrograms
    init_program: CheckedProgram | None
    inputs: Inputs
    folder: Path
    threads: int = 1
    allocation: Allocation = field(default_factory=Allocation)
    replays: int = 0
    start_state: StartState | None = None
    may_be_partial: bool = True
    schedules: Sequence[Schedule] = ()
    workloads: Sequence[Workload] = ()

    @property
    def program(self) -> CheckedProgram:
        """A step program, for what all have in common (`StepPrograms.first`)."""
        return self.steps.first

    def start(self) -> Tensors:
        """Return the state that the task starts from; no tensors, if there is none."""
        return self.start_state.read() if self.start_state else {}

    def find(self, wanted: Sequence[Elsewhere]) -> Tensors:
        """Return the tensors that a checkpoint leaves out."""
        return self.start_state.find(wanted) if self.start_state else refuse_omitted(wanted)

    @cached_property
    def left_out(self) -> Sequence[Elsewhere]:
        """The tensors that an honest solver's checkpoints leave out: those of the start that no program changes, if
        they are at least `MIN_OMITTED_SHARE` of the state."""
        if self.start_state is None or not self.may_be_partial:
            return ()
        locations = {tensor.name: tensor for tensor in self.start_state.locations}
        untouched = find_untouched(self.program)
        sources = find_sources(self.init_program or self.program)
        frozen = []
        for name in sorted(untouched):
            if sources.get(name) in locations:
                tensor = codec.replace(locations[sources[name]], name=name)
                if is_worth_listing(tensor):
                    frozen.append(tensor)
        frozen_bytes = sum(tensor_bytes(tensor.dtype, tensor.shape) for tensor in frozen)
        state_bytes = sum(tensor_bytes(*kind) for kind in self.layout.values())
        return frozen if frozen_bytes >= MIN_OMITTED_SHARE * state_bytes else ()

    @property
    def layout(self) -> dict[str, tuple[str, tuple[int, ...]]]:
        """Names, dtypes and shapes of the training state."""
        return state_layout(self.program)

    @property
    def store(self) -> CheckpointStore:
        return PartialCheckpointStore(self.folder, self.layout, self.find)

    @cached_property
    def trainer(self) -> StepRunner:
        """The runner of training steps (segments from 1 on)."""
        return self._runner(1, self.threads)

    @cached_property
    def initializer(self) -> StepRunner:
        """The runner of the init program (segment 0), if there is one."""
        return self._runner(0, 1)

    @cached_property
    def tolerant_runner(self) -> Runner:
        """The runner that a solver trains with: ordinary PyTorch kernels if the task allows them."""
        if self.spec.mode != tasks.TOLERANT:
            return self.trainer
        return TolerantRunner(self.program, self._job(1), self.inputs, self.spec.precision, self.allocation)

    def reserve(self) -> None:
        """Set GPU memory aside for training or replaying, before the job is accepted. Raises `NoGpuMemory`."""
        segments = (1,) if self.init_program is None else (1, 0)
        self.allocation.reserve(lambda: [self._executor(segment, 1) for segment in segments])

    def runner(self, segment: int) -> StepRunner:
        return self.trainer if segment else self.initializer

    def _runner(self, segment: int, threads: int) -> StepRunner:
        executor = self._executor(segment, threads)
        return StepRunner(executor.steps, self._job(segment), self.inputs, executor=executor)

    def _executor(self, segment: int, threads: int) -> StepExecutor:
        if segment:
            return self.allocation.build_executor(self.steps, threads, self.schedules or False, is_init=False)
        assert self.init_program is not None
        init = StepPrograms((self.init_program,))
        return self.allocation.build_executor(init, threads, bool(self.schedules), is_init=True)

    def _job(self, segment: int) -> Job:
        """A job with the task's seed, data and scalars; its start state does not matter to a runner."""
        return segment_job(self.spec, (PADDING[0],) * (segment + 1), segment)


class FileBlobs(Blobs, Protocol):
    """Blobs that may be larger than the memory."""

    def save_blob(self, root: bytes, path: Path, max_bytes: int = ...) -> None: ...


def fetch_file(blobs: FileBlobs, root: bytes, limit: int, cache: Path) -> Path:
    """Return a blob's verified file in the cache folder, fetching it if necessary."""
    path = cache / root.hex()
    if not path.exists() or path.stat().st_size > limit or root_of_file(path) != root:
        blobs.save_blob(root, path, limit)
    return path


def _fetch_decrypted(blobs: SealedBlobs, root: bytes, limit: int, path: Path) -> Path:
    """Make ``path`` the plain content of an encrypted blob, and return it. A file on disk is used only if the task's
    keys could have decrypted it."""
    migrate_samples(blobs, root, path)
    if not path.exists() or path.stat().st_size > limit or not blobs.is_content_of(path, root):
        blobs.save_blob(root, path, limit)
    return path


def fetch_inputs(blobs: FileBlobs, spec: TaskSpec, cache: Path) -> Inputs:
    """Fetch the task's samples and step scalars, and check them against its spec. Raises `ArtifactError`.

    Private samples go into the task's own folder, next to the ``cache``, where no other task can name them.
    """
    layout: Layout = samples_layout(spec.data.fields, spec.data.sample_count)
    if isinstance(blobs, SealedBlobs):
        own_file = cache.with_name(tasks.compute_task_id(spec).hex()) / SAMPLES_FILE
        data_file = _fetch_decrypted(blobs, spec.data_blob, file_limit(layout), own_file)
    else:
        data_file = fetch_file(blobs, spec.data_blob, file_limit(layout), cache)
    fields = map_tensors(data_file, layout)
    data_top = build_data_top(fields, spec.data.fields)
    if data_top.root != spec.data.root:
        raise ArtifactError(f"the data blob does not hold the samples of root {spec.data.root.hex()}")
    size = scalar_bytes(spec)
    table = fetch_cached(blobs, spec.scalars_blob, size, cache) if size else b""
    if len(table) != size or tensor_root(table) != spec.scalars_root:
        raise ArtifactError(f"the scalars blob does not hold the table of root {spec.scalars_root.hex()}")
    scalars = np.frombuffer(table, "<f4").reshape(spec.scalar_rows, len(spec.scalar_names))
    return Inputs(fields, scalars, data_top)


def fetch_task_inputs(
    session: Session, task_id: bytes, spec: TaskSpec, trains: bool = False, is_taken: bool = False
) -> TaskInputs:
    """Admit a task (`admit_task`), and fetch its samples and scalars."""
    admitted = admit_task(session, task_id, spec, trains, is_taken)
    hosted = HostedBlobs(session, session.chain.read(tasks.LOCATIONS, task_id) or ())
    inputs = fetch_inputs(blobs_of(session, task_id, hosted), spec, session.folder / BLOBS)
    needs_start = find_own_start(session, task_id, spec) is None if trains else admitted.init_program is not None
    if needs_start and not is_taken:
        admitted.start()  # do not accept a task whose start state is unavailable
    elif not is_taken and (frozen := read_frozen(session.chain, task_id, admitted.layout)):
        admitted.find(frozen)  # no demand brings these, so a verifier that lacked them could give no verdict
    return replace(admitted, inputs=inputs)


def admit_task(session: Session, task_id: bytes, spec: TaskSpec, trains: bool, is_taken: bool) -> TaskInputs:
    """Read a task's programs, and reserve its memory and disk. Nothing is downloaded, so the result has `NO_INPUTS`:
    it can read and write states, but not compute.

    A worker that ``trains`` also keeps checkpoints. Raises `TaskRefused` if the task does not fit, unless it
    ``is_taken``, or if it needs a newer runtime version than this release supports.
    """
    task_inputs, need = measure_task(session, task_id, spec, trains)
    return reserve_task(session, task_inputs, need, is_taken)


def measure_task(session: Session, task_id: bytes, spec: TaskSpec, trains: bool) -> tuple[TaskInputs, Need]:
    """Read a task's programs, and return its inputs and its need, for `reserve_task`. Raises `CannotRun`."""
    _require_supported(session, task_id, spec)
    steps = _load_steps(session, spec.program)
    program = steps.first
    init_program = _load_steps(session, spec.init_program).first if spec.init_program else None
    # The chain allows this name. A solver that could not read its own checkpoints would lose every dispute.
    if any(name == METADATA_KEY for name, _, _ in program.state):
        raise CannotRun(f"no checkpoint can hold a tensor named {METADATA_KEY}. The submitter must rename it")
    # Each further program that a claim can be about, and the most steps of such a claim.
    others: list[tuple[CheckedProgram, int]] = []
    if init_program is not None:
        others.append((init_program, 1))
    distance_program = None
    if spec.mode == tasks.TOLERANT:
        audit_programs = session.chain.read(tasks.AUDIT_PROGRAMS, task_id)
        others.append((_load_steps(session, audit_programs.perturbed).first, spec.checkpoint_interval))
        distance_program = _load_steps(session, audit_programs.distance).first
        others.append((distance_program, 1))
    start_items = session.chain.read(tasks.STARTS, task_id) or ()
    options = read_options(session, task_id)
    other_programs = [checked for checked, _ in others]
    if options.recompute:
        _require_schedules([*steps.programs, *other_programs])

    need = compute_need(spec, [steps, *other_programs], trains, start_items, options.recompute)
    workloads = [Workload(steps.programs, spec.checkpoint_interval, spec.data, options.recompute)]
    workloads += [Workload([checked], count, spec.data, options.recompute) for checked, count in others]
    schedules: list[Schedule] = []
    if options.recompute and session.compute.device == CPU:
        schedules, need = choose_schedules(steps.programs, need, session.reservations.limits.memory)
    elif options.recompute:  # a GPU chooses by its own memory. These are for the CPU, should the GPU fail
        schedules = [require_schedule(checked) for checked in steps.programs]
    start = None
    blobs = need.blobs
    if start_items:
        start = StartState(session, spec, start_items, init_program or program, options.base_url)
        blobs += tuple(item.root for item in start.sealed)
    lock: workers.Lock | None = session.chain.read(workers.LOCKS, (session.account, task_id))
    stake = lock.amount if lock else 0

    threads = max(1, min(session.threads, count_cores()))
    replays = 0 if distance_program is None else count_replays(program, distance_program)
    task_inputs = TaskInputs(
        task=task_id,
        spec=spec,
        steps=steps,
        init_program=init_program,
        inputs=NO_INPUTS,
        folder=session.folder / task_id.hex(),
        threads=threads,
        replays=replays,
        start_state=start,
        schedules=schedules,
        workloads=workloads,
    )
    return task_inputs, replace(need, blobs=blobs, stake=stake)


def reserve_task(session: Session, task_inputs: TaskInputs, need: Need, is_taken: bool) -> TaskInputs:
    """Reserve a task's ``need``, open its folder, and return its inputs with their allocation.

    Raises `NoRoom`, unless it ``is_taken``.
    """
    task_id = task_inputs.task
    session.reservations.admit(task_id, need, is_taken)
    start = task_inputs.start_state
    single_use: set[bytes] = set()
    if start and (task_inputs.spec.base or session.chain.read(proofs.ORIGINS, task_id)):
        single_use = _list_inherited(start, task_inputs.program, task_inputs.init_program)
    reusable = set(need.blobs) - single_use
    open_task_folder(task_inputs.folder, TaskDownloads(tuple(sorted(reusable)), tuple(sorted(single_use))))
    allocation = session.compute.allocation(task_id)
    allocation.memory = need.memory
    return replace(task_inputs, allocation=allocation)


def _require_supported(session: Session, task_id: bytes, spec: TaskSpec) -> None:
    """Raise `BadAnswer` unless a spec is the task's, and `CannotRun` if this release is too old for it."""
    if tasks.compute_task_id(spec) != task_id:
        raise BadAnswer(f"the node sent a spec that does not hash to task {task_id.hex()}; use another node")
    needed = session.chain.read(tasks.NEEDS, task_id) or system.FIRST_RULES
    supported = worker_version(session.chain.read(system.RUNTIME_VERSION))
    if needed > supported:
        raise CannotRun(
            f"the task needs runtime version {needed}, and this release supports versions up to {supported}: "
            "install a newer one"
        )


def _require_schedules(programs: Sequence[CheckedProgram]) -> None:
    """The chain computes no schedule for a deep program. Its clocks assume a bound, which `find_schedule` enforces."""
    if any(find_schedule(checked) is None for checked in programs):
        raise TooSlow(
            "recomputing the task's activations would take longer than the chain allows for. The submitter must "
            "change the task: leave out the option `recompute`"
        )


def _list_inherited(start: StartState, program: CheckedProgram, init_program: CheckedProgram | None) -> set[bytes]:
    """Return the blobs of a continued task's start that are not frozen. In a private task, no blob is just those."""
    if start.sealed:
        return set()
    sources = find_sources(init_program or program)
    frozen_names = {sources.get(name) for name in find_untouched(program)}
    frozen = {tensor.blob for tensor in start.locations if tensor.name in frozen_names}
    return {tensor.blob for tensor in start.locations} - frozen


def _load_steps(session: Session, root: bytes) -> StepPrograms:
    """Return the programs that a root names: those of a plan, or one."""
    stored = read_steps(session.chain.read, root)
    if stored is None:
        raise TaskRefused(f"the chain holds no program {root.hex()}")
    packed = unpack_steps(stored)
    programs = tuple(map(check_encoded, packed.programs))  # jobs are threads, and cannot share the runtime's cache
    return join_programs(programs, packed.order) if is_plan(stored) else StepPrograms(programs)

"""`LocalRun`: all steps of a compiled task in this process, as a solver runs them for one task on a chain.

The state after each step follows from the task's spec alone. So a run may take it from a file that an equal run has
saved, or compute it again, and its caller cannot tell which.
"""

from __future__ import annotations

import time
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

import numpy as np

from solvent.certificates.evidence import LocalTask
from solvent.machine.resources import available_memory, count_cores
from solvent.ml.backend.inputs.intervals import cheapest_interval
from solvent.ml.exact.backend import DTYPES
from solvent.ml.exact.devices import gpu_number, open_backend
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.spare_memory import compute_spare_memory
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.local.folders import LocalResult, build_local_spec
from solvent.ml.local.saved_states import SavedStates, prune_states, states_folder
from solvent.ml.progress import Advance, stage
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.checkpoints.partial_checkpoints import note_roots
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.local import read_inputs
from solvent.ml.training.replay import StepRunner, keep_unchanged, replay
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.updates import derive_order_seed
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.runtime.codec import replace
from solvent.runtime.hashing import HASH_BYTES, split_hashes
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.spec import TaskSpec, compute_task_id, segment_job
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.schedule import Schedule, compute_schedule, prefers_recomputation
from solvent.text.terminal import print_line
from solvent.text.user_warnings import warn_user

SAVE_SECONDS = 60.0
"""The seconds of training between two saved states, at least."""
STOP_SECONDS = 1.0
"""The seconds of training from which a state is saved if the caller stops there anyway."""
SAVED_BYTES_PER_SECOND = 10_000_000
"""The most that is saved for each second of training: a fiftieth of what an ordinary disk takes."""
MEMORY_SHARE = 0.5
"""The share of the free memory that a step may take to keep its activations. A trainer's evaluation needs some too."""
DIGEST_BYTES = 8
DIGEST = "The same program, data, first weights and seed give this digest on any supported machine: {digest}"

STATE = "state/"
METRIC = "metric/"
ROOTS = "roots"
"""With the two prefixes above, the names in a saved file."""
RESUMING = (
    "Resuming: an earlier run with the same inputs and seed has saved its state after {done:,} of {total:,} {unit}. "
    "`solvent cache prune` deletes such states."
)
NOT_SAVED = "the run's state cannot be saved in {folder}, so it may start again if it is interrupted: {error}"


def show_digest(root: bytes) -> str:
    """Return the beginning of a state root, for people to compare."""
    return root[:DIGEST_BYTES].hex()


class Finished(NamedTuple):
    """A local task, and its final state with cached roots."""

    result: LocalResult
    state: Tensors


class LocalRun:
    """Runs a bundle's whole schedule. Steps are counted from 1, and step 0 is the init program. Mutable.

    :param interval: the steps between two recorded state roots; by default as on a chain.
    :param threads: by default one for each core.
    :param base: the task that `fit_to_state` has fitted the bundle to, and its final state.
    :param resumes: whether states are saved in this machine's cache, and taken from there.
    :param label: what the progress calls the work.
    """

    def __init__(  # noqa: PLR0913 - a task, and where it runs
        self,
        bundle: Bundle,
        seed: int,
        interval: int | None = None,
        *,
        device: str = "cpu",
        threads: int | None = None,
        base: tuple[LocalTask, Tensors] | None = None,
        resumes: bool = True,
        label: str = "training",
    ) -> None:
        record = bundle.record
        base_task, self._start = base or (None, bundle.start)
        start_root = base_task.final_root if base_task else bundle.start_root
        order_seed = derive_order_seed(record.scalar_names, seed, start_root)
        interval = interval or cheapest_interval(bundle, record.steps)
        self.bundle = bundle
        self.spec = build_local_spec(bundle, seed, order_seed, interval, base_task)
        self.id = compute_task_id(self.spec)
        self.saved = SavedStates(states_folder() / _name_folder(self.spec)) if resumes else None
        self._label = label
        self._unit = "updates" if label == "training" else "batches"
        self._device = device
        self._backend = open_backend(device, threads or count_cores())
        self._programs = bundle.programs
        self._show: Advance = lambda *_: None

        self._metrics = _allocate_metrics(self._programs.first, record.steps)
        self._known_steps = 0
        """The steps whose metrics and roots are recorded."""
        self._roots: list[bytes] = []
        """The state's root at each multiple of the interval."""
        self._has_read_saved = False

        self._resident_step: int | None = None
        """The step whose state the executor holds."""
        self._copy: dict[int, Tensors] = {}
        """The state that was last returned, by its step, until training continues."""
        self._unsaved_seconds = 0.0
        self._interim_step: int | None = None
        """The step of the latest file that only serves until the next one is written."""
        self._checkpoints: dict[int, Path] = {}
        """The caller's own files by step. While one exists, its state is not pruned."""
        self._has_warned = False

    # -- What a caller asks for ---------------------------------------------------------------------------------------

    @contextmanager
    def showing_progress(self) -> Iterator[None]:
        """Report the steps in this block as a stage."""
        with stage(self._label, len(self.bundle.update_ends), self._unit) as self._show:
            yield
        self._show = lambda *_: None

    def has_metrics(self, step: int) -> bool:
        """Return whether `metrics_of` needs no training."""
        self._read_saved_log()
        return step <= self._known_steps

    def metrics_of(self, step: int) -> Tensors:
        """Return what the program reports at a step, such as its ``loss``."""
        if not self.has_metrics(step):
            self._go_to(step)
        return {name: table[step - 1] for name, table in self._metrics.items()}

    def state_at(self, step: int) -> Tensors:
        """Return the state after a step. The caller must not change it."""
        self._read_saved_log()
        if step not in self._copy:
            state = None if step == self._resident_step else self._read_saved_state(step)
            if state is None:
                self._go_to(step)
                state = self._runner.state(self._frozen)
            self._copy = {step: state}
        return self._copy[step]

    def stop_at(self, step: int) -> Tensors:
        """Return `state_at` with cached roots, and save it if it has taken long enough: a repeated run needs it too."""
        state = note_roots(self.state_at(step))
        if step == self._interim_step:
            self._interim_step = None
        if self._is_worth_saving(STOP_SECONDS):
            self._save(step, state)
        return state

    def keep(self, step: int, checkpoint: Path) -> None:
        """Save the state after a step for as long as a ``checkpoint`` of the caller's exists."""
        self._checkpoints = {kept: path for kept, path in self._checkpoints.items() if path != checkpoint}
        self._checkpoints[step] = checkpoint
        self._save(step, self.stop_at(step))

    def finish(self, step: int | None = None, is_private: bool = False) -> Finished:
        """Return the task that ends after a step, by default the last, and free the executor's memory."""
        step = step or self.spec.steps
        state = self.stop_at(step)
        if self._resident_step is not None:
            self._runner.executor.release()
            self._resident_step = None
        task = LocalTask(self.spec, tuple(self._roots), is_private).stop_at(step, compute_state_root(state))
        return Finished(LocalResult(task, self.bundle), state)

    # -- Training -----------------------------------------------------------------------------------------------------

    @cached_property
    def _runner(self) -> StepRunner:
        schedules = choose_fast_schedules(self._programs) if gpu_number(self._device) is None else None
        executor = StepExecutor(self._programs, backend=self._backend, recompute=schedules)
        job = segment_job(self.spec, [b""], 1)
        return StepRunner(self._programs, job, read_inputs(self.bundle), executor=executor)

    def _initialize(self) -> Tensors:
        """Return the state after step 0."""
        start = note_roots(self._start)
        if not self.bundle.record.init:
            return start
        program = check_bytes(self.bundle.record.init)
        job = segment_job(self.spec, (), 0)
        runner = StepRunner(program, job, read_inputs(self.bundle), executor=Executor(program, backend=self._backend))
        return replay(runner, job, start, keep_unchanged(program, start, 1))

    @cached_property
    def _frozen(self) -> Tensors:
        """The tensors that no step changes. They are hashed once, and never copied or saved."""
        state = self._copy[0] = note_roots(self._initialize())
        if not self._roots:
            self._roots.append(compute_state_root(state))
        return {name: state[name] for name in find_untouched(self._programs.first)}

    def _go_to(self, target: int) -> None:
        """Make the state after a step resident."""
        step = self._load_nearest(target)
        while step < target:
            self._copy = {}
            began = time.monotonic()
            self._resident_step = None  # in case that the step is interrupted
            metrics = self._runner.advance(step)
            step = self._resident_step = step + 1
            self._unsaved_seconds += time.monotonic() - began
            if step > self._known_steps:
                self._record(step, metrics)
            self._report(step)
            if step < self.spec.steps and self._is_worth_saving(SAVE_SECONDS):
                self._save_interim(step)

    def _load_nearest(self, target: int) -> int:
        """Make the latest state up to ``target`` resident that needs no training, and return its step."""
        frozen = self._frozen
        resident = self._resident_step
        if resident is not None and resident > target:
            resident = None
        if resident is not None and resident >= target - 1:
            return resident
        saved_steps = sorted(self.saved.files if self.saved else (), reverse=True)
        for step in saved_steps:
            if (resident or 0) < step <= target and (state := self._read_saved_state(step)):
                return self._load(step, state)
        if resident is not None:
            return resident
        return self._load(0, (self._copy.get(0) or self._initialize()) | frozen)

    def _load(self, step: int, state: Tensors) -> int:
        self._runner.load(state)
        self._resident_step = step
        self._unsaved_seconds = 0.0
        return step

    def _record(self, step: int, metrics: Tensors) -> None:
        for name, table in self._metrics.items():
            table[step - 1] = metrics[name]
        if step % self.spec.checkpoint_interval == 0:
            self._roots.append(compute_state_root(self._runner.executor.view_state(self._frozen)))
        self._known_steps = step

    def _report(self, step: int) -> None:
        update_ends = self.bundle.update_ends
        updates = bisect_right(update_ends, step)
        if updates and update_ends[updates - 1] == step:
            losses = self._metrics.get("loss") if self._label == "training" else None
            self._show(updates, "" if losses is None else f"loss {losses[step - 1].item():.4f}")

    # -- Saved states -------------------------------------------------------------------------------------------------

    def _read_saved_log(self) -> None:
        """At the first use, take the metrics and roots from the latest file of an earlier run, and say so."""
        if self._has_read_saved or self.saved is None:
            return
        self._has_read_saved = True
        for step in sorted(self.saved.files, reverse=True):
            tensors = self.saved.read(step)
            if tensors is None:
                continue
            for name, table in self._metrics.items():
                table[:step] = tensors[METRIC + name]
            self._roots = list(split_hashes(tensors[ROOTS].tobytes()))
            self._known_steps = step
            update_ends = self.bundle.update_ends
            print_line(RESUMING.format(done=bisect_right(update_ends, step), total=len(update_ends), unit=self._unit))
            return

    def _read_saved_state(self, step: int) -> Tensors | None:
        tensors = self.saved.read(step) if self.saved else None
        if tensors is None:
            return None
        changing = {name.removeprefix(STATE): array for name, array in tensors.items() if name.startswith(STATE)}
        return dict(sorted((changing | self._frozen).items()))

    @cached_property
    def _changing_bytes(self) -> int:
        untouched = find_untouched(self._programs.first)
        return sum(kind.bytes for name, _, kind in self._programs.first.state if name not in untouched)

    def _is_worth_saving(self, least_seconds: float) -> bool:
        return self._unsaved_seconds >= max(least_seconds, self._changing_bytes / SAVED_BYTES_PER_SECOND)

    def _save_interim(self, step: int) -> None:
        if self.saved is None or step in self.saved.files:
            return
        self._save(step, self._runner.executor.view_state(self._frozen))
        if step in self.saved.files:
            self._interim_step = step

    def _save(self, step: int, state: Tensors) -> None:
        saved = self.saved
        if saved is None or step in saved.files:
            return
        if step == self._resident_step:
            self._unsaved_seconds = 0.0
        tensors = {STATE + name: array for name, array in state.items() if name not in self._frozen}
        tensors |= {METRIC + name: table[:step] for name, table in self._metrics.items()}
        roots = self._roots[: step // self.spec.checkpoint_interval + 1]
        tensors[ROOTS] = np.frombuffer(b"".join(roots), np.uint8).reshape(-1, HASH_BYTES)
        try:
            saved.write(step, tensors)
        except OSError as error:  # a full disk must not end the training
            if not self._has_warned:
                self._has_warned = True
                warn_user(NOT_SAVED.format(folder=saved.folder, error=error))
            return
        if self._interim_step is not None and self._interim_step < step:
            saved.delete(self._interim_step)
            self._interim_step = None
        kept_steps = {step, max(saved.files), *(kept for kept, path in self._checkpoints.items() if path.exists())}
        prune_states(saved.choose_limit(), [path for kept, path in saved.files.items() if kept in kept_steps])


def _name_folder(spec: TaskSpec) -> str:
    """Return the name of a run's folder. Up to the dash, runs have the same if only their first weights differ."""
    blank = bytes(HASH_BYTES)
    without_start = replace(spec, init_program=blank, start=blank, data=replace(spec.data, order_seed=blank))
    return f"{show_digest(compute_task_id(without_start))}-{compute_task_id(spec).hex()}"


def _allocate_metrics(program: CheckedProgram, steps: int) -> Tensors:
    """Return a table for each metric, with a row for each step."""
    kinds = {metric.name: program.values[metric.value] for metric in program.program.metrics}
    return {name: np.zeros((steps, *kind.shape), DTYPES[kind.dtype]) for name, kind in kinds.items()}


def choose_fast_schedules(steps: StepPrograms) -> list[Schedule] | None:
    """Return the schedules of large steps that keep their activations, if there is memory for them."""
    memory = available_memory()
    if not any(map(prefers_recomputation, steps.programs)) or not compute_spare_memory(memory):
        return None
    allowed = max(MEMORY_SHARE * memory, compute_spare_memory(memory))
    schedules = []
    for program in steps.programs:
        keeping = compute_schedule(program, kept_bytes=program.value_bytes)
        if keeping is None or keeping.size - keeping.read_only > allowed:
            return None
        schedules.append(keeping)
    return schedules

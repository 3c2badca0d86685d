"""`Engine`: runs a live training's steps on one resident state, and returns to the state after any earlier step."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress

import numpy as np
import torch

from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.live.journal import Journal
from solvent.ml.live.journal_folders import open_states
from solvent.ml.live.plan import Plan
from solvent.ml.local.run import SAVED_BYTES_PER_SECOND, choose_fast_schedules
from solvent.ml.local.saved_states import prune_states
from solvent.ml.progress import stage
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.checkpoints.partial_checkpoints import note_roots
from solvent.ml.training.job import standalone_job
from solvent.ml.training.replay import keep_unchanged
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.runtime.codec import replace
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.plan import StepPrograms


def compute_first_state(first: Bundle) -> Tensors:
    """Run a bundle's init program, which draws nothing. The tensors are read-only, and have their roots."""
    init = check_bytes(first.record.init)
    start = note_roots(first.start)
    executor = Executor(init)
    executor.load(start)
    executor.advance(standalone_job(init), 0, {}, ())
    return note_roots(executor.state(keep_unchanged(init, start, 1)))


class Engine:
    """The exact state of a journal's training. Mutable.

    :ivar step: The steps that the resident state has run; None while there is none, or if a step was interrupted.
    """

    def __init__(self, journal: Journal, first: Bundle, seed: int, plan: Plan) -> None:
        self.journal = journal
        self.first = first
        self.saved = open_states(journal.folder)
        self.step: int | None = None
        self.unsaved_seconds = 0.0
        self._seed = seed
        self._backend = open_backend("cpu", torch.get_num_threads())
        self._views: Tensors = {}
        self._interim_step: int | None = None
        """The step of the latest saved state that no caller has asked for."""
        self._executor: StepExecutor | None = None
        self._frozen: Tensors = {}
        self.adopt(plan)

    def adopt(self, plan: Plan) -> None:
        """Run the programs of another plan from now on. Those that steps have run must keep their places."""
        step = self.step
        state = {} if step is None else self.copy_state()
        self.release()
        steps = StepPrograms(tuple(map(check_bytes, plan.joined)))
        self.plan = plan
        self._executor = StepExecutor(steps, backend=self._backend, recompute=choose_fast_schedules(steps))
        self._job = replace(standalone_job(steps.first, plan.scalar_names), seed=self._seed)
        self._untouched = find_untouched(steps.first)
        self._changing_bytes = sum(kind.bytes for name, _, kind in steps.first.state if name not in self._untouched)
        self._batches = [plan.layout.allocate_batch() for _ in plan.programs]
        self._scalars = plan.allocate_scalars(len(plan.programs))
        self._columns = [np.array(plan.list_columns(index)) for index in range(len(plan.programs))]
        if step is not None:
            self._load(step, state)

    def move_to(self, journal: Journal, first: Bundle) -> None:
        """Continue with a copy of the journal."""
        self.journal = journal
        self.first = first
        self.saved = open_states(journal.folder)
        self.unsaved_seconds = math.inf

    def advance(self, index: int, rows: Sequence[np.ndarray], scalars: Sequence[float] | np.ndarray) -> Tensors:
        """Run the next step with one of the plan's programs, and return its metrics."""
        step = self.step
        assert step is not None
        assert self._executor is not None
        began = time.monotonic()
        batch = dict(self._batches[index])
        for name, cut, own in zip(
            self.plan.layout.stored_names[index], self.plan.programs[index].cuts, rows, strict=True
        ):
            if own.shape == batch[name].shape:
                batch[name] = own
            else:
                batch[name][cut.region] = own
        row = self._scalars[index]
        row[self._columns[index]] = scalars
        self.step = None
        metrics = self._executor.executors[index].advance(self._job, step, batch, row)
        self.step = step + 1
        self.unsaved_seconds += time.monotonic() - began
        return metrics

    @property
    def state(self) -> Mapping[str, np.ndarray]:
        """Views of the resident state. They stay the same objects until the plan changes."""
        return self._views

    def copy_state(self) -> Tensors:
        """Copy the resident state, apart from the tensors that no step changes."""
        return {name: self._frozen[name] if name in self._frozen else view.copy() for name, view in self._views.items()}

    def list_changing(self) -> Tensors:
        """Return views of the tensors that steps may have changed."""
        return {name: view for name, view in self._views.items() if name not in self._frozen}

    def reach(self, target: int) -> None:
        """Make the state after a step resident, from the nearest one before it, by the journal's steps."""
        resident = self.step if self.step is not None and self.step <= target else -1
        for step in sorted(self.saved.files, reverse=True):
            if resident < step <= target and (tensors := self.saved.read(step)):
                self._load(step, tensors)
                break
        else:
            if resident < 0:
                self._load(0, {})
        assert self.step is not None
        if steps := range(self.step, target):
            with stage("repeating recorded steps", len(steps), "steps") as show:
                for count, done in enumerate(self.journal.read(steps), 1):
                    self.advance(done.program, done.rows, done.scalars)
                    show(count)

    def _load(self, step: int, tensors: Tensors) -> None:
        """Load a state. A tensor that it lacks still has its first value."""
        assert self._executor is not None
        names = [name for name, _, _ in self._executor.steps.first.state]
        state = self.plan.make_constants() | self._frozen | tensors
        if not state.keys() >= set(names):
            first_state = compute_first_state(self.first)
            self._frozen = {name: first_state[name] for name in self._untouched if name in first_state}
            state = first_state | state | self._frozen
        self._frozen = {name: tensor for name, tensor in self._frozen.items() if name in self._untouched}
        self.step = None
        self._executor.load({name: state[name] for name in names})
        self._views = self._executor.view_state(self._frozen)
        self.step = step

    def save(self, least_seconds: float, is_interim: bool) -> None:
        """Save the resident state if it has taken long enough. An interim state only serves until the next one."""
        step = self.step
        if step is None or self.unsaved_seconds < max(least_seconds, self._changing_bytes / SAVED_BYTES_PER_SECOND):
            if step == self._interim_step and not is_interim:
                self._interim_step = None
            return
        self.unsaved_seconds = 0.0
        with suppress(OSError):  # the journal gives the state again
            self.saved.write(step, self.list_changing())
            if self._interim_step not in (None, step):
                self.saved.delete(self._interim_step)
            self._interim_step = step if is_interim else None
            prune_states(self.saved.choose_limit(), [self.saved.files[step]])

    def release(self) -> None:
        """Free the resident state."""
        self.step = None
        self._views = {}
        if self._executor is not None:
            self._executor.release()

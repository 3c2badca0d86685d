"""The tiny task with three step programs, which read 80, 48 and 3 rows of a batch."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache

from solvent.bench.market.harness.tasks import TinyTask
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.replay import StepRunner, replay
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.pallets import tasks
from solvent.runtime.vm.check import bound_distinct
from solvent.runtime.vm.plan import StepPrograms, join_programs
from tests.scenarios.tiny import BATCH, program_bytes, tiny_task, train_program

ORDER = bytes([1, 0, 0, 2, 0])
"""Its period is not the segments' length of 4."""
FULL_STEP, MIDDLE_STEP, CHEAP_STEP = 9, 5, 3
"""A step of each program. The cheap one ends a segment of expensive ones."""


@dataclass(frozen=True)
class TinyPlan(TinyTask):
    steps: StepPrograms

    @property
    def id(self) -> bytes:
        return tasks.compute_task_id(self.spec)

    def list_calls(self) -> list[Record]:
        """Return the calls that submit the task, each of which needs an extrinsic of its own."""
        assert self.steps.plan is not None
        first, *others = map(program_bytes, self.steps.programs)
        init = program_bytes(self.init_program)
        counted = tasks.SubmitCounted(
            tasks.Submit(encode(self.spec), first, init, ()), bound_distinct(first) + bound_distinct(init)
        )
        return [
            *(tasks.StoreProgram(program, bound_distinct(program), recompute=False) for program in others),
            tasks.SubmitWithPlan(counted, tasks.NO_OPTIONS, tasks.NO_REQUIREMENTS, self.steps.plan, omits_frozen=False),
        ]

    def compute_final_root(self) -> bytes:
        """Return the root of the trained state, from a new executor of one program for each step."""
        job = tasks.segment_job(self.spec, (), 0)
        state = replay(StepRunner(self.init_program, job, self.inputs), job, {})
        for step in range(self.spec.steps):
            job = replace(tasks.segment_job(self.spec, (bytes(32),) * 2, 1), first_step=step, steps=1)
            state = replay(StepRunner(self.steps.at(step), job, self.inputs), job, state)
        return compute_state_root(state)


@cache
def tiny_plan(salt: int = 0) -> TinyPlan:
    """Return a task of three training segments, all of which are audited."""
    tiny = tiny_task(salt)
    steps = join_programs([train_program(rows) for rows in (BATCH, 48, 3)], ORDER)
    return TinyPlan(replace(tiny.spec, program=steps.root), steps.first, tiny.init_program, tiny.inputs, steps)

"""Plans of several step programs, and their results with each program in memory of its own."""

from __future__ import annotations

from functools import cache
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor, optim

from solvent.ml.capture.initial import Normal
from solvent.ml.capture.optim.accumulation import MicroSteps
from solvent.ml.capture.trace.standard_step import capture_task
from solvent.ml.exact.backend import Backend
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.step_executor import Recompute, StepExecutor
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.job import JobInputs, standalone_job
from solvent.ml.training.replay import Inputs, StepRunner
from solvent.ml.training.tensors import Tensors
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.plan import StepPrograms, join_programs
from solvent.runtime.vm.program import Named, Node, Program
from solvent.runtime.vm.schedule import Schedule, compute_schedule
from tests.ml.capture.training import job_of, start_state
from tests.ml.exact import frozen_layers, long_rows

ORDER = bytes([0, 2, 1, 1, 0, 2])


class Planned(NamedTuple):
    steps: StepPrograms
    job: Job
    inputs: Inputs
    start: Tensors

    def list_schedules(self) -> list[Schedule]:
        """Return schedules that recompute all that they can."""
        schedules = [compute_schedule(program, 1, kept_bytes=0) for program in self.steps.programs]
        return [schedule for schedule in schedules if schedule is not None]

    def runner(self, recompute: Recompute = False, backend: Backend | None = None) -> StepRunner:
        return StepRunner(self.steps, self.job, self.inputs, executor=StepExecutor(self.steps, 1, backend, recompute))

    def compute_roots(self, start: Tensors | None = None) -> list[bytes]:
        """Return the root after each step, from a new executor for each that keeps every value."""
        inputs, state, roots = JobInputs(self.job, self.inputs.fields, self.inputs.scalars), start or self.start, []
        for step in range(self.job.first_step, self.job.first_step + self.job.steps):
            executor = Executor(self.steps.at(step), recompute=False)
            state = executor.run_step(state, self.job, step, inputs.batch(step), inputs.scalars(step), True).state
            roots.append(compute_state_root(state))
        return roots


def run_resident(runner: StepRunner, start: Tensors) -> list[bytes]:
    """Return the root after each step of a runner's job."""
    runner.load(start)
    roots = []
    for step in range(runner.job.first_step, runner.job.first_step + runner.job.steps):
        runner.advance(step)
        roots.append(compute_state_root(runner.state()))
    return roots


def _scale_layers(factors: tuple[float, ...]) -> CheckedProgram:
    """Return the program of `frozen_layers`, whose result is also multiplied by each of these constants."""
    nodes, result = list(frozen_layers.NODES), 18
    for factor in factors:
        nodes += [
            Node("fill", (int(np.float32(factor).view(np.uint32)), 5, 20), ()),
            Node("mul", (), (result, result + 1)),
        ]
        result += 2
    state = (*frozen_layers.STATE[:-1], Named("x", result))
    return check_program(Program(1, frozen_layers.INPUTS, tuple(nodes), state, (Named("loss", 10),)))


def quantizing_plan(is_writeable: bool = False) -> Planned:
    """Return a plan whose programs have other constants in the same place, and a setup that one of them lacks."""
    plain = (Node("widen_bf16", (), (0,)), Node("matmul", (0, 0), (2, 4)), Node("neg", (), (5,)), Node("abs", (), (4,)))
    state = (Named("copy", 7), *frozen_layers.STATE[1:3], Named("x", 6))
    without_setup = check_program(Program(1, frozen_layers.INPUTS, plain, state, (Named("loss", 5),)))
    steps = join_programs([_scale_layers((0.5,)), _scale_layers((1.5, -0.75)), without_setup], ORDER)
    job = replace(standalone_job(steps), steps=len(ORDER) + 2)
    return Planned(steps, job, Inputs({}, np.zeros((0, 0), "<f4")), frozen_layers.draw_state(0, is_writeable))


class _Cut(long_rows.Model):
    length = 0

    def forward(self, tokens: Tensor) -> Tensor:
        return super().forward(tokens[:, : self.length])


@cache
def language_plan(lengths: tuple[int, ...] = (12, 7, 3), accumulates: bool = False) -> Planned:
    """Return the training of a decoder with dropout, whose programs read so many tokens of each row."""
    torch.manual_seed(4)
    model = _Cut("dropout", layers=1)
    rows = np.random.default_rng(2).integers(1, long_rows.WORDS, (4, max(lengths)), dtype=np.int32)
    data = Dataset({"tokens": rows, "next": (rows * 3 + 1) % long_rows.WORDS})
    programs = []
    for model.length in lengths:
        task = capture_task(
            model,
            lambda logits, following: long_rows.loss(logits, following[:, : logits.shape[1]]),
            optim.AdamW(list(model.parameters())[1:], lr=0.01),
            data.layout,
            batch_size=2,
            steps=len(ORDER) // 3 if accumulates else len(ORDER),
            micro_steps=MicroSteps.of([[1 / 3] * 3] * 2) if accumulates else None,
            preprocess=lambda x: x,
            clip_norm=1.0,
            initial={name: Normal(0.0, 1.0) for name, _ in model.named_parameters()},
        )
        programs.append(task.check()[0])
    steps, start = join_programs(programs, ORDER), start_state(task, model)
    job = replace(job_of(steps.first, task, data, 2), program=steps.root, start=compute_state_root(start))
    return Planned(steps, job, Inputs(data.fields, task.scalars), start)

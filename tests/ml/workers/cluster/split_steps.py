"""Comparing a split step with the whole one."""

from __future__ import annotations

import numpy as np

from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.replay import StepRunner
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.cluster.gradient_host import GradientRunner
from solvent.ml.workers.cluster.split import join_gradient_programs, split_steps
from solvent.ml.workers.cluster.updater import Updater


def assert_same_bits(runner: StepRunner, start: Tensors, reload_at: int = -1) -> None:
    """Compute each update's gradients last to first, and compare state and metrics after every step."""
    splits = split_steps(runner.steps)
    updater = Updater(splits, runner)
    updater.load(start)
    runner.load(start)
    executor = StepExecutor(join_gradient_programs(splits, runner.steps.order))
    types = [split.gradients for split in splits]
    machine = GradientRunner(executor, runner.job, updater.get_frozen(), splits[0].weights, types)
    end = len(runner.scalars)
    gradients: dict[int, np.ndarray] = {}
    for number in range(end):
        if number == reload_at:
            updater.load(updater.state())
            gradients.clear()
        if not gradients:
            machine.load(updater.copy_weights())
            for later in reversed(updater.list_steps_with_these_weights(number, end)):
                step = runner.describe({}, later)
                gradients[later] = machine.compute(later, step.batch, step.scalars)
        metrics = updater.advance(number, gradients.pop(number))
        assert compute_state_root(metrics) == compute_state_root(runner.advance(number)), number
        assert compute_state_root(updater.state()) == compute_state_root(runner.state()), number

"""Comparing a step that recomputes activations with one that keeps them."""

from __future__ import annotations

from solvent.ml.dispute.recomputed import RecomputedValues
from solvent.ml.exact.backend import Backend
from solvent.ml.training.hashing import compute_state_root, tensor_content
from solvent.runtime.commitments import tensor_root
from solvent.runtime.vm.schedule import Schedule
from tests.ml.exact.long_rows import Captured


def assert_same_bits(case: Captured, schedule: Schedule, backend: Backend | None = None) -> None:
    """Every value of a step, and the state and the loss after it."""
    whole, runner = case.runner(False).step(case.start, 0), case.runner(schedule, backend)
    assert whole.values is not None
    roots = RecomputedValues(runner.executor.at(0), runner.describe(case.start, 0)).compute_roots()
    assert [
        value for value, array in enumerate(whole.values) if tensor_root(tensor_content(array)) != roots[value]
    ] == []
    runner.load(case.start)
    assert runner.advance(0)["loss"].tobytes() == whole.metrics["loss"].tobytes()
    assert compute_state_root(runner.state()) == compute_state_root(whole.state)

"""A GPU's schedule has the bits of the whole program, and fits its memory. Here the CPU's kernels run it."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from solvent.ml.dispute.fast_tracer import ExecutorTracer, FaultyRunner
from solvent.ml.exact.backend import Placement
from solvent.ml.exact.gpu_schedule import compute_gpu_spare, keep_loop_results, plan_gpu_step
from solvent.ml.exact.spare_memory import KEEP_VARIABLE
from solvent.ml.exact.wide_loops import widen_loops
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.replay import replay
from solvent.runtime.vm import schedule as schedules
from solvent.runtime.vm.schedule import Schedule, require_schedule
from tests.ml.exact.gpu_steps import (
    PLENTY,
    assert_same_step,
    draw_elementwise_program,
    list_blocks,
    list_fast_step,
    list_widenings,
)
from tests.ml.exact.long_rows import KINDS, capture
from tests.ml.exact.recomputation import assert_same_bits

GB = 10**9


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("kind", KINDS)
def test_no_width_of_a_loop_changes_a_bit(kind: str) -> None:
    case = capture(kind, 600, 1)
    widenings = list_widenings(case.checked, keep_loop_results(case.schedule()))
    assert {list_blocks(wide)[0] for wide in widenings} == {4 * 600, 2 * 600, 600, 512, 256}
    for wide in widenings:
        assert_same_bits(case, wide)


@pytest.mark.extended
def test_the_fast_step_runs_each_loop_once_skips_masked_scores_and_copies_no_state() -> None:
    case = capture("causal", 259, 3)
    own = case.schedule()
    wide = widen_loops(case.checked, keep_loop_results(own), PLENTY)
    assert len(list_blocks(wide)) < len(list_blocks(own))
    step = list_fast_step(case.checked, wide)
    counts = Counter(instruction.op for instruction in step)
    assert (counts["softmax"], counts["softmax_backward"], counts["log_softmax"]) == (6, 3, 1)
    assert sum(instruction.op == "batch_matmul" and instruction.scalars == (0, 1) for instruction in step) == 6
    assert counts["move_byte"] < 5 < len(case.checked.state)
    assert_same_bits(case, wide)


@pytest.mark.extended
def test_a_trace_of_wide_loops_opens_every_value_and_plants_the_same_error() -> None:
    case = capture("masked", 261, 1)
    wide = widen_loops(case.checked, keep_loop_results(case.schedule()), PLENTY)
    stored, tracer = (ExecutorTracer(case.runner(one), case.job, case.start) for one in (False, wide))
    for unit, _, _ in wide.calls:
        for value in (*unit.writes, *unit.loop.inner) if unit.loop else ():
            last = case.checked.values[value].elements - 1
            assert tracer.value_tree(2, value).root == stored.value_tree(2, value).root
            assert tracer.registers(2, value, last) == stored.registers(2, value, last)
    softmax = [node.op for node in case.checked.program.nodes].index("softmax")
    cheats = (FaultyRunner(case.runner(one), 1, case.checked.outputs(softmax)[-1]) for one in (False, wide))
    *lies, truth = (compute_state_root(replay(one, case.job, case.start)) for one in (*cheats, case.runner(wide)))
    assert lies[0] == lies[1] != truth


def test_the_fast_step_of_any_elementwise_program_has_the_bits_of_its_nodes() -> None:
    random = Random(0)
    plain = fast = 0
    for _ in range(100):
        checked = draw_elementwise_program(random)
        assert_same_step(checked)
        plain += len(require_schedule(checked).calls)
        fast += len(list_fast_step(checked, widen_loops(checked, require_schedule(checked), 0)))
    assert fast < 0.8 * plain


@pytest.mark.extended
def test_more_memory_gives_wider_loops_and_then_keeps_activations(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(KEEP_VARIABLE, raising=False)
    monkeypatch.setattr(schedules.compute_schedule, "__defaults__", (1, 0))
    monkeypatch.setattr(schedules, "_CACHE", {})
    checked = capture("causal").checked
    own = require_schedule(checked)

    def measure(placement: Placement) -> int:
        return placement.size + 1000

    def choose(limit: int) -> Schedule:
        plan = plan_gpu_step(checked, own, limit, measure)
        assert plan is not None
        assert plan.schedule.size < plan.size <= limit
        return plan.schedule

    assert plan_gpu_step(checked, own, own.size, measure) is None
    narrow, wider, widest = map(choose, (own.size + 100_000, own.size + 10**7, PLENTY))
    assert list_blocks(narrow) == list_blocks(own)
    assert [list_blocks(one)[0] for one in (narrow, wider, widest)] == [256, 2 * 600, 4 * 600]
    assert widest.gas < wider.gas == own.gas
    monkeypatch.setenv(KEEP_VARIABLE, "0")
    assert list_blocks(choose(PLENTY)) == list_blocks(widen_loops(checked, own, PLENTY))


@pytest.mark.parametrize(
    ("setting", "needed", "tasks", "spare"),
    [("", 4, 1, 10), ("", 4, 4, 2), ("", 7, 4, 1), ("", 20, 4, 2), ("", 25, 4, 0), ("0", 4, 4, 2), ("1", 8, 4, 14)],
)
def test_a_step_leaves_room_for_as_many_tasks_as_fitted_before(
    setting: str, needed: int, tasks: int, spare: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(KEEP_VARIABLE, setting)
    assert compute_gpu_spare(24 * GB, needed * GB, tasks) == spare * GB

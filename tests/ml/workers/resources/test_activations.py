"""Which of a task's step programs keep their activations, in the one arena that they share."""

from __future__ import annotations

import pytest

from solvent.ml.exact.spare_memory import KEEP_VARIABLE
from solvent.ml.workers.resources.activations import choose_schedules, measure_arena
from solvent.ml.workers.resources.limits import Need
from solvent.runtime.vm import schedule
from solvent.runtime.vm.check import check_program
from tests.ml.workers.deep_steps import build_deep_program


def test_a_small_program_keeps_its_activations_in_the_arena_of_a_large_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(KEEP_VARIABLE, "1")
    monkeypatch.setattr(schedule.compute_schedule, "__defaults__", (schedule.BLOCK_ELEMENTS, 0))
    monkeypatch.setattr(schedule, "_CACHE", {})
    programs, need = [check_program(build_deep_program(layers)) for layers in (200, 16)], Need(1 << 20, 0)
    assumed = [schedule.require_schedule(program) for program in programs]
    assert all(one.gas > program.gas for one, program in zip(assumed, programs, strict=True))

    (large, small), same = choose_schedules(programs, need, limit=need.memory)
    assert (large, small.gas, same) == (assumed[0], programs[1].gas, need)

    keeping, more = choose_schedules(programs, need, limit=1 << 40)
    assert [one.gas for one in keeping] == [program.gas for program in programs]
    assert more.memory - need.memory == keeping[0].size - measure_arena(assumed) > 0

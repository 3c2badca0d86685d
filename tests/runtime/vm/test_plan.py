"""Step plans: their rules, their sums, and their stored form."""

from __future__ import annotations

from contextlib import suppress
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from solvent.runtime.codec import encode, replace
from solvent.runtime.errors import ProgramError
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.plan import (
    MAX_ORDER,
    PackedPlan,
    StepPlan,
    compute_plan_root,
    count_runs,
    hash_interface,
    join_programs,
    sum_between,
    unpack_steps,
    validate_plan,
)
from solvent.runtime.vm.program import Input, Named, Node, Program
from tests.runtime.market.plans import CHEAP, ORDER, PROGRAMS, STEPS

ROOTS = tuple(bytes([number]) * 32 for number in range(9))
PACKED = encode(PackedPlan(tuple(map(encode, PROGRAMS)), ORDER))
orders = st.lists(st.integers(0, 2), min_size=1, max_size=12).map(bytes)


@given(orders, st.integers(0, 50), st.integers(0, 50))
def test_runs_are_counted_as_going_through_the_steps_does(order: bytes, first: int, steps: int) -> None:
    run = [order[step % len(order)] for step in range(first, first + steps)]
    assert [count_runs(order, index, first, steps) for index in range(3)] == [run.count(index) for index in range(3)]


@given(orders, st.lists(st.integers(0, 60), min_size=2, max_size=6).map(sorted))
def test_costs_are_summed_as_going_through_the_steps_does(order: bytes, bounds: list[int]) -> None:
    costs = (1, 1_000, 2**62)
    expected = [sum(costs[order[step % len(order)]] for step in range(*ends)) for ends in pairwise(bounds)]
    assert sum_between(order, costs, bounds) == expected


def test_one_program_has_no_plan_and_keeps_its_root() -> None:
    alone = check_steps(encode(CHEAP))
    assert (alone.plan, alone.root) == (None, check_program(CHEAP).root)
    assert alone.count_operations(7, 5) == 5 * alone.first.gas


def test_steps_follow_the_order_and_repeat_it() -> None:
    assert check_steps(PACKED) == STEPS
    assert [STEPS.at(step).program for step in range(2 * len(ORDER))] == [PROGRAMS[index] for index in ORDER * 2]
    assert STEPS.count_operations(3, 20) == sum(STEPS.at(step).gas for step in range(3, 23))


def test_the_root_commits_to_programs_and_order() -> None:
    plans = [StepPlan(ROOTS[:2], b"\0\1"), StepPlan(ROOTS[:2], b"\1\0"), StepPlan(ROOTS[1::-1], b"\0\1")]
    assert len(set(map(compute_plan_root, plans))) == 3


@pytest.mark.parametrize(
    ("plan", "message"),
    [
        (StepPlan(ROOTS[:1], b"\0"), "2 to 8 programs, not 1"),
        (StepPlan(ROOTS, bytes(range(9))), "2 to 8 programs, not 9"),
        (StepPlan(ROOTS[:1] * 2, b"\0\1"), "one program twice"),
        (StepPlan(ROOTS[:2], b""), "each of its 2 programs"),
        (StepPlan(ROOTS[:3], b"\0\1"), "each of its 3 programs"),
        (StepPlan(ROOTS[:2], b"\0\1\2"), "no other"),
        (StepPlan(ROOTS[:2], b"\1" + bytes(MAX_ORDER)), "262,145 steps"),
    ],
)
def test_a_malformed_plan_is_refused(plan: StepPlan, message: str) -> None:
    with pytest.raises(ProgramError, match=message):
        validate_plan(plan)


@pytest.mark.parametrize(
    "other",
    [
        replace(CHEAP, state=(Named("w", 0),)),
        replace(CHEAP, state=(Named("v", 5),)),
        replace(CHEAP, metrics=(Named("loss", 4),)),
        replace(CHEAP, inputs=(*CHEAP.inputs[:2], Input("scalar", "rate", "f32", ()))),
        replace(CHEAP, nodes=(*CHEAP.nodes, Node("transpose", (), (1,))), state=(Named("w", 6),)),
    ],
    ids=["untouched", "name", "metric", "input", "shape"],
)
def test_programs_that_differ_in_what_they_share_do_not_join(other: Program) -> None:
    first, second = check_program(CHEAP), check_program(other)
    assert hash_interface(first) != hash_interface(second)
    with pytest.raises(ProgramError, match="program 1 of the plan differs"):
        join_programs([first, second], b"\0\1")


@given(st.integers(0, len(PACKED)), st.integers(0, 3), st.binary(max_size=3))
def test_a_damaged_stored_form_is_refused_or_is_another_training(at: int, cut: int, inserted: bytes) -> None:
    damaged = PACKED[:at] + inserted + PACKED[at + cut :]
    with suppress(ProgramError):
        assert (check_steps(damaged).root == STEPS.root) == (damaged == PACKED)


@given(st.lists(st.sampled_from([*map(encode, PROGRAMS), b"", PACKED]), max_size=10), orders | st.binary(max_size=4))
def test_any_packed_plan_is_refused_or_has_a_program_for_every_step(programs: list[bytes], order: bytes) -> None:
    data = encode(PackedPlan(tuple(programs), order))
    with suppress(ProgramError):
        steps = check_steps(data)
        assert unpack_steps(data).programs == tuple(programs)
        assert {encode(steps.at(step).program) for step in range(len(order))} == set(programs)

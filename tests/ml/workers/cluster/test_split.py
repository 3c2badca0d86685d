"""A split step has the bits of the whole one, whatever program a submitter has written."""

from __future__ import annotations

import random
from collections import Counter

import numpy as np
import pytest

from solvent.ml.training.job import standalone_job
from solvent.ml.training.replay import Inputs, StepRunner
from solvent.ml.workers.cluster.split import CannotSpread, split_step, split_steps
from solvent.ml.workers.cluster.split_costs import prepare_split
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.job import DataSource, Field
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operators_map import CODES
from solvent.runtime.vm.plan import StepPrograms, join_programs
from solvent.runtime.vm.program import MAX_EXACT_INPUTS, Named, Program
from tests.ml.exact.step_plans import language_plan
from tests.ml.workers.cluster.split_steps import assert_same_bits
from tests.runtime.dispute.toy import Builder, bits

SHAPE = (2, 2)
SCALARS = ("other", "update.ends")
ODD_NAN = np.uint32(0xFFC12345).view(np.float32)


def select(at: Builder, flag: int, new: int, old: int, limit: float = 0.0, test: Opcode = Opcode.LESS_F32) -> int:
    """Emit ``select(test(limit, flag), new, old)``."""
    line = (CODES.index(test), 3, 0, CODES.index(Opcode.SELECT_F32), 4, 1, 2)
    return at.node("map", flag, new, old, attributes=(1, bits(limit), 1, 5, *line))


def finish(at: Builder, state: dict[str, int], metrics: dict[str, int]) -> CheckedProgram:
    named = [tuple(Named(*entry) for entry in sorted(outputs.items())) for outputs in (state, metrics)]
    return check_program(Program(1, tuple(at.inputs), tuple(at.nodes), *named))


def open_runner(program: StepPrograms | CheckedProgram, table: np.ndarray) -> StepRunner:
    samples = np.random.default_rng(0).uniform(-1, 1, (16, 2)).astype("<f4")
    data = DataSource(bytes(32), len(samples), (Field("x", "f32", (2,)),), bytes(32), 2)
    job = replace(standalone_job(program, SCALARS), data=data, scalar_rows=len(table), seed=5)
    return StepRunner(program, job, Inputs({"x": samples}, table.astype("<f4")))


def draw_program(draw: random.Random) -> CheckedProgram:
    """Return a program with misleading names, whose state is frozen, swapped, accumulated, gated or almost gated."""
    at = Builder()
    names = draw.sample(["loss", "0", "7", "9", "12", "accumulated.w", "model.w", "mean.w"], 5)
    old = {name: at.input("state", name, "f32", *SHAPE) for name in names}
    batch = at.input("batch", "x", "f32", *SHAPE)
    flags = [at.input("scalar", name, "f32") for name in SCALARS]
    key = at.input("key", "key", "u32", 2)
    values = [*old.values(), batch, batch, at.node("uniform", key, attributes=(3, bits(-1), bits(1), *SHAPE))]
    for _ in range(8):
        first = draw.choice(values)
        match draw.randrange(5):
            case 0:
                values.append(at.node("matmul", first, draw.choice(values), attributes=(0, 1)))
            case 1:
                values.append(at.node("log_softmax", first, outputs=3))
            case 2:
                values.append(at.node("reshape", first, attributes=SHAPE))
            case _:
                values.append(at.node(draw.choice(["add", "sub", "mul"]), first, draw.choice(values)))
    state = {}
    for name, value in old.items():
        new = draw.choice(values)
        match draw.randrange(12):
            case 0:
                state[name] = value
            case 1 | 2:
                state[name] = new
            case 3:
                state[name] = select(at, flags[0], new, value, limit=-1.0)
            case 4:
                state[name] = select(at, flags[0], new, value, test=Opcode.LESS_EQUAL_F32)
            case 5:
                state[name] = select(at, flags[0], value, new)
            case 6:
                state[name] = select(at, draw.choice([flags[1], batch, value]), new, value)
            case _:
                state[name] = select(at, flags[0], new, value)
        values.append(state[name])
    return finish(at, state, {name: draw.choice(values) for name in draw.sample(["loss", "7", "12"], 2)})


@pytest.mark.extended
def test_random_programs_keep_their_bits_or_are_refused() -> None:
    outcomes = Counter[str]()
    for seed in range(300):
        draw = random.Random(seed)
        program = draw_program(draw)
        table = np.array([draw.choices([0, 0, 0, 0, 1, -0.0, -2, np.nan, 1e-45], k=2) for _ in range(8)])
        generator = np.random.default_rng(seed)
        start = {name: generator.uniform(-1, 1, SHAPE).astype("<f4") for name, _, _ in program.start_state}
        if seed % 3 == 0:
            start[draw.choice(sorted(start))][0, 0] = ODD_NAN
        for array in start.values():
            array.flags.writeable = bool(seed % 2)
        try:
            assert_same_bits(open_runner(program, table), start, reload_at=seed % 8)
            outcomes["split"] += 1
        except CannotSpread:
            outcomes["refused"] += 1
    assert outcomes["split"] > 150
    assert outcomes["refused"] > 10


def build_accumulation(reads_sum: bool = False, gate: int = 1, size: int = 2) -> CheckedProgram:
    """Return a step that sums products of the batch and a weight, and subtracts the sum where a scalar says so."""
    at = Builder()
    total = at.input("state", "sum", "f32", 2, size)
    weight = at.input("state", "w", "f32", 2, size)
    batch = at.input("batch", "x", "f32", *SHAPE)
    flags = [at.input("scalar", name, "f32") for name in SCALARS]
    gradient = at.node("matmul", batch, total if reads_sum else weight, attributes=(0, 0))
    total = at.node("add", total, gradient)
    return finish(at, {"sum": total, "w": select(at, flags[gate], at.node("sub", weight, total), weight)}, {})


def test_the_gate_is_the_scalar_that_selects_the_weights_whatever_its_name() -> None:
    assert split_step(build_accumulation(gate=0)).gate == "other"
    assert split_step(build_accumulation(gate=1)).gate == "update.ends"


def test_a_nan_in_loaded_weights_becomes_canonical_in_the_first_step() -> None:
    start = {"sum": np.zeros(SHAPE, "<f4"), "w": np.full(SHAPE, ODD_NAN)}
    assert_same_bits(open_runner(build_accumulation(), np.zeros((3, 2))), start)


def test_a_step_whose_gradients_read_an_accumulator_is_refused() -> None:
    with pytest.raises(CannotSpread, match="depends on the step before it"):
        split_step(build_accumulation(reads_sum=True))


@pytest.mark.extended
def test_a_step_whose_update_would_have_too_many_inputs_is_refused() -> None:
    at = Builder()
    old = [at.input("state", f"{number:04}", "f32", *SHAPE) for number in range(MAX_EXACT_INPUTS // 2 + 1)]
    batch = at.input("batch", "x", "f32", *SHAPE)
    flag = at.input("scalar", "other", "f32")
    state = {f"{value:04}": at.node("add", value, at.node("neg", batch)) for value in old}
    state["0000"] = select(at, flag, batch, old[0])
    with pytest.raises(CannotSpread, match=f"into valid programs: .* inputs, more than {MAX_EXACT_INPUTS}"):
        split_step(finish(at, state, {}))


@pytest.mark.parametrize(
    ("ends", "size", "speed", "reason"),
    [
        ([1, 1, 1, 0], 2, 1.0, "each update is one step"),
        ([0, 0, 0, 1], 2, 1e9, "and spreading gains from 0.5 s"),
        ([0, 0, 0, 1], 2**24, 1e8, "on two, which move 134.2 MB of gradients in each step"),
    ],
)
def test_a_task_that_would_not_gain_is_refused(ends: list[int], size: int, speed: float, reason: str) -> None:
    runner = open_runner(build_accumulation(size=size), np.array([ends, ends]).T)
    with pytest.raises(CannotSpread, match=reason):
        prepare_split(runner, range(4), speed, speed)


def test_a_task_that_gains_is_refused_by_a_solver_whose_own_process_is_slow() -> None:
    ends = [0, 0, 0, 1]
    runner = open_runner(build_accumulation(size=2**20), np.array([ends, ends]).T)
    assert 0 < prepare_split(runner, range(4), speed=1e6, own_speed=1e9).own_load < 0.1
    with pytest.raises(CannotSpread, match="s on two"):
        prepare_split(runner, range(4), speed=1e6, own_speed=1e6)


def test_accumulators_that_trade_places_keep_their_bits() -> None:
    at = Builder()
    first, second, weight = (at.input("state", name, "f32", *SHAPE) for name in ("a", "b", "w"))
    batch = at.input("batch", "x", "f32", *SHAPE)
    flag = at.input("scalar", "other", "f32")
    total = at.node("add", first, at.node("matmul", batch, weight, attributes=(0, 0)))
    program = finish(at, {"a": second, "b": total, "w": select(at, flag, first, weight)}, {"loss": first})
    start = {name: np.full(SHAPE, number, "<f4") for number, name in enumerate("abw", 1)}
    ends = [0, 0, 0, 1, 1, 0, 0, 1]
    assert_same_bits(open_runner(program, np.array([ends, ends]).T), start)


def build_scaled(scale: str, gate: int = 1) -> CheckedProgram:
    """Return a step like `build_accumulation`, whose gradient is also multiplied by a frozen tensor or by itself."""
    at = Builder()
    frozen, total, weight = (at.input("state", name, "f32", *SHAPE) for name in ("frozen", "sum", "w"))
    batch = at.input("batch", "x", "f32", *SHAPE)
    flags = [at.input("scalar", name, "f32") for name in SCALARS]
    gradient = at.node("matmul", batch, weight, attributes=(0, 0))
    if scale == "frozen":
        gradient = at.node("mul", gradient, frozen)
    if scale == "after":  # two gradients, and so another update
        total = at.node("mul", total, at.node("abs", gradient))
    total = at.node("add", total, gradient)
    updated = select(at, flags[gate], at.node("sub", weight, total), weight)
    return finish(at, {"frozen": frozen, "sum": total, "w": updated}, {})


def test_programs_that_read_other_inputs_and_have_other_gradients_keep_their_bits() -> None:
    steps = join_programs([build_scaled(scale) for scale in ("", "frozen", "after")], bytes([0, 1, 2, 2, 1]))
    ends = [0, 0, 1, 0, 1, 0, 0, 1, 0, 0, 1]
    start = {name: np.random.default_rng(0).uniform(-1, 1, SHAPE).astype("<f4") for name in ("frozen", "sum", "w")}
    assert_same_bits(open_runner(steps, np.array([ends, ends]).T), start, reload_at=6)
    assert [len(split.gradients) for split in split_steps(steps)] == [1, 1, 2]


def test_programs_with_different_gates_are_refused() -> None:
    with pytest.raises(CannotSpread, match="do not all change the same tensors"):
        split_steps(join_programs([build_scaled("", gate) for gate in (0, 1)], b"\0\1"))


@pytest.mark.extended
@pytest.mark.thorough
def test_rows_of_three_lengths_keep_their_bits_and_share_one_optimizer() -> None:
    plan = language_plan(accumulates=True)
    assert_same_bits(plan.runner(), plan.start)
    assert len({(split.update.root, split.accumulate.root) for split in split_steps(plan.steps)}) == 1

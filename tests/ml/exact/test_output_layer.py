"""The fast step computes logits once, skips ignored rows and reads bfloat16 in place, all with the same bits."""

from __future__ import annotations

from itertools import islice

import numpy as np
import pytest

from solvent.ml.exact import selftest
from solvent.ml.exact.executor import WATCHED_BYTES, Executor
from solvent.ml.exact.halves import narrow_floats
from solvent.ml.exact.loss_loops import SPARE_BYTES
from solvent.runtime.codec import replace
from solvent.runtime.pallets.tasks.footprints import BUFFER_BYTES
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Input, Named, Node, Program
from solvent.runtime.vm.schedule import compute_schedule
from tests.ml.exact.fast_steps import assert_same_results, list_fast_kernels, list_near_misses

pytestmark = pytest.mark.extended

STATISTICS = {"log_softmax": 2, "log_softmax_backward": 1}


def build_layer(rows: int, width: int, classes: int, is_half: bool = True) -> Program:
    """A step whose loss is added to a state, with buffers that are freed and reused between its loops."""
    weight = ("u8", (classes, width, 2)) if is_half else ("f32", (classes, width))
    widen = ("widen_bf16", ()) if is_half else ("neg", ())
    inputs = {
        "kept": ("i32", (rows,)),
        "labels": ("i32", (rows,)),
        "scale": ("f32", ()),
        "total": ("f32", (1,)),
        "w": weight,
        "w2": weight,
        "x": ("f32", (rows, width)),
    }
    lines = {
        "wide": (*widen, "w"),
        "logits": ("matmul", (0, 1), "x wide"),
        "log_p": ("log_softmax", (), "logits"),
        "losses": ("nll", (), "log_p labels"),
        "zero": ("fill", (0,), ""),
        "counted": ("select", (), "kept losses zero"),
        "sums": ("block_sum", (), "counted"),
        "sum": ("block_sum", (), "sums"),
        "loss": ("mul", (), "sum scale"),
        "scalar loss": ("reshape", (), "loss"),
        "next total": ("add", (), "total loss"),
        "next_scale": ("neg", (), "scale"),
        "wide2": (*widen, "w2"),
        "d_log_p": ("nll_backward", (classes,), "next_scale labels"),
        "d_logits": ("log_softmax_backward", (), "d_log_p log_p"),
        "d_x": ("matmul", (0, 0), "d_logits wide2"),
        "late": ("neg", (), "sum"),
    }
    names = list(inputs)
    nodes = []
    for name, (op, attributes, reads) in lines.items():
        nodes.append(Node(op, attributes, tuple(map(names.index, reads.split()))))
        names += [*["statistic"] * STATISTICS.get(op, 0), name]
    changed = {"scale": "next_scale", "total": "next total"}
    state = tuple(Named(name, names.index(changed.get(name, name))) for name in inputs)
    metrics = tuple(Named(name, names.index(name)) for name in ("d_x", "late", "loss"))
    return Program(1, tuple(Input("state", name, *kind) for name, kind in inputs.items()), tuple(nodes), state, metrics)


def draw_state(program: Program, seed: int, special: tuple[str, float] | None = None) -> dict[str, np.ndarray]:
    """Labels are ignored in runs, from the first row on. A ``special`` number fills the first row of a tensor."""
    random = np.random.default_rng(seed)
    state = {source.name: random.standard_normal(source.shape[:2], np.float32) for source in program.inputs}
    rows = len(state["x"])
    lengths = [60, *random.choice([1, 5, 47, 48, 49, 100, 300], rows)]
    state["kept"] = np.repeat(np.arange(rows + 1, dtype=np.int32) % 2, lengths)[:rows]
    state["labels"] = np.where(state["kept"], random.integers(len(state["w"]), size=rows, dtype=np.int32), -100)
    if special:
        state[special[0]][0] = special[1]
    halves = [source.name for source in program.inputs if source.dtype == "u8"]
    return state | {name: narrow_floats(state[name], "bf16") for name in halves}


@pytest.mark.thorough(except_cases=["0", "1"])
@pytest.mark.parametrize("seed", range(2 * len(selftest.SPECIALS)))
def test_generated_layers_give_the_same_bits(seed: int) -> None:
    random = np.random.default_rng(seed)
    rows, width, classes = random.integers((256, 1, 1), (900, 70, 300)).tolist()
    program = build_layer(rows, width, classes, is_half=seed % 2 == 0)
    checked = check_program(program)
    kernels = list_fast_kernels(checked)
    assert kernels.count("log_softmax") == kernels.count("nll")
    assert "guard_labels" in kernels
    assert "widen_bf16" not in kernels
    special = (random.choice(["x", "w", "w2"]), selftest.SPECIALS.view(np.float32)[seed // 2])
    assert_same_results(checked, draw_state(program, seed, special), threads=1 + seed % 7)


@pytest.mark.parametrize("is_half", [False, True])
@pytest.mark.parametrize(("name", "number"), [("x", np.nan), ("x", 3e38), ("w", -3e38), ("w2", -np.inf)])
def test_an_ignored_row_can_have_a_gradient_of_nan(name: str, number: float, is_half: bool) -> None:
    program = build_layer(260, 9, 7, is_half)
    results = assert_same_results(check_program(program), draw_state(program, 0, (name, number)))
    assert np.isnan(results["d_x"][:60]).any()


@pytest.mark.thorough(except_cases=["0-narrow"])
@pytest.mark.parametrize("sizes", [(300, 5, 5), (256, 4, 256)], ids=["narrow", "square"])
@pytest.mark.parametrize("share", range(4))
def test_a_near_miss_is_computed_as_it_is_written(share: int, sizes: tuple[int, int, int]) -> None:
    program = build_layer(*sizes)
    for checked in islice(list_near_misses(program), share, None, 4):
        assert_same_results(checked, draw_state(program, 1), backends=1)


def test_a_weight_that_the_step_overwrites_is_widened_first() -> None:
    program = build_layer(260, 3, 4)
    *others, first, second, x = program.state
    checked = check_program(replace(program, state=(*others, replace(first, value=second.value), second, x)))
    assert list_fast_kernels(checked).count("widen_bf16") == 1
    assert_same_results(checked, draw_state(program, 0))


@pytest.mark.parametrize(("rows", "is_joined"), [(20_000, True), (30_000, False)])
def test_spare_buffers_are_bounded(rows: int, is_joined: bool) -> None:
    checked = check_program(build_layer(rows, 1, 2))
    schedule = compute_schedule(checked, 1)
    spare = Executor(checked, recompute=schedule).compute_placement().size - schedule.size
    assert (spare > 0) == is_joined
    assert spare <= SPARE_BYTES


def test_a_footprint_covers_the_spare_buffers_of_both_programs_while_a_trace_is_hashed() -> None:
    assert 2 * SPARE_BYTES + WATCHED_BYTES < BUFFER_BYTES

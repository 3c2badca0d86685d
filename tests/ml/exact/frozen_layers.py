"""A program with frozen weights, for the tests of what an executor prepares once."""

from __future__ import annotations

import numpy as np

from solvent.ml.exact.executor import Executor
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.job import standalone_job
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Input, Named, Node, Program

HALF, FROZEN, X, COPY = range(4)
INPUTS = (
    Input("state", "half", "u8", (20, 20, 2)),
    Input("state", "frozen", "f32", (400,)),
    Input("state", "x", "f32", (5, 20)),
    Input("state", "copy", "f32", (20, 20)),
)
NODES = (
    Node("quantize_int8", (0,), (X,)),  # 4, 5
    Node("widen_bf16", (), (HALF,)),  # 6, which also becomes the next `copy`
    Node("reshape", (20, 20), (6,)),  # 7
    Node("quantize_int8", (1,), (7,)),  # 8, 9
    Node("matmul_int8", (5, 20), (4, 5, 8, 9)),  # 10
    Node("quantize_int8", (0,), (10,)),  # 11, 12
    Node("reshape", (20, 20), (FROZEN,)),  # 13
    Node("quantize_int8", (0,), (13,)),  # 14, 15
    Node("matmul_int8", (5, 20), (11, 12, 14, 15)),  # 16
    Node("neg", (), (7,)),  # 17, which could overwrite its input if that were not kept
    Node("matmul", (0, 0), (16, 17)),  # 18
)
STATE = (Named("copy", 6), Named("frozen", FROZEN), Named("half", HALF), Named("x", 18))
CHECKED = check_program(Program(1, INPUTS, NODES, STATE, (Named("loss", 10),)))
JOB = standalone_job(CHECKED)


def draw_state(seed, is_writeable=False):
    random = np.random.default_rng(seed)
    state = {one.name: random.normal(0, 0.3, one.shape).astype("<f4") for one in INPUTS}
    state["half"] = state["half"][..., 0].copy().view(np.uint8).reshape(20, 20, 4)[..., 2:].copy()
    for name in ("half", "frozen"):
        state[name].flags.writeable = is_writeable
    return state


def run_every_node(state, steps):
    executor = Executor(CHECKED, recompute=False)
    for step in range(steps):
        state = executor.run_step(state, JOB, step, {}, (), keep_values=True).state
    return compute_state_root(state)


def run_resident(executor, state, steps):
    executor.load(state)
    for step in range(steps):
        executor.advance(JOB, step, {}, ())
    return compute_state_root(executor.state())

"""Frozen weights are quantized once, with the bits of quantizing them in every step."""

from random import Random

import numpy as np
import pytest

from solvent.ml.dispute.recomputed import RecomputedValues
from solvent.ml.exact.executor import Executor, Overwrite, Step
from solvent.ml.exact.numpy.backend import NumpyBackend
from solvent.ml.training.hashing import compute_state_root, tensor_content
from solvent.ml.training.job import standalone_job
from solvent.runtime.commitments import tensor_root
from solvent.runtime.vm import step_setup
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Input, Named, Node, Program
from solvent.runtime.vm.schedule import compute_schedule, find_read_only
from tests.ml.exact.frozen_layers import (
    CHECKED,
    JOB,
    draw_state,
    run_every_node,
    run_resident,
)


def test_the_setup_is_the_quantization_of_frozen_weights_up_to_its_limit(monkeypatch):
    assert step_setup.find_setup(CHECKED, find_read_only(CHECKED)) == ([1, 2, 3, 6, 7], [6, 7, 8, 9, 14, 15])
    monkeypatch.setattr(step_setup, "SETUP_BYTES", 3000)
    assert step_setup.find_setup(CHECKED, find_read_only(CHECKED)).nodes == [1, 2, 3]


@pytest.mark.parametrize("backend", [None, NumpyBackend()], ids=["default", "numpy"])
@pytest.mark.parametrize("recompute", [False, compute_schedule(CHECKED, 1, 0)], ids=["compact", "scheduled"])
def test_the_setup_runs_once_for_each_set_of_frozen_weights(backend, recompute, monkeypatch):
    executor, first = Executor(CHECKED, 2, backend, recompute), draw_state(0)
    machine, schedule, quantized = executor._resident().machine, executor.compute_placement().schedule, []
    run = machine.run

    def count(start, stop, step):
        quantized.extend(one for one in schedule[start:stop] if one.op.startswith("quantize"))
        run(start, stop, step)

    monkeypatch.setattr(machine, "run", count)
    same_frozen = draw_state(1) | {name: first[name] for name in ("half", "frozen")}
    for state, setups in ((first, 1), (same_frozen, 0), (draw_state(2), 1), (draw_state(3, True), 1), (first, 1)):
        quantized.clear()
        assert run_resident(executor, state, 3) == run_every_node(state, 3)
        assert len(quantized) == 2 * (3 + setups)


def test_a_trace_shows_its_values_and_a_planted_error_in_them_lasts_one_step():
    executor, state = Executor(CHECKED, recompute=compute_schedule(CHECKED, 1, 0)), draw_state(0)
    values = executor.run_step(state, JOB, 0, {}, (), keep_values=True).values
    roots = RecomputedValues(executor, Step(state, JOB, 0, {}, ())).compute_roots()
    assert list(roots) == [tensor_root(tensor_content(array)) for array in values]
    honest = run_resident(executor, state, 1)
    executor.complete(Step(state, JOB, 0, {}, (), Overwrite(9, 0, b"\x55" * 4)))
    assert compute_state_root(executor.state()) != honest
    assert run_resident(executor, state, 1) == honest


def draw_program(random):
    """Return random nodes on square matrices, with any values as the next state."""
    names, size = "abcd", 16
    matrices, packed, nodes, count = [0, 1, 2, 3], [], [], 4
    for _ in range(random.randint(2, 14)):
        x, y = random.choice(matrices), random.choice(matrices)
        options = [Node("quantize_int8", (random.randrange(2),), (x,)), Node("reshape", (size, size), (x,))] * 2
        options += [Node("transpose", (), (x,)), Node("add", (), (x, y)), Node("neg", (), (x,))]
        if packed:
            a, b = random.choice(packed), random.choice(packed)
            options += [Node("matmul_int8", (size, size), (a, a + 1, b, b + 1))] * 3
        nodes.append(node := random.choice(options))
        (packed if node.op == "quantize_int8" else matrices).append(count)
        count += 2 if node.op == "quantize_int8" else 1
    inputs = tuple(Input("state", name, "f32", (size, size)) for name in names)
    state = tuple(Named(name, random.choice([at, random.choice(matrices)])) for at, name in enumerate(names))
    return check_program(Program(1, inputs, tuple(nodes), state, (Named("loss", random.randrange(count)),)))


@pytest.mark.parametrize("seed", range(4))
def test_any_program_has_the_bits_of_running_every_node(seed):
    random, numbers, with_setup = Random(seed), np.random.default_rng(seed), 0
    for _ in range(25):
        checked = draw_program(random)
        job, frozen = standalone_job(checked), {checked.program.inputs[at].name for at in find_read_only(checked)}
        executors = [Executor(checked, recompute=one) for one in (False, compute_schedule(checked, 1, 0) or False)]
        with_setup += executors[0].compute_placement().setup > 0
        state = {}
        for _ in range(2):  # the second start has the same frozen arrays
            state = {name: state[name] for name in state if name in frozen}
            state = {name: numbers.normal(size=(16, 16)).astype("<f4") for name in "abcd"} | state
            for array in state.values():
                array.flags.writeable = False
            wanted = Executor(checked).run_step(state, job, 0, {}, (), keep_values=True)
            wanted = Executor(checked).run_step(wanted.state, job, 1, {}, (), keep_values=True)
            for executor in executors:
                executor.load(state)
                metrics = [executor.advance(job, step, {}, ()) for step in range(2)]
                assert metrics[1]["loss"].tobytes() == wanted.metrics["loss"].tobytes()
                assert compute_state_root(executor.state()) == compute_state_root(wanted.state)
    assert with_setup >= 5

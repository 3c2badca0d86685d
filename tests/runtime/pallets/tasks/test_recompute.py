"""A task with the option ``recompute``: its workers, its footprint, its deadlines and its disputes."""

from __future__ import annotations

import tracemalloc

import numpy as np
import pytest

from solvent.bench.market.harness.tasks import TaskTerms
from solvent.bench.weights.large_programs import of_activations
from solvent.ml.dispute.recomputed import RecomputedValues
from solvent.ml.exact.executor import Executor, Step
from solvent.ml.exact.spare_memory import KEEP_VARIABLE
from solvent.ml.workers.resources.activations import choose_schedules
from solvent.ml.workers.resources.limits import Need
from solvent.runtime.codec import encode, replace
from solvent.runtime.errors import ProgramError
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks.spec import SpecError, validate_options
from solvent.runtime.pallets.tasks.storage import RECOMPUTATION
from solvent.runtime.parameters import DEV
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.gas import step_time
from solvent.runtime.vm.program import Input, Named, Node, Program
from solvent.runtime.vm.schedule import compute_schedule, require_schedule
from tests.ml.exact.kernel_cases import job_of
from tests.ml.workers import shipped_workers
from tests.runtime.market.market import SOLVERS, SPEC, SUBMITTER, VERIFIERS, Market
from tests.support.chain import CountedChain

RECOMPUTE = tasks.Options(recompute=True)


@pytest.fixture(autouse=True)
def recomputing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(KEEP_VARIABLE, "0")


def test_only_workers_of_version_4_are_drawn() -> None:
    market = Market(solvers=2, verifiers=4)
    plain = market.submission()
    counted = tasks.SubmitCounted(plain, tasks.count_distinct(plain, DEV.market))
    market.submit(SUBMITTER, tasks.SubmitWithOptions(counted, RECOMPUTE))
    market.skip(5)
    assert (market.record.status, tasks.NEEDS.get(market.state, market.task)) == ("pooled", 4)
    assert RECOMPUTATION.contains(market.state, SPEC.program)
    new = [(SOLVERS[1], "solver"), (VERIFIERS[1], "verifier"), (VERIFIERS[3], "verifier")]
    market.author(*[(who, workers.Declare(role, system.RULES_VERSION)) for who, role in new])
    market.to_settled()
    assert [market.solver, *sorted(market.auditors())] == [who for who, _ in new]


def test_footprint_and_deadline_follow_the_schedule() -> None:
    program, spec = check_program(of_activations()), replace(SPEC, steps=100)
    kept, recomputed = (tasks.compute_footprint(spec, [program], (), flag).memory for flag in (False, True))
    assert require_schedule(program).size < recomputed < kept // 20
    assert step_time(program, recompute=True) > 1.4 * step_time(program)
    short, long = (
        tasks.minimum_training_blocks(spec, program, None, DEV.market, one) for one in (tasks.NO_OPTIONS, RECOMPUTE)
    )
    assert short < long


@pytest.mark.extended
@pytest.mark.thorough
def test_the_footprint_is_a_little_more_than_a_dispute_allocates() -> None:
    tracemalloc.start()
    try:
        program = check_program(of_activations())
        state = {name: np.zeros(kind.shape, np.float32) for name, _, kind in program.start_state}
        executor = Executor(program, recompute=compute_schedule(program))
        RecomputedValues(executor, Step(state, job_of(program), 0, {}, ())).build_tree(9)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak <= tasks.compute_footprint(SPEC, [program], recompute=True).memory <= 1.3 * peak


def test_a_worker_keeps_activations_that_fit_into_a_quarter_of_its_memory_or_as_configured(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    program, need = check_program(of_activations()), Need(1 << 28, 0)
    assert choose_schedules([program], need, 1 << 40) == ([require_schedule(program)], need)
    monkeypatch.delenv(KEEP_VARIABLE)
    least = 4 * choose_schedules([program], need, 1 << 40)[1].memory
    assert [choose_schedules([program], need, limit)[1] == need for limit in (least - 4, least)] == [True, False]
    monkeypatch.setenv(KEEP_VARIABLE, "1")
    (keeping,), more = choose_schedules([program], need, 1 << 40)
    assert (keeping.gas, more.memory - need.memory) == (program.gas, keeping.size - require_schedule(program).size)
    assert choose_schedules([program], need, more.memory - 1) == ([require_schedule(program)], need)


def test_a_program_that_would_repeat_unpaid_work_has_no_schedule() -> None:
    nodes = [Node("softmax", (0, 0), (0,))]
    for number in range(8):  # each sink waits for the one before, so no two share a loop
        nodes += [Node("matmul", (0, 0), (4, 1 if number == 0 else 4 + number))]
    inputs = Input("state", "w", "f32", (4096, 4096)), Input("state", "x", "f32", (4096, 1))
    program = check_program(Program(1, inputs, tuple(nodes), (), (Named("loss", 12),)))
    with pytest.raises(ProgramError, match="without the option `recompute`"):
        step_time(program, recompute=True)


def test_the_longest_recomputation_is_stored_as_a_number_that_can_be_read() -> None:
    rows = 2**16
    nodes = [Node("batch_matmul", (1, 1, rows, rows, 2**30, *[0] * 11), (0, 0)), Node("reshape", (rows, rows), (2,))]
    nodes += [Node("softmax", (0, 0), (3,)), *(Node("matmul", (0, 0), (6, x)) for x in (1, 7, 8, 9))]
    inputs = Input("state", "w", "f32", (1,)), Input("state", "x", "f32", (rows, 1))
    train = Program(1, inputs, tuple(nodes), (Named("w", 0), Named("x", 10)), ())
    init = Program(
        1, (), tuple(Node("fill", (0, *one.shape), ()) for one in inputs), (Named("w", 0), Named("x", 1)), ()
    )
    roots = {"program": check_program(train).root, "init_program": check_program(init).root}
    spec = replace(SPEC, **roots, steps=1, checkpoint_interval=1, audits=1, verifiers=1, price_limit=1)
    spec = replace(spec, training_blocks=DEV.market.maximum_training_blocks)
    given = tasks.SubmitCounted(tasks.Submit(encode(spec), encode(train), encode(init), ()), 16)
    chain = CountedChain(balances={SUBMITTER: 2**56})
    chain.submit(SUBMITTER, tasks.SubmitWithOptions(given, replace(RECOMPUTE, minimum_speed=2**62)))
    assert RECOMPUTATION.get(chain.state, spec.program) == 2**63 - 1


def test_a_tolerant_task_cannot_ask_for_recomputation() -> None:
    with pytest.raises(SpecError, match="exact tasks"):
        validate_options(replace(SPEC, mode=tasks.TOLERANT), RECOMPUTE)


@pytest.mark.extended
def test_the_shipped_workers_refute_a_lie_without_storing_values(monkeypatch: pytest.MonkeyPatch) -> None:
    hashed, compute_roots = list[RecomputedValues](), RecomputedValues.compute_roots
    monkeypatch.setattr(RecomputedValues, "compute_roots", lambda self: hashed.append(self) or compute_roots(self))  # type: ignore[func-returns-value]
    with shipped_workers.playing(solver="corrupt") as market:
        task = market.submit(shipped_workers.SUBMITTER, TaskTerms(segments=2, audits=2, recompute=True))
        assert shipped_workers.decide(market, task) == "void"
    assert len({id(one.executor) for one in hashed}) >= 2

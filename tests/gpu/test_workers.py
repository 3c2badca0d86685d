"""An honest worker whose GPU is too small, or fails, keeps its stake."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any
from unittest.mock import ANY, AsyncMock, Mock, patch

import numpy as np
import pytest
from click.testing import CliRunner

from solvent.bench.market.harness import tasks
from solvent.bench.market.harness.rules import Rules
from solvent.cli.worker import main as command
from solvent.ml.adversaries.cheats import Corrupt, FalseStart
from solvent.ml.dispute.fast_tracer import FaultyRunner
from solvent.ml.exact import selftest, spare_memory
from solvent.ml.exact.backend import KernelMismatch
from solvent.ml.exact.cuda.machine import CudaMachine, required_bytes
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.exact.wide_loops import WideSchedule
from solvent.ml.training.replay import StepRunner, replay
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.cluster import machine
from solvent.ml.workers.cluster.messages import pack
from solvent.ml.workers.cluster.storage import Storage
from solvent.ml.workers.inputs import kept_activations
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.resources import gpus
from solvent.ml.workers.resources.compute import NoGpuMemory
from solvent.ml.workers.resources.gpus import measure_largest
from solvent.ml.workers.resources.limits import Limits, Need, Reservations
from solvent.ml.workers.solver import Solver
from solvent.ml.workers.verifier import Verifier
from solvent.runtime import codec
from solvent.runtime.pallets import disputes, system, workers
from solvent.runtime.pallets.tasks import segment_job
from solvent.runtime.vm import schedule
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.program import Node
from solvent.version import VERSION
from tests.gpu.stand_in import StandIn
from tests.ml.exact.gpu_steps import get_schedule
from tests.ml.workers.deep_steps import build_deep_program
from tests.scenarios.market import BOND, SUBMITTER, Market, support_own_runtime
from tests.scenarios.tiny import STEPS, tiny_task
from tests.support.chain import account

SOLVER = account("//Solver1")


@pytest.fixture
def market(tmp_path: Path, gpu: StandIn, monkeypatch: pytest.MonkeyPatch) -> Market:
    support_own_runtime(monkeypatch)
    return Market(tmp_path)


def training_bytes() -> int:
    return measure_largest(map(Executor, (tiny_task().program, tiny_task().init_program)))


def join(market: Market, device: str = "cuda", name: str = "//Solver1", kind: Any = Solver) -> Any:
    session = replace(market.session(name, kind.__name__.lower()), device=device)
    return market._join(name, kind(session, Offer(10, BOND, tolerant=True)))


def capacity(market: Market) -> int:
    return int(market.chain.read(workers.WORKERS, (SOLVER, workers.SOLVER)).capacity)


def logged(worker: Solver, event: str) -> list[dict[str, Any]]:
    return [fields for name, fields in worker.session.log.recent if name == event]


def assert_no_loss(market: Market) -> None:
    record = market.chain.read(workers.WORKERS, (SOLVER, workers.SOLVER))
    assert (record.bond, record.slashed) == (BOND, 0)


def win_a_dispute(market: Market) -> bytes:
    market.verifier("//Mallory", "accuse")
    name = market.submit(tiny_task())
    market.run(lambda: bool(market.task(name).slashes))
    assert market.dispute().status == disputes.DEFENDER_WON
    market.verifier("//Verifier1")
    return name


def test_with_enough_memory_a_false_accusation_is_refuted_on_the_gpu(market: Market, gpu: StandIn) -> None:
    solver = join(market)
    name = win_a_dispute(market)
    assert market.run_until(name, "settled").solver == SOLVER
    assert_no_loss(market)
    assert gpu.graph_launches > STEPS
    assert not logged(solver, "gpu_failed")


def test_with_memory_only_to_train_a_false_accusation_is_refuted_on_the_cpu(market: Market, gpu: StandIn) -> None:
    gpu.set_memory(training_bytes())
    solver = join(market)
    name = win_a_dispute(market)
    assert gpu.graph_launches > STEPS
    assert "cannot allocate" in logged(solver, "gpu_failed")[0]["error"]
    assert logged(solver, "gpu_failed")[0]["out_of_memory"]
    assert capacity(market) == 0
    assert "uses the CPU" in logged(solver, "ask_paused")[0]["reason"]
    assert market.run_until(name, "settled").solver == SOLVER
    market.run(lambda: bool(logged(solver, "ask_resumed")), 5)
    assert capacity(market) == 4
    assert_no_loss(market)


def test_a_task_that_the_gpu_cannot_train_is_declined(market: Market, gpu: StandIn) -> None:
    gpu.set_memory(training_bytes() // 2)
    solver = join(market)
    market.verifier("//Verifier1")
    name = market.submit(tiny_task())
    market.run(lambda: bool(logged(solver, "declined")))
    assert "NoGpuMemory" in logged(solver, "declined")[0]["reason"]
    market.solver("//Solver2")
    assert not market.run_until(name, "settled").slashes
    assert not logged(solver, "accepted")
    assert_no_loss(market)


def test_a_context_that_is_lost_before_a_task_comes_pauses_the_ask(market: Market, gpu: StandIn) -> None:
    solver = join(market)
    market.verifier("//Verifier1")
    gpu.lose_context(error=214)
    name = market.submit(tiny_task())
    market.run(lambda: bool(logged(solver, "declined")))
    market.solver("//Solver2")
    assert not market.run_until(name, "settled").slashes
    assert (capacity(market), len(logged(solver, "gpu_lost"))) == (0, 1)
    assert_no_loss(market)


def test_a_context_that_is_lost_in_training_leaves_the_rest_to_the_cpu(
    market: Market, gpu: StandIn, monkeypatch: pytest.MonkeyPatch
) -> None:
    advance = StepRunner.advance

    def failing(runner: StepRunner, number: int) -> Any:
        if number == 6:
            gpu.lose_context()
        return advance(runner, number)

    monkeypatch.setattr(StepRunner, "advance", failing)
    solver = join(market)
    name = win_a_dispute(market)
    assert market.run_until(name, "settled").solver == SOLVER
    assert [one["step"] for one in logged(solver, "resumed")] == [4]
    solver.turn()
    assert capacity(market) == 0
    assert "Restart the worker" in logged(solver, "ask_paused")[0]["reason"]
    assert_no_loss(market)


def test_a_verifier_whose_context_is_lost_after_it_accepted_replays_on_the_cpu(market: Market, gpu: StandIn) -> None:
    verifier = join(market, name="//Verifier1", kind=Verifier)
    market.solver("//Solver1")
    name = market.submit(tiny_task())
    market.run(lambda: bool(logged(verifier, "audit_accepted")))
    assert gpu.used() == training_bytes()
    gpu.lose_context()
    assert not market.run_until(name, "settled").slashes
    assert logged(verifier, "gpu_failed")


def test_tasks_are_spread_over_the_gpus_and_their_memory_is_held_from_acceptance(market: Market, gpu: StandIn) -> None:
    solver = join(market, "cuda:0,cuda:1")
    market.verifier("//Verifier1")
    names = [market.submit(tiny_task(salt)) for salt in range(2)]
    market.run(lambda: len(logged(solver, "accepted")) == 2)
    assert [gpu.used(0), gpu.used(1)] == [training_bytes()] * 2
    gpu.lose_context(0)
    market.run(lambda: all(market.task(name).status == "settled" for name in names))
    market.run(lambda: capacity(market) == 4 and len(logged(solver, "task_over")) == 2, 5)
    assert gpu.used(1) == 0
    assert_no_loss(market)


def test_a_worker_uses_only_the_visible_gpu(market: Market, gpu: StandIn, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "1")
    solver = join(market)
    market.verifier("//Verifier1")
    market.submit(tiny_task())
    market.run(lambda: bool(logged(solver, "accepted")))
    assert [gpu.used(0), gpu.used(1)] == [0, training_bytes()]


def test_a_gpu_that_fails_the_self_test_stops_only_a_new_worker(
    market: Market, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    check = selftest.check

    def failing(backend: Any) -> None:
        if backend.name.startswith("cuda:1"):
            raise KernelMismatch("not bit-exact")
        check(backend)

    monkeypatch.setattr(selftest, "check", failing)
    options, folder = {"device": "cuda:0,cuda:1"}, tmp_path / "work"
    with pytest.raises(KernelMismatch):
        command._test_devices(options, folder)
    (folder / bytes(32).hex()).mkdir(parents=True)
    command._test_devices(options, folder)
    solver = join(market, "cuda:1")
    assert (capacity(market), logged(solver, "gpu_lost")) == (0, [{"device": "cuda:1", "error": "not bit-exact"}])


def test_the_option_names_gpus_and_each_gets_one_job() -> None:
    options = command.solver.make_context("solver", ["--from", "//Solver", "--device", "cuda:2,cuda:00,cuda:2"]).params
    assert (options["device"], command._count_jobs(options)) == ("cuda:2,cuda:0", 2)
    refused = CliRunner().invoke(command.command, ["solver", "--from", "//Solver", "--device", "cuda:0,cpu"])
    assert "or GPUs such as" in refused.output


def test_a_machine_of_a_cluster_declares_its_gpu_and_restarts_when_that_is_lost(gpu: StandIn, tmp_path: Path) -> None:
    storage, dask_worker, tiny = Storage(str(tmp_path)), AsyncMock(), tiny_task()
    dask_worker.memory_manager.memory_limit, dask_worker.state.total_resources, dask_worker.loop = 300, {}, Mock()
    setup, job = machine.Setup(VERSION, "cuda", 1), segment_job(tiny.spec, (), 0)
    runner = StepRunner(tiny.init_program, job, tiny.inputs)
    with (
        patch.object(machine, "_measure", lambda _: 1.0),
        patch.object(machine, "_open", cache(machine._open.__wrapped__)),
    ):
        probe, dask_worker.state.nthreads = storage.put(np.zeros(4, "u1")), 2
        assert asyncio.run(machine.prepare(setup, storage.url, probe, "tested", dask_worker)) == 1.0
        declared = {machine.MEMORY: 200, machine.GPU: 1, machine.GPU_MEMORY: 2**30, "tested": 2}
        dask_worker.set_resources.assert_awaited_once_with(**declared)
        resident, arguments = machine.Resident(setup, b"", storage.url, pack(runner, storage)), pack((job, {}), storage)
        on_gpu, failure = resident.call(replay, arguments)
        assert (failure, gpu.graph_launches, gpu.used()) == ("", 1, 0)
        gpu.lose_context()
        on_cpu, failure = resident.call(replay, arguments)
    assert failure
    assert on_cpu.tensors == on_gpu.tensors
    dask_worker.loop.add_callback.assert_called_with(dask_worker.close_gracefully, restart=True, reason=ANY)


# -- Schedules --------------------------------------------------------------------------------------------------------


TERMS = tasks.TaskTerms(segments=2, interval=2, audits=2, recompute=True, price_limit=1000)


@pytest.fixture
def task(monkeypatch: pytest.MonkeyPatch) -> tasks.TinyTask:
    """A tiny task whose own schedule recomputes its activations."""
    monkeypatch.delenv(spare_memory.KEEP_VARIABLE, raising=False)
    monkeypatch.setattr(schedule.compute_schedule, "__defaults__", (schedule.BLOCK_ELEMENTS, 0))
    monkeypatch.setattr(schedule, "_CACHE", {})
    # With an even number of layers the gradient is zero, and an accuser would find nothing to lie about.
    return tasks.build_task(TERMS._replace(program=build_deep_program(99)), {})


def measure_least(task: tasks.TinyTask) -> int:
    return measure_largest([Executor(one, recompute=True) for one in (task.program, task.init_program)])


def submit(market: Market, task: tasks.TinyTask, terms: tasks.TaskTerms = TERMS) -> bytes:
    order = tasks.build_order(Rules.of(system.RULES_VERSION), market.state, SUBMITTER, task, {}, (), terms.options)
    for blob in order.blobs:
        market.chain.put_blob(blob, tasks.secret_key_of(SUBMITTER))
    for call in order.calls:
        market.session(SUBMITTER, "submitter").call("tasks", call)
    return order.task


def solve(
    task: tasks.TinyTask, gpu: StandIn, folder: Path, before_step: Callable[[int], None] = lambda _: None
) -> tuple[int, list[tuple[schedule.Schedule, int]], list]:
    """Have a GPU solver settle a task. Return the GPU memory in use when it accepted, the schedule and that memory
    after each step, and the GPU's failures."""
    market = Market(folder)
    solver = join(market)
    market.verifier("//Verifier1")
    submit(market, task)
    market.run(lambda: bool(logged(solver, "accepted") or logged(solver, "declined")))
    assert not logged(solver, "declined")
    reserved = gpu.used()
    steps = []
    advance = StepRunner.advance

    def watch(runner: StepRunner, number: int) -> dict[str, np.ndarray]:
        is_solvers = runner.steps.first.program.metrics and hasattr(runner.executor.backend, "choose_schedule")
        if is_solvers:
            before_step(number)
        metrics = advance(runner, number)
        if is_solvers:
            steps.append((get_schedule(runner.executor.at(0)), gpu.used()))
        return metrics

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(StepRunner, "advance", watch)
        name = bytes.fromhex(logged(solver, "accepted")[0]["task"])
        assert not market.run_until(name, "settled").slashes
    assert_no_loss(market)
    return reserved, steps, logged(solver, "gpu_failed")


def test_a_solver_with_much_main_memory_trains_what_just_fits_its_gpu(
    task: tasks.TinyTask, gpu: StandIn, tmp_path: Path
) -> None:
    least = measure_least(task)
    gpu.set_memory(least)
    reserved, steps, failures = solve(task, gpu, tmp_path)
    assert (reserved, failures) == (least, [])
    assert {(followed.gas, used) for followed, used in steps} == {(schedule.require_schedule(task.program).gas, least)}


def test_no_schedule_is_planned_for_a_task_that_does_not_fit(task: tasks.TinyTask, gpu: StandIn) -> None:
    gpu.set_memory(measure_least(task) // 2)
    allocation = gpus.Gpus("cuda", Mock()).allocation(bytes(32))
    with patch.object(gpus, "plan_gpu_step") as plan, pytest.raises(NoGpuMemory):
        allocation.reserve(lambda: [StepExecutor(StepPrograms((task.program,)), recompute=True)])
    plan.assert_not_called()


def test_a_large_gpu_keeps_activations_in_the_memory_that_it_reserved(
    task: tasks.TinyTask, gpu: StandIn, tmp_path: Path
) -> None:
    reserved, steps, failures = solve(task, gpu, tmp_path)
    assert failures == []
    assert {(followed.gas, used) for followed, used in steps} == {(task.program.gas, reserved)}
    training = Executor(task.program, recompute=steps[0][0])
    assert reserved == measure_largest([training, Executor(task.init_program, recompute=True)])


def test_after_a_lost_context_the_cpu_follows_the_schedule_that_main_memory_was_reserved_for(
    task: tasks.TinyTask, gpu: StandIn, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kept_activations, "available_memory", lambda: 0)  # so that the solver borrows none
    _, steps, failures = solve(task, gpu, tmp_path, lambda number: gpu.lose_context() if number == 2 else None)
    assert len(failures) == 1
    assert isinstance(steps[0][0], WideSchedule)
    assert steps[-1][0] is schedule.require_schedule(task.program)


@pytest.mark.thorough
def test_a_dispute_is_won_if_the_context_is_lost_between_two_traces_of_a_wide_schedule(
    task: tasks.TinyTask, gpu: StandIn, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    trace = Executor.trace
    followed = []

    def failing(executor: Executor, *arguments: Any) -> None:
        if hasattr(executor.backend, "choose_schedule"):  # the solver's
            followed.append(type(get_schedule(executor)))
            if len(followed) == 2:
                gpu.lose_context()
        trace(executor, *arguments)

    monkeypatch.setattr(Executor, "trace", failing)
    solver = join(market)
    market.verifier("//Mallory", "accuse")
    submit(market, task)
    market.run(lambda: bool(logged(solver, "accepted")))
    name = bytes.fromhex(logged(solver, "accepted")[0]["task"])
    market.run(lambda: bool(market.task(name).slashes))
    assert market.dispute().status == disputes.DEFENDER_WON
    assert followed[:3] == [WideSchedule, WideSchedule, schedule.Schedule]
    assert_no_loss(market)


# -- The reservation is an upper bound --------------------------------------------------------------------------------


FULL_AUDIT = TERMS._replace(full_audit=True)


def err_in_init(task_inputs: TaskInputs, segment: int) -> StepRunner:
    if segment:
        return task_inputs.trainer
    return FaultyRunner(task_inputs.initializer, 0, task_inputs.initializer.steps.first.value_of(0, 0))


def wait_for_reservation(market: Market, gpu: StandIn) -> int:
    market.run(lambda: gpu.used() > 0)
    assert gpu.graph_launches == 0
    return gpu.used()


def assert_stayed_within(reserved: int, gpu: StandIn, worker: Any, opened: list[bool]) -> None:
    assert gpu.peak() == reserved
    assert not logged(worker, "gpu_failed")
    assert all(opened)


@pytest.fixture
def opened(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """For each machine that a worker with a GPU opens, whether it is on that GPU."""
    found = []
    open_machine = gpus._Fallback.open

    def watch(*arguments: Any) -> Any:
        opened_machine = open_machine(*arguments)
        found.append(isinstance(opened_machine, CudaMachine))
        return opened_machine

    monkeypatch.setattr(gpus._Fallback, "open", watch)
    return found


@pytest.mark.thorough
@pytest.mark.parametrize("is_about_init", [True, False])
def test_a_solver_trains_and_defends_either_program_in_its_reservation(
    is_about_init: bool, task: tasks.TinyTask, gpu: StandIn, market: Market, opened: list[bool]
) -> None:
    solver = join(market)
    accuser = market.verifier("//Mallory", "accuse")
    if is_about_init:
        accuser.auditor = Auditor(accuser.session, err_in_init)
    name = submit(market, task, FULL_AUDIT)
    reserved = wait_for_reservation(market, gpu)
    market.run(lambda: bool(market.task(name).slashes))
    assert (market.dispute().status, market.dispute().segment == 0) == (disputes.DEFENDER_WON, is_about_init)
    assert len(opened) == (3 if is_about_init else 2)
    assert_stayed_within(reserved, gpu, solver, opened)


@pytest.mark.thorough
@pytest.mark.parametrize(("cheat", "segments"), [(None, {0, 1, 2}), (FalseStart(), {0}), (Corrupt(), {0, 1, 2})])
def test_a_verifier_audits_and_disputes_either_program_in_its_reservation(
    cheat: Any, segments: set[int], task: tasks.TinyTask, gpu: StandIn, market: Market, opened: list[bool]
) -> None:
    verifier = join(market, name="//Verifier1", kind=Verifier)
    solver = market.solver("//Solver1")
    if cheat:
        solver.strategy = cheat
        cheat.take_over(solver)
    name = submit(market, task, FULL_AUDIT)
    reserved = wait_for_reservation(market, gpu)
    market.run(lambda: bool(market.task(name).slashes) or market.task(name).status == "settled")
    assert {replayed["segment"] for replayed in logged(verifier, "segment_replayed")} == segments
    if cheat:
        assert (market.dispute().status, market.dispute().segment) == (disputes.CHALLENGER_WON, max(segments))
    assert_stayed_within(reserved, gpu, verifier, opened)


def test_an_init_program_that_is_larger_than_the_step_sets_the_reservation(gpu: StandIn) -> None:
    allocation = gpus.Gpus("cuda", Mock()).allocation(bytes(32))
    tiny = tasks.build_task(TERMS, {})
    large_init = check_program(codec.replace(tasks.START, nodes=(Node("fill", (0, 256, 256), ()),)))
    training = allocation.build_executor(StepPrograms((tiny.program,)), 1, True, is_init=False)
    init = allocation.build_executor(StepPrograms((large_init,)), 1, True, is_init=True)
    allocation.reserve(lambda: [training, init])
    assert gpu.used() == required_bytes(init.compute_placement()) > required_bytes(training.compute_placement())
    for _ in range(2):
        allocation.run(init.load, {})
        allocation.run(training.load, {"w": np.zeros(tasks.SHAPE, "<f4")})
    assert gpu.peak() == required_bytes(init.compute_placement())


@pytest.mark.parametrize("is_integrated", [False, True])
def test_only_an_integrated_gpu_takes_from_the_hosts_memory_limit(
    is_integrated: bool, gpu: StandIn, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    compute, reservations = gpus.Gpus("cuda", Mock()), Reservations(tmp_path, Limits(memory=2**30, disk=2**20))
    monkeypatch.setattr(compute.backends["cuda"].device, "is_integrated", is_integrated)
    compute.reserve_unified = reservations.reserve_unified
    allocation = compute.allocation(bytes(32))
    training = allocation.build_executor(StepPrograms((tasks.build_task(TERMS, {}).program,)), 1, True, is_init=False)
    reservations.admit(bytes(32), Need(2**30, 0))
    if is_integrated:
        with pytest.raises(NoGpuMemory, match="--max-memory"):
            allocation.reserve(lambda: [training])
        reservations.limits = Limits(memory=2**31, disk=2**20)
    allocation.reserve(lambda: [training])
    assert reservations.reserved_memory() == 2**30 + is_integrated * gpu.used()

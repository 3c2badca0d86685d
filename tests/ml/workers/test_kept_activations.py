"""A small solver keeps activations in borrowed memory, and gives it back without losing a step."""

import gc
import threading
import weakref

import pytest

from solvent.bench.market.harness.players import ExactKernels
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.exact import spare_memory
from solvent.ml.training.replay import StepRunner
from solvent.ml.workers import solver
from solvent.ml.workers.resources.limits import Limits, Need, Reservations
from solvent.ml.workers.solving import kept_activations
from solvent.runtime.vm import schedule
from tests.ml.workers import shipped_workers
from tests.ml.workers.deep_steps import build_deep_program

pytestmark = pytest.mark.extended

LAYERS = 9
STEPS = 8
INTERRUPTED_STEP = 2


@pytest.fixture
def train(monkeypatch):
    """Return a function that settles a fully audited task, and tells for each of the solver's steps whether it kept."""
    monkeypatch.delenv(spare_memory.KEEP_VARIABLE, raising=False)
    monkeypatch.setattr(spare_memory, "SHARE", 1e-9)
    monkeypatch.setattr(schedule.compute_schedule, "__defaults__", (schedule.BLOCK_ELEMENTS, 0))
    monkeypatch.setattr(schedule, "_CACHE", {})
    monkeypatch.delattr(ExactKernels, "training_runner")  # as without a strategy
    advance = StepRunner.advance

    def run(interrupt=lambda session: None):
        sessions = []
        kept = []
        borrowed_machines = weakref.WeakSet()

        def keeping_activations(session, task_inputs):
            sessions.append(session)
            return kept_activations.keeping_activations(session, task_inputs)

        def watch(runner, number):
            if runner.steps.first.program.metrics and len(kept) < STEPS:
                kept.append(runner.executor.at(0).schedule.gas == runner.steps.first.gas)
                if kept[-1]:
                    borrowed_machines.add(runner.executor.at(0)._resident().machine)
                else:
                    assert not borrowed_machines
                if number == INTERRUPTED_STEP:
                    interrupt(sessions[0])
            return advance(runner, number)

        monkeypatch.setattr(solver, "keeping_activations", keeping_activations)
        monkeypatch.setattr(StepRunner, "advance", watch)
        terms = TaskTerms(segments=2, interval=STEPS // 2, audits=2, recompute=True, program=build_deep_program(LAYERS))
        with shipped_workers.playing() as market:
            assert shipped_workers.decide(market, market.submit(shipped_workers.SUBMITTER, terms)) == "done"
        [session] = sessions
        assert not borrowed_machines
        assert session.reservations._borrowed == 0
        return kept

    gc.disable()  # the memory must be free at once
    yield run
    gc.enable()


def admit_a_task_that_fills_the_memory(session):
    reservations = session.reservations
    reservations.admit(bytes(32), Need(reservations.limits.memory - reservations.reserved_memory(), 0))


def begin_a_dispute(session):
    session.compute.allocation(bytes(32)).is_disputed = True


def test_an_idle_solver_keeps_activations_beyond_its_reservation(train):
    assert train() == [True] * STEPS


@pytest.mark.parametrize("interrupt", [admit_a_task_that_fills_the_memory, begin_a_dispute])
def test_it_recomputes_from_the_step_at_which_others_need_the_memory(train, interrupt):
    assert train(interrupt) == [step <= INTERRUPTED_STEP for step in range(STEPS)]


@pytest.mark.thorough
def test_the_setting_forbids_it(train, monkeypatch):
    monkeypatch.setenv(spare_memory.KEEP_VARIABLE, "0")
    assert train() == [False] * STEPS


@pytest.mark.thorough
def test_it_leaves_memory_that_other_programs_use(train, monkeypatch):
    monkeypatch.setattr(kept_activations, "available_memory", lambda: 1 << 20)
    assert train() == [False] * STEPS


def test_a_new_training_waits_until_its_memory_is_back(tmp_path):
    reservations = Reservations(tmp_path, Limits(memory=100, disk=0))
    assert reservations.borrow(60)
    reservations.wait_for_borrowers()
    reservations.admit(bytes(32), Need(50, 0))
    with reservations._lock:  # so the borrower can act only during the wait
        threading.Thread(target=reservations.give_back, args=(60,)).start()
        reservations.wait_for_borrowers()
        assert not reservations.is_overdrawn
    reservations.admit(bytes(31) + b"1", Need(60, 0), is_taken=True)
    reservations.wait_for_borrowers()

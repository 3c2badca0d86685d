"""A small solver or verifier keeps activations in borrowed memory, and gives it back without losing a step."""

import gc
import threading
import weakref

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.players import ExactKernels, Player
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.exact import spare_memory
from solvent.ml.training.replay import StepRunner
from solvent.ml.workers.audit import replaying
from solvent.ml.workers.audit.withheld_checkpoints import StateMissing
from solvent.ml.workers.inputs import kept_activations
from solvent.ml.workers.resources.limits import Limits, Need, Reservations
from solvent.runtime.vm import schedule
from tests.ml.workers import shipped_workers
from tests.ml.workers.deep_steps import build_deep_program
from tests.ml.workers.shipped_workers import SOLVER, SUBMITTER, VERIFIER

pytestmark = pytest.mark.extended

LAYERS = 9
STEPS = 8
INTERRUPTED_STEP = 2
PROGRAM = build_deep_program(LAYERS)
TERMS = TaskTerms(segments=2, interval=STEPS // 2, audits=1, full_audit=True, recompute=True, program=PROGRAM)


@pytest.fixture
def small_workers(monkeypatch):
    """Have workers reserve no memory for the activations of `PROGRAM`."""
    monkeypatch.delenv(spare_memory.KEEP_VARIABLE, raising=False)
    monkeypatch.setattr(spare_memory, "SHARE", 1e-9)
    monkeypatch.setattr(schedule.compute_schedule, "__defaults__", (schedule.BLOCK_ELEMENTS, 0))
    monkeypatch.setattr(schedule, "_CACHE", {})
    monkeypatch.delattr(ExactKernels, "training_runner")  # as without a strategy


@pytest.fixture
def compute(monkeypatch, small_workers):
    """Return a function that settles a fully audited task, and tells for each of a worker's steps whether it kept."""
    advance = StepRunner.advance
    turn = Player.turn

    def run(name, interrupt=lambda session: None, interrupted_step=INTERRUPTED_STEP, allocations=1):
        kept = []
        arenas = []
        acting = None

        def note_turn(player):
            nonlocal acting
            acting = player.connection.name
            turn(player)

        def watch(runner, number):
            session = market.workers[name].session
            if runner.steps.first.program.metrics and acting == name:
                kept.append(runner.executor.at(0).schedule.gas == runner.steps.first.gas)
                assert kept[-1] == bool(session.reservations._borrowed)
                arena = find_arena(runner)
                alive = [earlier() for earlier in arenas if earlier() is not None]
                assert all(earlier is arena for earlier in alive)
                if kept[-1] and not alive:
                    arenas.append(weakref.ref(arena))
                if len(kept) == interrupted_step + 1:
                    interrupt(session)
            return advance(runner, number)

        monkeypatch.setattr(Player, "turn", note_turn)
        monkeypatch.setattr(StepRunner, "advance", watch)
        with shipped_workers.playing() as market:
            task_id = market.submit(SUBMITTER, TERMS)
            assert shipped_workers.decide(market, task_id) == "done"
            assert not market.task(task_id).slashes
        assert [arena() for arena in arenas] == [None] * allocations
        assert market.workers[name].session.reservations._borrowed == 0
        return kept

    gc.disable()  # the memory must be free at once
    yield run
    gc.enable()


def find_arena(runner):
    """Return the array that a runner's buffers are views of."""
    executor = runner.executor.at(0)
    [(_, weights, _)] = executor.checked.start_state
    return executor._resident().machine.view(weights).base


def admit_a_task_that_fills_the_memory(session):
    reservations = session.reservations
    reservations.admit(bytes(32), Need(reservations.limits.memory - reservations.reserved_memory(), 0))


def begin_a_dispute(session):
    session.compute.allocation(bytes(32)).is_disputed = True


@pytest.mark.parametrize("name", [SOLVER, VERIFIER])
def test_an_idle_worker_keeps_activations_beyond_its_reservation_and_allocates_them_once(compute, name):
    assert compute(name) == [True] * STEPS


@pytest.mark.parametrize("name", [SOLVER, VERIFIER])
@pytest.mark.parametrize("interrupt", [admit_a_task_that_fills_the_memory, begin_a_dispute])
def test_it_recomputes_from_the_step_at_which_others_need_the_memory(compute, name, interrupt):
    assert compute(name, interrupt) == [step <= INTERRUPTED_STEP for step in range(STEPS)]


@pytest.mark.thorough
def test_a_verifier_gives_the_memory_back_between_two_segments(compute):
    last_of_first = STEPS // 2 - 1
    kept = compute(VERIFIER, admit_a_task_that_fills_the_memory, last_of_first)
    assert kept == [step <= last_of_first for step in range(STEPS)]


def test_a_verifier_holds_nothing_while_it_downloads_or_recomputes_a_damaged_state(compute, monkeypatch):
    holds_forward = replaying.Replayer.holds_forward
    fetch_start = replaying.fetch_start
    borrowed_in_downloads = []

    def damage_once(replayer, proved, segment, activations):
        if segment == 2 and not borrowed_in_downloads:
            replayer._state_path(proved, segment).write_bytes(b"damaged")
        return holds_forward(replayer, proved, segment, activations)

    def withhold_second(session, task_inputs, proof, segment):
        if session.account == account(VERIFIER) and segment == 2:
            borrowed_in_downloads.append(session.reservations._borrowed)
            raise StateMissing(segment, "withheld")
        return fetch_start(session, task_inputs, proof, segment)

    monkeypatch.setattr(replaying.Replayer, "holds_forward", damage_once)
    monkeypatch.setattr(replaying, "fetch_start", withhold_second)
    segment = STEPS // 2
    assert compute(VERIFIER, allocations=2) == [True] * segment + [False] * segment + [True] * segment
    assert set(borrowed_in_downloads) == {0}


@pytest.mark.usefixtures("small_workers")
def test_a_verifier_wins_the_dispute_about_a_segment_that_it_replayed_in_borrowed_memory(monkeypatch):
    returned = []
    give_back = Reservations.give_back

    def note_return(reservations, size):
        returned.append(reservations)
        give_back(reservations, size)

    monkeypatch.setattr(Reservations, "give_back", note_return)
    with shipped_workers.playing() as market:
        market.set_conduct(SOLVER, false_segments=(2,))
        task_id = market.submit(SUBMITTER, TERMS)
        market.run_to_status(task_id, "disputed")
        assert returned.count(market.workers[VERIFIER].session.reservations) == 1
        task = market.run_to_status(task_id, "pooled")
        assert [slash.account for slash in task.slashes] == [account(SOLVER)]


@pytest.mark.thorough
@pytest.mark.parametrize("name", [SOLVER, VERIFIER])
def test_the_setting_forbids_it(compute, name, monkeypatch):
    monkeypatch.setenv(spare_memory.KEEP_VARIABLE, "0")
    assert compute(name, allocations=0) == [False] * STEPS


@pytest.mark.thorough
@pytest.mark.parametrize("name", [SOLVER, VERIFIER])
def test_it_leaves_memory_that_other_programs_use(compute, name, monkeypatch):
    monkeypatch.setattr(kept_activations, "available_memory", lambda: 1 << 20)
    assert compute(name, allocations=0) == [False] * STEPS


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

"""A node's time when the system clock jumps, and its view of the time when it lacks CPU."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from solvent.chain.consensus.slots import SlotClock
from solvent.node import clock as clock_module
from solvent.node import load
from solvent.node.clock import HOLD_SECONDS, NodeClock
from solvent.node.load import SAMPLE_SECONDS, SAMPLES, LoadMeter

START = 1_800_000_000.0
HOURS = 8 * 3600.0


@dataclass
class Machine:
    """A stand-in for the `time` module, whose system clock is off by ``error``. Mutable."""

    elapsed: float = 0.0
    error: float = 0.0

    def time(self) -> float:
        return START + self.elapsed + self.error

    def monotonic(self) -> float:
        return self.elapsed


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> Machine:
    machine = Machine()
    monkeypatch.setattr(clock_module, "time", machine)
    monkeypatch.setattr(clock_module, "read_monotonic", machine.monotonic)
    monkeypatch.setattr(load, "time", machine)
    return machine


@pytest.fixture
def clock(machine: Machine) -> NodeClock:
    clock = NodeClock()
    assert clock.unix_time() == START
    return clock


def test_each_brief_jump_ahead_is_ignored(machine: Machine, clock: NodeClock, caplog: pytest.LogCaptureFixture) -> None:
    for error in (HOURS, HOURS, 0.0, HOURS, HOURS, 0.0):
        machine.error = error
        machine.elapsed += HOLD_SECONDS - 1
        assert not clock.confirm_jump(START + machine.elapsed)
        assert clock.unix_time() == START + machine.elapsed
    assert caplog.text.count("jumped 28800 seconds ahead") == 2


def test_a_jump_is_followed_once_it_has_lasted(machine: Machine, clock: NodeClock) -> None:
    machine.error = HOURS
    assert clock.unix_time() == START
    machine.elapsed += HOLD_SECONDS
    assert clock.unix_time() == machine.time()


def test_a_jump_is_followed_once_peers_confirm_it(machine: Machine, clock: NodeClock) -> None:
    machine.error = HOURS
    assert clock.confirm_jump(machine.time() - 1)
    assert clock.unix_time() == machine.time()


def test_a_small_step_and_a_long_pause_are_followed_at_once(machine: Machine, clock: NodeClock) -> None:
    machine.error = 1.0
    machine.elapsed += HOURS
    assert clock.unix_time() == machine.time()


def test_a_clock_that_is_set_back_moves_the_slots_but_stops_no_timer(machine: Machine, clock: NodeClock) -> None:
    for error in (-HOURS, -HOURS, 0.0):
        machine.error = error
        machine.elapsed += 30
        now = clock.now()
        assert now == START + machine.elapsed
        slots = SlotClock(2000, clock.offset)
        assert slots.slot_at(now) == machine.time() // 2
        assert slots.start_of(slots.slot_at(now) + 1) == now + 2


@pytest.mark.parametrize(("idle", "elapsed"), [(0.1, SAMPLE_SECONDS), (2.0, SAMPLE_SECONDS + 3)])
def test_a_busy_or_late_event_loop_is_overloaded_for_a_while(machine: Machine, idle: float, elapsed: float) -> None:
    meter = LoadMeter()

    def sample(idle: float, elapsed: float) -> bool:
        meter.before_io_wait(idle)
        machine.elapsed += elapsed
        meter.after_io_wait(idle)
        return meter.sample(elapsed)

    assert sample(idle, elapsed)
    assert [sample(1.5, SAMPLE_SECONDS) for _ in range(SAMPLES)] == [True] * (SAMPLES - 1) + [False]

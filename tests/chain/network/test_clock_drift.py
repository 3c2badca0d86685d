"""A running node tells a clock that is ahead from headers that were held up."""

from __future__ import annotations

import pytest

from solvent.chain.consensus.slots import SlotClock
from solvent.chain.network.clock_drift import STEADY_SLOTS, ClockDriftDetector
from solvent.runtime.block import Header, Slot

CLOCK = SlotClock(2000)


def announce(watch: ClockDriftDetector, slot: int, arrival: float) -> None:
    watch.note("peer", Header(bytes(32), slot, bytes(32), bytes(32), (Slot(slot, bytes(32)),)), arrival)


@pytest.mark.parametrize("seconds_per_header", [0.001, 0.5, 1.0])
def test_the_backlog_after_a_suspension_does_not_blame_the_clock(seconds_per_header: float) -> None:
    watch = ClockDriftDetector(CLOCK, STEADY_SLOTS)
    announce(watch, 100, CLOCK.start_of(100) + 0.1)
    resumed = CLOCK.start_of(100) + 79
    for position, slot in enumerate(range(101, 123)):  # the rest was lost with the connection
        announce(watch, slot, resumed + position * seconds_per_header)
        assert watch.describe() == ""
        assert watch.offset() == 0


def test_a_clock_that_is_ahead_is_reported_after_a_few_slots_and_until_it_is_set() -> None:
    watch = ClockDriftDetector(CLOCK, STEADY_SLOTS)
    for slot in range(100, 101 + STEADY_SLOTS):
        announce(watch, slot, CLOCK.start_of(slot) + 37)
    assert "35 seconds ahead" in watch.describe()
    announce(watch, 110, CLOCK.start_of(110) + 0.1)
    assert watch.describe() == ""


def test_a_clock_that_is_behind_is_reported_at_once() -> None:
    watch = ClockDriftDetector(CLOCK, STEADY_SLOTS)
    announce(watch, 100, CLOCK.start_of(100) - 35)
    assert "35 seconds behind" in watch.describe()


def test_a_node_that_lacks_cpu_time_does_not_blame_its_clock() -> None:
    watch = ClockDriftDetector(CLOCK, STEADY_SLOTS)
    watch.on_load(is_overloaded=True)
    for slot in range(100, 101 + STEADY_SLOTS):
        announce(watch, slot, CLOCK.start_of(slot) + 9)
    assert (watch.describe(), watch.offset()) == ("", 0)
    assert "short of CPU time, and handles announcements 7 seconds late" in watch.describe_overload()
    watch.on_load(is_overloaded=False)
    assert watch.describe() == watch.describe_overload() == ""


def test_a_clock_that_is_behind_is_reported_under_any_load() -> None:
    watch = ClockDriftDetector(CLOCK, STEADY_SLOTS)
    watch.on_load(is_overloaded=True)
    announce(watch, 100, CLOCK.start_of(100) - 35)
    assert "35 seconds behind" in watch.describe()

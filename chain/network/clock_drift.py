"""Clock drift detection, from the slots of the headers that peers announce.

A header carries its slot and reaches all nodes quickly. If all peers' headers seem to come from the future, this node's
clock is behind; if all seem old, it is ahead. A single peer may be slow or dishonest, so the median is used.

Headers also seem old if they were held up, by a suspended process or a broken link. But then they arrive in a burst,
and their ages fall. With a clock that is ahead, they keep arriving with the same age. So they do on a node that
lacks CPU time, which therefore cannot tell that its clock is ahead.
"""

from __future__ import annotations

from statistics import median
from typing import NamedTuple

from solvent.chain.consensus.slots import SlotClock, slot_of_header
from solvent.runtime.block import Header
from solvent.runtime.errors import InvalidBlock

STEADY_SLOTS = 3
"""How long a running node must see the same age before it blames its clock."""


class _Streak(NamedTuple):
    """Consecutive headers of a peer that had about the same age: the first one's arrival and age, in seconds."""

    since: float
    age: float


class ClockDriftDetector:
    """Estimates clock drift from the age of each peer's latest header on arrival. Mutable."""

    def __init__(self, clock: SlotClock, steady_slots: int = 0) -> None:
        """Create a watch that counts old headers only once their age has been the same for ``steady_slots``."""
        self._clock = clock
        self._steady_slots = steady_slots
        self._ages: dict[str, float] = {}
        self._streaks: dict[str, _Streak] = {}
        self._is_overloaded = False

    def on_load(self, is_overloaded: bool) -> None:
        """Record whether this node lacks CPU time. Ages that were measured meanwhile are dropped afterwards."""
        if self._is_overloaded and not is_overloaded:
            self._ages = {peer: age for peer, age in self._ages.items() if age < 0}
        self._is_overloaded = is_overloaded

    def note(self, peer: str, header: Header, now: float) -> None:
        """Record the age of a header that a peer delivered first. One without a slot is ignored."""
        try:
            age = now - self._clock.start_of(slot_of_header(header))
        except InvalidBlock:
            return
        slot = self._clock.slot_milliseconds / 1000
        streak = self._streaks.get(peer)
        if streak is None or abs(age - streak.age) > slot:
            streak = _Streak(now, age)
            self._streaks[peer] = streak
        is_steady = now - streak.since >= self._steady_slots * slot
        if age <= slot or is_steady:
            self._ages[peer] = age
        else:
            self._ages.pop(peer, None)

    def forget(self, peer: str) -> None:
        """Drop a disconnected peer's measurement."""
        self._ages.pop(peer, None)
        self._streaks.pop(peer, None)

    def offset(self) -> float:
        """Return how many seconds this machine is ahead of its peers (negative: behind), beyond one slot."""
        delay = self._compute_delay()
        return min(delay, 0.0) if self._is_overloaded else delay

    def _compute_delay(self) -> float:
        age = median(self._ages.values()) if self._ages else 0.0
        slot = self._clock.slot_milliseconds / 1000
        return age if age < 0 else max(age - slot, 0.0)

    def is_behind(self) -> bool:
        """Return whether the newest blocks seem to come from the future, so that this node stays behind its peers."""
        return -self.offset() * 1000 > self._clock.slot_milliseconds

    def describe_overload(self) -> str:
        """Return a warning if this node lacks CPU time and sees blocks late, otherwise an empty string."""
        delay = self._compute_delay()
        if not self._is_overloaded or delay * 1000 <= self._clock.slot_milliseconds:
            return ""
        return (
            f"this node is short of CPU time, and handles announcements {delay:.0f} seconds late; give it a free core, "
            "or reduce its load"
        )

    def describe(self) -> str:
        """Return a warning if the clock is off by more than a slot, otherwise an empty string."""
        offset = self.offset()
        if abs(offset) * 1000 <= self._clock.slot_milliseconds:
            return ""
        where = "ahead of" if offset > 0 else "behind"
        return f"this machine's clock is {abs(offset):.0f} seconds {where} its peers' clocks; synchronize it with NTP"

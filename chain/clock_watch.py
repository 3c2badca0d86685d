"""Clock drift detection, from the slots of the headers that peers announce.

A header carries its slot and reaches all nodes quickly. If all peers' headers seem to come from the future, this node's
clock is behind; if all seem old, it is ahead. A single peer may be slow or dishonest, so the median is used.
"""

from __future__ import annotations

from contextlib import suppress
from statistics import median

from solvent.chain.slots import SlotClock, slot_of_header
from solvent.runtime.block import Header
from solvent.runtime.errors import InvalidBlock


class ClockWatch:
    """Estimates clock drift from the age of each peer's latest header on arrival. Mutable."""

    def __init__(self, clock: SlotClock) -> None:
        self._clock = clock
        self._ages: dict[str, float] = {}

    def note(self, peer: str, header: Header, now: float) -> None:
        """Record the age of a header that a peer delivered first. One without a slot is ignored."""
        with suppress(InvalidBlock):
            self._ages[peer] = now - self._clock.start_of(slot_of_header(header))

    def forget(self, peer: str) -> None:
        """Drop a disconnected peer's measurement."""
        self._ages.pop(peer, None)

    def offset(self) -> float:
        """Return how many seconds this machine is ahead of its peers (negative: behind), beyond one slot."""
        age, slot = median(self._ages.values()) if self._ages else 0.0, self._clock.slot_milliseconds / 1000
        return age if age < 0 else max(age - slot, 0.0)

    def is_behind(self) -> bool:
        """Return whether the newest blocks seem to come from the future, so that this node stays behind its peers."""
        return -self.offset() * 1000 > self._clock.slot_milliseconds

    def describe(self) -> str:
        """Return a warning if the clock is off by more than a slot, otherwise an empty string."""
        offset = self.offset()
        if abs(offset) * 1000 <= self._clock.slot_milliseconds:
            return ""
        where = "ahead of" if offset > 0 else "behind"
        return f"this machine's clock is {abs(offset):.0f} seconds {where} its peers' clocks; synchronize it with NTP"

"""How many units of a blob to have in flight from one peer. It does no I/O; the caller passes times, in seconds.

A link is full when its rate times its round trip is in flight. Anything more waits in some queue, and so do the votes
on the same connection. The *window* therefore follows the measured rate, as in BBR (Cardwell et al., 2016). It is
requested as several *ranges* of consecutive units, so that the link does not idle between two requests. A request costs
as much CPU time as a unit, so there are no more ranges than the round trip needs.
"""

from __future__ import annotations

import math

from solvent.chain.network.messages import MAX_UNITS

RANGES = 6
"""The most ranges of one window."""
LARGEST = RANGES * MAX_UNITS
"""24 MiB: enough for 120 MB/s at a round trip of 200 ms, and less than a connection's ``Limits.buffered_bytes``."""
QUEUE_SECONDS = 0.1
"""How long requested units may wait on top of the round trip."""
_RANGE_SECONDS = 0.6 * QUEUE_SECONDS
"""How long the link should take for a range. The rest of the window keeps it full until the next is requested."""


class Window:
    """The units in flight from one peer. Mutable; ``size`` is how many may be."""

    def __init__(self, size: int, round_trip: float) -> None:
        self.size = size
        self._seconds = round_trip + QUEUE_SECONDS
        self._ranges = min(math.ceil(self._seconds / _RANGE_SECONDS), RANGES)

    def next_range(self, in_flight: int) -> int:
        """Return how many units to request next; 0 while the window is full."""
        length = min(math.ceil(self.size / self._ranges), MAX_UNITS)
        return length if in_flight + length <= self.size else 0

    def on_range(self, units: int, seconds: float) -> None:
        """Resize the window after a range, during whose ``seconds`` so many ``units`` of all ranges arrived."""
        filling = units / max(seconds, 1e-6) * self._seconds
        self.size = max(1, min(math.ceil(filling), 4 * self.size, LARGEST))

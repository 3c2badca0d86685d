"""A worker's earnings, slashes and fees per day (UTC), so that a week is a sum of a few rows."""

from __future__ import annotations

from solvent.runtime.codec import U63, Record

DAY = 86_400_000
"""Milliseconds."""
FIRST = b"Y"
"""Where the index notes the day from which on it has these rows."""


class Takings(Record):
    """What an account ``earned``, what it lost by slashes, and the ``fees`` that it paid, in units."""

    earned: U63
    slashed: U63
    fees: U63

    def __add__(self, other: Takings) -> Takings:
        return Takings(self.earned + other.earned, self.slashed + other.slashed, self.fees + other.fees)


NOTHING = Takings(0, 0, 0)


def takings_key(account: bytes, milliseconds: int) -> bytes:
    """Return the key of the day that contains a time."""
    return b"y" + account + (milliseconds // DAY).to_bytes(4, "big")

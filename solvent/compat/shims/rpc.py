"""A function of 0.4.0's index that Solvent no longer uses."""

from collections.abc import Iterator

from solvent.rpc.index.earnings import Earning, find_earnings
from solvent.runtime.codec import Record


def earnings_of(record: Record, before: Record | None = None) -> Iterator[Earning]:
    """Return `find_earnings` of an event, given only the one event ``before`` it."""
    return find_earnings(record, () if before is None else (before,))

"""The decisions that a referendum may enact. The list is closed, so that voters never have to review code."""

from __future__ import annotations

from typing import Annotated

from solvent.runtime.codec import U32, U63, Bounds, Record
from solvent.runtime.pallets.governance import Change
from solvent.runtime.pallets.payments import Pay

MAXIMUM_CHANGES = 8


class SetParameters(Record):
    """Decision: change parameters of one group."""

    group: str
    """``fees``, ``market`` or ``governance``."""
    changes: Annotated[tuple[Change, ...], Bounds(min_length=1, max_length=MAXIMUM_CHANGES)]
    """The new values, which are applied together."""


class ScheduleRules(Record):
    """Decision: upgrade the runtime, once validators with over two thirds of the stake support the new version."""

    version: U32
    """The next runtime version, or `system.REHEARSAL`."""
    height: U63
    """The earliest block of that version."""


class CancelReferendum(Record):
    """Decision: cancel another referendum, during its vote or before its enactment."""

    referendum: U63
    """The number of the referendum to cancel."""


Decision = SetParameters | ScheduleRules | Pay | CancelReferendum

"""The decisions that a referendum may enact. The list is closed, so that voters never have to review code."""

from __future__ import annotations

from typing import Annotated

from solvent.runtime.codec import U32, U63, Bounds, Record
from solvent.runtime.pallets.governance import Change
from solvent.runtime.pallets.payments import Pay

MAXIMUM_CHANGES = 8


class SetParameters(Record):
    """Decision: change parameters of one ``group``: fees, market or governance."""

    group: str
    changes: Annotated[tuple[Change, ...], Bounds(min_length=1, max_length=MAXIMUM_CHANGES)]


class ScheduleRules(Record):
    """Decision: upgrade to the next runtime version, at block ``height`` or later, once validators with two thirds of
    the stake support it."""

    version: U32
    height: U63


class CancelReferendum(Record):
    """Decision: cancel another referendum, during its vote or before its enactment."""

    referendum: U63


Decision = SetParameters | ScheduleRules | Pay | CancelReferendum

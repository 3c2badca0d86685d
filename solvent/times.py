"""Formatting of block times and durations."""

from __future__ import annotations

from datetime import date, datetime

MINUTE = 60
HOUR = 60 * MINUTE
DAY = 24 * HOUR


def show_moment(block: int, milliseconds: int | None) -> str:
    """Format a block's local time, with its date unless that is today; or its number if the time is unknown."""
    if milliseconds is None:
        return f"block {block:,}"
    moment = datetime.fromtimestamp(milliseconds / 1000)
    return moment.strftime("%H:%M" if moment.date() == date.today() else "%Y-%m-%d %H:%M")


def show_duration(seconds: float) -> str:
    """Format a duration in the largest unit that fits twice, such as ``90 minutes`` or ``0.4 seconds``."""
    for unit_seconds, unit in ((DAY, "days"), (HOUR, "hours"), (MINUTE, "minutes"), (1, "seconds")):
        if seconds >= 2 * unit_seconds:
            return f"{int(seconds / unit_seconds + 0.5)} {unit}"
    rounded = round(seconds, 1)
    return "1 second" if rounded == 1 else f"{rounded:g} seconds"


def show_estimate(seconds: int) -> str:
    """Format a wait no finer than in minutes, so that a status line does not change with every block."""
    return f"about {show_duration(max(seconds, 2 * MINUTE))}" if seconds >= 90 else "about a minute"

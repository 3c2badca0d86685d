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
    """Format a duration in the largest unit that fits twice, such as ``90 minutes`` or ``2.5 days``.

    It is rounded down, so that a deadline never seems later than it is, and has a decimal below ten units.
    """
    units = ((DAY, "days"), (HOUR, "hours"), (MINUTE, "minutes"))
    unit_seconds, unit = next((pair for pair in units if seconds >= 2 * pair[0]), (1, "seconds"))
    tenths = int(10 * seconds / unit_seconds)
    count = f"{tenths / 10:g}" if tenths < 100 else str(tenths // 10)
    return "1 second" if count == "1" else f"{count} {unit}"


def show_estimate(seconds: int) -> str:
    """Format a wait no finer than in minutes, so that a status line does not change with every block."""
    minutes = (seconds + MINUTE // 2) // MINUTE
    return f"about {show_duration(minutes * MINUTE)}" if minutes >= 2 else "about a minute"

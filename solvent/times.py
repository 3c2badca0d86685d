"""Formatting of block times and estimated durations."""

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


def show_duration(seconds: int) -> str:
    """Format an estimate in the largest unit that fits twice, such as ``about 90 minutes``."""
    for unit_seconds, unit in ((DAY, "days"), (HOUR, "hours"), (MINUTE, "minutes")):
        if seconds >= 2 * unit_seconds:
            return f"about {round(seconds / unit_seconds):,} {unit}"
    return "about 2 minutes" if seconds >= 90 else "about a minute"

"""Durations are shown in the largest unit that fits twice."""

import pytest

from solvent.text.times import show_duration, show_estimate


@pytest.mark.parametrize(
    ("seconds", "duration", "estimate"),
    [
        (0, "0 seconds", "about a minute"),
        (0.44, "0.4 seconds", "about a minute"),
        (1, "1 second", "about a minute"),
        (108, "108 seconds", "about 2 minutes"),
        (150, "2.5 minutes", "about 3 minutes"),
        (659, "10 minutes", "about 11 minutes"),
        (9_000, "2.5 hours", "about 2.5 hours"),
        (86_400, "24 hours", "about 24 hours"),
        (172_800, "2 days", "about 2 days"),
        (216_000, "2.5 days", "about 2.5 days"),
        (259_000, "2.9 days", "about 2.9 days"),
    ],
)
def test_a_duration_has_the_largest_unit_that_fits_twice(seconds: int, duration: str, estimate: str) -> None:
    assert (show_duration(seconds), show_estimate(seconds)) == (duration, estimate)

"""Amounts as people read them: exact, or rounded to four significant digits."""

import pytest

from solvent.runtime.amounts import format_amount, show_amount


@pytest.mark.parametrize(
    ("units", "exact", "nearest", "up", "down"),
    [
        (0, "0", "0", "0", "0"),
        (7, "0.000000007", "0.000000007", "0.000000007", "0.000000007"),
        (249_857, "0.000249857", "0.0002499", "0.0002499", "0.0002498"),
        (1_500_000_000, "1.5", "1.5", "1.5", "1.5"),
        (1_234_000_001, "1.234000001", "1.234", "1.235", "1.234"),
        (-1_234_500_000, "-1.2345", "-1.235", "-1.235", "-1.234"),
        (999_999_999_999_999, "999,999.999999999", "1,000,000", "1,000,000", "999,900"),
    ],
)
def test_an_amount_is_exact_or_rounded_in_the_direction_asked_for(
    units: int, exact: str, nearest: str, up: str, down: str
) -> None:
    shown = [format_amount(units), show_amount(units), show_amount(units, "up"), show_amount(units, "down")]
    assert shown == [f"{number} SOLV" for number in (exact, nearest, up, down)]

"""Rounded amounts keep their whole digits, and lie on the side that was asked for."""

from __future__ import annotations

import random
from decimal import Decimal

import pytest

from solvent.amounts import restate_amounts, show_amount
from solvent.outcomes import describe_failure
from solvent.runtime.executive import Failure
from solvent.runtime.pallets.tasks import describe_assurance
from solvent.runtime.parameters import TOKEN


def units_of(text: str) -> int:
    return int(Decimal(text.removesuffix(" SOLV").replace(",", "")) * TOKEN)


@pytest.mark.parametrize(
    ("exact", "nearest", "up", "down"),
    [
        ("0", "0", "0", "0"),
        ("0.000000001", "0.000000001", "0.000000001", "0.000000001"),
        ("0.000249857", "0.0002499", "0.0002499", "0.0002498"),
        ("-1.2345", "-1.235", "-1.235", "-1.234"),
        ("9.9996", "9.9996", "9.9996", "9.999"),
        ("1,234.56", "1,234.6", "1,234.6", "1,234"),
        ("999,997.48", "999,997", "999,997.5", "999,997"),
        ("999,999.999999999", "999,999.999999999", "999,999.999999999", "999,999"),
        ("123,456,789", "123,456,789", "123,456,789", "123,456,789"),
    ],
)
def test_rounding_drops_only_decimals(exact: str, nearest: str, up: str, down: str) -> None:
    units = units_of(exact)
    shown = [show_amount(units), show_amount(units, "up"), show_amount(units, "down")]
    assert shown == [f"{number} SOLV" for number in (nearest, up, down)]


def test_a_rounded_amount_is_close_and_on_the_right_side() -> None:
    generator = random.Random(0)
    for _ in range(2_000):
        units = generator.randrange(1, 10 ** generator.randint(1, 19))
        down, nearest, up = (units_of(show_amount(units, rounding)) for rounding in ("down", "nearest", "up"))
        assert 0 < down <= units <= up
        for shown in (down, nearest, up):
            assert shown // TOKEN == units // TOKEN
            assert abs(shown - units) * 1_000 <= units


@pytest.mark.parametrize("mode", ["exact", "tolerant"])
def test_the_runtimes_assurance_is_restated_with_all_whole_digits(mode: str) -> None:
    loss = units_of("123,456.7")
    deterred = units_of("123,401")
    sentence = restate_amounts(describe_assurance(mode, 10**8, loss, deterred), (loss, deterred), "down")
    assert "a stake of 123,456 SOLV" in sentence
    assert ("up to 123,401 SOLV" in sentence) == (mode == "exact")


def test_an_error_of_the_runtime_says_which_amounts_it_has_rounded() -> None:
    failure = Failure("tasks", "SpecError", "the value is 12,350 SOLV; state at most 9,999 SOLV")
    assert describe_failure(failure).endswith("the value is about 12,350 SOLV; state at most 9,999 SOLV")
    exact = Failure("balances", "InsufficientBalance", "12345678901234 units are needed")
    assert describe_failure(exact).endswith(": 12,345.678901234 SOLV are needed")

"""Format amounts in SOLV. The chain counts in integer units, `TOKEN` of them per SOLV."""

from __future__ import annotations

from typing import Literal

from solvent.runtime.parameters import TOKEN

SIGNIFICANT_DIGITS = 4


def format_amount(units: int) -> str:
    """Return an amount in SOLV, exactly: ``1_234_567_890`` units are ``"1.23456789 SOLV"``.

    Use it for an amount that the user typed or is about to sign, and `show_amount` otherwise.
    """
    whole, rest = divmod(abs(units), TOKEN)
    sign = "-" if units < 0 else ""
    decimals = f"{rest:09d}".rstrip("0")
    return f"{sign}{whole:,}{'.' + decimals if decimals else ''} SOLV"


def show_amount(units: int, rounding: Literal["nearest", "up", "down"] = "nearest") -> str:
    """Return an amount in SOLV with at most four significant digits: ``1_234_567_890`` units are ``"1.235 SOLV"``.

    :param units: The amount, in units (10⁹ per SOLV).
    :param rounding: How to round the magnitude. Use ``"up"`` for a maximum cost or a required minimum, so that the
        amount shown is enough, and ``"down"`` for what is available, so that the amount shown can be spent.
    """
    step = 10 ** max(len(str(abs(units))) - SIGNIFICANT_DIGITS, 0)
    rounded = (abs(units) + {"nearest": step // 2, "up": step - 1, "down": 0}[rounding]) // step * step
    return format_amount(-rounded if units < 0 else rounded)

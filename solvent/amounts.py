"""Format amounts in SOLV: `format_amount` is exact, and `show_amount` drops decimals."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Literal

from solvent.runtime.amounts import format_amount as format_amount
from solvent.runtime.parameters import TOKEN

Rounding = Literal["nearest", "up", "down"]
SIGNIFICANT_DIGITS = 4
_AMOUNT_IN_TEXT = re.compile(r"(?P<whole>\d[\d,]*)(\.\d+)? SOLV")


def show_amount(units: int, rounding: Rounding = "nearest") -> str:
    """Return an amount in SOLV with fewer decimals: ``1_234_567_890`` units are ``"1.235 SOLV"``.

    The digits before the decimal point are never changed, and at least four significant digits are kept.
    Show balances, and what the user typed or is about to sign, with `format_amount` instead.

    :param units: The amount, in units (10⁹ per SOLV).
    :param rounding: How to round the magnitude. Use ``"up"`` for a maximum cost or a required minimum, so that the
        amount shown is enough, and ``"down"`` for what is available, so that the amount shown can be spent.
    """
    magnitude = abs(units)
    dropped_digits = max(len(str(magnitude)) - SIGNIFICANT_DIGITS, 0)
    step = min(10**dropped_digits, TOKEN)
    # A carry would show 999,999.7 as 1,000,000, so keep more decimals until there is none.
    while (rounded := _round(magnitude, step, rounding)) // TOKEN != magnitude // TOKEN:
        step //= 10
    return format_amount(-rounded if units < 0 else rounded)


def _round(magnitude: int, step: int, rounding: Rounding) -> int:
    offset = {"nearest": step // 2, "up": step - 1, "down": 0}[rounding]
    return (magnitude + offset) // step * step


def restate_amounts(sentence: str, amounts: Iterable[int], rounding: Rounding) -> str:
    """Return a sentence of the runtime with its amounts, in order, replaced by ``amounts`` (in units).

    A sealed runtime keeps only four digits of an amount, and pads the rest with zeros.
    """
    remaining = iter(amounts)
    return _AMOUNT_IN_TEXT.sub(lambda _: show_amount(next(remaining), rounding), sentence)


def mark_padded_amounts(message: str) -> str:
    """Return a message of the runtime with "about" before each amount that it may have padded with zeros."""

    def mark(amount: re.Match[str]) -> str:
        may_be_padded = len(amount["whole"].replace(",", "")) > SIGNIFICANT_DIGITS
        return f"about {amount.group()}" if may_be_padded else amount.group()

    return _AMOUNT_IN_TEXT.sub(mark, message)

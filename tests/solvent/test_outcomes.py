"""How a failed call is described, whichever runtime wrote its message."""

from __future__ import annotations

import pytest

from solvent.outcomes import describe_failure
from solvent.runtime.executive import Failure
from solvent.runtime.pallets import staking


def test_a_sealed_runtimes_message_follows_the_documentation_of_this_release() -> None:
    text = describe_failure(Failure("staking", "NotValidating", "this account does not stand for election"))
    documentation = staking.NotValidating.__doc__
    assert text == f"staking.NotValidating: {documentation} Details: this account does not stand for election"


@pytest.mark.parametrize("pallet", ["system", "newer"])
def test_an_error_without_documentation_is_shown_with_its_message(pallet: str) -> None:
    assert describe_failure(Failure(pallet, "Malformed", "not a Hash")) == f"{pallet}.Malformed: not a Hash"


@pytest.mark.parametrize(
    ("code", "message", "shown"),
    [
        ("InsufficientBalance", "5000000000 units where 1234567890 are free", "5 SOLV where 1.23456789 SOLV are free"),
        ("DepositTooSmall", "32 proposals wait with 10000000000 units", "32 proposals wait with 10 SOLV"),
        ("DepositTooSmall", "0 units; at least 10000000000 are needed", "0 SOLV; at least 10 SOLV are needed"),
        ("OutOfBounds", "from 1000 to 100000000 units", "from 0.000001 SOLV to 0.1 SOLV"),
        ("SpecError", "would cost 2,000,000,000 units", "would cost 2 SOLV"),
        ("SpecError", "7000 units of gas; at least 3 are needed", "7000 units of gas; at least 3 are needed"),
    ],
)
def test_amounts_are_shown_in_solv_and_other_numbers_stay(code: str, message: str, shown: str) -> None:
    assert describe_failure(Failure("any", code, message)) == f"any.{code}: {shown}"

"""A run has one cap: its budget, or else the one that its user confirms."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from solvent.ml.submitter.errors import BudgetExceeded
from solvent.ml.submitter.launch.cost_cap import choose_limit
from solvent.runtime.parameters import TOKEN

RUN = SimpleNamespace(quote=SimpleNamespace(fees=TOKEN // 10, model_fees=0))


@pytest.mark.parametrize("budget", [2 * TOKEN, 5 * TOKEN])
def test_a_budget_gets_no_reserve_and_needs_none(budget: int) -> None:
    assert choose_limit(RUN, budget, 2 * TOKEN) == budget


def test_a_budget_that_leaves_no_room_for_fees_is_refused_with_both_amounts() -> None:
    with pytest.raises(BudgetExceeded, match=r"cost 2 SOLV with transaction fees, more than `budget` 1\.9 SOLV"):
        choose_limit(RUN, 2 * TOKEN - RUN.quote.fees, 2 * TOKEN)

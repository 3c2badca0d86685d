"""A random evaluation has the library's metrics, is refused for a cause that it has, or warns of its own loss."""

from __future__ import annotations

import pytest

from tests.finetuning.evaluations.cases import build_case
from tests.finetuning.evaluations.outcomes import ACCEPTED, judge

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")
SAMPLE = 24
GROUP = 100


@pytest.mark.parametrize("seed", range(SAMPLE))
def test_a_random_evaluation_is_not_silently_wrong(seed: int) -> None:
    case = build_case(seed)
    outcome = judge(case)
    assert outcome.kind in ACCEPTED, (case.recipe, outcome)


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 500, GROUP))
def test_none_of_500_random_evaluations_is_silently_wrong(first: int) -> None:
    outcomes = {seed: judge(build_case(seed)) for seed in range(first, first + GROUP)}
    assert {seed: outcome for seed, outcome in outcomes.items() if outcome.kind not in ACCEPTED} == {}

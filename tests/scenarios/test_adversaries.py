"""Every adversary on a network of validators, beside honest workers: who finds it out, and what it costs whom.

`solvent.bench.market.harness.network` checks every pallet's invariants and the total issuance after every block;
`solvent.bench.market.adversary_scenarios` ends only when the task is settled and nothing about it is open.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.bench.market.adversaries import QUICK, expected, honest_gains
from solvent.bench.market.adversary_cases import (
    ADVERSARIES,
    CASES,
    HOLDERS,
    HONEST_NAMES,
    LONG,
    MIDDLE,
    SUBMITTER,
    TOLERANT,
    Case,
    Setting,
)
from solvent.bench.market.adversary_scenarios import ScenarioResult, SharedSetup, play, prepare
from solvent.ml.adversaries.strategies import HONEST, SENTENCES, SOLVER, STAGES, VERIFIER, WHISTLEBLOWER
from solvent.runtime.parameters import TOKEN

OTHERS = [case for case in CASES if case not in QUICK and not case.escapes]
FEES = TOKEN // 5
"""More than what anybody here pays for calls, and a fiftieth of what a task pays."""


class ScenarioCache:
    """The stages, and what was played on them. Mutable: every story is told once."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._stages: dict[Setting, SharedSetup] = {}
        self._outcomes: dict[Case, ScenarioResult] = {}

    def stage(self, case: Case) -> SharedSetup:
        if case.setting not in self._stages:
            self._stages[case.setting] = prepare(self.folder / str(len(self._stages)), case.setting)
        return self._stages[case.setting]

    def outcome_of(self, case: Case) -> ScenarioResult:
        if case not in self._outcomes:
            self._outcomes[case] = play(self.stage(case), case)
        return self._outcomes[case]


@pytest.fixture(scope="module")
def scenarios(tmp_path_factory: pytest.TempPathFactory) -> ScenarioCache:
    return ScenarioCache(tmp_path_factory.mktemp("adversaries"))


def require_fair_outcome(stage: SharedSetup, outcome: ScenarioResult) -> None:
    """The task is settled, the adversary is poorer than by honest play, and every honest party is whole."""
    assert outcome.status == "settled"
    assert outcome.loss > 0
    assert -outcome.loss < expected(outcome, honest_gains(stage))
    assert set(outcome.slashes) <= set(ADVERSARIES.values())
    for name in (*(name for names in HONEST_NAMES.values() for name in names), *HOLDERS):
        assert outcome.gains[name] > -FEES, name
    solver = max(outcome.gains[name] for name in HONEST_NAMES[SOLVER])
    assert solver > stage.honest["Solver"] - FEES, "an honest solver was paid in full"
    assert outcome.gains[SUBMITTER] > stage.honest[SUBMITTER] - FEES, "the submitter paid for one training"


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["corrupt solver", "false-witness verifier"])
@pytest.mark.parametrize("case", QUICK, ids=lambda case: case.title)
def test_an_adversary_is_caught_and_nobody_else_loses(scenarios: ScenarioCache, case: Case) -> None:
    require_fair_outcome(scenarios.stage(case), scenarios.outcome_of(case))


@pytest.mark.slow
@pytest.mark.parametrize("case", OTHERS, ids=lambda case: case.title)
def test_every_other_adversary_is_caught_as_well(scenarios: ScenarioCache, case: Case) -> None:
    require_fair_outcome(scenarios.stage(case), scenarios.outcome_of(case))


@pytest.mark.slow
@pytest.mark.parametrize("case", [case for case in TOLERANT if case.escapes], ids=lambda case: case.title)
def test_a_deviation_within_the_tolerance_is_paid_as_documented(scenarios: ScenarioCache, case: Case) -> None:
    outcome = scenarios.outcome_of(case)
    assert (outcome.status, outcome.slashes, outcome.rewards) == ("settled", {}, {})
    assert outcome.gains[ADVERSARIES[SOLVER]] > scenarios.stage(case).honest["Solver"] - FEES


@pytest.mark.slow
def test_a_leap_that_no_verifier_drew_is_found_by_its_magnitude_and_costs_the_solver_its_lock(
    scenarios: ScenarioCache,
) -> None:
    outcome = scenarios.outcome_of(Case(SOLVER, "understate", setting=LONG))
    assert (outcome.caught_by, outcome.reason) == ("Whistleblower", "wrong result")
    assert set(outcome.slashes) == {ADVERSARIES[SOLVER]}, "the verifier was right about what it drew"
    assert outcome.rewards["Whistleblower"] == outcome.slashes[ADVERSARIES[SOLVER]] // 2


@pytest.mark.slow
def test_training_in_tf32_is_paid_and_a_segment_that_was_left_out_is_found(scenarios: ScenarioCache) -> None:
    case = Case(SOLVER, "skip", setting=MIDDLE)
    outcome = scenarios.outcome_of(case)
    assert scenarios.stage(case).honest["Solver"] > 20 * FEES
    assert outcome.caught_by in HONEST_NAMES[VERIFIER]
    assert outcome.reason == "accusation stood"


def test_every_strategy_has_a_scenario() -> None:
    assert {(case.role, case.strategy) for case in CASES} == {
        (role, name) for role, names in SENTENCES.items() for name in names if name != HONEST
    }
    assert {(case.role, case.silent_at) for case in CASES if case.silent_at} == {
        (role, stage) for role, stages in STAGES.items() for stage in stages if stage != "place-state"
    }


@pytest.mark.extended
@pytest.mark.thorough
def test_a_cheats_accomplice_comes_too_late_if_a_verifier_finds_the_error(scenarios: ScenarioCache) -> None:
    outcome = scenarios.outcome_of(Case(WHISTLEBLOWER, "sham", accomplices=((SOLVER, "corrupt"),)))
    stake = outcome.slashes[ADVERSARIES[SOLVER]]
    assert outcome.caught_by in HONEST_NAMES[VERIFIER]
    assert ADVERSARIES[WHISTLEBLOWER] not in outcome.rewards
    assert stake < outcome.loss < stake + FEES


@pytest.mark.slow
def test_a_cheats_accomplice_shares_with_the_whistleblower_that_found_the_same(scenarios: ScenarioCache) -> None:
    outcome = scenarios.outcome_of(
        Case(WHISTLEBLOWER, "sham", accomplices=((SOLVER, "corrupt"), (VERIFIER, "accomplice")))
    )
    solver_stake = outcome.slashes[ADVERSARIES[SOLVER]]
    verifier_stake = outcome.slashes[ADVERSARIES[VERIFIER]]
    # Both whistleblowers refute the proof, and each of two winners gets a quarter of the solver's stake. The verifier
    # has no replay to defend its pass with, so it loses its stake by silence, which rewards nobody.
    share = solver_stake // 4
    assert outcome.rewards == {ADVERSARIES[WHISTLEBLOWER]: share, "Whistleblower": share}
    # The accomplice may be drawn again, and then earns the fee for auditing the honest solver in place of the others.
    honest_verifiers = HONEST_NAMES[VERIFIER]
    later_fee = 0
    if all(outcome.gains[name] <= 0 for name in honest_verifiers):
        later_fee = max(scenarios.stage(outcome.case).honest[name] for name in honest_verifiers)
    assert outcome.loss + later_fee > solver_stake + verifier_stake - share


@pytest.mark.extended
def test_a_witness_of_wrong_states_is_refuted_in_one_operation(scenarios: ScenarioCache) -> None:
    outcome = scenarios.outcome_of(Case(VERIFIER, "false-witness"))
    assert (outcome.caught_by, outcome.reason) == ("Whistleblower", "wrong result")
    assert set(outcome.slashes) == {ADVERSARIES[VERIFIER]}, "the solver was honest"

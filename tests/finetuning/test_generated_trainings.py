"""Generated trainings end as in their library, or Solvent says why not. `trainings/__main__.py` runs further seeds."""

from __future__ import annotations

import gc
import sys
from functools import partial
from typing import Any
from unittest import mock

import pytest
import torch

import solvent
from solvent.ml.capture.validate import budget
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.train import stages
from tests.finetuning.trainings import __main__ as command
from tests.finetuning.trainings import verdicts
from tests.finetuning.trainings.local_network import Call, Result, train_with_solvent
from tests.finetuning.trainings.recipes import Recipe
from tests.finetuning.trainings.scripts import Script
from tests.finetuning.trainings.verdicts import Finding, Verdict, judge, minimise, train_in_library
from tests.support.notebook import Notebook

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")

SAME = "Solvent would train the same as trainer.train()."
PADDING_NOTE = "x is padded to the longest of all batches, which changes the loss."
SLOW_SEEDS = 25
"""How many seeds one slow test runs."""

LATE_HINGE = Recipe(
    seed=508,
    task="next_token",
    layers=("linear",),
    head="zero",
    terms=("near_hinge",),
    optimizer="adadelta",
    has_groups=True,
    clip_norm=1.0,
    rows="uneven",
    epochs=6,
)
TRAPS = {
    "rewinding": (Recipe(randomness="fork_rng"), Finding.REFUSED),
    "step counts": (Recipe(seed=3, head="routed", optimizer="radam", rows="short_last"), Finding.SAME),
    "a term that starts at 0": (LATE_HINGE, Finding.SAME),
    "a term that is 0 at both ends": (Recipe.draw(2307), Finding.SAME),
    "padding that hides a second cause": (Recipe.draw(2551), Finding.SAME),
    "the scheduler": (Recipe(schedule="exponential", interval="epoch", says_interval=False), Finding.NOTED),
    "a schedule that ends early": (Recipe.draw(1127), Finding.REFUSED),
}


def list_failures(seeds: range) -> list[str]:
    judged = {Recipe.draw(seed): judge(Recipe.draw(seed)) for seed in seeds}
    return [f"{recipe}: {verdict}" for recipe, verdict in judged.items() if verdict.outcome.is_failure]


@pytest.mark.thorough(except_cases=["1", "6", "23"])
@pytest.mark.parametrize("seed", [*range(1, 9), 23])
def test_a_generated_training_ends_the_same_or_solvent_says_why_not(seed: int) -> None:
    assert list_failures(range(seed, seed + 1)) == []


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 25, SLOW_SEEDS))
def test_many_generated_trainings_end_the_same_or_solvent_says_why_not(first: int) -> None:
    assert list_failures(range(first, first + SLOW_SEEDS)) == []


@pytest.mark.thorough(except_cases=["a term that starts at 0"])
@pytest.mark.parametrize("trap", TRAPS)
def test_a_trap_has_its_own_outcome(trap: str) -> None:
    recipe, outcome = TRAPS[trap]
    assert judge(recipe).outcome is outcome


@pytest.mark.thorough
@pytest.mark.parametrize("loop", ["plain", "trainer"])
def test_a_training_without_a_network_ends_as_on_a_market(loop: str, notebook: Notebook, capsys: Any) -> None:
    recipe = Recipe(loop=loop, layers=("conv",), optimizer="adamw", lengths="ragged").normalised()
    local = train_with_solvent(recipe)
    script = Script(recipe)
    script.train_with(partial(solvent.train, **notebook.terms))

    torch.testing.assert_close(script.read_state(), local.state, rtol=0, atol=0)
    assert verdicts.find_causes(capsys.readouterr().out) == verdicts.find_causes(local.calls[0].before) == []
    assert "a step program for each of their" in " ".join(local.calls[0].before.split())


# -- The generator itself ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("loop", ["plain", "lightning", "trainer"])
def test_the_reference_runs_no_code_of_solvent(loop: str) -> None:
    recipe = Recipe(loop=loop, epochs=1).normalised()
    modules = set()
    gc.collect()  # or what earlier tests have left is finalised meanwhile
    sys.setprofile(lambda frame, *_: modules.add(frame.f_globals.get("__name__")))
    try:
        train_in_library(recipe)
    finally:
        sys.setprofile(None)
    assert "torch.optim.sgd" in modules
    # Solvent's import hooks see every import, and pass on those of other packages.
    assert not [name for name in modules if str(name).startswith("solvent.ml")]


def pretend(monkeypatch: pytest.MonkeyPatch, faulty: str, before: str = "", after: str = "") -> None:
    """Replace Solvent with a library that says these words, and errs unless a ``faulty`` choice has its default."""

    def train(recipe: Recipe) -> Result:
        is_wrong = getattr(recipe, faulty) != getattr(Recipe, faulty)
        state = train_in_library(recipe, noise=0.1 if is_wrong else 0.0)
        return Result([Call(before, after, has_paid=True)], state, None)

    monkeypatch.setattr(verdicts, "train_with_solvent", train)


@pytest.mark.parametrize(
    ("faulty", "before", "after", "outcome"),
    [
        ("head", SAME, "", Finding.SAME),
        ("lengths", SAME, "", Finding.SILENT),
        ("lengths", "Trains on the recorded batches, in order: 31% padding.", "", Finding.SILENT),
        ("lengths", PADDING_NOTE, "", Finding.NOTED),
        ("lengths", SAME, PADDING_NOTE, Finding.WARNED),
        ("lengths", f"{SAME} {PADDING_NOTE}", "", Finding.FALSE_CLAIM),
        ("rows", PADDING_NOTE, "", Finding.WRONG_CAUSE),
    ],
)
def test_only_the_true_cause_excuses_a_difference(
    faulty: str, before: str, after: str, outcome: Finding, monkeypatch: pytest.MonkeyPatch
) -> None:
    pretend(monkeypatch, faulty, before, after)
    assert judge(Recipe(rows="short_last", lengths="ragged")).outcome is outcome


def test_refusing_everything_fails() -> None:
    recipes = [Recipe.draw(seed) for seed in range(300)]
    assert sum(not recipe.has_trap for recipe in recipes) > len(recipes) / 4
    with mock.patch.object(stages, "run_stages", side_effect=InvalidRequest("no")):
        assert judge(Recipe()).outcome is Finding.FALSE_REFUSAL


def test_a_failure_is_reduced_to_the_ingredient_that_causes_it(monkeypatch: pytest.MonkeyPatch) -> None:
    pretend(monkeypatch, "head")
    recipe = Recipe(layers=("lora", "conv"), head="rare", optimizer="adamw")
    simplest, _ = minimise(recipe, judge(recipe))
    assert simplest == Recipe(head="rare")


def test_a_run_continues_its_log_and_tallies_all_of_it(monkeypatch: pytest.MonkeyPatch, capsys: Any) -> None:
    judging = mock.Mock(side_effect=[Verdict(Finding.SILENT, "off"), Verdict(Finding.SAME), Verdict(Finding.SAME)])
    monkeypatch.setattr(command, "judge", judging)
    assert command.main(["0", "2", "--log", "log.tsv"]) == 1
    assert command.main(["0", "3", "--log", "log.tsv"]) == 1

    assert [call.args[0].seed for call in judging.call_args_list] == [0, 1, 2]
    tally = capsys.readouterr().out.splitlines()[-1]
    assert tally.startswith("2 same, ")
    assert "1 SILENT" in tally


@pytest.mark.thorough
@pytest.mark.parametrize("free_operations", [0, budget.FREE_OPERATIONS])
def test_rounding_behind_a_head_of_zeros_is_refused_by_name(
    free_operations: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budget, "FREE_OPERATIONS", free_operations)
    verdict = judge(Recipe.draw(3015))
    assert verdict.outcome is Finding.REFUSED
    assert "heads.0.bias" in verdict.evidence
    assert "starts as zeros" in verdict.evidence

"""The verdict on a training: whether Solvent ends as the library does, and if not, whether it said why.

No rule here knows which trainings go wrong. A cause that Solvent names is checked by experiment: without that cause,
the training must end the same.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any

import torch

from tests.finetuning.trainings.local_network import Result, on_new_machine, train_with_solvent
from tests.finetuning.trainings.recipes import Recipe
from tests.finetuning.trainings.scripts import Script, State
from tests.support.printed import join_lines

TOLERANCE = 1e-3
"""The share of a tensor's movement by which it may be off."""
ROUNDING = 1e-6
"""The relative noise on the weights of a second run in the library, which shows what rounding alone does."""
MARGIN = 30
"""How many times the effect of `ROUNDING` is allowed too."""
UNSTABLE = 0.05
"""The share of the model's movement above which that allowance would hide a fault."""


class Finding(StrEnum):
    """How a training ends. Those in upper case are failures."""

    SAME = "same"
    REFUSED = "refused"
    REFUSED_OBSCURELY = "refused_obscurely"
    """Refused before paying, but the message names none of the traps that the generator sets."""
    NOTED = "noted"
    """Different, and a line before paying named the cause."""
    WARNED = "warned"
    """Different, and a warning after training named the cause."""
    UNDECIDED = "undecided"
    """Rounding alone changes the library's result too much, or the training without the named cause is refused."""
    SILENT = "SILENT"
    WRONG_CAUSE = "WRONG_CAUSE"
    """Different, and still so without the causes that were named."""
    FALSE_CLAIM = "FALSE_CLAIM"
    """One call says both that the training is the same, and that it differs."""
    FALSE_REFUSAL = "FALSE_REFUSAL"
    CRASH = "CRASH"
    """An error that is not Solvent's own, or one after paying."""

    @property
    def is_failure(self) -> bool:
        return self.isupper()


@dataclass(frozen=True)
class Verdict:
    outcome: Finding
    evidence: str = ""


@dataclass(frozen=True)
class Cause:
    """A reason for a difference: the ``pattern`` of a sentence that names it, and the choices that remove it."""

    pattern: str
    remedy: dict[str, Any]
    is_guess: bool = False
    """Whether it is a guess about a plain loop, which may be right, and so may stand beside "the same"."""


DIFFERS = r"(?=.*(\bdiffer|\bchanges? the loss))"
CAUSES = {
    "padding": Cause(DIFFERS + r".*\bpadd(ed|ing)\b", {"lengths": "equal"}),
    "packing": Cause(DIFFERS + r".*\bpacking\b", {"lengths": "equal", "rows": "even"}),
    "short batches": Cause(DIFFERS + r".*(fewer than \d+ rows|short batches)", {"rows": "even"}),
    "scheduler": Cause(r".*schedule_interval", {"says_interval": True}, is_guess=True),
    "eval mode": Cause(r"(?!.*stays in).*\beval\(\)", {"mode": "train"}, is_guess=True),
}
SAME_CLAIM = r"would train the same as|(This|The compiled) step agrees"
NAMES_TRAP = r"rewinds|schedule_interval|drop_last|padding|eval\(\)|cycle_momentum|updated at all|starts as zeros"


def judge(recipe: Recipe) -> Verdict:
    """Train a recipe with Solvent and in the library alone, and compare the results with what Solvent said."""
    result = train_with_solvent(recipe)
    if result.is_refused:
        return _judge_refusal(recipe, str(result.error))
    if result.error:
        return Verdict(Finding.CRASH, repr(result.error))

    verdict = compare_with_library(recipe, result.state)
    if verdict.outcome is Finding.SILENT:
        verdict = _check_explanation(recipe, result, verdict.evidence)
    elif known := [name for name in _find_all_causes(result) if not CAUSES[name].is_guess]:
        verdict = replace(verdict, evidence=f"although it names {' and '.join(known)}")
    if verdict.outcome.is_failure:
        return verdict

    for call in result.calls:
        known = [name for name in find_causes(call.before) if not CAUSES[name].is_guess]
        if known and re.search(SAME_CLAIM, call.before):
            return Verdict(Finding.FALSE_CLAIM, f"it says 'the same', and names {' and '.join(known)}")
    return verdict


def _judge_refusal(recipe: Recipe, message: str) -> Verdict:
    is_zero_head = recipe.head == "zero" and re.search(r"heads\..*starts as zeros", message)
    if not (recipe.has_trap or is_zero_head):
        return Verdict(Finding.FALSE_REFUSAL, message)
    return Verdict(Finding.REFUSED if re.search(NAMES_TRAP, message) else Finding.REFUSED_OBSCURELY, message)


def find_causes(text: str) -> list[str]:
    """Return the causes of a difference that a text names."""
    sentences = re.split(r"(?<=\.)\s+|\n", join_lines(text))
    return [name for name, cause in CAUSES.items() if any(re.match(cause.pattern, one) for one in sentences)]


def _find_all_causes(result: Result) -> list[str]:
    return find_causes("\n".join(call.before + call.after for call in result.calls))


def _check_explanation(recipe: Recipe, result: Result, difference: str) -> Verdict:
    """Return the verdict on a training that ended differently."""
    named = _find_all_causes(result)
    remedied = recipe
    for name in named:
        remedied = replace(remedied, **CAUSES[name].remedy)
    if remedied == recipe:
        return Verdict(Finding.SILENT, difference)

    evidence = f"{difference}; it names {' and '.join(named)}"
    again = train_with_solvent(remedied)
    if again.is_refused and re.search(NAMES_TRAP, str(again.error)):
        return Verdict(Finding.UNDECIDED, f"{evidence}, and without that it is refused: {again.error}")
    if again.error:
        return Verdict(Finding.WRONG_CAUSE, f"{evidence}, but without that it raises {again.error!r}")
    remainder = compare_with_library(remedied, again.state)
    if remainder.outcome is Finding.SILENT:
        return Verdict(Finding.WRONG_CAUSE, f"{evidence}, but without that {remainder.evidence}")
    if remainder.outcome is Finding.UNDECIDED:
        return remainder
    is_noted = named == find_causes("\n".join(call.before for call in result.calls))
    return Verdict(Finding.NOTED if is_noted else Finding.WARNED, evidence)


def compare_with_library(recipe: Recipe, state: State) -> Verdict:
    """Return whether a final state is the library's: ``SAME``, ``UNDECIDED``, or else ``SILENT``."""
    start = Script(recipe).read_state()
    wanted = train_in_library(recipe)
    errors = _measure_distances(state, wanted)
    movements = _measure_distances(start, wanted)
    sizes = _measure_distances({}, wanted)
    allowed = {name: TOLERANCE * movements.get(name, 0.0) + ROUNDING * (1 + sizes.get(name, 0.0)) for name in errors}
    suspects = [name for name, error in errors.items() if not error <= allowed[name]]
    if not suspects:
        return Verdict(Finding.SAME)

    drifts = _measure_distances(train_in_library(recipe, ROUNDING), wanted)
    different = [name for name in suspects if not errors[name] <= allowed[name] + MARGIN * drifts.get(name, 0.0)]
    weights = [name for name in start if " of " not in name]
    is_unstable = not MARGIN * sum(map(drifts.get, weights)) <= UNSTABLE * sum(map(movements.get, weights))
    if not different:
        return Verdict(Finding.UNDECIDED if is_unstable else Finding.SAME)
    shares = {name: errors[name] / (movements.get(name) or errors[name]) for name in different}
    worst = max(shares, key=lambda name: (name in weights, shares[name]))
    return Verdict(Finding.SILENT, f"{worst} is off by {shares[worst]:.2%} of its movement")


def train_in_library(recipe: Recipe, noise: float = 0.0) -> State:
    """Return the state in which a recipe's script ends without Solvent."""
    script = Script(recipe, noise)
    with on_new_machine():
        script.train_alone()
    return script.read_state()


def _measure_distances(state: State, other: State) -> dict[str, float]:
    """Return the distance of each tensor. A missing one counts as 0, as an optimizer's state does before its start."""
    zero = torch.zeros(())
    return {name: float((state.get(name, zero) - other.get(name, zero)).norm()) for name in other | state}


def minimise(recipe: Recipe, verdict: Verdict) -> tuple[Recipe, Verdict]:
    """Remove the ingredients of a failing recipe one by one, for as long as it fails in the same way."""
    kinds = {verdict.outcome}
    if verdict.outcome is Finding.WRONG_CAUSE:  # without the cause that is named, the other one is silent
        kinds.add(Finding.SILENT)
    if verdict.outcome is Finding.REFUSED_OBSCURELY:  # the trap may have nothing to do with it
        kinds.add(Finding.FALSE_REFUSAL)
    needed = 0
    while candidates := list(recipe.list_simpler())[needed:]:
        simpler_verdict = judge(candidates[0])
        if simpler_verdict.outcome in kinds:
            recipe = candidates[0]
            verdict = simpler_verdict
        else:
            needed += 1
    return recipe, verdict

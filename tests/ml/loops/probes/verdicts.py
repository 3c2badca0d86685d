"""The verdict on a loop: whatever `solvent.record` certifies must be what the loop computes in plain PyTorch.

No rule here knows how Solvent finds an edit. It sees what a user sees: the model, the error and the folders.
"""

from __future__ import annotations

import io
import re
import traceback
from contextlib import AbstractContextManager, nullcontext, redirect_stderr, redirect_stdout
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import torch
from safetensors.torch import load_file
from torch import nn

import solvent
from solvent.runtime.errors import SolventError
from tests.ml.loops.probes.idioms import IDIOMS, Idiom
from tests.ml.loops.probes.recipes import UPDATES, Recipe
from tests.ml.loops.probes.scripts import NAME, Run, Script, State

TOLERANCE = 2e-4
"""The share of a tensor's movement by which it may be off."""
ROUNDING = 1e-6
"""The relative noise on the weights of a second plain run, which shows what rounding alone does."""
MARGIN = 30
"""How many times the effect of `ROUNDING` is allowed too."""
CERTIFICATE = "certificate.json"


class Finding(StrEnum):
    """How a loop ends. Those in upper case are failures."""

    SAME = "same"
    REFUSED = "refused"
    """The message has the cause, and a line of the idiom."""
    REFUSED_AT_STEP = "refused_at_step"
    """The message has the cause, but only a line at which it was noticed."""
    OBSCURE = "OBSCURE"
    """The message lacks the cause, a line or the folder of the earlier updates."""
    WRONG = "WRONG"
    """A folder has other weights than the plain loop or the model."""
    LOST = "LOST"
    """Honest updates before a refusal are in no folder."""
    TOUCHED = "TOUCHED"
    """A refused loop has created ``certify``."""
    FALSE_REFUSAL = "FALSE_REFUSAL"
    CRASH = "CRASH"
    """An error that is not Solvent's own, or a folder that does not replay."""

    @property
    def is_failure(self) -> bool:
        return self.isupper()


@dataclass(frozen=True)
class Verdict:
    outcome: Finding
    evidence: str = ""


def judge(recipe: Recipe) -> Verdict:
    """Run a recipe's loop within `solvent.record` and without it, and compare the results."""
    with TemporaryDirectory() as temporary, redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()):
        script = Script(recipe, Path(temporary))
        certify = Path(temporary) / "results" / "model"
        run = script.run(partial(solvent.record, certify=certify, include_data=True), is_mixed=True)
        if run.error is None:
            return _judge_folder(script, run, certify, None)
        if not isinstance(run.error, SolventError):
            return Verdict(Finding.CRASH, "".join(traceback.format_exception(run.error, limit=-3)))
        if certify.exists():
            return Verdict(Finding.TOUCHED, str(run.error))
        return _judge_refusal(recipe, script, run, certify.parent)


def _count_honest_updates(recipe: Recipe) -> int:
    """Return how many updates a loop makes before its idiom gives a reason to refuse it."""
    idiom = IDIOMS.get(recipe.idiom, Idiom({}))
    if not idiom.cause:
        return UPDATES + 1
    if re.search(r"register_|\.grad\b|\.pop\(", idiom.lines.get("prepare", "")):
        return 0
    if "end" in idiom.lines:
        return UPDATES
    return recipe.at + (idiom.lines.keys() <= {"prepare", "after"})


def _judge_refusal(recipe: Recipe, script: Script, run: Run, results: Path) -> Verdict:
    message = f"after {run.updates} updates: {run.error}"
    honest = _count_honest_updates(recipe)
    if run.updates < honest:
        return Verdict(Finding.FALSE_REFUSAL, message)

    siblings = [path.parent for path in results.glob(f"*/{CERTIFICATE}")]
    if honest and not siblings:
        return Verdict(Finding.LOST, message)
    for sibling in siblings:
        weights = load_file(sibling / "model.safetensors")
        matching = [count for count, state in enumerate(run.states) if _holds(state, weights)]
        if not matching:
            return Verdict(Finding.WRONG, f"the model never had the weights of {sibling.name}; {message}")
        if matching[-1] < honest:
            return Verdict(Finding.LOST, f"{sibling.name} has {matching[-1]} of {honest} honest updates; {message}")
        verdict = _judge_folder(script, run, sibling, matching[0])
        if verdict.outcome.is_failure:
            return Verdict(verdict.outcome, f"in {sibling.name}, {verdict.evidence}; {message}")

    idiom = IDIOMS[recipe.idiom]
    numbers = [int(number) for number in re.findall(rf"{NAME}:(\d+)", message)]
    # A message that quotes the script must still say the cause in words of its own.
    words = message
    for number in numbers:
        words = words.replace(script.text.splitlines()[number - 1].strip(), "")
    has_line = re.search(r"\b(loop|models)\.py:\d+", message)
    if not (has_line and re.search(idiom.cause, words, re.IGNORECASE) and all(one.name in words for one in siblings)):
        return Verdict(Finding.OBSCURE, message)
    names_idiom = any(script.places.get(number) in idiom.lines for number in numbers)
    return Verdict(Finding.REFUSED if names_idiom else Finding.REFUSED_AT_STEP, message)


def _holds(state: State, weights: State) -> bool:
    return bool(weights) and all(
        name in state and torch.equal(tensor, state[name].to(tensor.dtype)) for name, tensor in weights.items()
    )


def _judge_folder(script: Script, run: Run, folder: Path, updates: int | None) -> Verdict:
    """Compare a folder with the plain loop after so many ``updates``, or at its end."""

    def select(one: Run) -> State:
        return one.last if updates is None else one.states[updates]

    if not _holds(select(run), load_file(folder / "model.safetensors")):
        return Verdict(Finding.WRONG, "the model does not hold the certified weights")
    plain = script.run(lambda *_: nullcontext(), run.masks.outputs)
    assert plain.error is None, f"the script fails in plain PyTorch: {plain.error!r}"
    noisy = script.run(_add_rounding, run.masks.outputs)

    errors = _measure_distances(select(run), select(plain))
    movements = _measure_distances(plain.states[0], select(plain))
    noise = {name: noisy.states[0][name].double() - start for name, start in plain.states[0].items()}
    drifts = _measure_distances({name: one - noise.get(name, 0) for name, one in select(noisy).items()}, select(plain))
    sizes = _measure_distances({}, select(plain))
    shares = {}
    for name, error in errors.items():
        movement = movements.get(name, 0.0)
        if not error <= TOLERANCE * movement + MARGIN * drifts.get(name, 0.0) + ROUNDING * sizes.get(name, 0.0):
            shares[name] = error / (movement or error)
    if shares:
        worst = max(shares, key=lambda name: (" of " not in name, shares[name]))
        return Verdict(Finding.WRONG, f"{worst} is off by {shares[worst]:.2%} of its movement")
    try:
        solvent.verify_by_replay(folder)
    except SolventError as error:
        return Verdict(Finding.CRASH, f"the replay fails: {error}")
    return Verdict(Finding.SAME)


def _add_rounding(model: nn.Module, _: torch.optim.Optimizer) -> AbstractContextManager[None]:
    generator = torch.Generator().manual_seed(0)
    for weight in model.parameters():
        weight.data *= 1 + ROUNDING * torch.randn(weight.shape, generator=generator)
    return nullcontext()


def _measure_distances(state: State, other: State) -> dict[str, float]:
    """Return the distance of each tensor. A missing one counts as 0, as an optimizer's state does before its start."""
    zero = torch.zeros(())
    return {name: float((state.get(name, zero) - other.get(name, zero)).double().norm()) for name in other | state}


def minimise(recipe: Recipe, verdict: Verdict) -> tuple[Recipe, Verdict]:
    """Remove the ingredients of a failing recipe one by one, for as long as it fails in the same way."""
    needed = 0
    while candidates := recipe.list_simpler()[needed:]:
        simpler_verdict = judge(candidates[0])
        if simpler_verdict.outcome is verdict.outcome:
            recipe = candidates[0]
            verdict = simpler_verdict
        else:
            needed += 1
    return recipe, verdict

"""Generated loops are certified as plain PyTorch runs them, or refused. ``probes/__main__.py`` runs further seeds."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any

import pytest
import torch
from safetensors.torch import save_file

import solvent
from solvent.runtime.errors import SolventError
from tests.ml.loops.probes.idioms import IDIOMS
from tests.ml.loops.probes.recipes import Recipe
from tests.ml.loops.probes.scripts import Script
from tests.ml.loops.probes.verdicts import Finding, judge, minimise

pytestmark = pytest.mark.extended

SAMPLE = [
    "evaluation",
    "gradient scaled through numpy",
    "weight decayed through data",
    "buffer edited",
    "optimizer variance scaled",
]
"""The idioms of the ordinary run."""


@pytest.mark.thorough(except_cases=SAMPLE)
@pytest.mark.parametrize("seed", range(len(IDIOMS)), ids=list(IDIOMS))
def test_a_generated_loop_is_certified_as_it_runs_in_pytorch_or_refused_with_its_cause(seed: int) -> None:
    recipe = Recipe.draw(seed)
    verdict = judge(recipe)
    assert not verdict.outcome.is_failure, f"{recipe}: {verdict}"


# -- The generator itself ---------------------------------------------------------------------------------------------


def test_a_plain_run_with_the_masks_of_another_ends_in_its_weights(tmp_path: Path) -> None:
    script = Script(Recipe(model="gpt", dropout=0.2), tmp_path)

    def reseed(*_: Any) -> Any:
        torch.manual_seed(1)
        return nullcontext()

    other = script.run(reseed)
    own, given = (script.run(lambda *_: nullcontext(), masks) for masks in (None, other.masks.outputs))
    torch.testing.assert_close(given.last, other.last)
    assert not torch.allclose(own.last["head.weight"], other.last["head.weight"])


def test_refusing_an_honest_loop_or_losing_its_updates_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    @contextmanager
    def refuse(*_: Any, **__: Any) -> Iterator[None]:
        yield
        raise SolventError("a weight was edited")

    monkeypatch.setattr(solvent, "record", refuse)
    assert judge(Recipe(idiom="logs")).outcome is Finding.FALSE_REFUSAL
    assert judge(Recipe(idiom="weight edited at the end")).outcome is Finding.LOST


def test_ignoring_a_small_edit_of_a_tiny_tensor_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    @contextmanager
    def ignore_edits(model: Any, optimizer: Any, certify: Path, include_data: bool) -> Iterator[None]:
        own: list[torch.Tensor] = []
        model.scale.register_post_accumulate_grad_hook(lambda scale: own.append(scale.grad.clone()))
        optimizer.register_step_pre_hook(lambda *_: setattr(model.scale, "grad", own[-1]))
        yield
        certify.mkdir(parents=True)
        save_file(model.state_dict(), certify / "model.safetensors")

    monkeypatch.setattr(solvent, "record", ignore_edits)
    monkeypatch.setattr(solvent, "verify_by_replay", lambda folder: None)
    assert judge(Recipe(dropout=0.2)).outcome is Finding.SAME
    recipe = Recipe(model="cnn", dropout=0.2, idiom="gradient scaled", target="scale", size=0.005, lasts=True)
    simplest, verdict = minimise(recipe, judge(recipe))
    assert verdict.outcome is Finding.WRONG
    assert simplest == Recipe(idiom="gradient scaled", target="scale")

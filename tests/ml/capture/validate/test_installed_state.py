"""State that changes a later step is refused beside the script, and is a known difference in an installed package."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.host.user_code import is_local
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.training.bundle import Bundle

pytestmark = pytest.mark.extended
PACKAGE = """
import random, weakref

calls = 0

class Helper:
    dead = weakref.proxy(set()) if "site-packages" in __file__ else None

    def __init__(self):
        self.steps, self.history, self.cache, self.generator = 0, [], dict(), random.Random(0)

    def __call__(self):
        global calls
        {}
"""
WARM_UP = "self.steps += 1; return 0.1 if self.steps < {} else 1.0"
Compile = Callable[..., Bundle]


class Scaled(nn.Linear):
    helper: Any

    def forward(self, x: Tensor) -> Any:
        return super().forward(x) * self.helper()


@pytest.fixture
def compile_with(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Compile]:
    def compile_model(body: str, folder: str = "site-packages") -> Bundle:
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "team_helpers.py").write_text(PACKAGE.format(body))
        monkeypatch.syspath_prepend(tmp_path / folder)
        model = Scaled(4, 2)
        model.helper = importlib.import_module("team_helpers").Helper()
        optimizer = torch.optim.SGD(model.parameters(), 0.1)
        data = torch.rand(16, 4), torch.arange(16) % 2
        config = from_objects(model, nn.CrossEntropyLoss(), optimizer, data, steps=200, batch_size=4)
        return compile_task(config, tmp_path / "bundle")

    yield compile_model
    del sys.modules["team_helpers"]
    is_local.cache_clear()


@pytest.mark.parametrize(
    ("body", "cause"),
    [
        (WARM_UP.format(100), "steps of Helper"),
        (WARM_UP.format(2), "steps of Helper"),  # which is over before the trace
        ("calls += 1; return 0.1 if calls < 100 else 1.0", "calls is Python state"),
        ("self.history.append(1); return 0.1 if len(self.history) < 100 else 1.0", "history of Helper"),
        ("return 0.1 if self.generator.random() < 0.001 else 1.0", "random numbers"),
    ],
)
def test_installed_state_is_a_known_difference_without_agreement(body: str, cause: str, compile_with: Compile) -> None:
    bundle = compile_with(body)
    assert [kind for kind, _ in bundle.refusals] == ["step"]
    assert cause in bundle.comparison_note
    assert bundle.compared_steps == 0


@pytest.mark.parametrize("body", ["self.steps += 1; return 0.5", "return self.cache.setdefault('scale', 0.5)"])
def test_a_count_or_a_cache_that_changes_no_step_is_no_difference(body: str, compile_with: Compile) -> None:
    bundle = compile_with(body)
    assert not bundle.refusals
    assert bundle.compared_steps > 0


def test_the_same_state_beside_the_script_is_refused(compile_with: Compile) -> None:
    with pytest.raises(DifferentTraining, match="steps of Helper is Python state"):
        compile_with(WARM_UP.format(100), "project")


def test_a_mismatch_names_the_installed_state(compile_with: Compile) -> None:
    with pytest.raises(DifferentTraining, match="steps of Helper is Python state"):
        compile_with("self.steps += 1; return min(self.steps, 6) / 6")

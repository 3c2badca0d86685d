"""An error of the user's code is the visible cause of Solvent's error, and an error of the tracer is not."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn

import solvent
from solvent.ml.capture.evaluation.config import CannotEvaluate
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.runtime.errors import SolventError
from tests.support.evaluations import terms_of
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended
DATA = torch.sin(torch.arange(64.0)).reshape(16, 4), torch.arange(16) % 2
SETTINGS = {"temperature": 2.0}


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


class Model(nn.Linear):
    def __init__(self, finish: Callable[[Tensor], Tensor]) -> None:
        super().__init__(4, 2)
        self.finish = finish

    def forward(self, x: Tensor) -> Tensor:
        return self.finish(super().forward(x))


def scale(logits: Tensor) -> Tensor:
    return logits / SETTINGS["heat"]


def train(model: nn.Module, notebook: Notebook, optimizer: Any = None, **options: Any) -> None:
    optimizer = optimizer or torch.optim.SGD(model.parameters(), 0.1)
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, DATA, epochs=1, batch_size=4, **options, **notebook.terms)


def test_a_bug_in_forward_is_the_cause_with_only_the_users_frames(notebook: Notebook) -> None:
    with pytest.raises(UnsupportedOperator, match="this line raised KeyError: 'heat'") as in_training:
        train(Model(scale), notebook)
    with pytest.raises(CannotEvaluate, match="KeyError") as in_evaluation:
        solvent.evaluate(Model(scale), DATA, **terms_of(notebook))
    for cause in (in_training.value.__cause__, in_evaluation.value.__cause__):
        assert isinstance(cause, KeyError)
        assert [frame.name for frame in traceback.extract_tb(cause.__traceback__)] == ["forward", "scale"]


def test_the_tracers_error_about_a_branch_is_hidden(notebook: Notebook) -> None:
    with pytest.raises(UnsupportedOperator, match="depends on the data") as caught:
        train(Model(lambda logits: logits if logits.sum() > 0 else -logits), notebook)
    assert (caught.value.__cause__, caught.value.__suppress_context__) == (None, True)


def test_the_advice_for_a_plateau_scheduler_works(notebook: Notebook) -> None:
    model = nn.Linear(4, 2)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    scheduler = torch.optim.lr_scheduler.ReduceLROnPlateau(optimizer, factor=1e-3, patience=0)
    with pytest.raises(SolventError, match="advance=True"):
        train(model, notebook, optimizer, scheduler=scheduler)
    scheduler.step(1.0)
    changes = []
    for _ in range(2):
        before = model.weight.detach().clone()
        train(model, notebook, optimizer, advance=True)
        scheduler.step(2.0)
        changes.append((model.weight - before).norm().item())
    assert 0 < changes[1] < changes[0] / 100

"""A call that fails or is interrupted before anything is loaded leaves the user's objects as they were."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.nn.utils import parametrize

import solvent
from solvent.ml.capture import compiler
from solvent.ml.submitter.errors import BudgetExceeded
from solvent.ml.submitter.train_call import backend as network_backend
from solvent.ml.submitter.train_call import paid_training
from solvent.ml.train import plain_adapter
from tests.support.notebook import Notebook
from tests.support.object_states import describe_model, describe_optimizer

pytestmark = pytest.mark.extended
X = torch.arange(48.0).reshape(16, 3).sin()
Y = torch.arange(16) % 2
OF_THE_COMPILER = "bind_step trace_step run_passes hash_task compare_with_pytorch describe_task write_bundle"
STAGES = [
    *((compiler, name) for name in OF_THE_COMPILER.split()),
    (plain_adapter.PlainAdapter, "restore"),
    (plain_adapter.PlainAdapter, "describe"),
    (network_backend, "identify_training"),
    (network_backend, "open_run"),
    (paid_training, "follow_round"),
]


class Shift(nn.Module):
    def forward(self, weight: Tensor) -> Tensor:
        return weight + 1


class Careless(nn.Module):
    """Changes itself during each pass, and does not undo that if ``interrupt`` raises."""

    def __init__(self) -> None:
        super().__init__()
        self.frozen = nn.Linear(3, 4).requires_grad_(False)
        self.norm = nn.BatchNorm1d(4)
        self.dropout = nn.Dropout().eval()
        self.head = nn.Linear(4, 2)

    def interrupt(self) -> None:
        pass

    def forward(self, x: Tensor) -> Tensor:
        parametrize.register_parametrization(self.frozen, "bias", Shift())
        hook = self.norm.register_forward_hook(lambda *_: None)
        self.is_running = True
        hidden = self.norm(self.frozen(x))
        self.interrupt()
        del self.is_running
        hook.remove()
        parametrize.remove_parametrizations(self.frozen, "bias", leave_parametrized=False)
        return self.head(self.dropout(hidden))


class Script:
    """A model that has gradients, and whose optimizer has a state."""

    def __init__(self) -> None:
        torch.manual_seed(0)
        self.model = Careless()
        self.optimizer = torch.optim.Adam([*self.model.norm.parameters(), *self.model.head.parameters()])
        self.scheduler = torch.optim.lr_scheduler.StepLR(self.optimizer, 2)
        self.model(X).square().sum().backward()
        self.optimizer.step()

    def describe(self) -> Any:
        return describe_model(self.model), describe_optimizer(self.optimizer), self.scheduler.state_dict()

    def train(self, **terms: Any) -> None:
        objects = (self.model, nn.CrossEntropyLoss(), self.optimizer, (X, Y))
        schedule = {"scheduler": self.scheduler, "schedule_interval": "step"}
        solvent.train(*objects, steps=2, batch_size=8, advance=True, **schedule, **terms)


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


@pytest.mark.thorough(except_cases=["trace_step"])
@pytest.mark.parametrize(("owner", "name"), STAGES, ids=[name for _, name in STAGES])
def test_an_interrupt_at_the_end_of_a_stage_changes_nothing(
    owner: Any, name: str, notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = Script()
    run_stage = getattr(owner, name)

    def interrupt(*args: Any, **kwargs: Any) -> None:
        run_stage(*args, **kwargs)
        script.model.head.requires_grad_(False).eval().zero_grad()
        script.optimizer.param_groups[0]["lr"] = 0.5
        raise KeyboardInterrupt

    monkeypatch.setattr(owner, name, interrupt)
    before = script.describe()
    with pytest.raises(KeyboardInterrupt):
        script.train(**notebook.terms)
    assert script.describe() == before


@pytest.mark.thorough
@pytest.mark.parametrize("error", [KeyboardInterrupt, KeyError])
def test_an_error_within_any_forward_pass_changes_nothing(
    error: type[BaseException], notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: Any, **__: Any) -> None:
        raise BudgetExceeded("every pass has run")

    monkeypatch.setattr(network_backend, "open_run", refuse)
    script = Script()
    before = script.describe()
    for first_failure in itertools.count():
        passes = itertools.count()

        def interrupt(_: Any, passes: Iterator[int] = passes, first_failure: int = first_failure) -> None:
            if next(passes) >= first_failure:
                raise error

        monkeypatch.setattr(Careless, "interrupt", interrupt)
        with pytest.raises((error, Exception)) as caught:
            script.train(**notebook.terms)
        assert script.describe() == before, first_failure
        if next(passes) <= first_failure:
            break
    assert first_failure >= 2
    assert caught.type is BudgetExceeded

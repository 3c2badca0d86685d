"""A budget that is too small is refused before the comparison, but never keeps a script from what it has paid for."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn

import solvent
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.progress import reporting
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.engine import early_refusal
from solvent.ml.submitter.errors import BudgetExceeded
from solvent.ml.submitter.tasks import snapshots
from solvent.ml.submitter.train_call import budget_check
from solvent.runtime.pallets import workers
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended
X = torch.arange(120.0).reshape(40, 3) / 120
Y = torch.arange(40.0).reshape(40, 1) / 40
COMPARED = "This step agrees with PyTorch's"


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        opened.wait_for(lambda: len(list(opened.client.items(workers.KNOWLEDGE))) == 2)  # else the price has warnings
        yield opened


def train(notebook: Notebook, budget: Any, rate: float = 0.1) -> Any:
    torch.manual_seed(0)
    model = nn.Linear(3, 1)
    optimizer = torch.optim.SGD(model.parameters(), lr=rate)
    terms = notebook.terms | {"budget": budget}
    return solvent.train(model, nn.MSELoss(), optimizer, (X, Y), steps=8, batch_size=4, **terms)


def read_quote(notebook: Notebook) -> Decimal:
    with pytest.raises(BudgetExceeded) as refusal:
        train(notebook, 0.001)
    return Decimal(re.findall(r"may cost ([\d.]+) SOLV", str(refusal.value))[0])


def test_the_refusal_comes_first_names_a_sufficient_budget_and_spares_a_paid_script(
    notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    quote = read_quote(notebook)
    with pytest.raises(BudgetExceeded):
        train(notebook, str(round(quote * Decimal("0.98"), 6)))
    assert COMPARED not in capsys.readouterr().out
    assert (notebook.tasks, list_runs()) == ({}, {})

    trained = train(notebook, str(quote))
    printed = capsys.readouterr().out
    assert printed.count(COMPARED) == 1
    before_paying = printed[printed.index("8 updates of 4 samples") : printed.index("'Linear' is trained")]
    assert "\nEverybody can read the data, and the trained model.\nThe work is checked in full: " in before_paying
    assert not re.search("stake|pool|gas", before_paying)

    loaded = train(notebook, 0.001)
    assert torch.equal(loaded.weight, trained.weight)
    assert len(notebook.tasks) == 1
    capsys.readouterr()
    with pytest.raises(BudgetExceeded):
        train(notebook, 0.001, rate=0.2)
    assert COMPARED not in capsys.readouterr().out


@pytest.mark.thorough
def test_an_interrupted_call_is_resumed_with_a_budget_below_its_quote(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: Any, **__: Any) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patches:
        patches.setattr(snapshots, "poll_task", interrupt)
        with pytest.raises(KeyboardInterrupt):
            train(notebook, 50)
    (paid,) = notebook.tasks
    train(notebook, 0.001)
    assert list(notebook.tasks) == [paid]


@pytest.mark.thorough
def test_an_estimate_that_is_too_high_neither_refuses_nor_skips_the_comparison(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(budget_check, "estimate_quote", lambda *_: type("Dear", (), {"total": 10**18}))
    train(notebook, 50)
    assert COMPARED in capsys.readouterr().out
    assert len(notebook.tasks) == 1


def submit(notebook: Notebook, budget: Any, stages: list[str]) -> solvent.Run:
    torch.manual_seed(0)
    model = nn.Linear(3, 1)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    config = from_objects(model, nn.MSELoss(), optimizer, (X, Y), steps=8, batch_size=4)
    terms = {"request": notebook.terms["request"], "account": notebook.me.seed, "node": notebook.client}
    with reporting(lambda progress: stages.append(progress.stage)):
        return solvent.submit(config, budget=budget, name="line", **terms)


def test_submit_refuses_before_the_comparison_and_pays_only_after_it(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    stages: list[str] = []
    with pytest.raises(BudgetExceeded, match="more than `budget`"):
        submit(notebook, 0.001, stages)
    assert "comparing with PyTorch" not in stages
    assert (notebook.tasks, list_runs()) == ({}, {})

    monkeypatch.setattr(early_refusal, "estimate_quote", lambda *_: type("Dear", (), {"total": 10**18}))
    run = submit(notebook, 50, stages)
    assert "comparing with PyTorch" in stages
    assert (run.name, len(notebook.tasks)) == ("line", 1)
    assert run.builder.bundle.compared_steps

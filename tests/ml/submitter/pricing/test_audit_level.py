"""A task's audit is full unless its request asks for a sample, and a paid training keeps the audit of its quote."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn

import solvent
from solvent.ml.submitter import Request
from solvent.ml.submitter.accounting.journal import JOURNAL_FILE, list_runs
from solvent.ml.submitter.errors import BudgetExceeded
from solvent.ml.submitter.plan import Parts
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.runtime.pallets import tasks, workers
from tests.solvent.certificates.chains import VERIFIER
from tests.support.notebook import Notebook
from tests.support.submitting import price_task
from tests.support.task_sources import NOTEBOOK_TASK

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    path = tmp_path_factory.mktemp("file") / "model.py"
    path.write_text(NOTEBOOK_TASK)
    return capture(path, path.parent / "out")


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        opened.wait_for(lambda: len(list(opened.client.items(workers.KNOWLEDGE))) == 2)
        yield opened


@contextmanager
def sampling_by_default(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Create runs as the releases did whose default audit was sampled."""
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("solvent.ml.submitter.run.choose_assurance", lambda _: tasks.SAMPLED)
        yield


def list_levels(notebook: Notebook) -> list[bool]:
    """Return whether the audit of each task is full."""
    return [(notebook.client.read(tasks.OPTIONS, one) or tasks.NO_OPTIONS).full_audit for one in notebook.tasks]


def test_only_a_request_for_a_sample_or_for_tolerant_mode_gets_a_sampled_audit(
    notebook: Notebook, bundle: Bundle
) -> None:
    full: list[dict[str, Any]] = [{}, {"value": 0.01}, {"assurance": "full", "audits": 2}]
    sampled: list[dict[str, Any]] = [{"assurance": "sampled"}, {"audits": 2}, {"mode": "tolerant"}]
    offers = [price_task(notebook.me, bundle, Request(**fields)) for fields in full + sampled]
    assert [offer.assurance.level for offer in offers] == ["full"] * 3 + ["sampled"] * 3
    assert [offer.spec.verifiers for offer in offers] == [1] * 6


def test_an_estimate_without_verifiers_says_that_the_task_waits_for_one(notebook: Notebook, bundle: Bundle) -> None:
    notebook.site.market.leave(VERIFIER)
    text = price_task(notebook.me, bundle, Request()).assurance.text
    assert "The task waits until a verifier can" in text
    assert "with probability 100% if its verifiers are honest" in text


@pytest.mark.parametrize("is_stored", [True, False], ids=["this release", "an earlier one"])
def test_a_run_goes_on_with_the_audit_of_its_quote(
    notebook: Notebook, bundle: Bundle, monkeypatch: pytest.MonkeyPatch, is_stored: bool
) -> None:
    with sampling_by_default(monkeypatch):
        run = solvent.submit(bundle, budget=50, plan=Parts(30), account=notebook.me.seed, node=notebook.client)
    assert list_levels(notebook) == [False]
    if not is_stored:
        path = run.folder / JOURNAL_FILE
        stored = json.loads(path.read_bytes())
        stored["request"]["assurance"] = None
        path.write_text(json.dumps(stored))

    reopened = Run.open(run.folder, notebook.me.seed, notebook.client)
    assert [price.offer.estimate for price in reopened.quote.prices] == [one.offer.estimate for one in run.quote.prices]
    reopened.result()
    assert list_levels(notebook) == [False, False]


@pytest.mark.parametrize("has_journal", [True, False])
def test_a_script_that_paid_for_a_sampled_default_neither_pays_again_nor_is_refused(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch, has_journal: bool
) -> None:
    def train(budget: float, rate: float = 0.1) -> Any:
        torch.manual_seed(0)
        model = nn.Linear(3, 1)
        data = torch.arange(120.0).reshape(40, 3) / 120, torch.arange(40.0).reshape(40, 1) / 40
        terms = notebook.terms | {"budget": budget, "request": Request(price_limit=10**8), "compare": False}
        optimizer = torch.optim.SGD(model.parameters(), lr=rate)
        return solvent.train(model, nn.MSELoss(), optimizer, data, steps=200, batch_size=4, **terms)

    with sampling_by_default(monkeypatch):
        train(budget=10_000)
    ((task_id, _),) = notebook.tasks.items()
    budget = 1.05 * notebook.client.read(tasks.TASKS, task_id).estimate.escrow / 10**9
    with pytest.raises(BudgetExceeded):
        train(budget, rate=0.2)

    if not has_journal:
        for folder in list_runs():
            shutil.rmtree(folder)
    train(budget)
    assert list_levels(notebook) == [False]

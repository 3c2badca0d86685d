"""What an unnamed run is called, and what several runs store."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import torch
from torch import nn

import solvent
from solvent.cli.stored_files import list_stored
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.submitter.accounting.journal import find_run_by_name, list_runs
from solvent.ml.submitter.accounting.task_names import find_task
from solvent.ml.submitter.train_call.default_name import name_model
from solvent.runtime.pallets import tasks
from tests.support.notebook import Notebook

X = torch.linspace(-1, 1, 40_000).reshape(-1, 4)
Y = (X.sum(1) > 0).long()


class LibraryModel(nn.Linear):
    __module__ = "peft.peft_model"

    def __init__(self, name_or_path: str) -> None:
        super().__init__(4, 2)
        self.name_or_path = name_or_path


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        yield notebook


def train(notebook: Notebook, steps: int, **keywords: Any) -> None:
    torch.manual_seed(0)
    model = LibraryModel("/secret/tiny")
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    terms = notebook.terms | keywords
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, (X, Y), steps=steps, batch_size=4, compare=False, **terms)


@pytest.mark.parametrize(
    ("source", "output_dir", "name"),
    [
        ("HuggingFaceTB/SmolLM2-135M", "out", "SmolLM2-135M"),
        ("/models/base", "runs/sft/", "sft"),
        ("/models/base", "trainer_output", "base"),
        ("", ".", "LibraryModel"),
    ],
)
def test_a_librarys_model_is_named_after_its_source_or_its_output(source: str, output_dir: str, name: str) -> None:
    trainer = SimpleNamespace(args=SimpleNamespace(output_dir=output_dir))
    assert name_model(LibraryModel(source), trainer) == name


@pytest.mark.extended
def test_a_run_answers_to_both_its_names_and_publishes_neither(notebook: Notebook) -> None:
    train(notebook, steps=2)
    train(notebook, steps=4)
    first, second = notebook.tasks
    assert [run.name for run in list_runs().values()] == ["tiny-2", "tiny"]
    names = ("tiny", "LibraryModel", "tiny-2", "LibraryModel-2")
    assert [find_task(name, notebook.client) for name in names] == [first, first, second, second]
    assert find_run_by_name("LibraryModel-2") == find_run_by_name("tiny-2")

    for name in (None, "tiny", "LibraryModel"):
        train(notebook, steps=2, name=name)
    assert len(notebook.tasks) == 2
    assert not list(notebook.client.items(tasks.NAMES))

    train(notebook, steps=6, name="tiny")  # a script could always give this name
    assert len(notebook.tasks) == 3


@pytest.mark.extended
def test_tasks_share_one_copy_of_their_data_until_the_last_is_deleted(notebook: Notebook) -> None:
    train(notebook, steps=2)
    train(notebook, steps=4)
    first, second = (kept_bundle(task_id) for task_id in notebook.tasks)
    assert first.data_file.samefile(second.data_file)
    stored = sum(entry.bytes for entry in list_stored(None) if entry.kind in ("tasks", "runs"))
    assert X.nbytes < stored < 2 * X.nbytes

    content = first.data_file.read_bytes()
    shutil.rmtree(first.folder)
    assert second.data_file.read_bytes() == content


@pytest.mark.extended
def test_the_default_price_limit_is_the_markets_after_compiling(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    train(notebook, steps=2)
    (task_id,) = notebook.tasks
    monkeypatch.setattr("solvent.ml.submitter.matching.market.market_price", lambda _: None)

    def compile_while_workers_register(*_: object) -> Any:
        monkeypatch.setattr("solvent.ml.submitter.matching.market.market_price", lambda _: 7)
        return kept_bundle(task_id)

    run = solvent.Run.create(notebook.me.seed, notebook.client, compile_while_workers_register)
    assert run.request.price_limit == run.builder.request.price_limit == run.journal.request["price_limit"] == 7

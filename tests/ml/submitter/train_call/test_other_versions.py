"""A script that another compiler version has paid for gets its model or asks. It never pays twice unasked."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn, optim
from torch.utils.data import DataLoader, TensorDataset

import solvent
from solvent.machine.directories import data_path
from solvent.ml.backend.inputs.kept_bundles import tasks_folder
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.submitter import Start
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.train_call.reuse.stored_tasks import FINGERPRINT_FILE
from tests.support.notebook import Notebook
from tests.support.releases import raise_compiler_version

pytestmark = pytest.mark.extended
X = torch.sin(torch.arange(40.0) ** 2).reshape(10, 4)
SHUFFLED = TensorDataset(X, (X[:, 0] > 0).long())
RECORDED = DataLoader(SHUFFLED, 4)
"""Stands in for another reading of `SHUFFLED`. It has other samples, and an epoch has one more step."""


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


def train(notebook: Notebook, data: Any, rate: float = 0.1, classes: int = 2, calls: int = 1, **keywords: Any) -> str:
    """Return the digest of the trained weights."""
    torch.manual_seed(0)
    model = nn.Linear(4, classes)
    optimizer = optim.Adam(model.parameters(), rate)
    keywords = {"epochs": 2, "batch_size": 4, "compare": False, "advance": calls > 1} | notebook.terms | keywords
    for _ in range(calls):
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, data, **keywords)
    return digest_weights(model)


def list_ids(notebook: Notebook) -> list[str]:
    return [f"0x{task_id.hex()}" for task_id in notebook.tasks]


@pytest.mark.thorough(except_cases=["None-False"])
@pytest.mark.parametrize("has_only_note", [False, True])
@pytest.mark.parametrize("name", [None, "mine"])
def test_a_call_that_differs_asks_and_the_id_returns_the_paid_weights(
    name: str | None, has_only_note: bool, notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    paid = train(notebook, SHUFFLED, name=name)
    (task,) = list_ids(notebook)
    if has_only_note:
        (tasks_folder() / task[2:] / FINGERPRINT_FILE).unlink()
        shutil.rmtree(data_path("runs"))
    else:
        raise_compiler_version(monkeypatch)
    with pytest.raises(InvalidRequest, match=f"Nothing was paid.* name='{task}' takes"):
        train(notebook, RECORDED, name=name)
    assert train(notebook, RECORDED, name=task) == train(notebook, RECORDED, name=name) == paid
    assert len(notebook.tasks) == 1
    assert train(notebook, RECORDED, name="again") != paid


@pytest.mark.thorough
def test_only_an_unrecognised_task_with_the_name_and_the_shapes_is_asked_about(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    paid = [train(notebook, SHUFFLED, rate) for rate in (0.1, 0.2)]
    train(notebook, SHUFFLED, 0.3, name="named")
    first, second, _ = list_ids(notebook)
    raise_compiler_version(monkeypatch)

    train(notebook, SHUFFLED, classes=3)
    with pytest.raises(InvalidRequest, match=f"'Linear-2', task {second} .*\n- 'Linear', task {first} "):
        train(notebook, SHUFFLED, 0.4)
    train(notebook, SHUFFLED, 0.5, name="new")
    assert [train(notebook, SHUFFLED, rate) for rate in (0.1, 0.2)] == paid
    train(notebook, SHUFFLED, 0.4)
    assert len(notebook.tasks) == 6


@pytest.mark.thorough
@pytest.mark.parametrize("name", [None, "mine"])
def test_the_first_id_confirms_a_half_paid_loop_which_then_trains_further(
    name: str | None, notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    paid = train(notebook, SHUFFLED, calls=2, name=name)
    first, _ = list_ids(notebook)
    raise_compiler_version(monkeypatch)
    with pytest.raises(InvalidRequest, match=f"name='{first}' takes"):
        train(notebook, RECORDED, calls=3, name=name)

    assert train(notebook, RECORDED, calls=2, name=first) == paid
    assert len(notebook.tasks) == 2
    assert train(notebook, RECORDED, calls=3, name=first) == train(notebook, RECORDED, calls=3, name=name)
    assert len(notebook.tasks) == 3


def test_several_tasks_are_told_apart_and_an_id_with_another_rate_is_refused(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    slow, fast = (train(notebook, SHUFFLED, rate) for rate in (0.1, 0.5))
    slow_id, fast_id = list_ids(notebook)
    raise_compiler_version(monkeypatch)
    listed = f"{fast_id} .*rate 0.5,.*\n.*{slow_id} .*rate 0.1,.*\nThis call has .*rate 0.1,"
    with pytest.raises(InvalidRequest, match=listed) as question:
        train(notebook, RECORDED, 0.1)
    assert "name='0x" not in str(question.value)

    with pytest.raises(InvalidRequest, match="has another optimizer, learning rate"):
        train(notebook, RECORDED, 0.1, name=fast_id)
    with pytest.raises(InvalidRequest, match=listed.partition("This")[0]):
        train(notebook, RECORDED, 0.5)
    assert train(notebook, RECORDED, 0.1, name=slow_id) == train(notebook, RECORDED, 0.1) == slow
    assert train(notebook, RECORDED, 0.5, name=fast_id) == train(notebook, RECORDED, 0.5) == fast
    assert len(notebook.tasks) == 2


@pytest.mark.thorough
def test_a_wrong_id_is_corrected_and_its_task_goes_to_its_own_script(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    short, long = (train(notebook, SHUFFLED, epochs=epochs) for epochs in (1, 2))
    short_id, long_id = list_ids(notebook)
    raise_compiler_version(monkeypatch)
    train(notebook, RECORDED, epochs=1, name=long_id)
    with pytest.raises(InvalidRequest, match="belongs to another training"):
        train(notebook, RECORDED, epochs=2, name=long_id)
    assert train(notebook, RECORDED, epochs=1, name=short_id) == train(notebook, RECORDED, epochs=1) == short
    with pytest.raises(InvalidRequest, match=f"task {long_id} "):
        train(notebook, RECORDED, epochs=2)
    assert train(notebook, RECORDED, epochs=2, name=long_id) == train(notebook, RECORDED, epochs=2) == long
    assert len(notebook.tasks) == 2


@pytest.mark.thorough(except_cases=["None"])
@pytest.mark.parametrize("name", [None, "mine"])
def test_a_wrong_id_that_is_never_corrected_does_not_make_its_own_script_pay(
    name: str | None, notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    paid = train(notebook, SHUFFLED, epochs=2, name=name)
    (task,) = list_ids(notebook)
    raise_compiler_version(monkeypatch)
    train(notebook, RECORDED, epochs=1, name=task)

    with pytest.raises(InvalidRequest, match=f"name='{task}' takes"):
        train(notebook, RECORDED, epochs=2, name=name)
    assert train(notebook, RECORDED, epochs=2, name=task) == paid
    with pytest.raises(InvalidRequest, match="was confirmed for another call"):  # an id in an edited script
        train(notebook, RECORDED, epochs=3, name=task)
    assert len(notebook.tasks) == 1


@pytest.mark.thorough
def test_the_id_of_a_later_call_confirms_its_loop(notebook: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    def train_loop(later_data: Any, later_epochs: int, **keywords: Any) -> str:
        torch.manual_seed(0)
        model = nn.Linear(4, 2)
        optimizer = optim.Adam(model.parameters(), 0.1)
        keywords |= {"batch_size": 4, "compare": False, "advance": True} | notebook.terms
        for data, epochs in ((SHUFFLED, 2), (later_data, later_epochs)):
            solvent.train(model, nn.CrossEntropyLoss(), optimizer, data, epochs=epochs, **keywords)
        return digest_weights(model)

    paid = train_loop(SHUFFLED, 1)
    train_loop(SHUFFLED, 2)
    _, short, long = list_ids(notebook)
    raise_compiler_version(monkeypatch)
    with pytest.raises(InvalidRequest, match=f"{long} .*\n.*{short} "):
        train_loop(RECORDED, 1)
    assert train_loop(RECORDED, 1, name=short) == train_loop(RECORDED, 1) == paid
    assert len(notebook.tasks) == 3


@pytest.mark.thorough
def test_an_id_does_not_confirm_a_later_call_with_another_learning_rate(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    train(notebook, SHUFFLED, calls=2)
    first, second = list_ids(notebook)
    raise_compiler_version(monkeypatch)
    torch.manual_seed(0)
    model = nn.Linear(4, 2)
    optimizer = optim.Adam(model.parameters(), 0.1)
    keywords = {"epochs": 2, "compare": False, "advance": True, "name": first} | notebook.terms
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, RECORDED, **keywords)
    optimizer.param_groups[0]["lr"] = 0.01
    with pytest.raises(InvalidRequest, match=f"name='{second}' takes"):
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, RECORDED, **keywords)


def test_an_unfinished_schedule_resumes_or_needs_a_first_step(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    def train_part(data: Any, **start: Any) -> None:
        train(notebook, data, request=replace(notebook.terms["request"], start=Start(**start)))

    train_part(SHUFFLED, until=2)
    (base,) = notebook.tasks
    raise_compiler_version(monkeypatch)
    with pytest.raises(InvalidRequest, match=r"ended at step 2 of \d.*`first_step`"):
        train_part(RECORDED, continues=base)
    train_part(SHUFFLED, continues=base)
    train_part(RECORDED, continues=base, first_step=3)
    assert [spec.first_step for spec in notebook.tasks.values()] == [0, 2, 3]

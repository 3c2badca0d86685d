"""A repeated `solvent.train` pays once, whenever the task of the interrupted call reaches the chain."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any, NoReturn

import pytest
import torch
from torch import nn, optim

import solvent
from solvent.ml.submitter.accounting.task_names import read_notes
from solvent.ml.submitter.train_call import open_run
from solvent.runtime.pallets import tasks
from tests.support.notebook import Notebook
from tests.support.seeds import start_unseeded

X = torch.arange(48.0).reshape(16, 3) / 48
Y = (X[:, 0] > 0.5).long()


@pytest.mark.extended
@pytest.mark.parametrize("arrives_before", ["_create_run", "confirm_price"])
def test_a_task_that_arrives_while_the_repeated_call_is_priced_is_not_paid_again(
    arrives_before: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mempool: list[tuple[Any, ...]] = []
    pricing_step = getattr(open_run, arrives_before)

    def train() -> None:
        torch.manual_seed(0)
        model = nn.Linear(3, 2)
        optimizer = optim.SGD(model.parameters(), lr=0.1)
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, (X, Y), steps=2, name="late", **notebook.terms)

    def queue_and_interrupt(*call: Any, anchor: None) -> NoReturn:
        mempool.append(call)
        raise KeyboardInterrupt

    def include_and_price(*arguments: Any, **keywords: Any) -> Any:
        assert notebook.client.wait(notebook.client.submit(*mempool.pop())).ok
        return pricing_step(*arguments, **keywords)

    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        with monkeypatch.context() as patches:
            patches.setattr(notebook.client, "submit", queue_and_interrupt)
            with pytest.raises(KeyboardInterrupt):
                train()
        assert not notebook.tasks

        monkeypatch.setattr(open_run, arrives_before, include_and_price)
        train()

        assert not mempool
        assert len(notebook.tasks) == 1
        (task_id,) = notebook.tasks
        assert notebook.client.read(tasks.NAMES, task_id) == "late", "the calls after the payment are still sent"


@pytest.mark.extended
@pytest.mark.parametrize("fate", ["arrives while pricing", "waits in the mempool", "is dropped"])
@pytest.mark.parametrize("is_seeded", [False, pytest.param(True, marks=pytest.mark.thorough)])
@pytest.mark.filterwarnings("ignore:The training 'late' was begun with the seed 0")
def test_a_restart_with_other_start_weights_pays_for_one_task(
    is_seeded: bool, fate: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mempool: list[tuple[Any, ...]] = []
    confirm_price = open_run.confirm_price

    def train(weight_seed: int) -> None:
        (torch.manual_seed if is_seeded else start_unseeded)(weight_seed)
        model = nn.Linear(3, 2)  # its weights are kept, and change the spec
        optimizer = optim.SGD(model.parameters(), lr=0.1)
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, (X, Y), steps=2, name="late", **notebook.terms)

    def queue_and_interrupt(*call: Any, anchor: None) -> NoReturn:
        mempool.append(call)
        raise KeyboardInterrupt

    def include_mempool() -> None:
        while mempool:
            assert notebook.client.wait(notebook.client.submit(*mempool.pop())).ok

    def include_and_confirm(*arguments: Any) -> Any:
        include_mempool()
        return confirm_price(*arguments)

    def count_mempool(method: str, *params: Any) -> Any:
        answer = call_node(method, *params)
        return answer + len(mempool) if method == "system_accountNextIndex" else answer

    def include_and_turn() -> None:
        include_mempool()
        turn()

    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        with monkeypatch.context() as patches:
            patches.setattr(notebook.client, "submit", queue_and_interrupt)
            with pytest.raises(KeyboardInterrupt):
                train(weight_seed=0)
        ((interrupted_id, _),) = read_notes()

        call_node = notebook.client.call
        turn = notebook.client.turn
        monkeypatch.setattr(notebook.client, "call", count_mempool)
        monkeypatch.setattr(notebook.client, "turn", include_and_turn)
        if fate == "arrives while pricing":
            monkeypatch.setattr(open_run, "confirm_price", include_and_confirm)
        elif fate == "is dropped":
            mempool.clear()
        train(weight_seed=1)

        (task_id,) = notebook.tasks
        assert (task_id == interrupted_id) == (fate != "is dropped")

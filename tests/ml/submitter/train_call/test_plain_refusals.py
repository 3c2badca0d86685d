"""Common scripts that a plain call cannot train are refused early, with what to do."""

from __future__ import annotations

import copy
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn
from torch.optim.optimizer import register_optimizer_step_post_hook
from torch.optim.swa_utils import AveragedModel, get_ema_multi_avg_fn

import solvent
from solvent.ml.submitter.errors import InvalidRequest
from solvent.runtime.errors import SolventError

X = torch.sin(torch.arange(48.0) ** 2).reshape(16, 3)
ROWS = X, (X[:, 0] > 0).long()


def train(model: Any, optimizer: Any, data: Any = ROWS, **keywords: Any) -> None:
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, data, steps=6, batch_size=4, local=True, **keywords)


def test_two_models_are_told_to_become_one() -> None:
    models = nn.Linear(3, 3), nn.Linear(3, 2)
    optimizer = torch.optim.SGD(nn.Sequential(*models).parameters(), 0.1)
    loss = nn.CrossEntropyLoss()
    for arguments in ((list(models), loss, optimizer), (*models, loss, optimizer), (models[0], loss, [optimizer] * 2)):
        with pytest.raises(InvalidRequest, match=r"layers of one nn\.Module"):
            solvent.train(*arguments, ROWS, local=True)


def test_a_graph_is_told_to_become_a_row() -> None:
    class Data:
        edge_index = torch.zeros(2, 5).long()

        def __call__(self) -> Iterator[Any]:
            yield "edge_index", self.edge_index

    model = nn.Linear(3, 2)
    with pytest.raises(SolventError, match=r"one graph, a Data.*edge_index\[None\]"):
        train(model, torch.optim.SGD(model.parameters(), 0.1), Data())


@pytest.mark.extended
@pytest.mark.parametrize("is_module", [True, False])
def test_an_average_outside_the_model_is_refused_and_left_as_it_was(is_module: bool) -> None:
    model = nn.Linear(3, 2)
    average = AveragedModel(model, multi_avg_fn=get_ema_multi_avg_fn(0.9))  # type: ignore[no-untyped-call]
    shadow: dict[str, torch.Tensor] = {}

    def update(*_: Any) -> None:
        if is_module:
            average.update_parameters(model)
        else:
            shadow["weight"] = 0.9 * shadow.get("weight", model.weight.data) + 0.1 * model.weight.data

    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    optimizer.register_step_post_hook(update)
    before = copy.deepcopy((model.state_dict(), average.state_dict(), shadow))
    with pytest.raises(SolventError, match=r"averages the weights into .*register_buffer"):
        train(model, optimizer)
    torch.testing.assert_close((model.state_dict(), average.state_dict(), shadow), before, rtol=0, atol=0)


@pytest.mark.extended
def test_an_average_in_a_buffer_is_that_of_pytorch() -> None:
    def build() -> tuple[Any, torch.optim.Optimizer]:
        torch.manual_seed(0)
        model: Any = nn.Linear(3, 2)
        model.register_buffer("average", model.weight.detach().clone())
        optimizer = torch.optim.SGD(model.parameters(), 0.1)
        optimizer.register_step_post_hook(lambda *_: model.average.lerp_(model.weight.detach(), 0.1))
        return model, optimizer

    ours, optimizer = build()
    solvent.train(ours, nn.CrossEntropyLoss(), optimizer, ROWS, steps=6, batch_size=16, local=True)
    theirs, optimizer = build()
    for _ in range(6):
        optimizer.zero_grad()
        nn.CrossEntropyLoss()(theirs(X), ROWS[1]).backward()
        optimizer.step()
    torch.testing.assert_close(ours.state_dict(), theirs.state_dict())


@pytest.mark.extended
def test_the_folder_of_another_rate_is_refused_before_the_comparison(tmp_path: Path) -> None:
    def certify(rate: float) -> None:
        torch.manual_seed(0)
        model = nn.Linear(3, 2)
        train(model, torch.optim.SGD(model.parameters(), rate), certify=tmp_path / "model")

    certify(0.1)
    certify(0.1)
    updates: list[Any] = []
    with (
        register_optimizer_step_post_hook(lambda *arguments: updates.append(arguments)),
        pytest.raises(InvalidRequest, match="which is not this training"),
    ):
        certify(0.2)
    assert len(updates) < 5
